//! Decides about the rows that join a [topic's queue](crate::delivery::topic_queues), and those that come from one.
//!
//! A row from a queue never holds the stream. If it can be neither sent nor separated, its queue closes instead.

use std::sync::Arc;
use std::time::Duration;

use super::{Decision, Dispatcher};
use crate::codes;
use crate::delivery::ledger::{Item, Origin, QueuedRow};
use crate::delivery::topic_queues::{PROBE_INTERVAL, TopicQueue};
use crate::diagnostics::failure::{Class, Failure};
use crate::diagnostics::row_error::RowError;
use crate::dlq::deferral::Deferred;
use crate::dlq::{Cause, DeadLetterId, WalRow};
use crate::port::Ticket;
use crate::position::Identity;
use crate::problem::Problem;
use crate::problem::hint::Hint;
use crate::record::Record;
use crate::time::Moment;

/// How long a queue stays closed if one of its rows waits for room in the DLQ, or for another outbox.
const HOLD_TIME: Duration = Duration::from_secs(2);

impl<P: Copy + Ord> Dispatcher<P> {
    /// Decides about a row from the WAL whose topic has a queue.
    #[cold]
    pub(super) fn decide_behind_queue(
        &self,
        ticket: Ticket,
        identity: Identity,
        row: &WalRow,
        queue: &TopicQueue,
        now: Moment,
    ) -> Decision {
        if let Some(until) = queue.handover_until(now) {
            return Decision::Wait(until);
        }
        if !self.dlq.deferral.may_append {
            return Decision::Hold(Failure::new(Class::Route, queue.reason().problem()));
        }
        let cause = Cause::Queued(Arc::clone(queue.reason()));
        match self.dlq.limit_error(ticket, identity, &cause, row) {
            None => Decision::DeadLetter(cause),
            Some(limit_error) => Decision::Hold(limit_error),
        }
    }

    /// Decides about a row from the WAL that only its topic's rate limit can keep from being published.
    #[inline]
    pub(super) fn decide_by_topic_limit(
        &self,
        ticket: Ticket,
        identity: Identity,
        record: &Record,
        row: &WalRow,
        now: Moment,
    ) -> Decision {
        let topics = &self.dlq.topics;
        if !topics.allowances.is_on()
            || ticket < self.counted_until
            || topics.allowances.available(&record.topic, now) > 0
        {
            return Decision::Publish;
        }
        let cause = Cause::Queued(Deferred::behind(&record.topic, true).into());
        let has_room = topics.has_room() && self.dlq.limit_error(ticket, identity, &cause, row).is_none();
        if has_room && self.dlq.deferral.has_topic_queues {
            return Decision::DeadLetter(cause);
        }
        Decision::Wait(topics.allowances.next_page_at(&record.topic, 1))
    }

    #[inline]
    pub(super) fn count_toward_topic_limit(&mut self, ticket: Ticket, now: Moment) {
        if self.dlq.topics.allowances.is_on()
            && ticket >= self.counted_until
            && let Some(Item { made: Ok(record), origin: Origin::Log(_), .. }) = self.ledger.item(ticket)
        {
            self.counted_until = Ticket(ticket.0 + 1);
            self.dlq.topics.allowances.take(&record.topic, now);
        }
    }

    pub(super) fn has_queue_for(&self, ticket: Ticket) -> bool {
        self.ledger.record(ticket).is_some_and(|record| self.dlq.topics.get(&record.topic).is_some())
    }

    pub(super) fn first_probe_at(&self, topic: &str, now: Moment) -> Moment {
        match self.closed_topics.get(topic) {
            Some(closed) => closed.paused_until.max(now.after(PROBE_INTERVAL)),
            None => now,
        }
    }

    /// Returns the cause with which a replay stays in the DLQ, if its topic's queue may have an earlier row of its key.
    pub(super) fn replay_behind_queue(&self, ticket: Ticket, id: DeadLetterId) -> Option<Cause> {
        let queue = self.dlq.topics.get(&self.ledger.record(ticket)?.topic).filter(|queue| queue.has_row_before(id))?;
        if self.dlq.may_defer(id) {
            return Some(Cause::Deferred(Arc::clone(queue.reason())));
        }
        let hint = Hint::new("once those are sent or dropped, run: ").walpost(format!("dlq replay --id {}", id.0));
        let problem = Problem::new(codes::DLQ_WOULD_OVERTAKE, "the event was not sent")
            .cause("earlier events of its topic are still deferred")
            .hint(hint);
        Some(Cause::Row(problem.into()))
    }

    pub(super) fn decide_queued(
        &self,
        ticket: Ticket,
        identity: Identity,
        made: &Result<Record, RowError>,
        queued: &QueuedRow,
    ) -> Decision {
        if !self.dlq.topics.get(&queued.topic).is_some_and(TopicQueue::may_publish) {
            return Decision::Withdraw;
        }
        if let Some(reason) = self.dlq.shared_topic_hold_of_queued(identity, &queued.row) {
            return Decision::Close(reason);
        }
        let cause = match made {
            _ if self.dlq.parks_queued(identity, &queued.row) => Cause::Parked,
            Err(error) => Cause::Row(Arc::clone(&error.problem)),
            Ok(_) if self.bisection.is_suspect_replay(queued.id) => return Decision::PublishAlone,
            Ok(_) => return Decision::Publish,
        };
        match self.separation_error(ticket, identity, &cause, queued) {
            None => Decision::DeadLetter(cause),
            Some(error) => Decision::Close(error),
        }
    }

    /// Returns why a row cannot leave its queue with this cause.
    fn separation_error(
        &self,
        ticket: Ticket,
        identity: Identity,
        cause: &Cause,
        queued: &QueuedRow,
    ) -> Option<Failure> {
        if queued.has_known_key {
            return self.dlq.separation_limit_error(ticket, identity, cause, &queued.row);
        }
        let DeadLetterId(id) = queued.id;
        let mut problem = Problem::new(
            codes::DLQ_KEY_DAMAGED,
            format!("the dead letter {id} has failed, and its key cannot be read"),
        );
        if let Some(cause) = cause.problem() {
            problem = problem.because(cause);
        }
        let hint = Hint::new("configure its outbox again, or drop it with: ").walpost(format!("dlq drop --id {id}"));
        Some(Failure::new(Class::Row, problem.hint(hint)))
    }

    /// Makes a waiting row of a queue an ordinary dead letter, if the limits allow that.
    pub(super) fn separate(&mut self, ticket: Ticket, cause: Cause, now: Moment) {
        let Some(Item { identity, origin: Origin::Queued(queued), .. }) = self.ledger.item(ticket) else { return };
        match self.separation_error(ticket, *identity, &cause, queued) {
            None => self.begin_dead_letter(ticket, cause, now),
            Some(error) => self.hold_queue(ticket, &error, now),
        }
    }

    pub(super) fn cancel_replays_after_separated(&mut self, ticket: Ticket) {
        let later = self.dlq.cancel_replays_after_separated(ticket);
        self.cancel_waiting_replays(later);
    }

    pub(super) fn queued_row_delivered(&mut self, id: DeadLetterId, topic: &str, now: Moment) {
        self.bisection.forget_replay(id, true);
        if let Some(queue) = self.dlq.topics.get_mut(topic) {
            queue.acknowledged(id, now);
        }
    }

    /// Handles the failure of a record that is waiting again. Returns `false` unless it concerns the record's queue.
    #[cold]
    pub(super) fn queued_row_failed(&mut self, ticket: Ticket, failure: &Failure, now: Moment) -> bool {
        let Some(queued) = self.ledger.item(ticket).and_then(Item::queued) else { return false };
        let Some(queue) = self.dlq.topics.get(&queued.topic) else { return false };
        let closes = match failure.class {
            Class::Route => true,
            Class::Sink => self.isolates_keys && !queue.allows_retry(queued.id, now),
            Class::Row | Class::Withdrawn | Class::Configuration => false,
        };
        if !closes {
            return false;
        }
        let topic = Arc::clone(&queued.topic);
        let reason = Arc::new(Deferred::for_topic(&topic, None, failure.into()));
        if queue.fails_alone(queued.id) && !failure.is_untried {
            self.separate(ticket, Cause::Deferred(reason), now);
            return true;
        }
        let mut probe_at = None;
        if !self.isolates_keys {
            let cause = Cause::Queued(Arc::clone(&reason));
            let cause = if self.dlq.deferral.has_topic_queues { cause } else { cause.by_key() };
            self.close_topic(Arc::clone(&topic), cause, !failure.is_untried, now);
            probe_at = Some(self.first_probe_at(&topic, now));
        }
        self.close_queue(ticket, reason, probe_at, now);
        true
    }

    /// Closes a row's queue for a reason other than its topic.
    pub(super) fn hold_queue(&mut self, ticket: Ticket, reason: &Failure, now: Moment) {
        if let Some(queued) = self.ledger.item(ticket).and_then(Item::queued) {
            let reason = Deferred::for_topic(&queued.topic, None, reason.into());
            self.close_queue(ticket, reason.into(), Some(now.after(HOLD_TIME)), now);
        }
    }

    fn close_queue(&mut self, ticket: Ticket, reason: Arc<Deferred>, probe_at: Option<Moment>, now: Moment) {
        if let Some(queued) = self.ledger.item(ticket).and_then(Item::queued)
            && let Some(queue) = self.dlq.topics.get_mut(&queued.topic)
        {
            queue.close(queued.id, reason, probe_at, now);
        }
        self.withdraw_queued(ticket);
    }

    /// Takes a waiting row out of the ledger. It stays in its queue.
    pub(super) fn withdraw_queued(&mut self, ticket: Ticket) {
        if let Some(queued) = self.ledger.item(ticket).and_then(Item::queued)
            && let Some(queue) = self.dlq.topics.get_mut(&queued.topic)
        {
            queue.withdraw(queued.id);
        }
        self.ledger.cancel_replay(ticket);
        self.note_progress(ticket);
    }
}
