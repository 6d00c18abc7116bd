//! A model of bisection. After a failure, it checks which records may be in flight together, and how often a record
//! fails with others in flight.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnostics::failure::Class;
use crate::port::Ticket;

/// The bisection state that the sink's failures imply.
#[derive(Debug, Default)]
pub(super) struct BisectionModel {
    /// Whether a record failed and nothing has been published since.
    has_failed: bool,
    /// The rows that failed with a row or route error since the last publish.
    suspects: BTreeSet<Ticket>,
    /// The part that each earlier suspect belongs to.
    parts: BTreeMap<Ticket, Part>,
    /// The part that is in flight, or was last in flight.
    part: Part,
    /// How often each record failed without being published alone.
    times: BTreeMap<Ticket, u32>,
}

/// A set of records that may be in flight together.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Records that are not suspects.
    #[default]
    NotSuspect,
    /// A third of the rows that failed together, ending with `last`.
    Third { last: Ticket },
    /// A record that must be published alone.
    Alone,
}

/// How often a record may fail with others in flight. At most a dozen rows are in flight, and each failure leaves a
/// third of the suspects, plus any rows between them.
const MAX_FAILURES_WITH_OTHERS: u32 = 4;

impl BisectionModel {
    /// Checks that a record may be published while `in_flight` others are in flight.
    pub(super) fn publishing(&mut self, ticket: Ticket, is_replay: bool, in_flight: usize) {
        if std::mem::take(&mut self.has_failed) {
            assert_eq!(in_flight, 0, "{ticket:?} was published after a failure with records still in flight");
            self.split_suspects();
        }
        let part = self.part_of(ticket, is_replay);
        let may_publish = self.may_publish(ticket, is_replay, in_flight);
        assert!(may_publish, "{ticket:?} belongs to {part:?}, but {:?} is in flight", self.part);
        self.part = part;
    }

    /// Returns whether nothing has been published since the last failure.
    pub(super) fn awaits_reset(&self) -> bool {
        self.has_failed
    }

    /// Returns whether a record may be published while `in_flight` others are in flight.
    pub(super) fn may_publish(&self, ticket: Ticket, is_replay: bool, in_flight: usize) -> bool {
        let part = self.part_of(ticket, is_replay);
        in_flight == 0 || (part == self.part && part != Part::Alone)
    }

    fn part_of(&self, ticket: Ticket, is_replay: bool) -> Part {
        let default_part = match self.part {
            Part::Third { last } if ticket < last && !is_replay => self.part,
            _ => Part::NotSuspect,
        };
        self.parts.get(&ticket).copied().unwrap_or(default_part)
    }

    /// Notes a failure that makes no record a suspect.
    pub(super) fn reset_follows(&mut self) {
        self.has_failed = true;
    }

    /// Notes that the sink refused a record.
    pub(super) fn refused(&mut self, ticket: Ticket, class: Class) {
        match class {
            Class::Row | Class::Route => drop(self.parts.insert(ticket, Part::Alone)),
            Class::Sink | Class::Withdrawn | Class::Configuration => self.has_failed = true,
        }
    }

    /// Notes that a record failed while `in_flight` records, including itself, were in flight.
    pub(super) fn failed(&mut self, ticket: Ticket, is_replay: bool, class: Class, in_flight: usize) {
        self.has_failed = true;
        if !matches!(class, Class::Row | Class::Route) {
            return;
        }
        if is_replay {
            self.parts.insert(ticket, Part::Alone);
        } else {
            self.suspects.insert(ticket);
        }
        let times = self.times.entry(ticket).or_default();
        *times += u32::from(self.part != Part::Alone);
        assert!(
            *times <= MAX_FAILURES_WITH_OTHERS,
            "{ticket:?} failed {times} times with others, now with {in_flight} in flight"
        );
    }

    /// Splits the new suspects into thirds.
    fn split_suspects(&mut self) {
        let suspects: Vec<Ticket> = std::mem::take(&mut self.suspects).into_iter().collect();
        for third in suspects.chunks(suspects.len().div_ceil(3).max(1)) {
            let part = match third {
                [.., last] if third.len() > 1 => Part::Third { last: *last },
                _ => Part::Alone,
            };
            self.parts.extend(third.iter().map(|ticket| (*ticket, part)));
        }
    }
}
