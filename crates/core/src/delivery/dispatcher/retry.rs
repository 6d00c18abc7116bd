//! Handles failed deliveries without breaking record order.
//!
//! After a failed delivery report, publishing stops. The sink is reset, and the dispatcher waits until all in-flight
//! records have been reported. After a backoff, it publishes the unacknowledged records again in WAL order. [`Flow`]
//! tracks these steps.
//!
//! Retries run at full speed, except for rows that failed with a row or route error. Those are suspects, and
//! [`Bisection`](super::Bisection) splits them into parts that are sent one at a time. A row counts as bad only if it
//! fails alone, because Kafka rejects a whole batch for one bad record.
//!
//! In exactly-once mode, a failed delivery aborts the Kafka transaction and ends the session. The bisection then
//! continues across sessions.

use std::sync::Arc;

use super::{Dispatcher, HeldRow, Part};
use crate::delivery::breaker::Breaker;
use crate::delivery::ledger::{Item, Origin};
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::{Cause, DeadLetterId, OnBadRow, OnClosedRoute};
use crate::port::Ticket;
use crate::position::Identity;
use crate::time::Moment;

/// The retry state. A failure leads through `Resetting`, `Collecting`, `BackingOff` and `Retrying` back to `Normal`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    /// Records are published as fast as the sink accepts them, except for bisection parts.
    Normal,
    /// Like `Normal`, until the first retried record is delivered or dead-lettered.
    Retrying { first: Option<Ticket> },
    /// The sink must be reset. `is_requested` is set once the driver has been asked to do so.
    Resetting { is_requested: bool },
    /// The reset failed, and is retried at `resume_at`. The sink accepts nothing until then.
    ResetFailed { resume_at: Moment },
    /// The sink was reset. Reports for its in-flight records are outstanding.
    Collecting { resume_at: Moment },
    /// Nothing is published before `resume_at`.
    BackingOff { resume_at: Moment },
}

/// What to do with a record that failed alone.
pub(super) enum Disposition {
    DeadLetter(Cause),
    /// The record is a replay, so its dead letter stays open.
    FailReplay(DeadLetterId),
}

/// A failure that ends the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FatalError {
    pub(crate) identity: Option<Identity>,
    pub(crate) failure: Failure,
}

impl<P: Copy + Ord> Dispatcher<P> {
    /// Returns whether the sink must be reset now. Returns `true` only once for each reset.
    pub(crate) fn take_reset(&mut self, now: Moment) -> bool {
        self.advance_flow(now);
        let Flow::Resetting { is_requested: is_requested @ false } = &mut self.flow else { return false };
        *is_requested = true;
        self.dlq.on_sink_reset();
        true
    }

    /// Asks for a reset if the sink has records, so that it neither sends nor retries them.
    pub(crate) fn withdraw_in_flight(&mut self) {
        if self.ledger.in_flight() > 0 && !self.is_resetting() {
            self.flow = Flow::Resetting { is_requested: false };
        }
    }

    /// Handles the outcome of a reset.
    pub(crate) fn sink_reset(&mut self, outcome: Result<(), Failure>, now: Moment) {
        let Flow::Resetting { .. } = self.flow else { return };
        let resume_at = now.after(self.backoff.next_wait());
        self.flow = match outcome {
            Ok(()) => Flow::Collecting { resume_at },
            Err(failure) if failure.class == Class::Configuration => {
                self.fatal_error = Some(FatalError { identity: self.last_failed, failure });
                Flow::Collecting { resume_at: now }
            }
            Err(failure) => {
                self.bisection.note_outage();
                self.stall_reason = Some(failure);
                Flow::ResetFailed { resume_at }
            }
        };
    }

    /// Returns whether a reset is due or running, or its reports are still outstanding.
    pub(crate) fn is_resetting(&self) -> bool {
        matches!(self.flow, Flow::Resetting { .. } | Flow::ResetFailed { .. } | Flow::Collecting { .. })
    }

    pub(crate) fn breaker(&self) -> Breaker {
        match (self.stall_reason.as_ref().map(|failure| failure.class), self.flow) {
            (_, Flow::Normal) | (None | Some(Class::Row | Class::Withdrawn), _) => Breaker::Closed,
            (_, Flow::Retrying { .. }) => Breaker::HalfOpen,
            _ => Breaker::Open,
        }
    }

    /// Returns whether the sink must be reset before another session uses it.
    pub(crate) fn needs_reset(&self) -> bool {
        self.ledger.in_flight() > 0 || self.fatal_error.is_some() || self.is_resetting()
    }

    /// Records a failed delivery for the retry, which in exactly-once mode happens in the next session.
    pub(super) fn update_bisection(&mut self, ticket: Ticket, failure: &Failure, was_alone: bool) {
        let Some(Item { identity, origin, .. }) = self.ledger.item(ticket) else { return };
        let disposition = if was_alone { self.disposition(ticket, failure) } else { None };
        let is_suspect = matches!(failure.class, Class::Row | Class::Route);
        match (origin, disposition) {
            // `handle_failure` applies the disposition immediately, so there is nothing to remember.
            (_, Some(_)) if !self.is_transactional => {}
            (Origin::Log(_), Some(Disposition::DeadLetter(cause))) => self.bisection.reject_row(*identity, cause),
            (Origin::Replay(_), Some(Disposition::FailReplay(id))) => {
                self.bisection.reject_replay(id, Arc::clone(&failure.problem));
            }
            // An unreachable sink or a withdrawn record says nothing about the row.
            _ if !is_suspect => {}
            (Origin::Log(_), _) => self.bisection.suspect_row(*identity),
            (Origin::Replay(id), _) => self.bisection.suspect_replay(*id),
            (Origin::Queued(queued), _) => self.bisection.suspect_replay(queued.id),
        }
    }

    /// Counts a failure toward the retry limits, and returns whether they allow a rejected row another attempt.
    pub(super) fn count_attempt(&mut self, ticket: Ticket, failure: &Failure, was_alone: bool, now: Moment) -> bool {
        let attempts = &mut self.bisection.attempts;
        if failure.class == Class::Sink {
            attempts.note_outage();
        }
        let Some(Item { made: Ok(record), origin: Origin::Log(_), .. }) = self.ledger.item(ticket) else {
            return false;
        };
        match failure.class {
            Class::Row if was_alone => attempts.retries_row(record, self.retry_limits.row, now),
            Class::Route if was_alone => attempts.retries_route(record, self.retry_limits.route, now),
            _ => false,
        }
    }

    /// Pauses before a refused record is offered again. The sink needs no reset.
    pub(super) fn back_off(&mut self, failure: Failure, now: Moment) {
        self.stall_reason = Some(failure);
        self.flow = Flow::BackingOff { resume_at: now.after(self.backoff.next_wait()) };
    }

    /// Retries a refused record alone, once the records before it have been reported.
    fn isolate(&mut self, ticket: Ticket) {
        match self.ledger.item(ticket) {
            Some(Item { origin: Origin::Replay(id), .. }) => self.bisection.suspect_replay(*id),
            Some(Item { origin: Origin::Queued(queued), .. }) => self.bisection.suspect_replay(queued.id),
            Some(Item { identity, origin: Origin::Log(_), .. }) => self.bisection.isolate(*identity),
            None => {}
        }
        let first = match self.flow {
            Flow::Retrying { first: Some(first) } => first.min(ticket),
            _ => ticket,
        };
        self.flow = Flow::Retrying { first: Some(first) };
    }

    /// Fails a replay, and cancels the later replays of its key so that they cannot overtake it.
    pub(crate) fn fail_replay(&mut self, id: DeadLetterId, cause: Cause) {
        let later = self.dlq.fail_replay(id, cause);
        self.cancel_waiting_replays(later);
    }

    pub(super) fn cancel_waiting_replays(&mut self, ids: Vec<DeadLetterId>) {
        for later in ids {
            if let Some(ticket) = self.ledger.waiting_replay(later) {
                self.ledger.cancel_replay(ticket);
            }
        }
    }

    /// Updates the retry state after a failure. `was_refused` means that the sink never accepted the record.
    pub(super) fn handle_failure(
        &mut self,
        ticket: Ticket,
        failure: Failure,
        was_alone: bool,
        was_refused: bool,
        now: Moment,
    ) {
        self.last_failed = self.ledger.item(ticket).map(|item| item.identity);
        if was_alone && let Some(disposition) = self.disposition(ticket, &failure) {
            if self.is_transactional && !was_refused {
                return;
            }
            self.apply_disposition(ticket, disposition, &failure, now);
            if !was_refused && !self.is_resetting() {
                self.flow = Flow::Resetting { is_requested: false };
            }
            return;
        }
        match (failure.class, was_alone) {
            (Class::Configuration, _) | (Class::Row, true) => {
                self.fatal_error = Some(FatalError { identity: self.last_failed, failure });
            }
            // Withdrawn because of another record's failure, which has its own report.
            (Class::Withdrawn, _) if self.is_resetting() => {}
            (Class::Row | Class::Route, false) if was_refused && !self.is_resetting() => {
                self.stall_reason = Some(failure);
                self.isolate(ticket);
            }
            (Class::Route, true) if was_refused => self.back_off(failure, now),
            (Class::Row | Class::Route | Class::Sink | Class::Withdrawn, _) => {
                self.stall_reason = Some(failure);
                if !self.is_resetting() {
                    self.flow = Flow::Resetting { is_requested: false };
                }
            }
        }
    }

    /// Returns what to do with a record that failed alone, or `None` if it must be retried or ends the session.
    ///
    /// A replay never blocks the stream. If its route is still closed, its dead letter simply stays open.
    pub(super) fn disposition(&self, ticket: Ticket, failure: &Failure) -> Option<Disposition> {
        let policy = &self.dlq.policy;
        match (failure.class, &self.ledger.item(ticket)?.origin) {
            (Class::Row | Class::Route, Origin::Replay(id)) => Some(Disposition::FailReplay(*id)),
            (Class::Row | Class::Route, Origin::Queued(_)) => {
                Some(Disposition::DeadLetter(Cause::Row(Arc::clone(&failure.problem))))
            }
            (Class::Row, Origin::Log(_)) if policy.on_bad_row == OnBadRow::Stop => None,
            (Class::Row, Origin::Log(_)) => Some(Disposition::DeadLetter(Cause::Row(Arc::clone(&failure.problem)))),
            (Class::Route, Origin::Log(_)) if policy.on_closed_route == OnClosedRoute::Hold => None,
            (Class::Route, Origin::Log(_)) => Some(Disposition::DeadLetter(Cause::Route(Arc::clone(&failure.problem)))),
            (Class::Sink | Class::Withdrawn | Class::Configuration, _) => None,
        }
    }

    pub(super) fn apply_disposition(
        &mut self,
        ticket: Ticket,
        disposition: Disposition,
        failure: &Failure,
        now: Moment,
    ) {
        match disposition {
            Disposition::FailReplay(id) => self.return_replay(ticket, id, Cause::Row(Arc::clone(&failure.problem))),
            Disposition::DeadLetter(cause) if self.ledger.item(ticket).and_then(Item::queued).is_some() => {
                self.separate(ticket, cause, now);
            }
            Disposition::DeadLetter(cause) => {
                let Some(Item { identity, origin: Origin::Log(row), .. }) = self.ledger.item(ticket) else { return };
                match self.dlq.limit_error(ticket, *identity, &cause, row) {
                    None => self.begin_dead_letter(ticket, cause, now),
                    Some(limit_error) => {
                        let retry_at = now.after(self.backoff.next_wait());
                        self.stall_reason = None;
                        self.held = Some(HeldRow { ticket, limit_error, retry: Some((cause, retry_at)) });
                    }
                }
            }
        }
    }

    /// Leaves the states that only wait for delivery reports or for a timer.
    pub(super) fn advance_flow(&mut self, now: Moment) {
        if let Flow::Collecting { resume_at } = self.flow
            && self.ledger.in_flight() == 0
        {
            self.bisection.make_parts();
            self.part = None;
            self.flow = Flow::BackingOff { resume_at };
        }
        self.flow = match self.flow {
            Flow::BackingOff { resume_at } if now >= resume_at => Flow::Retrying { first: None },
            Flow::ResetFailed { resume_at } if now >= resume_at => Flow::Resetting { is_requested: false },
            flow => flow,
        };
    }

    /// Returns whether the record was deliberately sent alone and is the only one in flight.
    pub(super) fn is_alone(&self, ticket: Ticket) -> bool {
        self.part == Some(Part::Single) && self.ledger.in_flight() == 1 && self.ledger.is_in_flight(ticket)
    }
}
