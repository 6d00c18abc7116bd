//! The parts of the [`Snapshot`](super::status::Snapshot) that need a calculation or several fields.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use walpost_core::delivery::breaker::Breaker;
use walpost_core::dlq::counts::DlqCounts;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_core::time::Timestamp;
use walpost_postgres::own_records::pause::Pauses;

/// The upper bounds of the latency histogram's buckets, in microseconds.
pub(super) const LATENCY_BOUNDS: [u64; 16] = {
    const SECOND: u64 = 1_000_000;
    [
        1_000,
        2_500,
        5_000,
        10_000,
        25_000,
        50_000,
        100_000,
        250_000,
        500_000,
        SECOND,
        2_500_000,
        5 * SECOND,
        10 * SECOND,
        60 * SECOND,
        300 * SECOND,
        3600 * SECOND,
    ]
};

/// The number of events over which [`Density`] averages, roughly.
const DENSITY_EVENTS: u64 = 100_000;

/// The open entries of the DLQ in WAL mode. The session counts them itself, but only a query shows whether a parked row
/// is behind a deferred one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DlqMeasurement {
    /// The session's counts of one moment.
    pub(crate) open: u64,
    pub(crate) failed: u64,
    pub(crate) can_defer: bool,
    pub(crate) queried: Option<QueriedCounts>,
}

/// The events that wait for one topic, as the last query found them.
#[derive(Debug, Clone)]
pub(crate) struct WaitingTopic {
    pub(crate) reason: Deferred,
    pub(crate) events: u64,
    pub(crate) since: Timestamp,
}

impl WaitingTopic {
    pub(crate) fn name(&self) -> Option<Arc<str>> {
        self.reason.problem().topic
    }

    /// Returns whether its events wait because an operator wants that.
    pub(crate) fn is_intended(&self, pauses: &Pauses) -> bool {
        let is_paused = self.name().is_some_and(|name| pauses.topics.contains_key(&*name));
        is_paused || pauses.relay.is_some() || matches!(self.reason, Deferred::Behind { is_limited: true, .. })
    }
}

/// The result of a query, and the session's counts at that time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueriedCounts {
    pub(crate) counts: DlqCounts,
    pub(crate) open: u64,
    pub(crate) failed: u64,
}

impl DlqMeasurement {
    /// Returns the counts of the last query while they are current, and otherwise the session's own.
    pub(crate) fn counts(self) -> DlqCounts {
        let Self { open, failed, can_defer, queried } = self;
        if let Some(queried) = queried.filter(|queried| (queried.open, queried.failed) == (open, failed)) {
            return queried.counts;
        }
        // Until the next query, rows that may leave by themselves must not look as if they need a decision.
        let others = open.saturating_sub(failed);
        // Without a failed entry, only those are parked that an operator has unmarked.
        let known = queried.filter(|queried| failed > 0 || queried.failed == 0).map(|queried| queried.counts);
        let may_leave = failed == 0 || known.is_some_and(|known| known.deferred + known.replaying > 0);
        let parked = if may_leave { known.map_or(0, |known| known.parked).min(others) } else { others };
        let (deferred, replaying) = if can_defer { (others - parked, 0) } else { (0, others - parked) };
        DlqCounts { failed, parked, deferred, replaying, dropping: 0 }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Reconciliation {
    pub(crate) ended_at: Timestamp,
    pub(crate) interval: Duration,
    /// The number of events with each result. It is empty if the comparison failed.
    pub(crate) counts: Vec<(String, u64)>,
    pub(crate) problem: Option<Problem>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BackfillProgress {
    pub(crate) rows: u64,
    pub(crate) estimate: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct KeptRows {
    pub(crate) unproven: u64,
    pub(crate) dead_letters: u64,
    pub(crate) for_other_relays: u64,
}

/// The measurements that the event loop takes.
#[derive(Debug, Clone, Default)]
pub(super) struct Publishing {
    pub(super) latency: Latency,
    pub(super) breaker: Breaker,
    pub(super) breaker_openings: u64,
    pub(super) resent: u64,
    pub(super) rate_limited: Duration,
    pub(super) density: Density,
}

impl Publishing {
    pub(super) fn set_breaker(&mut self, breaker: Breaker) {
        self.breaker_openings += u64::from(self.breaker == Breaker::Closed && breaker != Breaker::Closed);
        self.breaker = breaker;
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SpanCounts {
    pub(super) exported: u64,
    pub(super) dropped: u64,
}

/// A histogram of the time from commit to acknowledgement.
#[derive(Debug, Clone, Default)]
pub(super) struct Latency {
    /// The count of each bucket alone. The last bucket has no upper bound.
    pub(super) counts: [u64; LATENCY_BOUNDS.len() + 1],
    pub(super) sum_micros: u128,
    /// The last bucket that was used and its range, because the next record nearly always falls into it too.
    last: (usize, Range<u64>),
}

impl Latency {
    /// Counts an acknowledgement. A commit that seems to be later, because the clocks differ, counts as no delay.
    pub(super) fn observe(&mut self, committed: Timestamp, acknowledged: Timestamp) {
        let micros =
            u64::try_from(acknowledged.postgres_micros().wrapping_sub(committed.postgres_micros())).unwrap_or(0);
        if micros < self.last.1.start || micros >= self.last.1.end {
            self.find_bucket(micros);
        }
        self.counts[self.last.0] += 1;
        self.sum_micros += u128::from(micros);
    }

    #[inline(never)]
    fn find_bucket(&mut self, micros: u64) {
        let index = LATENCY_BOUNDS.partition_point(|bound| *bound < micros);
        let end_of = |index: usize| LATENCY_BOUNDS.get(index).map_or(u64::MAX, |bound| bound + 1);
        self.last = (index, index.checked_sub(1).map_or(0, end_of)..end_of(index));
    }
}

/// How many events the recent WAL held, for estimating how many are in the WAL that has not been received.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Density {
    events: u64,
    bytes: u64,
    /// The events since the received position last moved. It stands still during a transaction.
    in_transaction: u64,
}

impl Density {
    /// Adds the events that were received, and the bytes by which the received position moved meanwhile.
    pub(super) fn observe(&mut self, events: u64, bytes: u64) {
        self.in_transaction += events;
        if bytes > 0 {
            self.events += std::mem::take(&mut self.in_transaction);
            self.bytes += bytes;
        }
        if self.events > 2 * DENSITY_EVENTS {
            (self.events, self.bytes) = (self.events / 2, self.bytes / 2);
        }
    }

    /// Forgets a partly received transaction, which the next session receives again.
    pub(super) fn restart(&mut self) {
        self.in_transaction = 0;
    }

    /// Returns the likely number of events that have not been received, if this much WAL follows the received position.
    pub(super) fn events_in(self, bytes: u64) -> u64 {
        let estimate = (u128::from(bytes) * u128::from(self.events)).checked_div(self.bytes.into());
        estimate.and_then(|estimate| u64::try_from(estimate).ok()).unwrap_or(0).saturating_sub(self.in_transaction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_falls_while_a_transaction_is_received() {
        let mut density = Density::default();
        density.observe(60, 0);
        assert_eq!(density.events_in(3000), 0);
        density.observe(40, 1000);
        assert_eq!(density.events_in(2000), 200);
        density.observe(70, 0);
        assert_eq!(density.events_in(2000), 130);
    }

    #[test]
    fn new_entries_need_no_decision_unless_an_event_has_failed() {
        let counts = |failed, parked, deferred| DlqCounts { failed, parked, deferred, ..DlqCounts::default() };
        let queried = Some(QueriedCounts { counts: counts(1, 1, 2), open: 4, failed: 1 });
        for (open, failed, can_defer, queried, expected) in [
            (4, 1, true, queried, counts(1, 1, 2)),
            (9, 1, true, queried, counts(1, 1, 7)),
            (5, 0, true, None, counts(0, 0, 5)),
            (5, 1, true, None, counts(1, 4, 0)),
            (5, 0, false, None, DlqCounts { replaying: 5, ..counts(0, 0, 0) }),
            (3, 0, false, queried, DlqCounts { replaying: 3, ..counts(0, 0, 0) }),
        ] {
            assert_eq!(DlqMeasurement { open, failed, can_defer, queried }.counts(), expected);
        }
    }

    #[test]
    fn latency_buckets_include_their_upper_bound() {
        let (mut latency, at) = (Latency::default(), Timestamp::from_postgres_micros);
        for micros in [1_001, 1_000, -5, 1_001, i64::MAX] {
            latency.observe(at(0), at(micros));
        }
        assert_eq!((latency.counts[0], latency.counts[1], latency.counts[16]), (2, 2, 1));
        assert_eq!(latency.sum_micros, 3_002 + u128::from(i64::MAX.cast_unsigned()));
    }
}
