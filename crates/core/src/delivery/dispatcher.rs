//! Decides which record to publish next, and which row to dead-letter instead.
//!
//! Records are published in WAL order. When a row reaches the front of the queue, the dispatcher does one of four
//! things:
//!
//! - It publishes the row.
//! - It dead-letters the row, because the row is bad, its topic is waiting or its key is parked. This decision is final,
//!   and applies to all later rows of that key or topic.
//! - It *holds* the row, because dead-lettering it would exceed a DLQ limit, or because it must follow the deferred
//!   rows of another outbox.
//! - It waits briefly, because the row's key is about to be unparked.
//!
//! A held or waiting row blocks all later rows. Only replays pass it, because they make room in the DLQ.
//!
//! [`admission`] limits how much is pending, [`retry`], [`by_key`] and [`closed_routes`] handle failed deliveries,
//! [`replay`] queues marked dead letters, and [`queued`] sends the rows that have waited for their topic.

mod admission;
mod by_key;
mod closed_routes;
mod queued;
mod read_ahead;
mod replay;
mod retry;

use std::collections::BTreeMap;
use std::sync::Arc;

use closed_routes::{ClosedTopic, MIN_PAUSE};
pub(crate) use read_ahead::ReadAhead;
use retry::{FatalError, Flow};
#[cfg(test)]
pub(crate) use {admission::SPAN, replay::REPLAY_SPAN};

use super::attempts::RetryLimits;
use super::bisection::{Bisection, Part};
use super::dlq_tracker::{DlqCommand, DlqTracker, KeyStatus};
use super::throttle::Throttle;
use crate::codes;
use crate::delivery::ledger::{Item, Ledger, Origin, Report};
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::deferral::Deferred;
use crate::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Marked, Request};
use crate::port::{Delivery, Refusal, Ticket, Window};
use crate::position::Identity;
use crate::record::Record;
use crate::time::{Moment, Timestamp};
use crate::util::backoff::Backoff;

/// Moves items from the ledger to the sink or the DLQ. `P` is the source's position type.
#[derive(Debug)]
pub(crate) struct Dispatcher<P> {
    pub(crate) ledger: Ledger<P>,
    pub(crate) dlq: DlqTracker,
    /// The configured limits on pending items, and the lower ones that the sink asks for.
    capacity: Window,
    window: Window,
    /// What the rows that the source keeps in memory leave of the capacity.
    room: Window,
    pub(crate) read_ahead: ReadAhead,
    /// An item that exceeds the window, and waits for pending records to settle.
    overflow: Option<Item>,
    /// The position after the next item to enter the ledger, if that item belongs to no transaction.
    pub(crate) standalone_end: Option<P>,
    flow: Flow,
    backoff: Backoff,
    /// Set while the sink's queue is full or the rate limit is reached. Publishing resumes at this time, or earlier on a delivery report.
    full_until: Option<Moment>,
    /// The last delivery failure. Cleared when delivery recovers.
    stall_reason: Option<Failure>,
    /// The row that is held at a DLQ limit.
    held: Option<HeldRow>,
    /// The next row waits until this time for its key to be unparked.
    waits_until: Option<Moment>,
    /// The row that failed last.
    last_failed: Option<Identity>,
    /// A failure that retrying cannot fix.
    fatal_error: Option<FatalError>,
    /// Whether exactly-once mode is on.
    is_transactional: bool,
    pub(crate) bisection: Bisection,
    /// The part that is in flight or was sent last. `None` outside of a bisection.
    part: Option<Part>,
    pub(crate) stale_reports: u64,
    pub(crate) throttle: Throttle,
    pub(crate) retry_limits: RetryLimits,
    /// Whether the sink [isolates keys](by_key).
    isolates_keys: bool,
    /// The last failure of each record that is retried while other keys go on.
    failing: BTreeMap<Ticket, Failure>,
    closed_topics: BTreeMap<Arc<str>, ClosedTopic>,
    /// The cause with which the rows of each paused topic are deferred.
    paused_topics: BTreeMap<Arc<str>, Cause>,
    /// Whether the sink's addresses depend on the key, so that a closed one says nothing about the topic's other keys.
    pub(crate) addresses_by_key: bool,
    /// The rows before this ticket have counted toward the rate limits of their topics.
    counted_until: Ticket,
}

/// A row that must be dead-lettered, but would exceed a DLQ limit.
#[derive(Debug)]
struct HeldRow {
    ticket: Ticket,
    limit_error: Failure,
    /// If the sink rejected the record, the cause and the time of the next retry.
    retry: Option<(Cause, Moment)>,
}

/// What to do with the next item.
enum Decision {
    Publish,
    DeadLetter(Cause),
    /// Leave a replay in the DLQ with this reason, because its topic is not due for a probe.
    Return(DeadLetterId, Cause),
    /// Leave a row in its topic's queue, which has closed.
    Withdraw,
    /// Close the row's queue for this reason.
    Close(Failure),
    Hold(Failure),
    /// Wait until this time for the row's key to be unparked, or for its topic's queue to end.
    Wait(Moment),
    /// Publish with nothing else in flight. Used to retry a held row or a failed replay.
    PublishAlone,
}

/// How long to wait before retrying a full sink, if no delivery report arrives.
const FULL_RETRY: std::time::Duration = std::time::Duration::from_millis(20);

impl<P: Copy + Ord> Dispatcher<P> {
    pub(crate) fn new(ledger: Ledger<P>, dlq: DlqTracker, backoff: Backoff, capacity: Window) -> Self {
        Self {
            ledger,
            dlq,
            capacity,
            window: capacity,
            room: capacity,
            read_ahead: ReadAhead::default(),
            overflow: None,
            standalone_end: None,
            flow: Flow::Normal,
            backoff,
            full_until: None,
            stall_reason: None,
            held: None,
            waits_until: None,
            last_failed: None,
            fatal_error: None,
            is_transactional: false,
            bisection: Bisection::default(),
            part: None,
            stale_reports: 0,
            throttle: Throttle::default(),
            retry_limits: RetryLimits::default(),
            isolates_keys: false,
            failing: BTreeMap::new(),
            closed_topics: BTreeMap::new(),
            paused_topics: BTreeMap::new(),
            addresses_by_key: false,
            counted_until: Ticket(0),
        }
    }

    /// Turns on exactly-once mode, and continues the bisection of the previous session.
    pub(crate) fn enable_transactions(&mut self, bisection: Bisection) {
        self.is_transactional = true;
        self.dlq.enable_transactions();
        self.bisection = bisection;
    }

    /// Handles a committed Kafka transaction. `is_uncommitted` selects the rows that it did not cover.
    pub(crate) fn committed(&mut self, is_uncommitted: impl Fn(&Identity) -> bool) {
        self.bisection.retain_rows(is_uncommitted);
        for (id, is_final) in self.dlq.committed() {
            self.bisection.forget_replay(id, is_final);
        }
    }

    /// Returns the next record to publish, if any, and marks it in flight. Dead-letters earlier rows as needed.
    pub(crate) fn next_publication(&mut self, now: Moment) -> Option<Ticket> {
        self.tick(now);
        self.waits_until = None;
        if self.fatal_error.is_some() || self.full_until.is_some() {
            return None;
        }
        if self.throttle.is_on() && self.must_wait_for_rate_limit(now) {
            return None;
        }
        while self.may_publish() {
            let ticket = self.ledger.next_waiting()?;
            match self.decide(ticket, now) {
                Decision::Publish => {
                    self.count_toward_topic_limit(ticket, now);
                    return self.dispatch(self.part_of(ticket), ticket);
                }
                Decision::PublishAlone => return self.dispatch(Some(Part::Single), ticket),
                Decision::DeadLetter(cause) => self.begin_dead_letter(ticket, cause, now),
                Decision::Return(id, reason) => self.return_replay(ticket, id, reason),
                Decision::Withdraw => self.withdraw_queued(ticket),
                Decision::Close(reason) => self.hold_queue(ticket, &reason, now),
                Decision::Hold(limit_error) => {
                    self.hold(ticket, limit_error, now);
                    return self.dispatch_replay(now);
                }
                Decision::Wait(until) => {
                    self.waits_until = Some(until);
                    return self.dispatch_replay(now);
                }
            }
        }
        None
    }

    #[inline(never)]
    fn must_wait_for_rate_limit(&mut self, now: Moment) -> bool {
        if self.may_publish() && self.ledger.has_waiting() {
            self.full_until = self.throttle.wait_until(now);
        }
        self.full_until.is_some()
    }

    /// Dispatches the next replay ahead of a held or waiting row.
    fn dispatch_replay(&mut self, now: Moment) -> Option<Ticket> {
        loop {
            let ticket = self.ledger.next_replay()?;
            match self.decide(ticket, now) {
                Decision::Return(id, reason) => self.return_replay(ticket, id, reason),
                Decision::DeadLetter(cause) => self.begin_dead_letter(ticket, cause, now),
                Decision::Withdraw => self.withdraw_queued(ticket),
                Decision::Close(reason) => self.hold_queue(ticket, &reason, now),
                Decision::PublishAlone => return self.dispatch(Some(Part::Single), ticket),
                Decision::Publish | Decision::Hold(_) | Decision::Wait(_) => return self.dispatch(None, ticket),
            }
        }
    }

    /// Returns the next command for the DLQ store. Returns a write only if `allow_writes` is set.
    pub(crate) fn next_command(&mut self, allow_writes: bool, now: Moment) -> Option<DlqCommand> {
        let drain_window = Window { records: self.window.records / 2, bytes: self.window.bytes / 2 };
        // Further appends wait in the tracker, so that the read of a page does not queue behind a whole burst.
        let allow_writes = allow_writes && !self.dlq.has_submitted_enough(self.window.records);
        self.dlq.next_command(&self.ledger, allow_writes, drain_window, now)
    }

    /// Accepts a dead letter that is marked for replay or drop.
    pub(crate) fn on_marked(&mut self, marked: Marked) {
        if !self.is_transactional && marked.request == Request::Drop {
            self.bisection.forget_replay(marked.id, true);
        }
        if self.is_transactional && marked.request == Request::ReplayChanged {
            self.bisection.note_changed_replay(marked.id);
        }
        let failed = self.bisection.replay_error(marked.id);
        self.dlq.on_marked(marked, failed);
    }

    /// Schedules a retry of the DLQ commands, after a transactional sink had no room for one.
    pub(crate) fn retry_dlq_soon(&mut self, now: Moment) {
        self.dlq.resubmit_at(now.after(FULL_RETRY));
    }

    /// Builds the dead letter for a row that is being dead-lettered.
    pub(crate) fn dead_letter(&self, ticket: Ticket, cause: Cause) -> Option<DeadLetter> {
        let Item { identity, made, origin } = self.ledger.item(ticket)?;
        let row = origin.row()?;
        let mut dead_letter = self.dlq.fields.dead_letter(row, *identity, cause, made.as_ref().ok().cloned());
        if dead_letter.cause.is_queued() {
            self.dlq.use_route_of_queue(&mut dead_letter, row);
        } else if let Some(key) = self.dlq.queued_key(ticket) {
            dead_letter.table = key.table.clone();
            dead_letter.parking_key = Some(key.clone());
        }
        Some(dead_letter.stored_as(self.dlq.policy.keep))
    }

    /// Settles a row whose dead letter is now durable.
    pub(crate) fn dead_lettered(&mut self, ticket: Ticket, is_new: bool) {
        self.cancel_replays_after_separated(ticket);
        let is_append = self.dlq.is_first_write_an_append();
        if !self.dlq.write_confirmed(ticket, is_new) {
            self.stale_reports += 1;
            return;
        }
        if is_append && let Some(item) = self.ledger.item(ticket) {
            self.read_ahead.appended(item.weight());
        }
        let report = self.ledger.finish_dead_letter(ticket);
        debug_assert_eq!(report, Report::Answered, "a dead letter is durable before its ticket settles");
        self.admit_overflow();
    }

    /// Expires timers without publishing anything.
    pub(crate) fn tick(&mut self, now: Moment) {
        self.advance_flow(now);
        self.read_ahead.tick(now);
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
            Refusal::Full => {
                self.full_until = Some(now.after(FULL_RETRY));
                if let Some(record) = self.ledger.record(ticket) {
                    self.throttle.refund(record);
                }
            }
            Refusal::Failed(failure) if self.queued_row_failed(ticket, &failure, now) => {}
            Refusal::Failed(failure) if failure.class == Class::Route && self.defer(ticket, &failure, now) => {}
            Refusal::Failed(failure) if self.count_attempt(ticket, &failure, was_alone, now) => {
                self.back_off(failure, now);
            }
            Refusal::Failed(failure) => self.handle_failure(ticket, failure, was_alone, true, now),
        }
    }

    /// Handles a delivery report. Returns the commit time if it acknowledges a row that is not a replay.
    pub(crate) fn delivery_reported(&mut self, delivery: Delivery, now: Moment) -> Option<Timestamp> {
        let Delivery { ticket, outcome } = delivery;
        let was_alone = self.is_alone(ticket);
        let item = self.ledger.item(ticket);
        let sent = item.map(|item| (item.identity, item.replay_id()));
        let queued = item.and_then(Item::queued).map(|queued| (queued.id, Arc::clone(&queued.topic)));
        let committed = if outcome.is_ok() { item.and_then(Item::commit_time) } else { None };
        if (self.bisection.attempts.has_closed_topics() || !self.closed_topics.is_empty())
            && outcome.is_ok()
            && let Some(record) = self.ledger.record(ticket)
        {
            self.bisection.attempts.delivered(record);
            self.closed_topics.remove(&record.topic);
        }
        let report = match &outcome {
            Ok(()) => self.ledger.acknowledge(ticket),
            Err(_) => self.ledger.requeue(ticket),
        };
        if report == Report::Stale {
            self.stale_reports += 1;
            return None;
        }
        self.full_until = None;
        // A replay is cancelled in flight if an earlier one of its key is deferred. Its dead letter stays open.
        let is_cancelled = matches!(sent, Some((_, Some(id))) if !self.dlq.is_replaying(id));
        match outcome {
            Ok(()) => {
                match sent {
                    _ if let Some((id, topic)) = &queued => self.queued_row_delivered(*id, topic, now),
                    _ if is_cancelled => {}
                    Some((_, Some(id))) => self.replay_delivered(id),
                    Some((row, None)) => self.forget_suspect(row),
                    None => {}
                }
                self.note_progress(ticket);
            }
            Err(failure) if self.queued_row_failed(ticket, &failure, now) => {}
            Err(failure) if self.defer(ticket, &failure, now) => {}
            Err(failure) if self.concerns_one_key(ticket, &failure) => self.key_failed(ticket, failure, now),
            Err(failure) => {
                // A record with attempts left is retried like one that failed in a batch.
                let has_attempts_left = self.count_attempt(ticket, &failure, was_alone, now);
                let was_alone = was_alone && !has_attempts_left;
                self.update_bisection(ticket, &failure, was_alone);
                self.handle_failure(ticket, failure, was_alone, false, now);
            }
        }
        if is_cancelled {
            self.ledger.cancel_replay(ticket);
        }
        self.admit_overflow();
        committed
    }

    /// Returns when the next timer expires, if one is running.
    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        let resume_at = match self.flow {
            Flow::ResetFailed { resume_at } | Flow::BackingOff { resume_at } => Some(resume_at),
            Flow::Normal | Flow::Retrying { .. } | Flow::Resetting { .. } | Flow::Collecting { .. } => None,
        };
        let full_until = if self.ledger.has_waiting() { self.full_until } else { None };
        let retry = self.held.as_ref().and_then(|held| held.retry.as_ref());
        let retry_at = retry.map(|(_, retry_at)| *retry_at).filter(|retry_at| *retry_at > now);
        let waits_until = self.waits_until.filter(|until| *until > now);
        resume_at.into_iter().chain(full_until).chain(retry_at).chain(waits_until).chain(self.dlq.deadline(now)).min()
    }

    /// Returns why delivery is stalled, if it is.
    pub(crate) fn stall_reason(&self) -> Option<&Failure> {
        let held = self.held.as_ref().map(|held| &held.limit_error);
        self.stall_reason.as_ref().or(held).or(self.dlq.stall_reason()).or_else(|| self.first_key_failure())
    }

    /// Returns the failure that blocks all rows until an outside change, such as a closed route or a DLQ limit.
    pub(crate) fn blocker(&self) -> Option<&Failure> {
        match self.flow {
            Flow::BackingOff { .. } => self.stall_reason.as_ref(),
            _ => self.held.as_ref().map(|held| &held.limit_error),
        }
    }

    /// Returns whether any record can be published, now or once the sink has accepted earlier ones.
    pub(crate) fn has_more(&self) -> bool {
        match self.flow {
            Flow::BackingOff { .. } => false,
            _ if self.held.is_some() || self.waits_until.is_some() => self.ledger.has_waiting_replays(),
            _ => self.ledger.has_waiting(),
        }
    }

    /// Returns the failure that ends the session, if any.
    pub(crate) fn fatal_error(&self) -> Option<&FatalError> {
        self.fatal_error.as_ref()
    }

    /// Returns the bisection state for the next session. It is empty in at-least-once mode.
    pub(crate) fn bisection_for_next_session(&self) -> Bisection {
        let mut bisection = if self.is_transactional { self.bisection.clone() } else { Bisection::default() };
        bisection.make_parts();
        bisection
    }

    /// Returns whether the retry state allows publishing.
    fn may_publish(&self) -> bool {
        matches!(self.flow, Flow::Normal | Flow::Retrying { .. })
    }

    /// Decides what to do with an item that has reached the front of the queue.
    fn decide(&self, ticket: Ticket, now: Moment) -> Decision {
        let (identity, made, row) = match self.ledger.item(ticket) {
            Some(Item { identity, made, origin: Origin::Log(row) }) => (identity, made, row),
            Some(Item { origin: Origin::Replay(id), .. }) => return self.decide_replay(ticket, *id, now),
            Some(Item { identity, made, origin: Origin::Queued(queued) }) => {
                return self.decide_queued(ticket, *identity, made, queued);
            }
            None => return Decision::Publish,
        };
        if !self.dlq.topics.is_empty()
            && let Ok(record) = made
            && let Some(queue) = self.dlq.topics.get(&record.topic)
        {
            return self.decide_behind_queue(ticket, *identity, row, queue, now);
        }
        let status = match self.dlq.key_status(ticket, *identity, row, now) {
            // The wait needs a commit, which cannot happen in the middle of a source transaction.
            KeyStatus::Unparking { needs_commit: true, .. } if !self.ledger.is_between_transactions() => {
                KeyStatus::Parked
            }
            KeyStatus::Unparking { until, .. } => return Decision::Wait(until),
            status => status,
        };
        if let Some(reason) = self.dlq.shared_topic_hold(ticket, *identity, row) {
            return Decision::Hold(reason);
        }
        let held = self.held.as_ref().filter(|held| held.ticket == ticket);
        let retry = held.and_then(|held| held.retry.as_ref());
        let rejection = retry.map(|(cause, _)| cause).or_else(|| self.bisection.rejection(*identity));
        let cause = match (made, rejection) {
            (Err(error), _) if error.problem.code == codes::OUTBOX_UNLISTED => {
                Cause::Deferred(Deferred::unlisted(&row.head.table).into())
            }
            // As a parked entry, it would be published without anybody's decision.
            (Err(error), _) if error.problem.code == codes::MESSAGE_NOT_TRANSACTIONAL => {
                Cause::Row(Arc::clone(&error.problem))
            }
            _ if status == KeyStatus::Parked => Cause::Parked,
            (Err(error), _) => Cause::Row(Arc::clone(&error.problem)),
            (Ok(record), _) if let Some(cause) = self.paused_topics.get(&record.topic) => cause.clone(),
            (Ok(_), Some(cause)) => cause.clone(),
            (Ok(record), None) => match self.closed_topic(ticket) {
                Some(closed) => closed.cause.clone(),
                None => return self.decide_by_topic_limit(ticket, *identity, record, row, now),
            },
        };
        let cause = if self.dlq.topics.has_room() { cause } else { cause.by_key() };
        match self.dlq.limit_error(ticket, *identity, &cause, row) {
            None => Decision::DeadLetter(cause),
            Some(_) if cause != Cause::Parked && retry.is_some_and(|(_, retry_at)| now >= *retry_at) => {
                Decision::PublishAlone
            }
            Some(limit_error) => Decision::Hold(limit_error),
        }
    }

    fn decide_replay(&self, ticket: Ticket, id: DeadLetterId, now: Moment) -> Decision {
        if let Some(cause) = self.paused_replay(ticket, id) {
            return Decision::Return(id, cause);
        }
        if let Some(cause) = self.replay_behind_queue(ticket, id) {
            return Decision::Return(id, cause);
        }
        match self.closed_topic(ticket) {
            Some(closed) if now < closed.paused_until => Decision::Return(id, closed.cause.clone()),
            _ if self.bisection.is_suspect_replay(id) => Decision::PublishAlone,
            _ => Decision::Publish,
        }
    }

    /// Marks a record in flight as a member of `part`. Returns `None` while records of another part are in flight.
    fn dispatch(&mut self, part: Option<Part>, ticket: Ticket) -> Option<Ticket> {
        if part != self.part || part == Some(Part::Single) {
            if self.ledger.in_flight() > 0 {
                return None;
            }
            self.part = part;
        }
        if let Some(held) = self.held.take_if(|held| held.ticket == ticket) {
            self.stall_reason = Some(held.limit_error);
        }
        if let Flow::Retrying { first } = &mut self.flow {
            first.get_or_insert(ticket);
        }
        self.ledger.mark_in_flight(ticket);
        if self.throttle.is_on()
            && let Some(record) = self.ledger.record(ticket)
        {
            self.throttle.charge(record);
        }
        Some(ticket)
    }

    /// Returns a row's part. A row that is not a suspect but falls within the current part joins that part.
    fn part_of(&self, ticket: Ticket) -> Option<Part> {
        let Some(Item { identity, origin: Origin::Log(_), .. }) = self.ledger.item(ticket) else { return None };
        let is_within = |part: &Part| matches!(part, Part::Rows { last } if identity < last);
        self.bisection.part_of(*identity).or_else(|| self.part.filter(is_within))
    }

    fn hold(&mut self, ticket: Ticket, limit_error: Failure, now: Moment) {
        let retry = self.held.take_if(|held| held.ticket == ticket).and_then(|held| held.retry);
        let retry = retry.or_else(|| {
            let cause = self.bisection.rejection(self.ledger.item(ticket)?.identity)?;
            // Wait as long as possible, because another failure would abort the Kafka transaction.
            Some((cause.clone(), now.after(self.backoff.ceiling())))
        });
        // The topic may have no deferred row that could probe it.
        let retry = retry.or_else(|| {
            let closed = self.closed_topic(ticket)?;
            Some((closed.cause.clone(), closed.paused_until.max(now.after(MIN_PAUSE))))
        });
        self.held = Some(HeldRow { ticket, limit_error, retry });
    }

    fn begin_dead_letter(&mut self, ticket: Ticket, cause: Cause, now: Moment) {
        let Some(item @ Item { identity, made, origin }) = self.ledger.item(ticket) else { return };
        let identity = *identity;
        match (origin, made, cause) {
            (Origin::Log(row), Ok(record), Cause::Queued(reason)) => {
                let probe_at = self.first_probe_at(&record.topic, now);
                self.dlq.queue_append(ticket, identity, row, &record.topic, reason, probe_at);
                self.read_ahead.begin_append(item.weight());
            }
            (Origin::Log(row), _, cause) => self.dlq.queue_write(ticket, identity, cause, row),
            (Origin::Queued(queued), _, cause) => {
                self.bisection.forget_replay(queued.id, true);
                self.dlq.queue_separation(ticket, identity, cause, queued);
            }
            (Origin::Replay(_), ..) => return,
        }
        self.ledger.begin_dead_letter(ticket);
        self.held.take_if(|held| held.ticket == ticket);
        self.forget_suspect(identity);
        self.note_progress(ticket);
    }

    /// Forgets a suspect that was delivered or is being dead-lettered. In exactly-once mode, only the commit does so.
    fn forget_suspect(&mut self, row: Identity) {
        if !self.is_transactional {
            self.bisection.forget_row(row);
        }
    }

    fn replay_delivered(&mut self, id: DeadLetterId) {
        self.dlq.queue_conclusion(id, Conclusion::Sent);
        if !self.is_transactional {
            self.bisection.forget_replay(id, true);
        }
    }

    /// Ends the retry state, if the delivery or dead-lettering of `ticket` shows that the failure is over.
    fn note_progress(&mut self, ticket: Ticket) {
        if !self.failing.is_empty() {
            self.forget_key_failure(ticket);
        }
        match self.flow {
            Flow::Normal => {}
            // The success of a later record says nothing about the first retried one.
            Flow::Retrying { first: Some(first) } if first != ticket && self.ledger.is_waiting_or_in_flight(first) => {
                return;
            }
            Flow::Retrying { .. } => self.flow = Flow::Normal,
            // The record was in flight before the failure, so it does not show that the sink has recovered.
            Flow::Resetting { .. } | Flow::ResetFailed { .. } | Flow::Collecting { .. } | Flow::BackingOff { .. } => {
                if self.ledger.pending().records == 0 {
                    self.stall_reason = None;
                }
                return;
            }
        }
        self.stall_reason = None;
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests;
