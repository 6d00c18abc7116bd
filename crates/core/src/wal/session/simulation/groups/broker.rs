//! The simulated transactional sink. Its writes become visible together on commit, or never.
//!
//! Dead letters and conclusions are part of the transaction like records, but get no delivery reports.

use std::collections::VecDeque;

use super::super::facts::Facts;
use super::super::random::Random;
use super::super::server::TOPICS;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::{Conclusion, DeadLetter, DeadLetterId};
use crate::port::{Delivery, Refusal, Ticket};
use crate::record::Record;

/// A sink with at most one open transaction.
#[derive(Debug, Default)]
pub(super) struct Broker {
    /// The records that are accepted but not acknowledged yet.
    pub(super) out: VecDeque<(Ticket, Record)>,
    /// The queued delivery reports, each with whether its record failed as the only one in flight.
    pub(super) reports: VecDeque<(Delivery, bool)>,
    /// The writes that are acknowledged but not committed yet.
    pub(super) group: Group,
    pub(super) is_broken: bool,
    /// Whether each topic is missing or denied to the relay.
    pub(super) closed: [bool; TOPICS.len()],
    /// A fault occurs about once in this many steps, or never if 0.
    pub(super) trouble: u64,
}

/// The writes that one commit makes visible.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) records: Vec<Record>,
    pub(super) letters: Vec<DeadLetter>,
    /// Dead letters that the store already has, open or closed.
    pub(super) known: Vec<DeadLetter>,
    pub(super) ends: Vec<(DeadLetterId, Conclusion)>,
}

impl Group {
    pub(super) fn len(&self) -> usize {
        self.records.len() + self.letters.len() + self.known.len() + self.ends.len()
    }
}

impl Broker {
    /// Fences the previous producer, which discards everything that is not committed.
    pub(super) fn fence(&mut self) {
        *self = Self { closed: self.closed, trouble: self.trouble, ..Self::default() };
    }

    /// Returns whether a transaction is open.
    pub(super) fn is_open(&self) -> bool {
        !self.out.is_empty() || self.group.len() > 0
    }

    pub(super) fn publish(
        &mut self,
        ticket: Ticket,
        record: &Record,
        facts: &Facts,
        random: &mut Random,
    ) -> Result<(), Refusal> {
        let event = &facts.events[facts.event_of(record)];
        let refuse = |class| Err(Refusal::Failed(Failure::new(class, "refused at once")));
        if self.trouble > 0 && random.one_in(20) {
            return Err(Refusal::Full);
        }
        if self.is_broken {
            return refuse(Class::Withdrawn);
        }
        if event.is_bad && self.trouble > 0 && random.one_in(3) {
            return refuse(Class::Row);
        }
        if self.closed[event.topic] && random.one_in(2) {
            return refuse(Class::Route);
        }
        if self.trouble > 0 && random.one_in(self.trouble * 20) {
            self.is_broken = true;
            return refuse(Class::Sink);
        }
        self.out.push_back((ticket, record.clone()));
        Ok(())
    }

    pub(super) fn set_aside(&mut self, letter: DeadLetter, is_new: bool, random: &mut Random) -> Result<bool, Refusal> {
        self.take_letter(random)?;
        let group = &mut self.group;
        if is_new { &mut group.letters } else { &mut group.known }.push(letter);
        Ok(is_new)
    }

    pub(super) fn conclude(
        &mut self,
        letter: DeadLetterId,
        conclusion: Conclusion,
        random: &mut Random,
    ) -> Result<(), Refusal> {
        self.take_letter(random)?;
        self.group.ends.push((letter, conclusion));
        Ok(())
    }

    fn take_letter(&mut self, random: &mut Random) -> Result<(), Refusal> {
        if self.is_broken {
            return Err(Refusal::Failed(Failure::new(Class::Withdrawn, "the transaction has failed")));
        }
        if self.trouble > 0 && random.one_in(8) {
            return Err(Refusal::Full);
        }
        if self.trouble > 0 && random.one_in(self.trouble * 20) {
            self.is_broken = true;
            return Err(Refusal::Failed(Failure::new(Class::Sink, "cannot write to the DLQ")));
        }
        Ok(())
    }

    /// Acknowledges the first record in flight, or fails all of them as one batch.
    pub(super) fn work(&mut self, facts: &Facts, random: &mut Random) {
        let Some((_, first)) = self.out.front() else { return };
        let fault = |record: &Record| {
            let event = &facts.events[facts.event_of(record)];
            let is_closed = self.closed[event.topic];
            if event.is_bad { Some(Class::Row) } else { is_closed.then_some(Class::Route) }
        };
        // One bad record can fail the whole batch.
        let of_others = self.out.iter().find_map(|(_, record)| fault(record)).filter(|_| random.one_in(2));
        let of_none = (self.trouble > 0 && random.one_in(40)).then_some(Class::Sink);
        if let Some(class) = fault(first).or(of_others).or(of_none) {
            self.is_broken = true;
            let was_alone = self.out.len() == 1;
            for (ticket, _) in self.out.drain(..) {
                let outcome = Err(Failure::new(class, "it failed"));
                self.reports.push_back((Delivery { ticket, outcome }, was_alone));
            }
        } else if let Some((ticket, record)) = self.out.pop_front() {
            self.group.records.push(record);
            self.reports.push_back((Delivery { ticket, outcome: Ok(()) }, false));
        }
    }
}
