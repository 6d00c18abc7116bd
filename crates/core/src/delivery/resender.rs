//! Passes a sequence of records to a sink in order, and tracks how far it is acknowledged.
//!
//! After a failure, the caller resets the sink, passes on the remaining reports, and then calls
//! [`rewind`](Resender::rewind).

use std::collections::VecDeque;

use super::throttle::{RateLimit, Throttle};
use crate::diagnostics::failure::{Class, Failure};
use crate::port::{Delivery, Refusal, Ticket, Window};
use crate::record::Record;
use crate::time::Moment;

/// The records from the first unacknowledged one on. `P` is the caller's position after a record.
#[derive(Debug)]
pub struct Resender<P> {
    entries: VecDeque<Entry<P>>,
    /// The ticket of the first entry.
    first: u64,
    /// The ticket of the next entry to offer.
    next: u64,
    /// Records before this ticket are sent alone, because Kafka rejects a whole batch for one bad record.
    suspects_end: u64,
    bytes: usize,
    in_flight: usize,
    throttle: Throttle,
    failure: Option<Failure>,
    acknowledged: P,
}

#[derive(Debug)]
struct Entry<P> {
    /// `None` once it is acknowledged.
    record: Option<Record>,
    position: P,
}

impl<P: Copy> Resender<P> {
    /// Starts at a position.
    pub fn new(start: P, limit: RateLimit) -> Self {
        Self {
            entries: VecDeque::new(),
            first: 0,
            next: 0,
            suspects_end: 0,
            bytes: 0,
            in_flight: 0,
            throttle: Throttle::new(limit),
            failure: None,
            acknowledged: start,
        }
    }

    /// Returns whether the window has room for another record.
    pub fn has_room(&self, window: Window) -> bool {
        self.entries.len() < window.records && self.bytes < window.bytes
    }

    /// Queues the next record.
    pub fn push(&mut self, record: Record, position: P) {
        self.bytes += record.weight();
        self.entries.push_back(Entry { record: Some(record), position });
    }

    /// Offers records until the sink refuses one, or the rate limit is reached.
    pub fn publish(&mut self, now: Moment, mut sink: impl FnMut(Ticket, &Record) -> Result<(), Refusal>) {
        self.next = self.next.max(self.first);
        while self.failure.is_none()
            && let Some(entry) = self.index_of(Ticket(self.next)).and_then(|index| self.entries.get(index))
        {
            if let Some(record) = &entry.record {
                let must_wait = self.first < self.suspects_end && self.in_flight > 0;
                if must_wait || self.throttle.wait_until(now).is_some() {
                    return;
                }
                match sink(Ticket(self.next), record) {
                    Ok(()) => self.throttle.charge(record),
                    Err(Refusal::Failed(failure)) if self.in_flight == 0 => return self.fail(failure),
                    // The earlier records finish first, so that a reset does not withdraw them.
                    Err(_) => return,
                }
                self.in_flight += 1;
            }
            self.next += 1;
        }
    }

    /// Handles a delivery report.
    pub fn reported(&mut self, delivery: Delivery) {
        let Some(entry) = self.index_of(delivery.ticket).and_then(|index| self.entries.get_mut(index)) else { return };
        self.in_flight = self.in_flight.saturating_sub(1);
        if let Err(failure) = delivery.outcome {
            return self.fail(failure);
        }
        self.bytes -= entry.record.take().map_or(0, |record| record.weight());
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.record.is_none()) {
            self.acknowledged = entry.position;
            self.first += 1;
        }
    }

    /// Returns whether a failure has stopped publishing.
    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Gives up on the first record if the sink has rejected it alone, and returns it. No record may be in flight.
    pub fn skip_rejected(&mut self) -> Option<(Record, Failure)> {
        let failure = self.failure.take_if(|failure| failure.class == Class::Row && self.first < self.suspects_end)?;
        let record = self.entries.front()?.record.clone()?;
        self.reported(Delivery { ticket: Ticket(self.first), outcome: Ok(()) });
        self.next = self.first;
        Some((record, failure))
    }

    /// Goes back to the first unacknowledged record, and returns the failure. No record may be in flight.
    pub fn rewind(&mut self) -> Option<Failure> {
        if self.failure.as_ref().is_some_and(|failure| failure.class == Class::Row) {
            // A refused record is the next one, and not before it.
            self.suspects_end = self.next.max(self.first + 1);
        }
        self.next = self.first;
        self.failure.take()
    }

    /// Returns the position up to which all records are acknowledged.
    pub fn acknowledged(&self) -> P {
        self.acknowledged
    }

    /// Returns the number of records that the sink has not reported yet.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns whether all queued records are acknowledged.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn index_of(&self, ticket: Ticket) -> Option<usize> {
        usize::try_from(ticket.0.checked_sub(self.first)?).ok()
    }

    /// Keeps the first failure that is not the consequence of another.
    fn fail(&mut self, failure: Failure) {
        if self.failure.as_ref().is_none_or(|first| first.class == Class::Withdrawn) {
            self.failure = Some(failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes;
    use crate::position::{Identity, NO_TIMELINE};
    use crate::problem::Problem;
    use crate::protocol::lsn::Lsn;
    use crate::record::Headers;

    fn published(resender: &mut Resender<u64>) -> Vec<u64> {
        let mut tickets = Vec::new();
        resender.publish(Moment::default(), |ticket, _| {
            tickets.push(ticket.0);
            Ok(())
        });
        tickets
    }

    #[test]
    fn repeats_only_unacknowledged_records_in_order() {
        let record = Record {
            identity: Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: 0 },
            topic: "a".into(),
            key: None,
            value: None,
            headers: Headers::new(),
            timestamp_ms: 0,
            is_dated_by_row: false,
            partition: None,
        };
        let mut resender = Resender::new(0, RateLimit::default());
        for position in 1..=4 {
            resender.push(record.clone(), position);
        }
        assert_eq!(published(&mut resender), [0, 1, 2, 3]);
        let failed = |class| Err(Failure::new(class, Problem::new(codes::UNEXPECTED, "no")));
        for (ticket, outcome) in [(2, Ok(())), (3, failed(Class::Withdrawn)), (1, failed(Class::Sink)), (0, Ok(()))] {
            resender.reported(Delivery { ticket: Ticket(ticket), outcome });
        }
        resender.push(record, 5);
        assert!(published(&mut resender).is_empty());
        assert_eq!(resender.acknowledged(), 1);
        assert_eq!(resender.rewind().unwrap().class, Class::Sink);
        assert_eq!(published(&mut resender), [1, 3, 4]);
        resender.reported(Delivery { ticket: Ticket(1), outcome: Ok(()) });
        assert_eq!(resender.acknowledged(), 3);
    }
}
