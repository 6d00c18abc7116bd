//! The simulated transactional sink. Its writes become visible together on commit, or never.
//!
//! Dead letters and conclusions are part of the transaction like records, but get no delivery reports.

use std::collections::VecDeque;

use super::super::oracle::Oracle;
use super::super::server::TOPICS;
use crate::codes;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::{Conclusion, DeadLetter, DeadLetterId};
use crate::port::{Delivery, Refusal, Ticket};
use crate::problem::Problem;
use crate::record::Record;
use crate::util::random::Random;

/// A sink with at most one open transaction.
#[derive(Debug, Default)]
pub(super) struct Broker {
    /// The records that are accepted but not acknowledged yet.
    pub(super) in_flight: VecDeque<(Ticket, Record)>,
    /// The queued delivery reports, each with whether its record failed as the only one in flight.
    pub(super) reports: VecDeque<(Delivery, bool)>,
    /// The writes that are acknowledged but not committed yet.
    pub(super) transaction: Transaction,
    pub(super) is_broken: bool,
    /// Whether each topic is missing or denied to the relay.
    pub(super) closed: [bool; TOPICS.len()],
    /// A fault occurs about once in this many steps, or never if 0.
    pub(super) fault_rate: u64,
}

/// The writes that one commit makes visible.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    pub(super) records: Vec<Record>,
    pub(super) dead_letters: Vec<DeadLetter>,
    /// Dead letters that the store already has, open or closed.
    pub(super) known: Vec<DeadLetter>,
    pub(super) conclusions: Vec<(DeadLetterId, Conclusion)>,
}

impl Transaction {
    pub(super) fn len(&self) -> usize {
        self.records.len() + self.dead_letters.len() + self.known.len() + self.conclusions.len()
    }
}

impl Broker {
    /// Fences the previous producer, which discards everything that is not committed.
    pub(super) fn fence(&mut self) {
        *self = Self { closed: self.closed, fault_rate: self.fault_rate, ..Self::default() };
    }

    /// Returns whether a transaction is open.
    pub(super) fn is_open(&self) -> bool {
        !self.in_flight.is_empty() || self.transaction.len() > 0
    }

    pub(super) fn publish(
        &mut self,
        ticket: Ticket,
        record: &Record,
        oracle: &Oracle,
        random: &mut Random,
    ) -> Result<(), Refusal> {
        let event = &oracle.events[oracle.event_of(record)];
        let refuse =
            |class| Err(Refusal::Failed(Failure::new(class, Problem::new(codes::UNEXPECTED, "refused at once"))));
        if self.fault_rate > 0 && random.one_in(20) {
            return Err(Refusal::Full);
        }
        if self.is_broken {
            return refuse(Class::Withdrawn);
        }
        if event.is_bad && self.fault_rate > 0 && random.one_in(3) {
            return refuse(Class::Row);
        }
        if self.closed[event.topic] && random.one_in(2) {
            return refuse(Class::Route);
        }
        if self.fault_rate > 0 && random.one_in(self.fault_rate * 20) {
            self.is_broken = true;
            return refuse(Class::Sink);
        }
        self.in_flight.push_back((ticket, record.clone()));
        Ok(())
    }

    pub(super) fn dead_letter(
        &mut self,
        dead_letter: DeadLetter,
        is_new: bool,
        random: &mut Random,
    ) -> Result<bool, Refusal> {
        self.accept_dlq_write(random)?;
        let transaction = &mut self.transaction;
        if is_new { &mut transaction.dead_letters } else { &mut transaction.known }.push(dead_letter);
        Ok(is_new)
    }

    pub(super) fn conclude(
        &mut self,
        id: DeadLetterId,
        conclusion: Conclusion,
        random: &mut Random,
    ) -> Result<(), Refusal> {
        self.accept_dlq_write(random)?;
        self.transaction.conclusions.push((id, conclusion));
        Ok(())
    }

    fn accept_dlq_write(&mut self, random: &mut Random) -> Result<(), Refusal> {
        if self.is_broken {
            return Err(Refusal::Failed(Failure::new(
                Class::Withdrawn,
                Problem::new(codes::UNEXPECTED, "the transaction has failed"),
            )));
        }
        if self.fault_rate > 0 && random.one_in(8) {
            return Err(Refusal::Full);
        }
        if self.fault_rate > 0 && random.one_in(self.fault_rate * 20) {
            self.is_broken = true;
            return Err(Refusal::Failed(Failure::new(
                Class::Sink,
                Problem::new(codes::UNEXPECTED, "cannot write to the DLQ"),
            )));
        }
        Ok(())
    }

    /// Acknowledges the first record in flight, or fails all of them as one batch.
    pub(super) fn work(&mut self, oracle: &Oracle, random: &mut Random) {
        let Some((_, first)) = self.in_flight.front() else { return };
        let failure_class = |record: &Record| {
            let event = &oracle.events[oracle.event_of(record)];
            let is_closed = self.closed[event.topic];
            if event.is_bad { Some(Class::Row) } else { is_closed.then_some(Class::Route) }
        };
        // One bad record can fail the whole batch.
        let batch_failure =
            self.in_flight.iter().find_map(|(_, record)| failure_class(record)).filter(|_| random.one_in(2));
        let sink_failure = (self.fault_rate > 0 && random.one_in(40)).then_some(Class::Sink);
        if let Some(class) = failure_class(first).or(batch_failure).or(sink_failure) {
            self.is_broken = true;
            let was_alone = self.in_flight.len() == 1;
            for (ticket, _) in self.in_flight.drain(..) {
                let outcome = Err(Failure::new(class, Problem::new(codes::UNEXPECTED, "it failed")));
                self.reports.push_back((Delivery { ticket, outcome }, was_alone));
            }
        } else if let Some((ticket, record)) = self.in_flight.pop_front() {
            self.transaction.records.push(record);
            self.reports.push_back((Delivery { ticket, outcome: Ok(()) }, false));
        }
    }
}
