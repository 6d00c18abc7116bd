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

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::time::Moment;

use super::closed_route;
use super::status::{Phase, Snapshot, StreamSnapshot};
use crate::config::Settings;

/// How long the event loop may go without running before it counts as stuck. An idle loop runs every second.
pub(crate) const STUCK_AFTER: Duration = Duration::from_secs(10);

/// How long the server has to answer a keepalive request, which is sent after half of the silence timeout.
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The thresholds after which a lack of progress is unhealthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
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
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            stuck_after: STUCK_AFTER,
            stalled_after: settings.http().stalled_after(),
            silence_timeout: settings.source().wal_sender_timeout(),
        }
    }
}

/// The result of a health check.
#[derive(Debug, Clone)]
pub(crate) struct Health {
    /// Why the relay is not live, or `None` if it is.
    pub dead: Option<Finding>,
    /// Why the relay is not ready. Empty if it is ready.
    pub unready: Vec<Finding>,
    /// The name of the phase. A streaming relay can also be `holding` its rows, or `paused`.
    pub state: &'static str,
}

impl Health {
    /// Returns whether the process should be kept running.
    #[must_use]
    pub(crate) fn is_live(&self) -> bool {
        self.dead.is_none()
    }

    /// Returns whether the relay is streaming without a known problem.
    #[must_use]
    pub(crate) fn is_ready(&self) -> bool {
        self.unready.is_empty()
    }
}

/// Evaluates the health of a relay from its status.
pub(crate) fn evaluate(snapshot: &Snapshot, now: Moment, limits: Limits) -> Health {
    let dead = dead(snapshot, now, limits.stuck_after);
    let mut unready = Vec::from_iter(dead.clone());
    unready.extend(phase_reason(snapshot, now));
    let mut state = snapshot.phase.word();
    if let Some(stream) = &snapshot.link {
        let hold = held(stream, now);
        if hold.is_some() && state == Phase::Streaming.word() {
            state = "holding";
        }
        unready.extend(hold);
        if stream.view.is_stopping && snapshot.phase == Phase::Streaming {
            state = Phase::Stopping.word();
            unready.push(reason(codes::STOPPING, "the relay is draining in-flight records before it exits"));
        }
        unready.extend(stall_reasons(snapshot, stream, now, limits));
        if is_held_by_route(stream) {
            unready.retain(|reason| reason.code != codes::SINK_STALLED);
        }
    }
    if snapshot.is_changing_pause {
        let is_brief = now.since(snapshot.down_since) < limits.stalled_after;
        unready.retain(|reason| reason.code != codes::STOPPING && !(is_brief && reason.code == codes::RECONNECTING));
        if unready.is_empty() {
            state = Phase::Streaming.word();
        }
    }
    if snapshot.pauses.relay.is_some() && state == Phase::Streaming.word() {
        state = "paused";
    }
    Health { dead, unready, state }
}

/// Returns a reason why the relay is not ready.
pub(super) fn reason(code: Code, message: impl Into<String>) -> Finding {
    Finding::error(code, "", message, "")
}

/// Returns whether a reason is a lasting condition by now. A restart of a server causes a short reconnect or hold.
pub(super) fn has_lasted(reason: &Finding, snapshot: &Snapshot, now: Moment, limits: Limits) -> bool {
    let since = match reason.code {
        codes::RECONNECTING => Some(snapshot.down_since),
        codes::ROWS_HELD => snapshot.link.as_ref().and_then(|stream| stream.held_since),
        _ => None,
    };
    reason.code.is_lasting() && since.is_none_or(|since| now.since(since) >= limits.stalled_after)
}

fn dead(snapshot: &Snapshot, now: Moment, limit: Duration) -> Option<Finding> {
    let stuck = |since: Moment| Some(now.since(since)).filter(|age| *age >= limit);
    let (part, age) = match stuck(snapshot.beat_at) {
        Some(age) => ("its event loop", age),
        None => ("the stream driver", stuck(snapshot.turned_at).filter(|_| snapshot.link.is_some())?),
    };
    Some(reason(codes::PROCESS_STUCK, format!("the process is stuck: {part} has not run for {} s", age.as_secs())))
}

fn phase_reason(snapshot: &Snapshot, now: Moment) -> Option<Finding> {
    Some(match &snapshot.phase {
        Phase::Streaming => return None,
        Phase::Starting => reason(codes::STARTING, "the relay is starting and has not streamed yet"),
        Phase::StandingBy(cause) => reason(codes::STANDING_BY, "standing by").because(cause),
        Phase::Backfilling(progress) => reason(codes::BACKFILLING, progress),
        Phase::Filling(progress) => reason(codes::FILLING, progress),
        Phase::Reconnecting(cause) => {
            let since = now.since(snapshot.down_since).as_secs();
            reason(codes::RECONNECTING, format!("this instance has been disconnected for {since} s")).because(cause)
        }
        Phase::Stopping => reason(codes::STOPPING, "the relay is exiting"),
    })
}

fn held(stream: &StreamSnapshot, now: Moment) -> Option<Finding> {
    let failure = stream.view.stall_reason.as_ref()?;
    let since = now.since(stream.held_since?).as_secs();
    let held = reason(codes::ROWS_HELD, format!("delivery has been stopped at one event for {since} s"));
    if !is_held_by_route(stream) {
        return Some(held.because(failure));
    }
    let defer = "with dead_letter.on_closed_route = \"defer\", only the events of this topic would wait";
    Some(closed_route::explain(held, &failure.problem, defer))
}

fn is_held_by_route(stream: &StreamSnapshot) -> bool {
    let Some(failure) = &stream.view.stall_reason else { return false };
    let closed = [codes::TOPIC_MISSING, codes::TOPIC_NOT_AUTHORIZED, codes::DESTINATION_ROUTE_CLOSED];
    stream.held_since.is_some() && closed.contains(&failure.problem.code)
}

/// Returns why a streaming relay does not deliver. Unlike its readiness, this includes a new outage while events wait.
pub(crate) fn delivery_problems(snapshot: &Snapshot, now: Moment, limits: Limits) -> Vec<Finding> {
    let Some(stream) = &snapshot.link else { return Vec::new() };
    let mut problems = Vec::from_iter(held(stream, now));
    problems.extend(stall_reasons(snapshot, stream, now, limits));
    if let Some((cause, _)) = snapshot.sink_outage.as_ref().filter(|_| stream.view.pending.records > 0)
        && problems.iter().all(|problem| problem.code != codes::SINK_UNREACHABLE)
    {
        problems.push(reason(codes::SINK_UNREACHABLE, "the sink is unavailable").because(cause));
    }
    problems
}

/// Returns the reasons why a streaming relay is stalled. If it is stalled and rows are held, that reason comes first.
pub(crate) fn stalls(snapshot: &Snapshot, now: Moment, limits: Limits) -> Vec<Finding> {
    let Some(stream) = &snapshot.link else { return Vec::new() };
    let stalls = stall_reasons(snapshot, stream, now, limits);
    held(stream, now).filter(|_| !stalls.is_empty()).into_iter().chain(stalls).collect()
}

fn stall_reasons(snapshot: &Snapshot, stream: &StreamSnapshot, now: Moment, limits: Limits) -> Vec<Finding> {
    let stalled = |since: Moment| Some(now.since(since)).filter(|age| *age >= limits.stalled_after);
    let mut reasons = Vec::new();
    let records = stream.view.pending.records;
    if let Some(age) = stalled(stream.acknowledged_at).filter(|_| records > 0) {
        let age = age.as_secs();
        let message = format!("the sink has not acknowledged anything for {age} s (pending records: {records})");
        reasons.push(reason(codes::SINK_STALLED, message));
    }
    // An outage is detected some seconds after the last acknowledgement, but it explains a stall from the start.
    let is_delivery_stalled = !reasons.is_empty();
    // The destination's maintenance is a usual reason for a pause.
    if let Some((cause, since)) = &snapshot.sink_outage
        && snapshot.pauses.relay.is_none()
        && (is_delivery_stalled || stalled(*since).is_some())
    {
        let message = format!("the sink has been unavailable for {} s", now.since(*since).as_secs());
        let outage = reason(codes::SINK_UNREACHABLE, message).because(cause);
        let hint = if outage.hint.is_empty() { "restore it; the relay then resumes on its own" } else { "" };
        reasons.push(outage.also(hint));
    }
    if let Some(age) = stream.checkpoint_due_since.and_then(stalled) {
        let message = format!("a checkpoint that was due {} s ago has not been written", age.as_secs());
        reasons.push(reason(codes::CHECKPOINT_OVERDUE, message).also("see the log"));
    }
    if let Some(age) = stream.undescribed_since.and_then(stalled) {
        let message = format!(
            "the stream has been paused for {} s, waiting for an outbox's description from the PostgreSQL catalog",
            age.as_secs()
        );
        reasons.push(reason(codes::OUTBOX_DESCRIBE_FAILED, message));
    }
    // Rows with other keys may still be delivered meanwhile.
    if let Some(age) = stream.dlq_due_since.and_then(stalled) {
        let message =
            format!("the DLQ store has not responded for {} s, so rows for the DLQ stay pending", age.as_secs());
        let hint = "check for locks on walpost.dead_letter, or that the brokers of dead_letter.topic respond";
        reasons.push(reason(codes::DLQ_WRITER_STALLED, message).also(hint));
    }
    if let Some((cause, since)) = &snapshot.marks_unread
        && let Some(age) = stalled(*since)
    {
        let message = format!("DLQ replay requests have been unreadable for {} s", age.as_secs());
        let unreadable = reason(codes::DLQ_REQUESTS_UNREADABLE, message);
        reasons.push(match cause {
            Some(cause) => unreadable.because(&**cause),
            None => unreadable.cause("the DLQ store has not responded"),
        });
    }
    reasons.extend(silence(stream, now, limits).or_else(|| unsent(snapshot, stream, now, limits)));
    reasons
}

fn silence(stream: &StreamSnapshot, now: Moment, limits: Limits) -> Option<Finding> {
    let half = limits.silence_timeout / 2;
    let silence = now.since(stream.view.heard_at);
    if !stream.view.wants_frames || silence < half + ANSWER_TIME.min(half / 2) {
        return None;
    }
    let message = format!("the server has sent nothing for {} s", silence.as_secs());
    let hint = format!("the relay reconnects after {} s", limits.silence_timeout.as_secs());
    Some(reason(codes::POSTGRES_SILENT, message).also(hint))
}

fn unsent(snapshot: &Snapshot, stream: &StreamSnapshot, now: Moment, limits: Limits) -> Option<Finding> {
    let ahead = now.since(snapshot.server.horizon.ahead_since(stream.view.received)?);
    let idle = now.since(stream.progressed_at);
    if !stream.view.wants_frames || ahead < limits.stalled_after || idle < limits.stalled_after {
        return None;
    }
    let message = format!(
        "the server has had WAL after {} for {} s but has sent nothing for {} s",
        stream.view.received,
        ahead.as_secs(),
        idle.as_secs()
    );
    let cause = "it is decoding a large transaction, or a slot in synchronized_standby_slots is lagging";
    Some(reason(codes::WAL_NOT_SENT, message).cause(cause))
}

#[cfg(test)]
mod tests;
