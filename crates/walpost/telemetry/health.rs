//! Liveness and readiness, which are separate because they call for different responses.
//!
//! A relay that is not live should be restarted, so only a stuck event loop counts. An unreachable broker, database or
//! topic would affect the next process too. A relay that is not ready needs an operator's attention, and each reason
//! says where to look. A standby instance is live but not ready.
//!
//! No failure may leave a relay ready while it publishes nothing. Besides known errors, it is therefore not ready when
//! pending work has made no progress for [`Limits::stalled_after`]: records at the sink, a checkpoint, or WAL on the
//! server. An idle relay is also not ready if its sink reports that the brokers are unreachable.

use std::time::Duration;

use walpost_core::internal::codes;
use walpost_core::time::Moment;

use super::recorder::class_label;
use super::status::{Phase, Snapshot, StreamSnapshot, TableWork};
use crate::config::Settings;

/// How long the event loop may go without running before it counts as stuck. An idle loop runs every second.
pub const STUCK_AFTER: Duration = Duration::from_secs(10);

/// How long the server has to answer a keepalive request, which is sent after half of the silence timeout.
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The thresholds after which a lack of progress is unhealthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The threshold for the event loop, normally [`STUCK_AFTER`].
    pub stuck_after: Duration,
    /// The threshold for pending work.
    pub stalled_after: Duration,
    /// The stream's `wal_sender_timeout`. The relay reconnects if the server is silent for this long.
    pub silence_timeout: Duration,
}

impl Limits {
    /// Returns the configured thresholds.
    #[must_use]
    pub fn of(settings: &Settings) -> Self {
        Self {
            stuck_after: STUCK_AFTER,
            stalled_after: settings.http().stalled_after(),
            silence_timeout: settings.source().wal_sender_timeout(),
        }
    }
}

/// The result of a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    /// Why the relay is not live, or `None` if it is.
    pub dead: Option<String>,
    /// Why the relay is not ready. Empty if it is ready.
    pub unready: Vec<String>,
    /// The name of the phase, or `holding` if the relay is streaming but rows are held.
    pub state: &'static str,
}

impl Health {
    /// Returns whether the process should be kept running.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.dead.is_none()
    }

    /// Returns whether the relay is streaming without a known problem.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.unready.is_empty()
    }
}

/// Evaluates the health of a relay from its status.
#[must_use]
pub fn judge(snapshot: &Snapshot, now: Moment, limits: Limits) -> Health {
    evaluate(snapshot, None, now, limits)
}

/// Like [`judge`], but distinguishes a backfill or a fill from a reconnect, which the snapshot cannot.
pub(crate) fn evaluate(snapshot: &Snapshot, work: Option<TableWork>, now: Moment, limits: Limits) -> Health {
    let dead = dead(snapshot, now, limits.stuck_after);
    let mut unready: Vec<String> = dead.clone().into_iter().collect();
    unready.extend(phase_reason(snapshot, work, now));
    let mut state = match snapshot.phase {
        Phase::Reconnecting(_) if work == Some(TableWork::Backfill) => "backfilling",
        Phase::Reconnecting(_) if work == Some(TableWork::Fill) => "filling",
        _ => snapshot.phase.word(),
    };
    if let Some(stream) = &snapshot.link {
        let hold = held(stream, now);
        if hold.is_some() && state == Phase::Streaming.word() {
            state = "holding";
        }
        unready.extend(hold);
        if stream.view.is_stopping && snapshot.phase == Phase::Streaming {
            state = Phase::Stopping.word();
            unready.push("[stopping] the relay is draining in-flight records before it exits".to_owned());
        }
        unready.extend(stall_reasons(snapshot, stream, now, limits));
        if is_held_by_route(stream) {
            unready.retain(|reason| !codes::SINK_STALLED.is_code_of(reason));
        }
    }
    Health { dead, unready, state }
}

fn dead(snapshot: &Snapshot, now: Moment, limit: Duration) -> Option<String> {
    let stuck = |since: Moment| Some(now.since(since)).filter(|age| *age >= limit);
    if let Some(age) = stuck(snapshot.beat_at) {
        return Some(format!(
            "[process_stuck] the process is stuck: its event loop has not run for {} s",
            age.as_secs()
        ));
    }
    let age = stuck(snapshot.turned_at).filter(|_| snapshot.link.is_some())?;
    Some(format!("[process_stuck] the process is stuck: the stream driver has not run for {} s", age.as_secs()))
}

fn phase_reason(snapshot: &Snapshot, work: Option<TableWork>, now: Moment) -> Option<String> {
    match &snapshot.phase {
        Phase::Streaming => None,
        Phase::Starting => Some("[starting] the relay is starting and has not streamed yet".to_owned()),
        Phase::StandingBy(reason) => Some(format!("[standing_by] standing by: {reason}")),
        Phase::Reconnecting(reason) if work == Some(TableWork::Backfill) => Some(format!("[backfilling] {reason}")),
        Phase::Reconnecting(reason) if work == Some(TableWork::Fill) => Some(format!("[filling] {reason}")),
        Phase::Reconnecting(reason) => {
            let since = now.since(snapshot.down_since).as_secs();
            Some(format!("[reconnecting] this instance has been disconnected for {since} s: {reason}"))
        }
        Phase::Stopping => Some("[stopping] the relay is exiting".to_owned()),
    }
}

fn held(stream: &StreamSnapshot, now: Moment) -> Option<String> {
    let (failure, since) = (stream.view.trouble.as_ref()?, now.since(stream.held_since?).as_secs());
    let class = class_label(failure.class);
    let hint = if is_held_by_route(stream) {
        ". With dead_letter.on_closed_route = \"defer\", only this route's rows would wait"
    } else {
        ""
    };
    Some(format!("[rows_held] rows have been held for {since} s ({class}): {}{hint}", failure.reason))
}

fn is_held_by_route(stream: &StreamSnapshot) -> bool {
    let Some(failure) = &stream.view.trouble else { return false };
    let closed = [codes::TOPIC_MISSING, codes::TOPIC_NOT_AUTHORIZED, codes::DESTINATION_ROUTE_CLOSED];
    stream.held_since.is_some() && closed.iter().any(|code| code.is_code_of(&failure.reason))
}

/// Returns the reasons why a streaming relay is stalled. If it is stalled and rows are held, that reason comes first.
#[must_use]
pub fn stalls(snapshot: &Snapshot, now: Moment, limits: Limits) -> Vec<String> {
    let Some(stream) = &snapshot.link else { return Vec::new() };
    let stalls = stall_reasons(snapshot, stream, now, limits);
    held(stream, now).filter(|_| !stalls.is_empty()).into_iter().chain(stalls).collect()
}

fn stall_reasons(snapshot: &Snapshot, stream: &StreamSnapshot, now: Moment, limits: Limits) -> Vec<String> {
    let stalled = |since: Moment| Some(now.since(since)).filter(|age| *age >= limits.stalled_after);
    let mut reasons = Vec::new();
    if let Some(age) = stalled(stream.acknowledged_at).filter(|_| stream.view.owed.records > 0) {
        let (age, records) = (age.as_secs(), stream.view.owed.records);
        reasons.push(format!(
            "[sink_stalled] the sink has not acknowledged anything for {age} s (pending records: {records})"
        ));
    }
    // An outage is detected some seconds after the last acknowledgement, but it explains a stall from the start.
    let is_delivery_stalled = !reasons.is_empty();
    if let Some((reason, since)) = &snapshot.sink_away
        && (is_delivery_stalled || stalled(*since).is_some())
    {
        let age = now.since(*since).as_secs();
        reasons.push(format!("[sink_unreachable] the sink has been unavailable for {age} s: {reason}"));
    }
    if let Some(age) = stream.checkpoint_due_since.and_then(stalled) {
        let age = age.as_secs();
        reasons.push(format!(
            "[checkpoint_overdue] a checkpoint that was due {age} s ago has not been written; see the log"
        ));
    }
    if let Some(age) = stream.undescribed_since.and_then(stalled) {
        let age = age.as_secs();
        reasons.push(format!(
            "[outbox_describe_failed] the stream has been paused for {age} s, waiting for an outbox's description \
             from the PostgreSQL catalog"
        ));
    }
    // Rows with other keys may still be delivered meanwhile.
    if let Some(age) = stream.letters_due_since.and_then(stalled) {
        let age = age.as_secs();
        reasons.push(format!(
            "[dlq_writer_stalled] the DLQ store has not responded for {age} s, so rows for the DLQ stay pending; check \
             for locks on walpost.dead_letter, or that the brokers of dead_letter.topic respond"
        ));
    }
    reasons.extend(snapshot.marks_unread.as_ref().and_then(|(reason, since)| {
        let reason = reason.as_deref().unwrap_or("the DLQ store has not responded");
        let age = stalled(*since)?.as_secs();
        Some(format!("[dlq_requests_unreadable] DLQ replay requests have been unreadable for {age} s: {reason}"))
    }));
    reasons.extend(silence(stream, now, limits).or_else(|| unsent(snapshot, stream, now, limits)));
    reasons
}

fn silence(stream: &StreamSnapshot, now: Moment, limits: Limits) -> Option<String> {
    let half = limits.silence_timeout / 2;
    let silence = now.since(stream.view.heard_at);
    let is_silent = stream.view.wants_frames && silence >= half + ANSWER_TIME.min(half / 2);
    let timeout = limits.silence_timeout.as_secs();
    is_silent.then(|| {
        format!(
            "[postgres_silent] the server has sent nothing for {} s; the relay reconnects after {timeout} s",
            silence.as_secs()
        )
    })
}

fn unsent(snapshot: &Snapshot, stream: &StreamSnapshot, now: Moment, limits: Limits) -> Option<String> {
    let ahead = now.since(snapshot.server.horizon.ahead_since(stream.view.received)?);
    let idle = now.since(stream.progressed_at);
    if !stream.view.wants_frames || ahead < limits.stalled_after || idle < limits.stalled_after {
        return None;
    }
    Some(format!(
        "[wal_not_sent] the server has had WAL after {} for {} s but has sent nothing for {} s: it is decoding a large \
         transaction, or a slot in synchronized_standby_slots is lagging",
        stream.view.received,
        ahead.as_secs(),
        idle.as_secs()
    ))
}

#[cfg(test)]
mod tests;
