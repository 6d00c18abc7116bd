//! Collects the event loop's counters without locking, and periodically copies them to the shared status.

mod poll;

use std::sync::Arc;
use std::time::Duration;

use poll::PollOutage;
pub(crate) use poll::PollReport;
use walpost_core::codes;
use walpost_core::delivery::breaker::Breaker;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::Refusal;
use walpost_core::problem::Problem;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{Counters, Session, View};
use walpost_core::wal::traffic::Traffic;
use walpost_postgres::own_records::pause::Pauses;
use walpost_postgres::wal::report::Report;

use super::measurements::{BackfillProgress, Publishing};
use super::status::{DlqSnapshot, Phase, SharedStatus, StreamSnapshot, Totals};
use super::traces::Tracer;

/// How often a running event loop updates the shared status.
const COPY_INTERVAL: Duration = Duration::from_millis(100);

/// How often the per-topic counters are copied. There can be a thousand of them.
const TRAFFIC_INTERVAL: Duration = Duration::from_secs(1);

/// The event loop's handle for recording status and metrics.
#[derive(Debug)]
pub(crate) struct Recorder {
    status: SharedStatus,
    totals: Totals,
    /// The counters of all earlier sessions.
    past: Counters,
    past_traffic: Traffic,
    stream: Option<StreamSnapshot>,
    /// The number of delivered records at the last copy.
    delivered_before: u64,
    /// The poller's count of the attempts that a closed topic has failed, at the last copy.
    failed_unsent_before: u64,
    copied_at: Option<Moment>,
    /// Whether the shared status has the last iteration.
    is_copied: bool,
    traffic_copied_at: Option<Moment>,
    checkpoint_due_since: Option<Moment>,
    checkpointed_at: Option<Moment>,
    /// Lasts until the sink has answered for a record, if any is waiting. A probe alone proves too little.
    sink_outage: Option<(Problem, Moment)>,
    /// Whether the sink's own probe succeeds.
    is_sink_reachable: bool,
    poll_outage: PollOutage,
    unreadable_requests: Option<(Option<Arc<Problem>>, Moment)>,
    publishing: Publishing,
    past_rate_limited: Duration,
    /// Set if spans are exported.
    pub(crate) tracer: Option<Tracer>,
}

impl Recorder {
    /// Creates a recorder that writes to `status`.
    #[must_use]
    pub(crate) fn new(status: SharedStatus) -> Self {
        Self {
            status,
            totals: Totals::default(),
            past: Counters::default(),
            past_traffic: Traffic::default(),
            stream: None,
            delivered_before: 0,
            failed_unsent_before: 0,
            copied_at: None,
            is_copied: true,
            traffic_copied_at: None,
            checkpoint_due_since: None,
            checkpointed_at: None,
            sink_outage: None,
            is_sink_reachable: true,
            poll_outage: PollOutage::default(),
            unreadable_requests: None,
            publishing: Publishing::default(),
            past_rate_limited: Duration::ZERO,
            tracer: None,
        }
    }

    /// Returns the shared status that the recorder writes to.
    #[must_use]
    pub(crate) fn status(&self) -> &SharedStatus {
        &self.status
    }

    /// Records an iteration of the event loop, and updates the shared status if that is due.
    pub(crate) fn turn(&mut self, session: &Session, now: Moment) {
        self.status.turn(now);
        self.is_copied = self.copied_at.is_none_or(|copied_at| now.since(copied_at) >= COPY_INTERVAL);
        if self.is_copied {
            self.copy(session, now);
        }
    }

    /// Returns when the event loop must run again, so that the shared status does not stay out of date.
    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        Some(self.copied_at?.after(COPY_INTERVAL)).filter(|at| !self.is_copied && *at > now)
    }

    /// Counts a record that the sink acknowledged.
    pub(crate) fn delivered(&mut self) {
        self.totals.delivered += 1;
    }

    /// Records the latency of a record that the sink acknowledged.
    pub(crate) fn latency(&mut self, committed: Timestamp, acknowledged: Timestamp) {
        self.publishing.latency.observe(committed, acknowledged);
    }

    /// Counts a failed delivery.
    pub(crate) fn undelivered(&mut self, failure: &Failure) {
        *self.totals.undelivered.entry(class_label(failure.class)).or_default() += 1;
        // That failure is the cause from now on.
        self.end_sink_outage(failure.class != Class::Withdrawn);
    }

    /// Remembers the topic of a record that has failed.
    pub(crate) fn failed_in(&self, topic: Option<Arc<str>>) {
        self.status.lock().failed_topic = topic;
    }

    fn end_sink_outage(&mut self, is_proven: bool) {
        if is_proven && self.is_sink_reachable {
            self.sink_outage = None;
        }
    }

    /// Counts a failed delivery report. Unless the broker has rejected the record, it may have stored it.
    pub(crate) fn report_failed(&mut self, failure: &Failure) {
        if failure.problem.code == codes::RECORD_NOT_SENT {
            return;
        }
        self.undelivered(failure);
        self.resend(matches!(failure.class, Class::Sink | Class::Withdrawn).into());
    }

    /// Counts records that are sent again although the broker may have them.
    pub(crate) fn resend(&mut self, records: usize) {
        self.publishing.resent += records as u64;
    }

    /// Counts a record that the sink did not accept.
    pub(crate) fn refused(&mut self, refusal: &Refusal) {
        match refusal {
            Refusal::Full => self.totals.full += 1,
            Refusal::Failed(failure) => self.undelivered(failure),
        }
    }

    /// Counts a successful or failed sink reset.
    pub(crate) fn reset(&mut self, is_done: bool) {
        let count = if is_done { &mut self.totals.resets } else { &mut self.totals.failed_resets };
        *count += 1;
    }

    /// Records why the sink is unreachable, or `None` if it is reachable.
    pub(crate) fn sink_unreachable(&mut self, reason: Option<&Problem>) {
        self.is_sink_reachable = reason.is_none();
        match (&mut self.sink_outage, reason) {
            (_, None) => {}
            (Some((known, _)), Some(reason)) if known == reason => {}
            (Some((known, _)), Some(reason)) => reason.clone_into(known),
            (known, Some(reason)) => *known = Some((reason.clone(), self.status.clock().now())),
        }
    }

    /// Records the cause and start time of a failure to read DLQ replay requests, or `None` if they are readable.
    pub(crate) fn marks_unread(&mut self, unread: Option<(Option<Arc<Problem>>, Moment)>) {
        self.unreadable_requests = unread;
    }

    /// Records that a checkpoint is due.
    pub(crate) fn checkpoint_ordered(&mut self) {
        self.checkpoint_due_since.get_or_insert(self.status.clock().now());
    }

    /// Counts a successful or failed checkpoint write.
    pub(crate) fn checkpoint_answered(&mut self, is_written: bool) {
        if is_written {
            self.totals.checkpoints += 1;
            self.copied_at = None;
            self.checkpoint_due_since = None;
            self.checkpointed_at = Some(self.status.clock().now());
        } else {
            self.totals.failed_checkpoints += 1;
        }
    }

    /// Records the start of a session.
    pub(crate) fn streaming(&mut self, session: &Session) {
        self.stream = None;
        self.checkpoint_due_since = None;
        self.unreadable_requests = None;
        self.copy(session, self.status.clock().now());
        self.status.enter(Phase::Streaming);
    }

    /// Records the end of a session, before it is known whether another will follow.
    pub(crate) fn ended(&mut self, session: &Session) {
        let now = self.status.clock().now();
        self.resend(session.view().in_flight);
        self.copy(session, now);
        self.past = sum(self.past, session.counters());
        self.past_rate_limited += session.rate_limited();
        self.tracer.iter_mut().for_each(Tracer::forget_open);
        self.past_traffic.absorb(session.traffic());
        self.stream = None;
        let mut snapshot = self.status.lock();
        snapshot.traffic = Arc::from(self.past_traffic.flows());
        snapshot.durable = None;
        snapshot.progress = None;
        snapshot.link = None;
        // The reason may have been reported before the session finished draining.
        if !snapshot.phase.awaits_stream() {
            snapshot.down_since = now;
            snapshot.phase =
                Phase::Reconnecting(Problem::new(codes::POSTGRES_STREAM_ENDED, "the connection has just ended"));
        }
    }

    /// Records that the relay will reconnect after a delay. `cause` is the metric label for `reason`.
    pub(crate) fn reconnecting(&mut self, cause: &'static str, reason: &Problem) {
        *self.totals.reconnects.entry(cause).or_default() += 1;
        self.status.lock().totals.clone_from(&self.totals);
        self.status.lock().is_changing_pause = false;
        self.status.enter(Phase::Reconnecting(reason.clone()));
    }

    /// Sets the circuit breaker's state between two sessions. In exactly-once mode, a failing broker ends the session,
    /// so the pause is the one before the next.
    pub(crate) fn set_breaker(&mut self, breaker: Breaker) {
        self.publishing.set_breaker(breaker);
        self.status.lock().publishing.clone_from(&self.publishing);
    }

    /// Records the progress of a backfill.
    pub(crate) fn backfilling(&mut self, progress: &str) {
        let reason = format!("streaming starts after the backfill: {progress}");
        self.status.enter(Phase::Backfilling(reason));
    }

    /// Records the progress of an automatic fill.
    pub(crate) fn filling(&mut self, progress: &str) {
        let reason = format!("the slot was lost, and streaming resumes after the fill: {progress}");
        self.status.enter(Phase::Filling(reason));
    }

    /// Shows the rows and the counters of a running backfill.
    pub(crate) fn backfill_progress(&self, progress: BackfillProgress, backfill: &Totals) {
        self.status.lock().backfill = Some(progress);
        self.table_session_progress(backfill);
    }

    /// Keeps the counters of a backfill's session that has ended.
    pub(crate) fn backfill_ended(&mut self, session: &Session, backfill: &Totals) {
        self.past_traffic.absorb(session.traffic());
        self.status.lock().backfill = None;
        self.table_session_ended(backfill);
    }

    /// Shows the counters of a running table session as part of the relay's.
    pub(crate) fn table_session_progress(&self, session: &Totals) {
        self.status.lock().totals = self.totals_with(session);
    }

    /// Keeps the counters of a table session that has ended.
    pub(crate) fn table_session_ended(&mut self, session: &Totals) {
        self.totals = self.totals_with(session);
        self.past = self.totals.counters;
        self.status.lock().totals.clone_from(&self.totals);
    }

    fn totals_with(&self, session: &Totals) -> Totals {
        let mut totals = self.totals.clone();
        totals.counters = sum(self.past, session.counters);
        totals.delivered += session.delivered;
        for (class, count) in &session.undelivered {
            *totals.undelivered.entry(class).or_default() += count;
        }
        totals
    }

    /// Records that another process holds the slot.
    pub(crate) fn standing_by(&mut self, reason: &Problem) {
        self.set_breaker(Breaker::Closed);
        self.status.enter(Phase::StandingBy(reason.clone()));
        let mut snapshot = self.status.lock();
        snapshot.down_since = self.status.clock().now();
        // Only the active instance keeps these current.
        snapshot.reconciliation = None;
        snapshot.pauses = Pauses::default();
        snapshot.is_changing_pause = false;
        snapshot.dlq = None;
        snapshot.sink_outage = None;
        snapshot.marks_unread = None;
    }

    /// Records that the slot is still held.
    pub(crate) fn still_standing_by(&self) {
        let mut snapshot = self.status.lock();
        if matches!(snapshot.phase, Phase::StandingBy(_)) {
            snapshot.down_since = self.status.clock().now();
        }
    }

    /// Records that the relay is exiting.
    pub(crate) fn stopping(&mut self) {
        self.status.enter(Phase::Stopping);
    }

    fn copy(&mut self, session: &Session, now: Moment) {
        self.copied_at = Some(now);
        let view = session.view();
        let has_acknowledged =
            std::mem::replace(&mut self.delivered_before, self.totals.delivered) != self.totals.delivered;
        self.end_sink_outage(has_acknowledged || view.pending.records == 0);
        let stream = next_snapshot(self.stream.as_ref(), view, has_acknowledged, self.checkpoint_due_since, now);
        self.totals.counters = sum(self.past, stream.view.counters);
        match (&self.stream, &stream.view) {
            (Some(StreamSnapshot { view: before, .. }), after) => {
                let events = after.counters.events.saturating_sub(before.counters.events);
                self.publishing.density.observe(events, after.received.bytes_since(before.received));
            }
            (None, _) => self.publishing.density.restart(),
        }
        self.publishing.rate_limited = self.past_rate_limited + session.rate_limited();
        self.copy_publishing(session.breaker(), stream.view.pending.records > 0 && !has_acknowledged);
        if self.traffic_copied_at.is_none_or(|copied_at| now.since(copied_at) >= TRAFFIC_INTERVAL) {
            self.traffic_copied_at = Some(now);
            let mut all = self.past_traffic.clone();
            all.absorb(session.traffic());
            self.status.lock().traffic = Arc::from(all.flows());
        }
        let dlq = DlqSnapshot { open: session.open_dead_letters(), parked_keys: session.parked_keys() as u64 };
        self.copy_progress(session, &stream.view);
        let mut snapshot = self.status.lock();
        snapshot.durable = Some((session.durable_position(), dlq.open));
        snapshot.dlq_entries.open = dlq.open;
        snapshot.dlq_entries.failed = session.failed_dead_letters();
        snapshot.rate_limited_rows = session.rate_limited_rows();
        snapshot.dlq = Some(dlq);
        snapshot.totals.clone_from(&self.totals);
        snapshot.checkpointed_at = self.checkpointed_at;
        snapshot.sink_outage.clone_from(&self.sink_outage);
        snapshot.marks_unread.clone_from(&self.unreadable_requests);
        snapshot.last = Some(stream.view.clone());
        snapshot.link = Some(stream.clone());
        drop(snapshot);
        self.stream = Some(stream);
    }

    fn copy_progress(&self, session: &Session, view: &View) {
        let mut snapshot = self.status.lock();
        let settled = session.settled_position();
        let unsaved = view.last_settled.filter(|_| settled < view.watermark);
        // While checkpoints fail, later events are delivered, but the same one is the oldest.
        let known = snapshot.progress.filter(|before| before.settled == settled).and_then(|before| before.oldest);
        let first = session.first_pending().filter(|first| first.commit_lsn == settled);
        let row = first.and_then(|first| u32::try_from(first.ordinal).ok()).unwrap_or(0);
        snapshot.progress = Some(Report { settled, row, oldest: known.or(unsaved).or(view.oldest_unsettled) });
    }

    /// Updates the shared measurements. `retries` is the breaker's state by the failed records alone. An unreachable
    /// broker opens it too, and it stays half open while the records from that time are unacknowledged.
    fn copy_publishing(&mut self, retries: Breaker, awaits_acknowledgement: bool) {
        self.set_breaker(match retries {
            _ if !self.is_sink_reachable => Breaker::Open,
            Breaker::Closed if awaits_acknowledgement && self.publishing.breaker != Breaker::Closed => {
                Breaker::HalfOpen
            }
            retries => retries,
        });
    }
}

/// Builds the next snapshot of a session from the previous one and the current view.
fn next_snapshot(
    before: Option<&StreamSnapshot>,
    view: View,
    has_acknowledged: bool,
    checkpoint_due_since: Option<Moment>,
    now: Moment,
) -> StreamSnapshot {
    let has_pending = |view: &View| view.pending.records > 0;
    let was_already_pending = has_pending(&view) && before.is_some_and(|before| has_pending(&before.view));
    let progress = |view: &View| (view.received, view.counters);
    let has_progressed = before.is_none_or(|before| progress(&before.view) != progress(&view));
    let dlq_counts = |view: &View| {
        let Counters { failed, parked, replayed, returned, given_up, .. } = view.counters;
        (failed, parked, replayed, returned, given_up)
    };
    let has_no_dlq_progress = |before: &&StreamSnapshot| dlq_counts(&before.view) == dlq_counts(&view);
    let dlq_due_since = before.filter(has_no_dlq_progress).and_then(|stream| stream.dlq_due_since);
    // A burst for a waiting topic gets no acknowledgement, but its rows settle all the same.
    let has_settled = has_acknowledged
        || before.is_some_and(|before| {
            let stored = |view: &View| (view.counters.failed, view.counters.parked);
            stored(&before.view) != stored(&view) && view.stall_reason.is_none()
        });
    let since = |is_active: bool, since: Option<Moment>| is_active.then(|| since.unwrap_or(now));
    let kept = |moment: Option<Moment>, has_changed: bool| moment.filter(|_| !has_changed).unwrap_or(now);
    StreamSnapshot {
        acknowledged_at: kept(before.map(|stream| stream.acknowledged_at), has_settled || !was_already_pending),
        progressed_at: kept(before.map(|stream| stream.progressed_at), has_progressed || !view.wants_frames),
        held_since: since(view.stall_reason.is_some(), before.and_then(|stream| stream.held_since)),
        undescribed_since: since(view.awaits_description, before.and_then(|stream| stream.undescribed_since)),
        dlq_due_since: since(view.awaits_dlq, dlq_due_since),
        checkpoint_due_since,
        view,
    }
}

/// Returns the metric label for a failure class.
#[must_use]
pub(super) fn class_label(class: Class) -> &'static str {
    match class {
        Class::Row => "row",
        Class::Route => "route",
        Class::Sink => "sink",
        Class::Withdrawn => "withdrawn",
        Class::Configuration => "configuration",
    }
}

fn sum(one: Counters, other: Counters) -> Counters {
    Counters {
        transactions: one.transactions + other.transactions,
        events: one.events + other.events,
        bad_rows: one.bad_rows + other.bad_rows,
        failed: one.failed + other.failed,
        parked: one.parked + other.parked,
        replayed: one.replayed + other.replayed,
        returned: one.returned + other.returned,
        given_up: one.given_up + other.given_up,
        dropped: one.dropped + other.dropped,
        other_inserts: one.other_inserts + other.other_inserts,
        updates: one.updates + other.updates,
        deletes: one.deletes + other.deletes,
        truncates: one.truncates + other.truncates,
        other_changes: one.other_changes + other.other_changes,
        logical_messages: one.logical_messages + other.logical_messages,
        unknown_messages: one.unknown_messages + other.unknown_messages,
        skipped_transactions: one.skipped_transactions + other.skipped_transactions,
        skipped_rows: one.skipped_rows + other.skipped_rows,
        stale_reports: one.stale_reports + other.stale_reports,
    }
}

#[cfg(test)]
mod tests;
