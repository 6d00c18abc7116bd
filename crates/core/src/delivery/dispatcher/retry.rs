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

use super::{Dispatcher, Held, Part};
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
    Flowing,
    /// Like `Normal`, until the first retried record is delivered or dead-lettered.
    Again { first: Option<Ticket> },
    /// The sink must be reset. `is_requested` is set once the driver has been asked to do so.
    Resetting { is_asked: bool },
    /// The reset failed, and is retried at `resume_at`. The sink accepts nothing until then.
    Shut { resume_at: Moment },
    /// The sink was reset. Reports for its in-flight records are outstanding.
    Collecting { resume_at: Moment },
    /// Nothing is published before `resume_at`.
    Waiting { resume_at: Moment },
}

/// What to do with a record that failed alone.
enum Sentence {
    SetAside(Cause),
    /// The record is a replay, so its dead letter stays open.
    Return(DeadLetterId),
}

/// A failure that ends the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) identity: Option<Identity>,
    pub(crate) failure: Failure,
}

impl<P: Copy + Ord> Dispatcher<P> {
    /// Returns whether the sink must be reset now. Returns `true` only once for each reset.
    pub(crate) fn take_reset(&mut self, now: Moment) -> bool {
        self.turn(now);
        let Flow::Resetting { is_asked: is_asked @ false } = &mut self.flow else { return false };
        *is_asked = true;
        self.letters.sink_is_new();
        true
    }

    /// Handles the outcome of a reset.
    pub(crate) fn sink_reset(&mut self, outcome: Result<(), Failure>, now: Moment) {
        let Flow::Resetting { .. } = self.flow else { return };
        let resume_at = now.after(self.backoff.next_wait());
        self.flow = match outcome {
            Ok(()) => Flow::Collecting { resume_at },
            Err(failure) if failure.class == Class::Configuration => {
                self.verdict = Some(Verdict { identity: self.blamed, failure });
                Flow::Collecting { resume_at: now }
            }
            Err(failure) => {
                self.trouble = Some(failure);
                Flow::Shut { resume_at }
            }
        };
    }

    /// Returns whether a reset is due or running, or its reports are still outstanding.
    pub(crate) fn is_giving_back(&self) -> bool {
        matches!(self.flow, Flow::Resetting { .. } | Flow::Shut { .. } | Flow::Collecting { .. })
    }

    /// Returns whether the sink must be reset before another session uses it.
    pub(crate) fn needs_reset(&self) -> bool {
        self.ledger.in_flight() > 0 || self.verdict.is_some() || self.is_giving_back()
    }

    /// Records a failed delivery for the retry, which in exactly-once mode happens in the next session.
    pub(super) fn learn(&mut self, ticket: Ticket, failure: &Failure, was_alone: bool) {
        let Some(Item { identity, origin, .. }) = self.ledger.item(ticket) else { return };
        let sentence = if was_alone { self.sentence(ticket, failure) } else { None };
        let is_blamed = matches!(failure.class, Class::Row | Class::Route);
        match (origin, sentence) {
            // `handle_failure` applies the disposition immediately, so there is nothing to remember.
            (_, Some(_)) if !self.is_grouping => {}
            (Origin::Log(_), Some(Sentence::SetAside(cause))) => self.lessons.judge_row(*identity, cause),
            (Origin::Letter(_), Some(Sentence::Return(letter))) => {
                self.lessons.judge_letter(letter, failure.reason.clone());
            }
            // An unreachable sink or a withdrawn record says nothing about the row.
            _ if !is_blamed => {}
            (Origin::Log(_), _) => self.lessons.suspect_row(*identity),
            (Origin::Letter(letter), _) => self.lessons.suspect_letter(*letter),
        }
    }

    /// Retries a refused record alone, once the records before it have been reported.
    fn single_out(&mut self, ticket: Ticket) {
        match self.ledger.item(ticket) {
            Some(Item { origin: Origin::Letter(letter), .. }) => self.lessons.suspect_letter(*letter),
            Some(Item { identity, origin: Origin::Log(_), .. }) => self.lessons.single_out(*identity),
            None => {}
        }
        let first = match self.flow {
            Flow::Again { first: Some(first) } => first.min(ticket),
            _ => ticket,
        };
        self.flow = Flow::Again { first: Some(first) };
    }

    /// Fails a replay, and cancels the later replays of its key so that they cannot overtake it.
    pub(crate) fn give_back(&mut self, letter: DeadLetterId, reason: String) {
        for behind in self.letters.give_back(letter, reason) {
            if let Some(ticket) = self.ledger.waiting_replay(behind) {
                self.ledger.cancel_replay(ticket);
            }
        }
    }

    /// Updates the retry state after a failure. `was_refused` means that the sink never accepted the record.
    pub(super) fn judge(&mut self, ticket: Ticket, failure: Failure, was_alone: bool, was_refused: bool, now: Moment) {
        self.blamed = self.ledger.item(ticket).map(|item| item.identity);
        if was_alone && let Some(sentence) = self.sentence(ticket, &failure) {
            if self.is_grouping && !was_refused {
                return;
            }
            self.execute(ticket, sentence, &failure, now);
            if !was_refused {
                self.flow = Flow::Resetting { is_asked: false };
            }
            return;
        }
        match (failure.class, was_alone) {
            (Class::Configuration, _) | (Class::Row, true) => {
                self.verdict = Some(Verdict { identity: self.blamed, failure });
            }
            // Withdrawn because of another record's failure, which has its own report.
            (Class::Withdrawn, _) if self.is_giving_back() => {}
            (Class::Row | Class::Route, false) if was_refused && !self.is_giving_back() => {
                self.trouble = Some(failure);
                self.single_out(ticket);
            }
            (Class::Route, true) if was_refused => {
                self.trouble = Some(failure);
                self.flow = Flow::Waiting { resume_at: now.after(self.backoff.next_wait()) };
            }
            (Class::Row | Class::Route | Class::Sink | Class::Withdrawn, _) => {
                self.trouble = Some(failure);
                if !self.is_giving_back() {
                    self.flow = Flow::Resetting { is_asked: false };
                }
            }
        }
    }

    /// Returns what to do with a record that failed alone, or `None` if it must be retried or ends the session.
    ///
    /// A replay never blocks the stream. If its route is still closed, its dead letter simply stays open.
    fn sentence(&self, ticket: Ticket, failure: &Failure) -> Option<Sentence> {
        let policy = &self.letters.policy;
        match (failure.class, &self.ledger.item(ticket)?.origin) {
            (Class::Row | Class::Route, Origin::Letter(letter)) => Some(Sentence::Return(*letter)),
            (Class::Row, Origin::Log(_)) => {
                let is_stop = policy.on_bad_row == OnBadRow::Stop;
                (!is_stop).then(|| Sentence::SetAside(Cause::Row(failure.reason.clone())))
            }
            (Class::Route, Origin::Log(_)) => {
                let is_hold = policy.on_closed_route == OnClosedRoute::Hold;
                (!is_hold).then(|| Sentence::SetAside(Cause::Route(failure.reason.clone())))
            }
            (Class::Sink | Class::Withdrawn | Class::Configuration, _) => None,
        }
    }

    fn execute(&mut self, ticket: Ticket, sentence: Sentence, failure: &Failure, now: Moment) {
        match sentence {
            Sentence::Return(letter) => {
                self.ledger.cancel_replay(ticket);
                self.give_back(letter, failure.reason.clone());
                self.passed(ticket);
            }
            Sentence::SetAside(cause) => {
                let Some(Item { origin: Origin::Log(row), .. }) = self.ledger.item(ticket) else { return };
                match self.letters.limit(&cause, row) {
                    None => self.set_aside(ticket, cause),
                    Some(trouble) => {
                        let retry_at = now.after(self.backoff.next_wait());
                        self.trouble = None;
                        self.held = Some(Held { ticket, trouble, judged: Some((cause, retry_at)) });
                    }
                }
            }
        }
    }

    /// Leaves the states that only wait for delivery reports or for a timer.
    pub(super) fn turn(&mut self, now: Moment) {
        if let Flow::Collecting { resume_at } = self.flow
            && self.ledger.in_flight() == 0
        {
            self.lessons.make_parts();
            self.part = None;
            self.flow = Flow::Waiting { resume_at };
        }
        self.flow = match self.flow {
            Flow::Waiting { resume_at } if now >= resume_at => Flow::Again { first: None },
            Flow::Shut { resume_at } if now >= resume_at => Flow::Resetting { is_asked: false },
            flow => flow,
        };
    }

    /// Returns whether the record was deliberately sent alone and is the only one in flight.
    pub(super) fn is_alone(&self, ticket: Ticket) -> bool {
        self.part == Some(Part::Single) && self.ledger.in_flight() == 1 && self.ledger.is_in_flight(ticket)
    }
}
