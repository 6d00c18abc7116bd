//! Counts the rows that enter and leave the [topic queues](crate::delivery::topic_queues), and orders their writes with
//! those of the other dead letters.

use std::sync::Arc;

use bytes::Bytes;

use super::limit_errors::{parked_limit_error, queue_limit_error};
use super::open_entries::Footprint;
use super::{DlqTracker, Movement, QueuedWrite};
use crate::delivery::ledger::{Item, Ledger, QueuedRow};
use crate::diagnostics::failure::Failure;
use crate::dlq::deferral::Deferred;
use crate::dlq::topic_queue::Page;
use crate::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Marked, Request, WalRow};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::time::Moment;

impl QueuedWrite {
    fn is_append(&self) -> bool {
        self.movement.as_ref().is_some_and(|movement| movement.separated.is_none())
    }
}

impl DlqTracker {
    /// Returns whether the next write is an append that can wait, because `limit` writes are unanswered. A repeated
    /// write never waits, because a step could then delete its row first.
    pub(crate) fn has_submitted_enough(&self, limit: usize) -> bool {
        let is_new_append = |write: &QueuedWrite| write.is_append() && write.ticket > self.last_submitted;
        self.writes.submitted >= limit.max(1) && self.writes.unsubmitted().next().is_some_and(is_new_append)
    }

    /// Returns whether the write that the store confirms next is an append.
    pub(crate) fn is_first_write_an_append(&self) -> bool {
        self.writes.items.front().is_some_and(QueuedWrite::is_append)
    }

    /// Returns an error if the queues have no room for this row.
    pub(super) fn queue_limit_error(&self, ticket: Ticket, row: &WalRow) -> Option<Failure> {
        let before = self.topics.size();
        // Separated rows may exceed the limit on parked rows. They then keep the room that they had in their queue.
        let excess = self.open.parked_bytes.saturating_sub(self.policy.parked_bytes);
        // A later row is stored only after this one, so it could never leave and make room.
        if (before.rows == 0 && excess == 0) || ticket < self.last_append {
            return None;
        }
        let mut size = before;
        size.add_row(row.insert.len() as u64);
        match self.policy.queue_bytes {
            Some(limit) => (size.on_disk() + excess > limit).then(|| queue_limit_error(before.on_disk() + excess)),
            None => {
                let limit = self.policy.parked_bytes;
                let parked = self.open.parked_bytes;
                (size.bytes + parked > limit).then(|| parked_limit_error(before.bytes + parked, 0, limit))
            }
        }
    }

    /// Returns an error if a row cannot leave its queue with this cause.
    ///
    /// The row is stored already, so the limit on parked bytes does not apply. If it did, the row could wait for room
    /// that only a replay can make, while that replay waits for the row.
    pub(crate) fn separation_limit_error(
        &self,
        ticket: Ticket,
        identity: Identity,
        cause: &Cause,
        row: &WalRow,
    ) -> Option<Failure> {
        match cause {
            Cause::Parked => None,
            Cause::Deferred(_) if !self.exceeds_key_limit(ticket, identity, row) => None,
            _ => self.limit_error(ticket, identity, cause, row),
        }
    }

    /// Queues a row for its topic's queue. A new queue of a closed topic is first probed at `probe_at`.
    pub(crate) fn queue_append(
        &mut self,
        ticket: Ticket,
        identity: Identity,
        row: &WalRow,
        topic: &Arc<str>,
        reason: Arc<Deferred>,
        probe_at: Moment,
    ) {
        let bytes = row.insert.len() as u64;
        let queue = self.topics.begin_append(topic, &reason, bytes, probe_at);
        if !queue.routes.contains_key(&row.head.table)
            && let Some((_, route)) = self.fields.key_texts(row)
        {
            queue.routes.insert(row.head.table.clone(), route.as_deref().map(Bytes::copy_from_slice));
        }
        self.last_append = self.last_append.max(ticket);
        self.insert_write(QueuedWrite {
            ticket,
            place: Place::of(identity, row.commit_time),
            cause: Cause::Queued(reason),
            footprint: Footprint::QUEUED,
            waits_for_earlier: true,
            movement: Some(Movement { topic: Arc::clone(topic), bytes, separated: None }),
        });
    }

    /// Gives an appended row the route of the queue's other rows.
    pub(crate) fn use_route_of_queue(&self, dead_letter: &mut DeadLetter, row: &WalRow) {
        let queue = dead_letter.record.as_ref().and_then(|record| self.topics.get(&record.topic));
        if let Some(route) = queue.and_then(|queue| queue.routes.get(&row.head.table))
            && let Some(key) = &mut dead_letter.parking_key
            && self.fields.keeps_order(row, key.route.as_deref(), route.as_deref())
        {
            key.route.clone_from(route);
        }
    }

    /// Returns whether an append must wait for an earlier row, if the sink isolates keys. It waits for the rows of its
    /// topic, and for those that keep their order with it in other topics.
    pub(super) fn is_append_blocked(&mut self, ledger: &Ledger<impl Copy + Ord>, ticket: Ticket, topic: &str) -> bool {
        let Some(queue) = self.topics.get_mut(topic) else { return false };
        while let Some(earlier) = ledger.first_undecided(Some(queue.decided_until), ticket) {
            if ledger.record(earlier).is_some_and(|record| *record.topic == *topic) {
                return true;
            }
            queue.decided_until = Ticket(earlier.0 + 1);
        }
        queue.decided_until = queue.decided_until.max(ticket);
        let row = ledger.item(ticket).and_then(|item| item.origin.row());
        row.is_some_and(|row| self.fields.orders_several_topics(row))
            && self.first_undecided_of_key(ledger, None, ticket).is_some()
    }

    /// Queues a row of a topic's queue to become an ordinary dead letter, and parks its key.
    pub(crate) fn queue_separation(&mut self, ticket: Ticket, identity: Identity, cause: Cause, queued: &QueuedRow) {
        let bytes = queued.row.insert.len() as u64;
        let movement = Movement { topic: Arc::clone(&queued.topic), bytes, separated: Some(queued.id) };
        let write = self.park(ticket, identity, cause, &queued.row);
        self.open.park_by_place(&write.footprint);
        // The earlier rows are in the store already, and keep their lower IDs.
        self.insert_write(QueuedWrite { waits_for_earlier: false, movement: Some(movement), ..write });
    }

    pub(super) fn moved(&mut self, movement: &Movement, is_new: bool) {
        let Movement { topic, bytes, separated } = movement;
        match separated {
            None => self.topics.appended(topic, *bytes, is_new),
            Some(id) => {
                self.topics.left(topic, *id, *bytes);
                self.topics.end_if_empty(topic);
            }
        }
    }

    /// Cancels the replays that a poll has found before an earlier row of their key was separated. Returns their IDs.
    pub(crate) fn cancel_replays_after_separated(&mut self, ticket: Ticket) -> Vec<DeadLetterId> {
        let Some(write) = self.writes.items.front().filter(|write| write.ticket == ticket) else { return Vec::new() };
        match write.movement.as_ref().and_then(|movement| movement.separated) {
            Some(id) if !self.replays.is_empty() => self.cancel_replays_after(id, write.footprint.key.clone()),
            _ => Vec::new(),
        }
    }

    /// Returns whether a row of a topic's queue must follow the open dead letters of its key.
    pub(crate) fn parks_queued(&self, identity: Identity, row: &WalRow) -> bool {
        let place = Place::of(identity, row.commit_time);
        self.open_key(Ticket(u64::MAX), &place, row).is_some_and(|(_, _, entries)| entries.blocks_queued(&place))
    }

    /// Returns whether an earlier session has settled a row, because it has appended a later one to the topic's queue.
    pub(crate) fn is_settled_by_topic(&mut self, item: &Item) -> bool {
        let (Ok(record), Some(commit_time)) = (&item.made, item.commit_time()) else { return false };
        self.topics.is_settled(&record.topic, &Place::of(item.identity, commit_time))
    }

    /// Handles a row of a topic's queue that a poll has returned. Only a drop needs no turn.
    pub(super) fn on_marked_in_queue(&mut self, marked: &Marked) {
        if marked.request == Request::Drop && !self.topics.is_taken(marked.id) {
            let topic = marked.letter.record.as_ref().map_or("", |record| &record.topic);
            self.drop_queued(topic, marked.id, marked.letter.row.insert.len() as u64);
        }
    }

    /// Returns whether a row of a topic's queue is being dropped, or has just been.
    pub(crate) fn is_dropping(&self, id: DeadLetterId) -> bool {
        self.replays.contains_key(&id) || self.finished.contains(&id)
    }

    pub(crate) fn drop_queued(&mut self, topic: &str, id: DeadLetterId, bytes: u64) {
        if !self.is_dropping(id) {
            self.replays.insert(id, Footprint::QUEUED);
            self.queue_conclusion(id, Conclusion::Dropped);
            self.topics.left(topic, id, bytes);
        }
    }

    /// Handles the store's answer to a step.
    pub(crate) fn stepped(&mut self, page: Page, now: Moment) {
        self.counts.replayed += self.topics.answered(page, now);
        self.store_answered();
    }
}
