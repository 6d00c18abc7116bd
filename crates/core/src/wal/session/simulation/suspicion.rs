//! A model of bisection. After a failure, it checks which records may be in flight together, and how often a record
//! fails with others in flight.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnostics::failure::Class;
use crate::port::Ticket;

/// The bisection state that the sink's failures imply.
#[derive(Debug, Default)]
pub(super) struct Suspicion {
    /// Whether a record failed and nothing has been published since.
    has_failed: bool,
    /// The rows that failed with a row or route error since the last publish.
    blamed: BTreeSet<Ticket>,
    /// The part that each earlier suspect belongs to.
    companies: BTreeMap<Ticket, Company>,
    /// The part that is in flight, or was last in flight.
    company: Company,
    /// How often each record failed without being published alone.
    times: BTreeMap<Ticket, u32>,
}

/// A set of records that may be in flight together.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Company {
    /// Records that are not suspects.
    #[default]
    Innocents,
    /// A third of the rows that failed together, ending with `last`.
    Third {
        last: Ticket,
    },
    /// A record that must be published alone.
    Nobody,
}

/// How often a record may fail with others in flight. At most a dozen rows are in flight, and each failure leaves a
/// third of the suspects, plus any rows between them.
const AMONG_OTHERS: u32 = 4;

impl Suspicion {
    /// Checks that a record may be published while `in_flight` others are in flight.
    pub(super) fn publishing(&mut self, ticket: Ticket, is_letter: bool, out: usize) {
        if std::mem::take(&mut self.has_failed) {
            assert_eq!(out, 0, "{ticket:?} was published after a failure with records still in flight");
            self.divide();
        }
        let company = self.company_of(ticket, is_letter);
        let may_go = self.may_go(ticket, is_letter, out);
        assert!(may_go, "{ticket:?} belongs to {company:?}, but {:?} is in flight", self.company);
        self.company = company;
    }

    /// Returns whether nothing has been published since the last failure.
    pub(super) fn awaits_reset(&self) -> bool {
        self.has_failed
    }

    /// Returns whether a record may be published while `in_flight` others are in flight.
    pub(super) fn may_go(&self, ticket: Ticket, is_letter: bool, out: usize) -> bool {
        let company = self.company_of(ticket, is_letter);
        out == 0 || (company == self.company && company != Company::Nobody)
    }

    fn company_of(&self, ticket: Ticket, is_letter: bool) -> Company {
        let among = match self.company {
            Company::Third { last } if ticket < last && !is_letter => self.company,
            _ => Company::Innocents,
        };
        self.companies.get(&ticket).copied().unwrap_or(among)
    }

    /// Notes that the sink refused a record.
    pub(super) fn refused(&mut self, ticket: Ticket, class: Class) {
        match class {
            Class::Row | Class::Route => drop(self.companies.insert(ticket, Company::Nobody)),
            Class::Sink | Class::Withdrawn | Class::Configuration => self.has_failed = true,
        }
    }

    /// Notes that a record failed while `in_flight` records, including itself, were in flight.
    pub(super) fn failed(&mut self, ticket: Ticket, is_letter: bool, class: Class, out: usize) {
        self.has_failed = true;
        if !matches!(class, Class::Row | Class::Route) {
            return;
        }
        if is_letter {
            self.companies.insert(ticket, Company::Nobody);
        } else {
            self.blamed.insert(ticket);
        }
        let times = self.times.entry(ticket).or_default();
        *times += u32::from(self.company != Company::Nobody);
        assert!(*times <= AMONG_OTHERS, "{ticket:?} failed {times} times with others, now with {out} in flight");
    }

    /// Splits the new suspects into thirds.
    fn divide(&mut self) {
        let blamed: Vec<Ticket> = std::mem::take(&mut self.blamed).into_iter().collect();
        for third in blamed.chunks(blamed.len().div_ceil(3).max(1)) {
            let company = match third {
                [.., last] if third.len() > 1 => Company::Third { last: *last },
                _ => Company::Nobody,
            };
            self.companies.extend(third.iter().map(|ticket| (*ticket, company)));
        }
    }
}
