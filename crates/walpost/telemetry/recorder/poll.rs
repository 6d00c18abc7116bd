//! Copies the state of poll mode to the shared status, so that the health checks and metrics serve both modes.

use std::sync::Arc;

use walpost_core::delivery::ledger::Load;
use walpost_core::diagnostics::failure::Failure;
use walpost_core::poll::Poller;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{Counters, View};
use walpost_core::wal::traffic::Traffic;
use walpost_postgres::poll::Sweep;

use super::{Recorder, next_snapshot};
use crate::telemetry::server::wall_clock;
use crate::telemetry::status::{DlqSnapshot, Phase, PollSnapshot};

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
    /// The time of the oldest row that was ready at the last sweep.
    oldest_ready: Option<Timestamp>,
    /// The same, but including the rows that wait for a retry.
    oldest_pending: Option<Timestamp>,
}

impl PollReport {
    /// Keeps the result of a sweep. One that released rows has not counted the others.
    pub(crate) fn swept(&mut self, sweep: Sweep) {
        let kept = self.sweep.get_or_insert(sweep);
        *kept = if sweep.released == 0 { sweep } else { *kept };
        self.oldest_ready = sweep.oldest_ready.map(|age| wall_clock().before(age));
        self.oldest_pending = sweep.oldest_ready.max(sweep.oldest_retrying).map(|age| wall_clock().before(age));
    }
}

impl Recorder {
    /// Updates the shared status. `failure` says why the database cannot be used.
    pub(crate) fn polled(&mut self, poller: &Poller, report: &PollReport, failure: Option<String>, now: Moment) {
        self.status.turn(now);
        let status = poller.status(now);
        self.totals.counters =
            Counters { set_aside: report.dead_rows, parked: report.parked_rows, ..Counters::default() };
        self.totals.reconnects.insert("postgres", report.failed_statements);
        // The positions stay unknown, because they are published only through `Snapshot::last`.
        let view = View {
            received: Lsn::INVALID,
            watermark: Lsn::INVALID,
            checkpointed: Lsn::INVALID,
            confirmed: Lsn::INVALID,
            owed: Load { records: status.pending.records, bytes: status.pending.bytes },
            out: status.in_flight,
            oldest_unsettled: report.oldest_ready,
            last_settled: None,
            counters: self.totals.counters,
            wants_frames: false,
            awaits_description: false,
            awaits_letters: false,
            heard_at: now,
            is_stopping: poller.is_stopping(),
            trouble: status.outage.or_else(|| report.hold.clone()),
        };
        let has_acknowledged =
            std::mem::replace(&mut self.delivered_before, self.totals.delivered) != self.totals.delivered;
        self.stream = Some(next_snapshot(self.stream.as_ref(), view, has_acknowledged, None, now));
        self.publishing.rate_limited = status.rate_limited;
        self.copy_publishing(status.breaker, status.pending.records > 0 && !has_acknowledged);
        let retrying_rows = report.sweep.map(|sweep| sweep.retrying);
        self.status.set_poll(PollSnapshot {
            leases: status.leases,
            fenced_writes: report.fenced_writes,
            retrying_rows,
            oldest_pending: report.sweep.map(|_| report.oldest_pending),
        });
        self.status.measurements().dlq.failed = report.sweep.map_or(0, |sweep| sweep.dead);
        let mut snapshot = self.status.lock();
        if snapshot.link.is_some() {
            snapshot.down_since = now;
        }
        snapshot.link = self.stream.clone().filter(|_| failure.is_none());
        snapshot.letters =
            report.sweep.map(|sweep| DlqSnapshot { open: sweep.dead + sweep.parked, parked_keys: sweep.blocked_keys });
        snapshot.totals.clone_from(&self.totals);
        snapshot.sink_away.clone_from(&self.sink_outage);
        snapshot.traffic = Arc::from(report.traffic.flows());
        drop(snapshot);
        self.enter(failure.map_or(Phase::Streaming, Phase::Reconnecting));
    }
}
