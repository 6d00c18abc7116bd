//! Handles the failures of a sink that isolates keys, without stopping the other keys.
//!
//! Such a sink adds three promises to those of [`Sink`](crate::port::Sink):
//!
//! - A failure is that of its own record, so it needs no bisection.
//! - The later records of that key are withdrawn first, in the same batch of reports, so it needs no reset.
//! - The sink delays the next attempt of a failed record, so it needs no backoff here.
//!
//! A failure that must hold the stream or end the session still takes the path in [`retry`](super::retry).

use super::Dispatcher;
use crate::delivery::attempts::RetryLimit;
use crate::diagnostics::failure::{Class, Failure};
use crate::port::Ticket;
use crate::time::Moment;

impl<P: Copy + Ord> Dispatcher<P> {
    pub(crate) fn set_isolates_keys(&mut self, isolates_keys: bool) {
        self.isolates_keys = isolates_keys;
        self.dlq.isolates_keys = isolates_keys;
    }

    /// Returns whether the other keys may go on after this failure.
    pub(crate) fn concerns_one_key(&self, ticket: Ticket, failure: &Failure) -> bool {
        match failure.class {
            _ if !self.isolates_keys => false,
            Class::Sink | Class::Withdrawn => true,
            // The rows of a topic share its limit, so they must not fail together.
            Class::Route if self.retry_limits.route != RetryLimit::default() => false,
            Class::Row | Class::Route | Class::Configuration => self.disposition(ticket, failure).is_some(),
        }
    }

    /// Dead-letters a record that is waiting again, or leaves it for the next attempt.
    #[cold]
    pub(super) fn key_failed(&mut self, ticket: Ticket, failure: Failure, now: Moment) {
        if failure.class == Class::Withdrawn {
            if let Some(record) = self.ledger.record(ticket) {
                self.throttle.refund(record);
            }
            return;
        }
        let has_attempts_left = self.count_attempt(ticket, &failure, true, now);
        if !has_attempts_left && let Some(disposition) = self.disposition(ticket, &failure) {
            self.apply_disposition(ticket, disposition, &failure, now);
        } else {
            self.failing.insert(ticket, failure);
        }
    }

    pub(super) fn first_key_failure(&self) -> Option<&Failure> {
        let first = self.failing.iter().find(|(ticket, _)| self.ledger.is_waiting_or_in_flight(**ticket));
        first.map(|(_, failure)| failure)
    }

    #[cold]
    pub(super) fn forget_key_failure(&mut self, ticket: Ticket) {
        if self.failing.remove(&ticket).is_some_and(|failure| failure.class == Class::Row) {
            let first_pending = self.ledger.first_pending();
            self.bisection.attempts.retain_rows(|row| first_pending.is_some_and(|first| *row >= first));
        }
    }
}
