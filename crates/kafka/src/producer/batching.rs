//! Adaptive batching: single records are sent at once, and records wait longer as the rate rises.
//!
//! librdkafka has one fixed `linger.ms`, so the producer flushes explicitly. All records that the session offers in one
//! go form a batch. While a large batch is in flight, new records wait in the session and form the next batch.
//!
//! librdkafka sends no more to a partition that has five unacknowledged records anyway. But it busy-polls that
//! condition (`rd_kafka_toppar_producer_serve`), so a broker that takes longer than `linger.ms` to answer would cost a
//! whole CPU core.
//!
//! A leaderless partition must not block the others. While records are overdue, batching is off and librdkafka's
//! `linger.ms` applies. Batching is always off if the operator sets `linger.ms`.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::port::Ticket;

/// With this many records in flight, the next batch waits (`RD_KAFKA_IDEMP_MAX_INFLIGHT`).
const LARGE: usize = 5;

/// In-flight records become overdue after this time.
const LONGEST_WAIT: Duration = Duration::from_millis(250);

/// Decides when to flush and when to hold records back. It counts only the session's records, because no other report
/// makes the session offer records again.
#[derive(Debug)]
pub(crate) struct Batcher {
    /// The capacity of the client's queue. By default, this is the relay's in-flight limit.
    window: usize,
    in_flight: usize,
    /// The highest ticket accepted so far.
    highest: Ticket,
    /// Whether a record has been held back since the last batch was flushed.
    has_waited: bool,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// Records are accepted.
    Collecting,
    /// A large batch is in flight.
    Awaiting { flushed_at: Instant, pause: Duration },
    /// This many records, with tickets up to `last`, were not reported in time.
    Overdue { records: usize, last: Ticket },
}

impl Batcher {
    pub(crate) fn new(window: usize) -> Self {
        Self { window, in_flight: 0, highest: Ticket(0), has_waited: false, state: State::Collecting }
    }

    /// Whether a record may be enqueued now. Reads the clock only while a large batch is in flight.
    pub(crate) fn admits(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let State::Awaiting { flushed_at, .. } = self.state else { return true };
        if now() < flushed_at + LONGEST_WAIT {
            self.has_waited = true;
            return false;
        }
        self.state = State::Overdue { records: self.in_flight, last: self.highest };
        true
    }

    /// Counts a record that the client has accepted.
    pub(crate) fn on_accepted(&mut self, ticket: Ticket) {
        self.in_flight += 1;
        self.highest = self.highest.max(ticket);
    }

    /// Ends the current batch and returns whether to flush it.
    pub(crate) fn end_batch(&mut self, now: Instant) -> bool {
        if matches!(self.state, State::Collecting) {
            // After a batch that fills much of the window, a pause could not collect a larger one.
            let is_worth_a_pause = std::mem::take(&mut self.has_waited) && self.in_flight < self.window / 3;
            let pause = if is_worth_a_pause { pause_after(self.in_flight) } else { Duration::ZERO };
            if self.in_flight >= LARGE {
                self.state = State::Awaiting { flushed_at: now, pause };
            }
        }
        !matches!(self.state, State::Overdue { .. })
    }

    /// Counts a delivery report. Ignores the sink's own records, whose tickets are above all of the session's.
    pub(crate) fn on_report(&mut self, ticket: Ticket) {
        if ticket > self.highest {
            return;
        }
        self.in_flight = self.in_flight.saturating_sub(1);
        self.state = match self.state {
            _ if self.in_flight == 0 => State::Collecting,
            State::Overdue { records: ..=1, last } if ticket <= last => State::Collecting,
            State::Overdue { records, last } if ticket <= last => State::Overdue { records: records - 1, last },
            state => state,
        };
    }

    /// Returns the time until which reports should stay uncollected, because they would release the next batch.
    pub(crate) fn pauses_until(&self) -> Option<Instant> {
        match self.state {
            State::Awaiting { flushed_at, pause } if self.has_waited => Some(flushed_at + pause),
            _ => None,
        }
    }
}

/// Returns the pause after a batch of this size. A request costs a broker far more than a record does, so the producer
/// sends less often than a fast broker could answer.
///
/// Each pause collects the next batch, whose size sets the next pause. Pauses shrink to zero below 2,000 records/s.
/// Above that they settle at 5 ms, and they grow to 20 ms at the rates of a backlog.
fn pause_after(records: usize) -> Duration {
    let for_each = |micros| Duration::from_micros((records as u64).saturating_mul(micros));
    for_each(500).min(Duration::from_millis(5)) + for_each(10).min(Duration::from_millis(15))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Offers the records as one batch and returns whether it is flushed.
    fn send(batcher: &mut Batcher, tickets: Range<u64>, now: Instant) -> bool {
        for ticket in tickets {
            assert!(batcher.admits(|| now), "{ticket} has to wait");
            batcher.on_accepted(Ticket(ticket));
        }
        batcher.end_batch(now)
    }

    fn report(batcher: &mut Batcher, tickets: Range<u64>) {
        tickets.for_each(|ticket| batcher.on_report(Ticket(ticket)));
    }

    #[test]
    fn waits_for_all_reports_once_five_records_are_in_flight() {
        let (mut batcher, now) = (Batcher::new(1_000), Instant::now());
        assert!((0..5).all(|ticket| send(&mut batcher, ticket..ticket + 1, now)));
        report(&mut batcher, 0..4);
        batcher.on_report(Ticket(u64::MAX));
        assert!(!batcher.admits(|| now));
        report(&mut batcher, 4..5);
        assert!(batcher.admits(|| now));
    }

    #[test]
    fn overdue_records_suspend_batching_until_their_last_report() {
        let (mut batcher, now) = (Batcher::new(1_000), Instant::now());
        send(&mut batcher, 0..10, now);
        let late = now + LONGEST_WAIT;
        assert!(!send(&mut batcher, 10..30, late));
        report(&mut batcher, 1..30);
        assert!(!send(&mut batcher, 30..40, late));
        report(&mut batcher, 0..1);
        assert!(send(&mut batcher, 40..50, late) && !batcher.admits(|| late));
    }

    #[test]
    fn pauses_only_between_waiting_batches_and_if_the_window_has_room() {
        let (mut batcher, now) = (Batcher::new(1_000), Instant::now());
        for (tickets, millis) in [(0..100, 0), (100..200, 6), (200..700, 0)] {
            send(&mut batcher, tickets.clone(), now);
            assert_eq!(batcher.pauses_until(), None, "no record is waiting");
            assert!(!batcher.admits(|| now));
            assert_eq!(batcher.pauses_until(), Some(now + Duration::from_millis(millis)));
            report(&mut batcher, tickets);
        }
    }

    #[test]
    fn pause_converges_for_each_rate() {
        for (per_second, millis) in [(500, 0), (1_500, 0), (5_000, 5), (50_000, 10), (100_000, 20), (1_000_000, 20)] {
            let next = |pause: Duration, _| pause_after(usize::try_from((pause * per_second).as_secs()).unwrap());
            assert_eq!((0..100).fold(Duration::from_secs(1), next).as_millis(), millis, "{per_second}/s");
        }
    }
}
