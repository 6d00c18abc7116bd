//! How long records wait for company: not at all while they come one by one, and the longer the more of them come.
//!
//! librdkafka knows one `linger.ms` for all times. So records leave in waves: all that were offered in one go are flushed at once, and what comes
//! while a large wave is on its way waits with the session, and is the next.
//!
//! librdkafka would send no batch behind five unacknowledged records of a partition anyway. But it looks without a pause whether it
//! may (`rd_kafka_toppar_producer_serve`), so that brokers which take longer than `linger.ms` to answer would cost a whole processor.
//!
//! A partition without a leader must not stop the others: while records are overdue there are no waves, and `linger.ms` is what it is to
//! librdkafka. So it is for good where the operator has set it.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::port::Ticket;

/// With so many records on their way the next wave waits (`RD_KAFKA_IDEMP_MAX_INFLIGHT`).
const LARGE: usize = 5;

/// After so long they are overdue.
const LONGEST_WAIT: Duration = Duration::from_millis(250);

/// See the module's documentation. It counts the session's records alone: no other report makes the session offer again.
#[derive(Debug)]
pub(crate) struct Linger {
    /// How many records the client's queue takes: by default, as many as may be in flight.
    window: usize,
    /// How many are in flight, and the highest ticket that was ever taken.
    out: usize,
    highest: Ticket,
    /// Whether a record was turned away since the last wave left.
    has_waited: bool,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// Records are taken.
    Gathering,
    /// A large wave is on its way.
    Awaiting { left_at: Instant, pause: Duration },
    /// So many records, up to this one, were waited for in vain.
    Overdue { records: usize, last: Ticket },
}

impl Linger {
    pub(crate) fn new(window: usize) -> Self {
        Self { window, out: 0, highest: Ticket(0), has_waited: false, state: State::Gathering }
    }

    /// Whether a record may be handed to the client. The clock is read only where it decides.
    pub(crate) fn admits(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let State::Awaiting { left_at, .. } = self.state else { return true };
        if now() < left_at + LONGEST_WAIT {
            self.has_waited = true;
            return false;
        }
        self.state = State::Overdue { records: self.out, last: self.highest };
        true
    }

    /// The client has taken a record.
    pub(crate) fn taken(&mut self, ticket: Ticket) {
        self.out += 1;
        self.highest = self.highest.max(ticket);
    }

    /// No more are offered for now. Answers whether those that were are to be flushed.
    pub(crate) fn leaves(&mut self, now: Instant) -> bool {
        if matches!(self.state, State::Gathering) {
            // Behind a wave that fills much of the window no pause could gather a larger one.
            let is_worth_a_pause = std::mem::take(&mut self.has_waited) && self.out < self.window / 3;
            let pause = if is_worth_a_pause { pause_behind(self.out) } else { Duration::ZERO };
            if self.out >= LARGE {
                self.state = State::Awaiting { left_at: now, pause };
            }
        }
        !matches!(self.state, State::Overdue { .. })
    }

    /// The client has reported on a record. What the sink writes for itself has tickets above all of the session's.
    pub(crate) fn reported(&mut self, ticket: Ticket) {
        if ticket > self.highest {
            return;
        }
        self.out = self.out.saturating_sub(1);
        self.state = match self.state {
            _ if self.out == 0 => State::Gathering,
            State::Overdue { records: ..=1, last } if ticket <= last => State::Gathering,
            State::Overdue { records, last } if ticket <= last => State::Overdue { records: records - 1, last },
            state => state,
        };
    }

    /// Before when reports are not to be taken, for they would let the next wave go.
    pub(crate) fn pauses_until(&self) -> Option<Instant> {
        match self.state {
            State::Awaiting { left_at, pause } if self.has_waited => Some(left_at + pause),
            _ => None,
        }
    }
}

/// A request costs a broker far more than a record in it, so quick brokers are not asked as often as they could answer.
///
/// A pause gathers the next wave, which makes the next pause. Below 2,000 records a second they shrink to nothing; above, they settle at 5 ms, and grow to 20 ms
/// at the rates of a backlog.
fn pause_behind(records: usize) -> Duration {
    let for_each = |micros| Duration::from_micros((records as u64).saturating_mul(micros));
    for_each(500).min(Duration::from_millis(5)) + for_each(10).min(Duration::from_millis(15))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Answers whether they are flushed.
    fn send(linger: &mut Linger, tickets: Range<u64>, now: Instant) -> bool {
        for ticket in tickets {
            assert!(linger.admits(|| now), "{ticket} has to wait");
            linger.taken(Ticket(ticket));
        }
        linger.leaves(now)
    }

    fn report(linger: &mut Linger, tickets: Range<u64>) {
        tickets.for_each(|ticket| linger.reported(Ticket(ticket)));
    }

    #[test]
    fn records_go_one_by_one_until_five_are_out_and_then_all_of_these_are_waited_for() {
        let (mut linger, now) = (Linger::new(1_000), Instant::now());
        assert!((0..5).all(|ticket| send(&mut linger, ticket..ticket + 1, now)));
        report(&mut linger, 0..4);
        linger.reported(Ticket(u64::MAX));
        assert!(!linger.admits(|| now));
        report(&mut linger, 4..5);
        assert!(linger.admits(|| now));
    }

    #[test]
    fn what_is_overdue_is_waited_for_once_and_waves_come_back_with_its_last_report() {
        let (mut linger, now) = (Linger::new(1_000), Instant::now());
        send(&mut linger, 0..10, now);
        let late = now + LONGEST_WAIT;
        assert!(!send(&mut linger, 10..30, late));
        report(&mut linger, 1..30);
        assert!(!send(&mut linger, 30..40, late));
        report(&mut linger, 0..1);
        assert!(send(&mut linger, 40..50, late) && !linger.admits(|| late));
    }

    #[test]
    fn there_is_a_pause_only_between_two_waves_that_wait_and_only_where_the_window_has_room() {
        let (mut linger, now) = (Linger::new(1_000), Instant::now());
        for (tickets, millis) in [(0..100, 0), (100..200, 6), (200..700, 0)] {
            send(&mut linger, tickets.clone(), now);
            assert_eq!(linger.pauses_until(), None, "nothing waits behind it");
            assert!(!linger.admits(|| now));
            assert_eq!(linger.pauses_until(), Some(now + Duration::from_millis(millis)));
            report(&mut linger, tickets);
        }
    }

    #[test]
    fn pauses_settle_where_the_rate_puts_them() {
        for (per_second, millis) in [(500, 0), (1_500, 0), (5_000, 5), (50_000, 10), (100_000, 20), (1_000_000, 20)] {
            let next = |pause: Duration, _| pause_behind(usize::try_from((pause * per_second).as_secs()).unwrap());
            assert_eq!((0..100).fold(Duration::from_secs(1), next).as_millis(), millis, "{per_second}/s");
        }
    }
}
