//! The session's view of the DLQ: parked keys, commands for the store, and active replays.
//!
//! # Terms
//!
//! - A *root* is a dead letter whose own row failed, as opposed to a parked one.
//! - A *conclusion* is the outcome of a marked dead letter: sent, dropped, or *returned* because its replay failed. The
//!   first two are *final*, because the dead letter is no longer open.
//! - An *inventory* is the store's count of open dead letters, in total and by key.
//!
//! # Order of writes
//!
//! The store executes commands in order. If it fails, all unanswered commands are resubmitted after a backoff, starting
//! with the first. So the dead letters of a key are stored in order, and none counts as durable before the store has
//! confirmed it.
//!
//! A row is written only when every earlier row is settled or is being dead-lettered too. Otherwise an earlier row
//! could fail, or be read again after a crash, and find its key parked by a later row. If the sink isolates keys, a
//! row can be retried for long while others go on, so only the earlier rows of the same key count.
//!
//! # Counts
//!
//! The counts cover both stored and queued dead letters. A count that is too high only parks a key for too long, but
//! one that is too low breaks ordering. So a row is counted even if the store already had it, and a key is never
//! unparked just because its count reaches zero. In both cases the tracker requests an inventory. The inventory is
//! exact, because the store takes it in order with the other commands.
//!
//! Exactly-once mode is simpler, because dead letters commit with the records and the checkpoint. An aborted
//! transaction leaves nothing behind, so a row may be written while earlier rows are in flight. The counts are exact,
//! because there is no other writer and no partial write.

mod inventory;
mod limit_errors;
mod open_entries;
mod queue;
mod queued_rows;
mod replays;
mod same_key;
mod shared_topics;
mod unparking;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use limit_errors::{flood_limit_error, key_limit_error, parked_limit_error};
use open_entries::{Footprint, KeyEntries, OpenEntries};
use queue::Queue;
pub(crate) use unparking::KeyStatus;

use crate::codes;
use crate::delivery::ledger::Ledger;
use crate::delivery::topic_queues::TopicQueues;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::deferral::{Deferral, Deferred};
use crate::dlq::topic_queue::QueueStep;
use crate::dlq::{Cause, Conclusion, DeadLetterId, Inventory, Marked, ParkingKey, Policy, TableNames, WalRow};
use crate::port::{Ticket, Window};
use crate::position::{Identity, Place};
use crate::problem::Problem;
use crate::router::row_fields::RowFields;
use crate::table::TableName;
use crate::time::Moment;
use crate::util::backoff::Backoff;

/// No row of another key is deferred while this many keys are parked, because each key stays in memory.
const MAX_KEYS: usize = 60_000;
/// The limit is lower in proportion for keys that are longer than this.
const USUAL_KEY_BYTES: usize = 100;

/// Tracks open dead letters, and queues commands for the DLQ store.
#[derive(Debug)]
pub(crate) struct DlqTracker {
    pub(crate) policy: Policy,
    pub(crate) fields: RowFields,
    pub(crate) deferral: Deferral,
    open: OpenEntries,
    /// The rows that wait for their topic. They are not among the open entries.
    pub(crate) topics: TopicQueues,
    /// The latest row that was appended to a topic's queue.
    last_append: Ticket,
    /// The latest row whose write has been submitted.
    last_submitted: Ticket,
    /// The table names under which each relation has, or had, dead letters.
    pub(crate) table_names: TableNames,

    /// Rows to write to the store. The unsubmitted ones are in WAL order.
    writes: Queue<QueuedWrite>,
    /// The earlier row that the next write waits for.
    blocked_by: Option<Ticket>,
    /// Every row before this ticket is settled or being dead-lettered, so that no search passes it again.
    decided_until: Ticket,
    pub(super) isolates_keys: bool,
    /// The write for which `blocked_by` was found, if the sink isolates keys.
    blocked_write: Option<Ticket>,
    /// Marked dead letters, from their acceptance until their conclusion is stored.
    replays: BTreeMap<DeadLetterId, Footprint>,
    /// Keys that accept no more marked dead letters until all active replays are concluded.
    paused_keys: BTreeSet<ParkingKey>,
    /// Keys for which the sink had acknowledged a replay by the last poll for marks. Their replays may be pipelined.
    proven_keys: BTreeSet<ParkingKey>,
    /// Keys for which the sink has acknowledged a replay since that poll.
    newly_proven_keys: BTreeSet<ParkingKey>,
    /// Conclusions that the store has not confirmed yet.
    conclusions: Queue<(DeadLetterId, Conclusion)>,
    /// Dead letters that this session sent or dropped, and that a stale poll may still return.
    finished: BTreeSet<DeadLetterId>,
    /// Parked dead letters whose replay failed, and that a stale poll may still return as parked.
    became_roots: BTreeSet<DeadLetterId>,
    /// Whether exactly-once mode is on.
    is_transactional: bool,
    /// The dead letters concluded in the open Kafka transaction, and whether each conclusion is final.
    uncommitted_conclusions: BTreeMap<DeadLetterId, bool>,
    /// The number of rows dead-lettered since the last commit. Operators cannot see them yet.
    uncommitted_writes: u64,
    /// Replays that wait for the description of their relation.
    pub(crate) unrouted: Vec<Marked>,
    /// The relation whose description the buffered page of a topic's queue waits for, and its outbox.
    pub(crate) undescribed_page: Option<(u32, TableName)>,
    /// The relation of the outstanding request for a description.
    describe_request: Option<u32>,
    inventory: InventoryState,
    /// Whether the counts may be wrong, so that only a whole inventory will do.
    needs_whole_inventory: bool,
    /// The keys whose count has reached zero since the last inventory was requested.
    emptied_keys: Vec<ParkingKey>,
    /// Whether the last inventory failed and has not been requested again.
    has_inventory_failed: bool,
    /// No command is submitted before this time, because the store failed or was full.
    retry_at: Option<Moment>,
    backoff: Backoff,
    stall_reason: Option<Failure>,
    pub(crate) counts: Counts,
}

/// The numbers of DLQ writes and conclusions in this session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) failed: u64,
    pub(crate) parked: u64,
    pub(crate) replayed: u64,
    pub(crate) returned: u64,
    pub(crate) dropped: u64,
}

/// A command for the DLQ store.
#[derive(Debug)]
pub(crate) enum DlqCommand {
    Write(Ticket, Cause),
    Conclude(DeadLetterId, Conclusion),
    TakeInventory,
    Step(QueueStep),
}

/// A row to write to the DLQ store.
#[derive(Debug)]
struct QueuedWrite {
    ticket: Ticket,
    place: Place,
    cause: Cause,
    footprint: Footprint,
    /// Whether the write must wait until all earlier rows are settled or being dead-lettered. If not, an earlier write
    /// with the same key has already waited.
    waits_for_earlier: bool,
    /// Set if the row enters or leaves a topic's queue.
    movement: Option<Movement>,
}

#[derive(Debug)]
struct Movement {
    topic: Arc<str>,
    bytes: u64,
    /// The row's ID if it is being separated, and `None` if it is being appended.
    separated: Option<DeadLetterId>,
}

/// Whether the tracker needs an inventory from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InventoryState {
    Current,
    Needed,
    Requested,
}

impl DlqTracker {
    pub(crate) fn new(policy: Policy, inventory: Inventory, backoff: Backoff) -> Self {
        Self {
            policy,
            fields: RowFields::default(),
            deferral: Deferral::default(),
            table_names: TableNames::new(),
            open: OpenEntries::of(inventory, |_, _, first| KeyEntries {
                first: Some(first),
                ..KeyEntries::since(Ticket(0))
            }),
            topics: TopicQueues::default(),
            last_append: Ticket(0),
            last_submitted: Ticket(0),
            writes: Queue::default(),
            blocked_by: None,
            decided_until: Ticket(0),
            isolates_keys: false,
            blocked_write: None,
            replays: BTreeMap::new(),
            paused_keys: BTreeSet::new(),
            proven_keys: BTreeSet::new(),
            newly_proven_keys: BTreeSet::new(),
            conclusions: Queue::default(),
            finished: BTreeSet::new(),
            became_roots: BTreeSet::new(),
            is_transactional: false,
            uncommitted_conclusions: BTreeMap::new(),
            uncommitted_writes: 0,
            unrouted: Vec::new(),
            undescribed_page: None,
            describe_request: None,
            inventory: InventoryState::Current,
            needs_whole_inventory: false,
            emptied_keys: Vec::new(),
            has_inventory_failed: false,
            retry_at: None,
            backoff,
            stall_reason: None,
            counts: Counts::default(),
        }
    }

    /// Turns on exactly-once mode, in which dead letters commit with the records and the checkpoint.
    pub(super) fn enable_transactions(&mut self) {
        self.is_transactional = true;
    }

    /// Returns an error if dead-lettering this row would exceed a DLQ limit.
    pub(super) fn limit_error(
        &self,
        ticket: Ticket,
        identity: Identity,
        cause: &Cause,
        row: &WalRow,
    ) -> Option<Failure> {
        match cause {
            Cause::Row(problem) | Cause::Route(problem) => {
                if self.open.roots < self.policy.flood_limit {
                    return None;
                }
                Some(flood_limit_error(self.open.roots, self.uncommitted_writes, self.policy.flood_limit, problem))
            }
            Cause::Queued(_) => self.queue_limit_error(ticket, row),
            Cause::Deferred(deferred) if self.exceeds_key_limit(ticket, identity, row) => {
                Some(key_limit_error(self.parked_keys(), deferred.problem()))
            }
            Cause::Deferred(_) | Cause::Parked => {
                let bytes = self.open.parked_bytes.saturating_add(row.stored_bytes(self.policy.keep));
                // The first row is always admitted, because one that exceeds the limit by itself could never be parked.
                if bytes <= self.policy.parked_bytes || self.open.parked_bytes == 0 {
                    return None;
                }
                Some(parked_limit_error(self.open.parked_bytes, self.uncommitted_writes, self.policy.parked_bytes))
            }
        }
    }

    fn exceeds_key_limit(&self, ticket: Ticket, identity: Identity, row: &WalRow) -> bool {
        let Some((key, _)) = self.fields.key_texts(row) else { return false };
        let bytes = self.parked_keys().saturating_mul(key.len().max(USUAL_KEY_BYTES));
        let place = Place::of(identity, row.commit_time);
        bytes >= MAX_KEYS * USUAL_KEY_BYTES && self.key_entries(ticket, &place, row).is_none()
    }

    /// Returns whether any dead letter parks its key. A deferred row does so under every policy.
    fn is_parking(&self) -> bool {
        self.policy.is_parking() || self.deferral.is_active
    }

    /// Returns whether roots are left out of their keys' counts, so that only the other dead letters park a key.
    fn skips_roots(&self) -> bool {
        self.deferral.is_active && !self.policy.is_parking()
    }

    /// Queues a row for the DLQ, and parks its key.
    pub(super) fn queue_write(&mut self, ticket: Ticket, identity: Identity, cause: Cause, row: &WalRow) {
        let write = self.park(ticket, identity, cause, row);
        self.insert_write(write);
    }

    /// Counts a row as an open entry, and returns its write.
    fn park(&mut self, ticket: Ticket, identity: Identity, cause: Cause, row: &WalRow) -> QueuedWrite {
        let is_root = cause.is_root();
        let is_follower = cause == Cause::Parked;
        let place = Place::of(identity, row.commit_time);
        let waits_for_earlier =
            !is_follower || self.key_entries(ticket, &place, row).is_some_and(|entries| entries.is_late);
        let key = if is_root && self.skips_roots() { None } else { self.parking_key(ticket, &place, row) };
        if let Some(key) = &key {
            self.table_names.entry(row.head.relation_id()).or_default().insert(key.table.clone());
        }
        let parked_bytes = if is_root { 0 } else { row.stored_bytes(self.policy.keep) };
        let footprint = Footprint { key, is_root, is_deferred: cause.is_deferred(), is_queued: false, parked_bytes };
        self.open.add(&footprint, ticket, place);
        if let Some(entries) = footprint.key.as_ref().and_then(|key| self.open.key_entries_mut(key)) {
            if is_follower { entries.followers += 1 } else { entries.cancel_unparking() }
        }
        if self.is_transactional {
            self.uncommitted_writes += 1;
        }
        QueuedWrite { ticket, place, cause, footprint, waits_for_earlier, movement: None }
    }

    fn insert_write(&mut self, write: QueuedWrite) {
        // Keep WAL order: this row may have been in flight when a later row was queued.
        let is_last = self.writes.items.back().is_none_or(|last| last.ticket < write.ticket);
        let later =
            if is_last { None } else { self.writes.unsubmitted().position(|other| other.ticket > write.ticket) };
        self.writes.insert(later, write);
    }

    /// Returns the next command for the store. Returns a write only if `allow_writes` is set.
    ///
    /// Conclusions come first, so that none is counted twice: once by an inventory and once when it is confirmed.
    pub(super) fn next_command(
        &mut self,
        ledger: &Ledger<impl Copy + Ord>,
        allow_writes: bool,
        drain_window: Window,
        now: Moment,
    ) -> Option<DlqCommand> {
        if self.retry_at.is_some_and(|until| now < until) {
            return None;
        }
        self.retry_at = None;
        if let Some((id, conclusion)) = self.conclusions.submit_next() {
            return Some(DlqCommand::Conclude(*id, conclusion.clone()));
        }
        // A failed inventory may keep failing, for example on a corrupt dead letter, so it must not block writes.
        if self.inventory == InventoryState::Needed && !self.has_inventory_failed {
            return Some(self.take_inventory());
        }
        let may_write = allow_writes && !self.is_next_write_blocked(ledger);
        let next_write = if may_write { self.writes.submit_next() } else { None };
        if let Some(write) = next_write {
            self.last_submitted = self.last_submitted.max(write.ticket);
            return Some(DlqCommand::Write(write.ticket, write.cause.clone()));
        }
        if self.inventory == InventoryState::Needed {
            return Some(self.take_inventory());
        }
        // A step follows the repeated writes. Otherwise it could delete a row that one of them then appends again.
        self.topics.next_step(drain_window, now).map(DlqCommand::Step)
    }

    fn take_inventory(&mut self) -> DlqCommand {
        self.inventory = InventoryState::Requested;
        self.has_inventory_failed = false;
        DlqCommand::TakeInventory
    }

    fn is_next_write_blocked(&mut self, ledger: &Ledger<impl Copy + Ord>) -> bool {
        let waits_for_earlier = |write: &&QueuedWrite| write.waits_for_earlier && !self.is_transactional;
        let Some(next) = self.writes.unsubmitted().next().filter(waits_for_earlier) else { return false };
        if self.isolates_keys
            && let Some(Movement { topic, .. }) = &next.movement
        {
            return self.is_append_blocked(ledger, next.ticket, &Arc::clone(topic));
        }
        if self.isolates_keys {
            // For the same write, the search continues where it stopped.
            let from = if self.blocked_write == Some(next.ticket) { self.blocked_by } else { None };
            self.blocked_by = self.first_undecided_of_key(ledger, from, next.ticket);
            self.blocked_write = Some(next.ticket);
        } else {
            self.blocked_by = ledger.first_undecided(Some(self.decided_until), next.ticket);
            self.decided_until = self.decided_until.max(self.blocked_by.unwrap_or(next.ticket));
        }
        self.blocked_by.is_some()
    }

    /// Handles a confirmed write. Returns `false` if `ticket` is not the oldest submitted write.
    pub(super) fn write_confirmed(&mut self, ticket: Ticket, is_new: bool) -> bool {
        let Some(write) = self.writes.confirm(|write| write.ticket == ticket) else { return false };
        match &write.cause {
            Cause::Parked => self.counts.parked += 1,
            Cause::Queued(reason) if matches!(**reason, Deferred::Behind { .. }) => self.counts.parked += 1,
            Cause::Row(_) | Cause::Route(_) | Cause::Deferred(_) | Cause::Queued(_) => self.counts.failed += 1,
        }
        if let Some(movement) = &write.movement {
            self.moved(movement, is_new);
        }
        let key_of_duplicate = if is_new { None } else { write.footprint.key.as_ref() };
        if let Some(entries) = key_of_duplicate.and_then(|key| self.open.key_entries_mut(key)) {
            entries.cancel_unparking();
        }
        match (is_new, self.is_transactional) {
            (true, _) => {}
            (false, _) if write.footprint.is_queued => {}
            // Either the dead letter was open and counted when the session began, or it is already sent or dropped,
            // which happens after a checkpoint is moved back.
            (false, true) => {
                self.uncommitted_writes = self.uncommitted_writes.saturating_sub(1);
                self.uncount(write.footprint);
            }
            (false, false) => self.require_inventory(),
        }
        self.store_answered();
        true
    }

    /// Uncounts a dead letter that is no longer open or was counted twice. If it was the last of its key, unparks the
    /// key in exactly-once mode, and otherwise requests an inventory to be sure.
    fn uncount(&mut self, footprint: Footprint) {
        if self.open.remove(&footprint) {
            match self.is_transactional {
                true => self.open.unpark(footprint.key),
                false => self.verify_emptied(footprint.key),
            }
        }
    }

    /// Handles a committed Kafka transaction. Returns the dead letters that it concluded, and whether each conclusion
    /// is final.
    pub(super) fn committed(&mut self) -> BTreeMap<DeadLetterId, bool> {
        self.uncommitted_writes = self.writes.items.len() as u64;
        std::mem::take(&mut self.uncommitted_conclusions)
    }

    /// Handles a store failure. The outcome of all unanswered commands is unknown, so they are resubmitted later.
    pub(crate) fn store_failed(&mut self, cause: Problem, now: Moment) {
        let until = now.after(self.backoff.next_wait());
        // With no write or conclusion submitted, the failed operation was a read.
        let is_read = self.writes.submitted == 0 && self.conclusions.submitted == 0;
        self.has_inventory_failed = self.inventory == InventoryState::Requested && is_read;
        self.cancel_all_unparking();
        self.topics.store_failed();
        self.resubmit_at(until);
        let verb = if is_read { "read" } else { "write to" };
        let problem = Problem::new(codes::DLQ_STORE_FAILED, format!("cannot {verb} the DLQ")).because(cause);
        self.stall_reason = Some(Failure::new(Class::Sink, problem));
    }

    /// Schedules all unanswered commands to be submitted again at `moment`.
    pub(super) fn resubmit_at(&mut self, moment: Moment) {
        self.writes.submitted = 0;
        self.conclusions.submitted = 0;
        if self.inventory == InventoryState::Requested {
            self.inventory = InventoryState::Needed;
        }
        self.needs_whole_inventory |= self.inventory == InventoryState::Needed;
        self.retry_at = Some(moment);
    }

    /// Returns whether no write awaits an answer and all conclusions are stored.
    pub(crate) fn is_idle(&self) -> bool {
        let has_queue_work = self.topics.is_awaiting_store() || self.topics.has_undeleted_rows();
        self.writes.submitted == 0 && !self.has_unsaved_conclusions() && !has_queue_work
    }

    /// Returns whether any conclusion has not been confirmed by the store.
    pub(crate) fn has_unsaved_conclusions(&self) -> bool {
        !self.conclusions.items.is_empty()
    }

    /// Returns whether any submitted command is unanswered.
    pub(crate) fn is_awaiting_store(&self) -> bool {
        let awaits_read = self.inventory == InventoryState::Requested || self.topics.is_awaiting_store();
        self.writes.submitted > 0 || self.conclusions.submitted > 0 || awaits_read
    }

    /// Returns when to retry the queued commands, if they are waiting for a backoff.
    pub(super) fn deadline(&self, now: Moment) -> Option<Moment> {
        let has_work = !self.writes.items.is_empty()
            || !self.conclusions.items.is_empty()
            || self.inventory == InventoryState::Needed;
        let step_at = self.topics.deadline();
        let retry_at = self.retry_at.filter(|until| (has_work || step_at.is_some()) && *until > now);
        retry_at.or(step_at.filter(|step_at| *step_at > now))
    }

    pub(super) fn stall_reason(&self) -> Option<&Failure> {
        self.stall_reason.as_ref()
    }

    pub(crate) fn parked_keys(&self) -> usize {
        self.open.keys.values().map(BTreeMap::len).sum()
    }

    /// Returns the number of open dead letters, including the rows in topic queues.
    pub(crate) fn open_count(&self) -> u64 {
        // The size of a queue may be too low.
        self.open.count
            + self.topics.size().rows.max(self.topics.iter().filter(|(_, queue)| queue.is_sending()).count() as u64)
    }

    /// Returns the number of open dead letters that have failed themselves.
    pub(crate) fn failed_count(&self) -> u64 {
        self.open.roots
    }

    /// Returns the number of open dead letters, the number of roots, and the parked bytes. Queued writes count too.
    #[cfg(test)]
    pub(crate) fn totals(&self) -> [u64; 3] {
        [self.open.count, self.open.roots, self.open.parked_bytes]
    }

    /// Returns how many finished dead letters are remembered to filter stale marks.
    #[cfg(test)]
    pub(crate) fn finished_count(&self) -> usize {
        self.finished.len()
    }

    #[cfg(test)]
    pub(crate) fn is_known(&self, key: &ParkingKey) -> bool {
        let keys = self.open.keys.get(&key.table);
        keys.is_some_and(|keys| keys.contains_key(&(key.key.clone(), key.route.clone())))
    }

    fn store_answered(&mut self) {
        self.stall_reason = None;
        self.backoff.reset();
    }
}
