//! Copies the state of poll mode to the shared status, so that the health checks and metrics serve both modes.

use std::sync::Arc;
use std::time::Duration;

use walpost_core::delivery::ledger::Load;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::poll::{Poller, Status};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{Counters, View};
use walpost_core::wal::traffic::Traffic;
use walpost_postgres::poll::Sweep;

use super::{Recorder, class_label, next_snapshot};
use crate::telemetry::server::wall_clock;
use crate::telemetry::status::{DlqSnapshot, Phase, PollSnapshot};

/// How long the sweep and the count of the pending rows can lack a row.
const COUNT_DELAY: Duration = Duration::from_secs(3);

/// How long an instance may need to get its leases back after an outage.
const LEASE_DELAY: Duration = Duration::from_secs(15);

/// What a polling relay has counted since it started.
#[derive(Debug, Default)]
pub(crate) struct PollReport {
    /// Why reads wait for a schema registry, if they do.
    pub(crate) hold: Option<Failure>,
    pub(crate) traffic: Traffic,
    pub(crate) dead_rows: u64,
    pub(crate) parked_rows: u64,
    pub(crate) fenced_writes: u64,
    pub(crate) failed_statements: u64,
    sweep: Option<Sweep>,
    /// The time of the oldest row that was ready or waited for a retry at the last sweep.
    oldest_pending: Option<Timestamp>,
    /// The same for the rows that waited for a retry, at the last sweep that counted them.
    oldest_retrying: Option<Timestamp>,
    /// The longest delay before a row is tried again.
    pub(crate) retry_ceiling: Duration,
}

/// A poller puts its failed rows back into the table, so it holds none between two attempts. Its outage lasts all the
/// same, until the destination accepts an event, or none is waiting any more.
#[derive(Debug, Default)]
pub(super) struct PollOutage {
    failure: Option<Failure>,
    /// The ID of the event that last met that failure.
    event_id: Option<String>,
    /// When the table last had rows that are due, and when this instance last had some of them or lacked its sink.
    rows_seen_at: Option<Moment>,
    tried_at: Option<Moment>,
}

impl PollOutage {
    /// Returns whether no row waits for this instance. The waiting rows may all belong to another.
    fn is_idle(&self, retry_ceiling: Duration, now: Moment) -> bool {
        let is_past = |at: Option<Moment>, time| at.is_none_or(|at| now.since(at) >= time);
        is_past(self.rows_seen_at, COUNT_DELAY) || is_past(self.tried_at, 2 * retry_ceiling + LEASE_DELAY)
    }
}

impl PollReport {
    /// Keeps the result of a sweep. One that released rows has not counted the others.
    pub(crate) fn swept(&mut self, sweep: Sweep) {
        let kept = self.sweep.get_or_insert(sweep);
        *kept = if sweep.released == 0 { sweep } else { *kept };
        let time = |age| wall_clock().before(age);
        if sweep.released == 0 {
            self.oldest_retrying = sweep.oldest_retrying.map(time);
        }
        self.oldest_pending = sweep.oldest_ready.map(time).into_iter().chain(self.oldest_retrying).min();
    }
}

impl Recorder {
    /// Updates the shared status. `failure` says why the database cannot be used.
    pub(crate) fn polled(&mut self, poller: &Poller, report: &PollReport, failure: Option<Problem>, now: Moment) {
        self.status.turn(now);
        let status = poller.status(now);
        self.totals.counters = Counters { failed: report.dead_rows, parked: report.parked_rows, ..Counters::default() };
        self.totals.reconnects.insert("postgres", report.failed_statements);
        let counted = std::mem::replace(&mut self.failed_unsent_before, status.failed_unsent);
        *self.totals.undelivered.entry(class_label(Class::Route)).or_default() +=
            status.failed_unsent.saturating_sub(counted);
        let has_acknowledged =
            std::mem::replace(&mut self.delivered_before, self.totals.delivered) != self.totals.delivered;
        let retrying_rows = report.sweep.map(|sweep| sweep.retrying);
        self.follow_outage(&status, report, has_acknowledged, now);
        let mut pending = status.pending.records;
        if self.poll_outage.failure.is_some() {
            pending = pending.max(retrying_rows.and_then(|rows| usize::try_from(rows).ok()).unwrap_or(0)).max(1);
        }
        // The positions stay unknown, because they are published only through `Snapshot::last`.
        let view = View {
            received: Lsn::INVALID,
            watermark: Lsn::INVALID,
            checkpointed: Lsn::INVALID,
            confirmed: Lsn::INVALID,
            pending: Load { records: pending, bytes: status.pending.bytes },
            in_flight: status.in_flight,
            rows_in_open_transaction: 0,
            oldest_unsettled: report.oldest_pending,
            last_settled: None,
            counters: self.totals.counters,
            wants_frames: false,
            awaits_description: false,
            awaits_dlq: false,
            heard_at: now,
            is_stopping: poller.is_stopping(),
            stall_reason: self.poll_outage.failure.clone().or_else(|| report.hold.clone()),
        };
        self.stream = Some(next_snapshot(self.stream.as_ref(), view, has_acknowledged, None, now));
        self.publishing.rate_limited = status.rate_limited;
        self.copy_publishing(status.breaker, pending > 0 && !has_acknowledged);
        let mut snapshot = self.status.lock();
        snapshot.poll = Some(PollSnapshot {
            leases: status.leases,
            fenced_writes: report.fenced_writes,
            retrying_rows,
            dead_rows: report.sweep.map_or(0, |sweep| sweep.dead),
            parked_rows: report.sweep.map(|sweep| sweep.parked_rows).unwrap_or_default(),
            oldest_pending: report.sweep.map(|_| report.oldest_pending),
        });
        if snapshot.link.is_some() {
            snapshot.down_since = now;
        }
        snapshot.link = self.stream.clone().filter(|_| failure.is_none());
        snapshot.dlq =
            report.sweep.map(|sweep| DlqSnapshot { open: sweep.dead + sweep.parked, parked_keys: sweep.blocked_keys });
        snapshot.totals.clone_from(&self.totals);
        snapshot.sink_outage.clone_from(&self.sink_outage);
        snapshot.traffic = Arc::from(report.traffic.flows());
        drop(snapshot);
        self.status.enter(failure.map_or(Phase::Streaming, Phase::Reconnecting));
    }

    fn follow_outage(&mut self, status: &Status, report: &PollReport, has_acknowledged: bool, now: Moment) {
        let has_records = status.pending.records > 0;
        let counted_rows = self.status.lock().pending_rows.map_or(0, |(rows, _)| rows);
        if has_records || counted_rows > 0 || report.sweep.is_some_and(|sweep| sweep.retrying > 0) {
            self.poll_outage.rows_seen_at = Some(now);
        }
        if has_records || status.outage.is_some() || !self.is_sink_reachable {
            self.poll_outage.tried_at = Some(now);
        }
        // The destination's maintenance is a usual reason for a pause.
        let is_paused = {
            let snapshot = self.status.lock();
            let is_topic_paused = |topic: &Arc<str>| snapshot.pauses.topics.contains_key(&**topic);
            snapshot.pauses.relay.is_some() || snapshot.failed_topic.as_ref().is_some_and(is_topic_paused)
        };
        let has_ended = has_acknowledged || is_paused || self.poll_outage.is_idle(report.retry_ceiling, now);
        self.end_sink_outage(has_ended);
        if has_ended || status.outage.is_some() {
            self.poll_outage.failure.clone_from(&status.outage);
        }
    }

    /// Notes a failure of the sink that may end before the next update of the status. If the event that met it now
    /// fails for its route or its content, that is the cause from now on.
    pub(crate) fn poll_failed(&mut self, failure: &Failure, event_id: Option<String>, now: Moment) {
        if matches!(failure.class, Class::Route | Class::Row) && event_id == self.poll_outage.event_id {
            self.poll_outage.failure = None;
        }
        if failure.class == Class::Sink {
            self.poll_outage =
                PollOutage { failure: Some(failure.clone()), event_id, rows_seen_at: Some(now), tried_at: Some(now) };
        }
    }
}
