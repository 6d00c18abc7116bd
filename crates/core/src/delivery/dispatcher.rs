//! Decides which record to publish next, and which row to dead-letter instead.
//!
//! Records are published in WAL order. When a row reaches the front of the queue, the dispatcher does one of four
//! things:
//!
//! - It publishes the row.
//! - It dead-letters the row, because the row is bad or its key is parked. This decision is final, and parks the key
//!   for all later rows.
//! - It *holds* the row, because dead-lettering it would exceed a DLQ limit.
//! - It waits briefly, because the row's key is about to be unparked.
//!
//! A held or waiting row blocks all later rows. Only replays pass it, because they make room in the DLQ.
//!
//! [`admission`] limits how much is pending, [`retry`] handles failed deliveries, and [`replay`] queues marked dead
//! letters.

mod admission;
mod replay;
mod retry;

pub(crate) use admission::Capacity;
use retry::{Flow, Verdict};
#[cfg(test)]
pub(crate) use {admission::SPAN, replay::REPLAY_SPAN};

use super::bisection::{Bisection, Part};
use super::dlq_tracker::{Letters, Order, Stance};
use crate::delivery::ledger::{Item, Ledger, Origin, Report};
use crate::diagnostics::failure::Failure;
use crate::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Marked, Request};
use crate::port::{Delivery, Refusal, Ticket};
use crate::position::Identity;
use crate::record::Record;
use crate::time::Moment;
use crate::util::backoff::Backoff;

/// Moves items from the ledger to the sink or the DLQ. `P` is the source's position type.
#[derive(Debug)]
pub(crate) struct Dispatcher<P> {
    pub(crate) ledger: Ledger<P>,
    pub(crate) letters: Letters,
    capacity: Capacity,
    /// An item that exceeds the capacity, and waits for pending records to settle.
    overflow: Option<Item>,
    flow: Flow,
    backoff: Backoff,
    /// Set while the sink's queue is full. Publishing resumes at this time, or earlier on a delivery report.
    full_until: Option<Moment>,
    /// The last delivery failure. Cleared when delivery recovers.
    trouble: Option<Failure>,
    /// The row that is held at a DLQ limit.
    held: Option<Held>,
    /// The next row waits until this time for its key to be unparked.
    waits_until: Option<Moment>,
    /// The row that failed last.
    blamed: Option<Identity>,
    /// A failure that retrying cannot fix.
    verdict: Option<Verdict>,
    /// Whether exactly-once mode is on.
    is_grouping: bool,
    pub(crate) lessons: Bisection,
    /// The part that is in flight or was sent last. `None` outside of a bisection.
    part: Option<Part>,
    pub(crate) stale_reports: u64,
}

/// A row that must be dead-lettered, but would exceed a DLQ limit.
#[derive(Debug)]
struct Held {
    ticket: Ticket,
    trouble: Failure,
    /// Set if the sink rejected the record: the cause, and when to try again in case the sink accepts it by then.
    judged: Option<(Cause, Moment)>,
}

/// What to do with the next item.
enum Fate {
    Publish,
    SetAside(Cause),
    Hold(Failure),
    /// Wait until this time for the row's key to be unparked.
    Wait(Moment),
    /// Publish with nothing else in flight. Used to retry a held row or a failed replay.
    PublishAlone,
}

/// How long to wait before retrying a full sink, if no delivery report arrives.
const FULL_RETRY: std::time::Duration = std::time::Duration::from_millis(20);

impl<P: Copy + Ord> Dispatcher<P> {
    pub(crate) fn new(ledger: Ledger<P>, letters: Letters, backoff: Backoff, capacity: Capacity) -> Self {
        Self {
            ledger,
            letters,
            capacity,
            overflow: None,
            flow: Flow::Flowing,
            backoff,
            full_until: None,
            trouble: None,
            held: None,
            waits_until: None,
            blamed: None,
            verdict: None,
            is_grouping: false,
            lessons: Bisection::default(),
            part: None,
            stale_reports: 0,
        }
    }

    /// Turns on exactly-once mode, and continues the bisection of the previous session.
    pub(crate) fn commit_in_groups(&mut self, lessons: Bisection) {
        self.is_grouping = true;
        self.letters.commit_in_groups();
        self.lessons = lessons;
    }

    /// Handles a committed Kafka transaction. `is_uncommitted` selects the rows that it did not cover.
    pub(crate) fn committed(&mut self, is_uncommitted: impl Fn(&Identity) -> bool) {
        self.lessons.keep_rows(is_uncommitted);
        for (letter, is_ended) in self.letters.committed() {
            self.lessons.forget_letter(letter, is_ended);
        }
    }

    /// Returns the next record to publish, if any, and marks it in flight. Dead-letters earlier rows as needed.
    pub(crate) fn next_publication(&mut self, now: Moment) -> Option<Ticket> {
        self.pass(now);
        self.waits_until = None;
        if self.verdict.is_some() || self.full_until.is_some() {
            return None;
        }
        while self.may_publish() {
            let ticket = self.ledger.next_waiting()?;
            match self.fate(ticket, now) {
                Fate::Publish => return self.hand_over_in(self.part_of(ticket), ticket),
                Fate::PublishAlone => return self.hand_over_in(Some(Part::Single), ticket),
                Fate::SetAside(cause) => self.set_aside(ticket, cause),
                Fate::Hold(trouble) => {
                    self.hold(ticket, trouble, now);
                    return self.hand_over_a_letter(now);
                }
                Fate::Wait(until) => {
                    self.waits_until = Some(until);
                    return self.hand_over_a_letter(now);
                }
            }
        }
        None
    }

    /// Dispatches the next replay ahead of a held or waiting row.
    fn hand_over_a_letter(&mut self, now: Moment) -> Option<Ticket> {
        let letter = self.ledger.next_replay()?;
        let part = matches!(self.fate(letter, now), Fate::PublishAlone).then_some(Part::Single);
        self.hand_over_in(part, letter)
    }

    /// Returns the next command for the DLQ store. Returns a write only if `allow_writes` is set.
    pub(crate) fn next_order(&mut self, takes_rows: bool, now: Moment) -> Option<Order> {
        self.letters.next_order(&self.ledger, takes_rows, now)
    }

    /// Accepts a dead letter that is marked for replay or drop.
    pub(crate) fn on_marked(&mut self, marked: Marked) {
        if !self.is_grouping && marked.request == Request::Drop {
            self.lessons.forget_letter(marked.id, true);
        }
        let failed = self.lessons.return_of(marked.id);
        self.letters.on_marked(marked, failed);
    }

    /// Schedules a retry of the DLQ commands, after a transactional sink had no room for one.
    pub(crate) fn letter_waits(&mut self, now: Moment) {
        self.letters.ask_again_at(now.after(FULL_RETRY));
    }

    /// Builds the dead letter for a row that is being dead-lettered.
    pub(crate) fn letter(&self, ticket: Ticket, cause: Cause) -> Option<DeadLetter> {
        let Item { identity, made, origin: Origin::Log(row) } = self.ledger.item(ticket)? else { return None };
        Some(row.to_dead_letter(*identity, cause, made.as_ref().ok().cloned()).keeping(self.letters.policy.keep))
    }

    /// Settles a row whose dead letter is now durable.
    pub(crate) fn row_set_aside(&mut self, ticket: Ticket, is_new: bool) {
        if !self.letters.set_aside(ticket, is_new) {
            self.stale_reports += 1;
            return;
        }
        let report = self.ledger.finish_dead_letter(ticket);
        debug_assert_eq!(report, Report::Answered, "a dead letter is durable before its ticket settles");
        self.admit_overflow();
    }

    /// Expires timers without publishing anything.
    pub(crate) fn pass(&mut self, now: Moment) {
        self.turn(now);
        self.full_until = self.full_until.filter(|until| now < *until);
    }

    /// Returns the record of a ticket that is not settled.
    pub(crate) fn record(&self, ticket: Ticket) -> Option<&Record> {
        self.ledger.record(ticket)
    }

    /// Handles a record that the sink did not accept.
    pub(crate) fn refused(&mut self, ticket: Ticket, refusal: Refusal, now: Moment) {
        let was_alone = self.is_alone(ticket);
        if self.ledger.requeue(ticket) == Report::Stale {
            self.stale_reports += 1;
            return;
        }
        match refusal {
            Refusal::Full => self.full_until = Some(now.after(FULL_RETRY)),
            Refusal::Failed(failure) => self.judge(ticket, failure, was_alone, true, now),
        }
    }

    /// Handles a delivery report.
    pub(crate) fn settle(&mut self, delivery: Delivery, now: Moment) {
        let Delivery { ticket, outcome } = delivery;
        let was_alone = self.is_alone(ticket);
        let sent = self.ledger.item(ticket).map(|item| (item.identity, item.replay_id()));
        let report = match &outcome {
            Ok(()) => self.ledger.acknowledge(ticket),
            Err(_) => self.ledger.requeue(ticket),
        };
        if report == Report::Stale {
            self.stale_reports += 1;
            return;
        }
        self.full_until = None;
        match outcome {
            Ok(()) => {
                match sent {
                    Some((_, Some(letter))) => self.letter_sent(letter),
                    Some((row, None)) => self.row_settles(row),
                    None => {}
                }
                self.passed(ticket);
            }
            Err(failure) => {
                self.learn(ticket, &failure, was_alone);
                self.judge(ticket, failure, was_alone, false, now);
            }
        }
        self.admit_overflow();
    }

    /// Returns when the next timer expires, if one is running.
    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        let resume_at = match self.flow {
            Flow::Shut { resume_at } | Flow::Waiting { resume_at } => Some(resume_at),
            Flow::Flowing | Flow::Again { .. } | Flow::Resetting { .. } | Flow::Collecting { .. } => None,
        };
        let full_until = self.full_until.filter(|_| self.ledger.has_waiting());
        let judged = self.held.as_ref().and_then(|held| held.judged.as_ref());
        let retry_at = judged.map(|(_, retry_at)| *retry_at).filter(|retry_at| *retry_at > now);
        let waits_until = self.waits_until.filter(|until| *until > now);
        resume_at
            .into_iter()
            .chain(full_until)
            .chain(retry_at)
            .chain(waits_until)
            .chain(self.letters.deadline(now))
            .min()
    }

    /// Returns why delivery is stalled, if it is.
    pub(crate) fn trouble(&self) -> Option<&Failure> {
        let held = self.held.as_ref().map(|held| &held.trouble);
        self.trouble.as_ref().or(held).or(self.letters.trouble())
    }

    /// Returns the failure that blocks all rows until an outside change, such as a closed route or a DLQ limit.
    pub(crate) fn hold_up(&self) -> Option<&Failure> {
        match self.flow {
            Flow::Waiting { .. } => self.trouble.as_ref(),
            _ => self.held.as_ref().map(|held| &held.trouble),
        }
    }

    /// Returns whether any record can be published, now or once the sink has accepted earlier ones.
    pub(crate) fn has_more(&self) -> bool {
        match self.flow {
            Flow::Waiting { .. } => false,
            _ if self.held.is_some() || self.waits_until.is_some() => self.ledger.has_waiting_replays(),
            _ => self.ledger.has_waiting(),
        }
    }

    /// Returns the failure that ends the session, if any.
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        self.verdict.as_ref()
    }

    /// Returns the bisection state for the next session. It is empty in at-least-once mode.
    pub(crate) fn lessons_for_the_next(&self) -> Bisection {
        let mut lessons = if self.is_grouping { self.lessons.clone() } else { Bisection::default() };
        lessons.make_parts();
        lessons
    }

    /// Returns whether the retry state allows publishing.
    fn may_publish(&self) -> bool {
        matches!(self.flow, Flow::Flowing | Flow::Again { .. })
    }

    /// Decides what to do with an item that has reached the front of the queue.
    fn fate(&self, ticket: Ticket, now: Moment) -> Fate {
        let (identity, made, row) = match self.ledger.item(ticket) {
            Some(Item { identity, made, origin: Origin::Log(row) }) => (identity, made, row),
            Some(Item { origin: Origin::Letter(letter), .. }) if self.lessons.is_suspect(*letter) => {
                return Fate::PublishAlone;
            }
            Some(Item { origin: Origin::Letter(_), .. }) | None => return Fate::Publish,
        };
        let stance = match self.letters.stance(ticket, *identity, row, now) {
            // The wait needs a commit, which cannot happen in the middle of a source transaction.
            Stance::Waits { for_commit: true, .. } if !self.ledger.is_between_transactions() => Stance::Parked,
            Stance::Waits { until, .. } => return Fate::Wait(until),
            stance => stance,
        };
        let held = self.held.as_ref().filter(|held| held.ticket == ticket);
        let judged = held.and_then(|held| held.judged.as_ref());
        let judgement = judged.map(|(cause, _)| cause).or_else(|| self.lessons.judgement(*identity));
        let cause = match (made, judgement) {
            _ if stance == Stance::Parked => Cause::Parked,
            (Err(fault), _) => Cause::Row(fault.reason.clone()),
            (Ok(_), Some(cause)) => cause.clone(),
            (Ok(_), None) => return Fate::Publish,
        };
        match self.letters.limit(&cause, row) {
            None => Fate::SetAside(cause),
            Some(_) if cause.is_root() && judged.is_some_and(|(_, retry_at)| now >= *retry_at) => Fate::PublishAlone,
            Some(trouble) => Fate::Hold(trouble),
        }
    }

    /// Marks a record in flight as a member of `part`. Returns `None` while records of another part are in flight.
    fn hand_over_in(&mut self, part: Option<Part>, ticket: Ticket) -> Option<Ticket> {
        if part != self.part || part == Some(Part::Single) {
            if self.ledger.in_flight() > 0 {
                return None;
            }
            self.part = part;
        }
        if let Some(held) = self.held.take_if(|held| held.ticket == ticket) {
            self.trouble = Some(held.trouble);
        }
        if let Flow::Again { first } = &mut self.flow {
            first.get_or_insert(ticket);
        }
        self.ledger.mark_in_flight(ticket);
        Some(ticket)
    }

    /// Returns a row's part. A row that is not a suspect but falls within the current part joins that part.
    fn part_of(&self, ticket: Ticket) -> Option<Part> {
        let Some(Item { identity, origin: Origin::Log(_), .. }) = self.ledger.item(ticket) else { return None };
        let is_among = |part: &Part| matches!(part, Part::Rows { last } if identity < last);
        self.lessons.part_of(*identity).or_else(|| self.part.filter(is_among))
    }

    fn hold(&mut self, ticket: Ticket, trouble: Failure, now: Moment) {
        let judged = self.held.take_if(|held| held.ticket == ticket).and_then(|held| held.judged);
        let judged = judged.or_else(|| {
            let cause = self.lessons.judgement(self.ledger.item(ticket)?.identity)?;
            // Wait as long as possible, because another failure would abort the Kafka transaction.
            Some((cause.clone(), now.after(self.backoff.ceiling())))
        });
        self.held = Some(Held { ticket, trouble, judged });
    }

    fn set_aside(&mut self, ticket: Ticket, cause: Cause) {
        let Some(Item { identity, origin: Origin::Log(row), .. }) = self.ledger.item(ticket) else { return };
        let identity = *identity;
        self.letters.put_aside(ticket, identity, cause, row);
        self.ledger.begin_dead_letter(ticket);
        self.held.take_if(|held| held.ticket == ticket);
        self.row_settles(identity);
        self.passed(ticket);
    }

    /// Forgets a suspect that was delivered or is being dead-lettered. In exactly-once mode, only the commit does so.
    fn row_settles(&mut self, row: Identity) {
        if !self.is_grouping {
            self.lessons.forget_row(row);
        }
    }

    fn letter_sent(&mut self, letter: DeadLetterId) {
        self.letters.end(letter, Conclusion::Sent);
        if !self.is_grouping {
            self.lessons.forget_letter(letter, true);
        }
    }

    /// Ends the retry state, if the delivery or dead-lettering of `ticket` shows that the failure is over.
    fn passed(&mut self, ticket: Ticket) {
        match self.flow {
            Flow::Flowing => {}
            // The success of a later record says nothing about the first retried one.
            Flow::Again { first: Some(first) } if first != ticket && self.ledger.is_waiting_or_in_flight(first) => {
                return;
            }
            Flow::Again { .. } => self.flow = Flow::Flowing,
            // The record was in flight before the failure, so it does not show that the sink has recovered.
            Flow::Resetting { .. } | Flow::Shut { .. } | Flow::Collecting { .. } | Flow::Waiting { .. } => return,
        }
        self.trouble = None;
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests;
