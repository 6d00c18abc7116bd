//! The session's view of the DLQ: parked keys, commands for the store, and active replays.
//!
//! # Order of writes
//!
//! The store executes commands in order. If it fails, all unanswered commands are resubmitted after a backoff, starting
//! with the first. So the dead letters of a key are stored in order, and none counts as durable before the store has
//! confirmed it.
//!
//! A row is written only when every earlier row is settled or is being dead-lettered too. Otherwise an earlier row
//! could fail, or be read again after a crash, and find its key parked by a later row.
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
//!
//! # Stale marks
//!
//! The store may return stale marks. The tracker therefore remembers the dead letters that it has sent or dropped, and
//! ignores their marks. The store returns marks in ID order, so the tracker can forget all IDs below the first one that
//! a poll returns.

mod open_entries;
mod unparking;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use open_entries::{Lying, Parking, Share};
pub(crate) use unparking::Stance;

use crate::delivery::ledger::Ledger;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::{
    Cause, Conclusion, DeadLetter, DeadLetterId, Inventory, KeyTexts, Marked, ParkingKey, Policy, Request, WalRow,
};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::table::TableName;
use crate::time::Moment;
use crate::util::backoff::Backoff;

/// Tracks open dead letters, and queues commands for the DLQ store.
#[derive(Debug)]
pub(crate) struct Letters {
    pub(crate) policy: Policy,
    lying: Lying,
    /// Rows to write to the store. The unsubmitted ones are in WAL order.
    aside: Queue<Aside>,
    /// The earlier row that the next write waits for.
    waits_for: Option<Ticket>,
    /// Marked dead letters, from their acceptance until their conclusion is stored.
    replays: BTreeMap<DeadLetterId, Share>,
    /// Keys that accept no more marked dead letters until all active replays are concluded.
    held: BTreeSet<ParkingKey>,
    /// Keys for which the sink had acknowledged a replay by the last poll for marks. Their replays may be pipelined.
    opened: BTreeSet<ParkingKey>,
    /// Keys for which the sink has acknowledged a replay since that poll.
    opening: BTreeSet<ParkingKey>,
    /// Conclusions that the store has not confirmed yet.
    ends: Queue<(DeadLetterId, Conclusion)>,
    /// Dead letters that this session sent or dropped, and that a stale poll may still return.
    ended: BTreeSet<DeadLetterId>,
    /// Parked dead letters whose replay failed, and that a stale poll may still return as parked.
    became_roots: BTreeSet<DeadLetterId>,
    /// Whether exactly-once mode is on.
    is_grouping: bool,
    /// The dead letters concluded in the open Kafka transaction, and whether each conclusion is final.
    concluded: BTreeMap<DeadLetterId, bool>,
    /// The number of rows dead-lettered since the last commit. Operators cannot see them yet.
    unseen: u64,
    /// Replays that wait for the description of their relation.
    unrouted: Vec<Marked>,
    /// Whether that description has been requested.
    is_asked: bool,
    inventory: Wanted,
    /// Whether the last inventory failed and has not been requested again.
    has_inventory_failed: bool,
    /// No command is submitted before this time, because the store failed or was full.
    away_until: Option<Moment>,
    backoff: Backoff,
    trouble: Option<Failure>,
    pub(crate) counts: Counts,
}

/// The numbers of DLQ writes and conclusions in this session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) set_aside: u64,
    pub(crate) parked: u64,
    pub(crate) replayed: u64,
    pub(crate) returned: u64,
    pub(crate) given_up: u64,
}

/// A command for the DLQ store.
#[derive(Debug)]
pub(crate) enum Order {
    SetAside(Ticket, Cause),
    Conclude(DeadLetterId, Conclusion),
    TakeInventory,
}

/// A queue of commands. The first `submitted` items have been sent to the store and await its answer.
#[derive(Debug)]
struct Queue<T> {
    items: VecDeque<T>,
    asked: usize,
}

/// A row to write to the DLQ store.
#[derive(Debug)]
struct Aside {
    ticket: Ticket,
    place: Place,
    cause: Cause,
    share: Share,
    /// Whether the write must wait until all earlier rows are settled or being dead-lettered. If not, an earlier write
    /// with the same key has already waited.
    waits: bool,
}

/// Whether the tracker needs an inventory from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wanted {
    No,
    Yes,
    Asked,
}

impl Letters {
    pub(crate) fn new(policy: Policy, inventory: Inventory, backoff: Backoff) -> Self {
        Self {
            policy,
            lying: Lying::of(inventory, |_, _, first| Parking { first: Some(first), ..Parking::since(Ticket(0)) }),
            aside: Queue::default(),
            waits_for: None,
            replays: BTreeMap::new(),
            held: BTreeSet::new(),
            opened: BTreeSet::new(),
            opening: BTreeSet::new(),
            ends: Queue::default(),
            ended: BTreeSet::new(),
            became_roots: BTreeSet::new(),
            is_grouping: false,
            concluded: BTreeMap::new(),
            unseen: 0,
            unrouted: Vec::new(),
            is_asked: false,
            inventory: Wanted::No,
            has_inventory_failed: false,
            away_until: None,
            backoff,
            trouble: None,
            counts: Counts::default(),
        }
    }

    /// Turns on exactly-once mode, in which dead letters commit with the records and the checkpoint.
    pub(super) fn commit_in_groups(&mut self) {
        self.is_grouping = true;
    }

    fn parking(&self, row: &WalRow) -> Option<&Parking> {
        if self.lying.keys.is_empty() || !self.policy.is_parking() {
            return None;
        }
        self.lying.keys.get(&row.head.table)?.get(&row.key_texts()?)
    }

    /// Returns an error if dead-lettering this row would exceed a DLQ limit.
    pub(super) fn limit(&self, cause: &Cause, row: &WalRow) -> Option<Failure> {
        match cause {
            Cause::Row(reason) | Cause::Route(reason) if self.lying.roots >= self.policy.flood_limit => {
                Some(flood(self.lying.roots, self.unseen, self.policy.flood_limit, reason))
            }
            Cause::Row(_) | Cause::Route(_) => None,
            Cause::Parked => {
                let bytes = self.lying.parked_bytes.saturating_add(row.kept_bytes(self.policy.keep));
                let is_full = bytes > self.policy.parked_bytes && self.lying.parked_bytes > 0;
                is_full.then(|| full(self.lying.parked_bytes, self.unseen, self.policy.parked_bytes))
            }
        }
    }

    /// Queues a row for the DLQ, and parks its key.
    pub(super) fn put_aside(&mut self, ticket: Ticket, identity: Identity, cause: Cause, row: &WalRow) {
        let waits = cause.is_root() || self.parking(row).is_some_and(|parking| parking.is_late);
        // Copy the key, because it stays in memory while parked and a slice would keep the whole row alive.
        let copy = |text: bytes::Bytes| bytes::Bytes::copy_from_slice(&text);
        let texts = row.key_texts().map(|(route, key)| (route.map(copy), copy(key)));
        let key = texts.map(|(route, key)| ParkingKey { table: row.head.table.clone(), route, key });
        let is_root = cause.is_root();
        let share = Share { key, is_root, parked_bytes: if is_root { 0 } else { row.kept_bytes(self.policy.keep) } };
        let place = Place::of(identity, row.commit_time);
        self.lying.add(&share, ticket, place);
        if let Some(parking) = share.key.as_ref().and_then(|key| self.lying.parking_mut(key)) {
            if is_root { parking.stay() } else { parking.followers += 1 }
        }
        self.unseen += u64::from(self.is_grouping);
        // Keep WAL order: this row may have been in flight when a later row was queued.
        let behind = self.aside.unasked().position(|other| other.ticket > ticket);
        self.aside.insert(behind, Aside { ticket, place, cause, share, waits });
    }

    /// Returns the next command for the store. Returns a write only if `allow_writes` is set.
    ///
    /// Conclusions come first, so that none is counted twice: once by an inventory and once when it is confirmed.
    pub(super) fn next_order(
        &mut self,
        ledger: &Ledger<impl Copy + Ord>,
        takes_rows: bool,
        now: Moment,
    ) -> Option<Order> {
        if self.away_until.is_some_and(|until| now < until) {
            return None;
        }
        self.away_until = None;
        if let Some((id, conclusion)) = self.ends.ask() {
            return Some(Order::Conclude(*id, conclusion.clone()));
        }
        // A failed inventory may keep failing, for example on a corrupt dead letter, so it must not block writes.
        if self.inventory == Wanted::Yes && !self.has_inventory_failed {
            return Some(self.take_inventory());
        }
        let may_ask = takes_rows && !self.is_waiting_for_others(ledger);
        if let Some(aside) = if may_ask { self.aside.ask() } else { None } {
            return Some(Order::SetAside(aside.ticket, aside.cause.clone()));
        }
        (self.inventory == Wanted::Yes).then(|| self.take_inventory())
    }

    fn take_inventory(&mut self) -> Order {
        self.inventory = Wanted::Asked;
        self.has_inventory_failed = false;
        Order::TakeInventory
    }

    fn is_waiting_for_others(&mut self, ledger: &Ledger<impl Copy + Ord>) -> bool {
        let waits = |aside: &&Aside| aside.waits && !self.is_grouping;
        let Some(next) = self.aside.unasked().next().filter(waits) else { return false };
        self.waits_for = ledger.first_undecided(self.waits_for.take(), next.ticket);
        self.waits_for.is_some()
    }

    /// Handles a confirmed write. Returns `false` if `ticket` is not the oldest submitted write.
    pub(super) fn set_aside(&mut self, ticket: Ticket, is_new: bool) -> bool {
        let Some(aside) = self.aside.answered(|aside| aside.ticket == ticket) else { return false };
        match aside.cause {
            Cause::Parked => self.counts.parked += 1,
            Cause::Row(_) | Cause::Route(_) => self.counts.set_aside += 1,
        }
        if let Some(parking) = aside.share.key.as_ref().filter(|_| !is_new).and_then(|key| self.lying.parking_mut(key))
        {
            parking.stay();
        }
        match (is_new, self.is_grouping) {
            (true, _) => {}
            // Either the dead letter was open and counted when the session began, or it is already sent or dropped,
            // which happens after a checkpoint is moved back.
            (false, true) => {
                self.unseen = self.unseen.saturating_sub(1);
                self.discount(aside.share);
            }
            (false, false) => self.want_inventory(),
        }
        self.store_answered();
        true
    }

    /// Handles a confirmed conclusion.
    pub(crate) fn concluded(&mut self, letter: DeadLetterId) {
        let Some((_, conclusion)) = self.ends.answered(|(id, _)| *id == letter) else { return };
        self.store_answered();
        let Some(share) = self.replays.remove(&letter) else { return };
        self.is_under_way(&share, false);
        let is_ended = conclusion.is_final();
        if is_ended {
            self.ended.insert(letter);
            self.became_roots.remove(&letter);
        }
        if self.is_grouping {
            self.concluded.insert(letter, is_ended);
        }
        match conclusion {
            Conclusion::Returned(_) => {
                self.lying.has_returned(&share);
                if !share.is_root {
                    self.became_roots.insert(letter);
                }
                return self.counts.returned += 1;
            }
            Conclusion::Sent => self.counts.replayed += 1,
            Conclusion::Dropped => self.counts.given_up += 1,
        }
        self.discount(share);
    }

    /// Uncounts a dead letter that is no longer open or was counted twice. If it was the last of its key, unparks the
    /// key in exactly-once mode, and otherwise requests an inventory to be sure.
    fn discount(&mut self, share: Share) {
        if self.lying.remove(&share) {
            match self.is_grouping {
                true => self.lying.let_go(share.key),
                false => self.want_inventory(),
            }
        }
    }

    /// Handles a committed Kafka transaction. Returns the dead letters that it concluded, and whether each conclusion
    /// is final.
    pub(super) fn committed(&mut self) -> BTreeMap<DeadLetterId, bool> {
        self.unseen = self.aside.items.len() as u64;
        std::mem::take(&mut self.concluded)
    }

    /// Replaces the counts with an inventory, which covers all commands that the store has answered.
    ///
    /// An unknown key in the inventory comes from a write by an earlier connection, whose row has been read again
    /// since. Such a key is parked only for rows from `next_ticket` on.
    pub(crate) fn inventoried(&mut self, inventory: Inventory, next_ticket: Ticket) {
        if self.inventory != Wanted::Asked {
            return;
        }
        self.inventory = Wanted::No;
        let known = std::mem::take(&mut self.lying.keys);
        let parking_of = |table: &TableName, texts: &KeyTexts, _| {
            let parking = known.get(table).and_then(|keys| keys.get(texts)).copied();
            parking.unwrap_or(Parking { is_late: true, ..Parking::since(next_ticket) })
        };
        self.lying = Lying::of(inventory, parking_of);
        for Aside { ticket, place, share, .. } in &self.aside.items {
            self.lying.add(share, *ticket, *place);
        }
        self.store_answered();
    }

    /// Handles a store failure. The outcome of all unanswered commands is unknown, so they are resubmitted later.
    pub(crate) fn store_failed(&mut self, reason: &str, now: Moment) {
        let until = now.after(self.backoff.next_wait());
        // With no write or conclusion submitted, the failed operation was a read.
        let is_read = self.aside.asked == 0 && self.ends.asked == 0;
        self.has_inventory_failed = self.inventory == Wanted::Asked && is_read;
        self.wait_no_longer();
        self.ask_again_at(until);
        let verb = if is_read { "read" } else { "write to" };
        self.trouble = Some(Failure::new(Class::Sink, format!("[dlq_store_failed] cannot {verb} the DLQ: {reason}")));
    }

    /// Schedules all unanswered commands to be submitted again at `moment`.
    pub(super) fn ask_again_at(&mut self, moment: Moment) {
        self.aside.asked = 0;
        self.ends.asked = 0;
        if self.inventory == Wanted::Asked {
            self.inventory = Wanted::Yes;
        }
        self.away_until = Some(moment);
    }

    /// Handles the start of a poll result whose lowest ID is `first`.
    ///
    /// A poll shows that the store is readable. That clears the stall reason only if no command is queued, because only
    /// a command shows whether the store is writable.
    ///
    /// The driver never polls while a replay is active, so every finished dead letter was finished before the poll
    /// began. A poll never returns an older state than an earlier poll.
    pub(crate) fn look_anew(&mut self, first: Option<DeadLetterId>) {
        // The store cannot see uncommitted conclusions. Until the commit, an operator may unmark such a dead letter and
        // mark it again.
        let ended_by_group = self.concluded.iter().filter(|(_, is_ended)| **is_ended).map(|(id, _)| *id);
        self.ended = first.map(|first| self.ended.split_off(&first)).unwrap_or_default();
        self.ended.extend(ended_by_group);
        if self.aside.items.is_empty() && self.ends.items.is_empty() && self.inventory == Wanted::No {
            self.store_answered();
        }
        if self.replays.is_empty() {
            self.held.clear();
            self.opened = std::mem::take(&mut self.opening);
        }
    }

    /// Forgets which keys are proven, because the sink is being recreated.
    pub(super) fn sink_is_new(&mut self) {
        self.opened.clear();
        self.opening.clear();
    }

    /// Accepts a marked dead letter. `failed` is set if its replay already failed in an aborted Kafka transaction; that
    /// failure is then stored without another attempt.
    ///
    /// The dead letters of a key arrive in order and are pipelined like rows. If one fails, the later ones are
    /// cancelled.
    ///
    /// In at-least-once mode, the first replay of a key is sent without the others, for two reasons. It is the record
    /// that failed before. Also, if the broker rejects a producer's very first record, it cannot detect the sequence
    /// gap and would accept the next one.
    pub(super) fn on_marked(&mut self, marked: Marked, failed: Option<&String>) {
        let Marked { id, request, ref letter, .. } = marked;
        let is_known = |letters: &Self| letters.ended.contains(&id) || letters.concluded.contains_key(&id);
        if self.concluded.get(&id) == Some(&false) {
            // This is the mark that was just acted on. The replay failed, and the failure is not committed yet.
            self.hold(letter.parking_key.clone());
        }
        if self.replays.contains_key(&id) || is_known(self) {
            return;
        }
        if self.is_held(letter) {
            return;
        }
        if request != Request::Drop && self.is_of_another_relation(letter) {
            return self.hold(letter.parking_key.clone());
        }
        let (key, became_root) = (letter.parking_key.clone(), self.became_roots.contains(&id));
        let parked_bytes = if became_root { 0 } else { letter.parked_bytes() };
        if request != Request::Drop && !self.is_grouping && key.as_ref().is_some_and(|key| !self.opened.contains(key)) {
            self.hold(key.clone());
        }
        let share = Share { key, is_root: became_root || letter.cause.is_root(), parked_bytes };
        self.is_under_way(&share, true);
        self.replays.insert(id, share);
        let given_back = match (request, failed) {
            (Request::Drop, _) => {
                if !self.is_grouping && marked.fetched.as_ref().is_some_and(Result::is_err) {
                    // The dead letter is corrupt, so its key may differ from the one it was counted under.
                    self.want_inventory();
                }
                return self.end(id, Conclusion::Dropped);
            }
            (Request::Replay | Request::ReplayChanged, Some(reason)) => Err(reason.clone()),
            (Request::Replay | Request::ReplayChanged, None) => marked.whole(),
        };
        match given_back {
            // Route it with the current configuration, which may have been corrected.
            Ok(marked) => self.unrouted.push(marked),
            Err(reason) => drop(self.give_back(id, reason)),
        }
    }

    /// Concludes a replay as failed, and cancels the later replays of its key. Returns the cancelled IDs.
    pub(crate) fn give_back(&mut self, letter: DeadLetterId, reason: String) -> Vec<DeadLetterId> {
        let key = self.replays.get(&letter).and_then(|share| share.key.clone());
        self.end(letter, Conclusion::Returned(reason));
        if key.is_none() || !self.policy.is_parking() {
            return Vec::new();
        }
        let is_ending = |id: &DeadLetterId| self.ends.items.iter().any(|(ending, _)| ending == id);
        let others = self.replays.range((Bound::Excluded(letter), Bound::Unbounded));
        let behind = others.filter(|(id, share)| share.key == key && !is_ending(id));
        let behind: Vec<DeadLetterId> = behind.map(|(id, _)| *id).collect();
        self.unrouted.retain(|marked| !behind.contains(&marked.id));
        for id in &behind {
            if let Some(share) = self.replays.remove(id) {
                self.is_under_way(&share, false);
            }
        }
        self.hold(key);
        behind
    }

    /// Increments or decrements the number of active replays of a key.
    fn is_under_way(&mut self, share: &Share, is_so: bool) {
        if let Some(parking) = share.key.as_ref().and_then(|key| self.lying.parking_mut(key)) {
            parking.under_way = if is_so { parking.under_way + 1 } else { parking.under_way.saturating_sub(1) };
        }
    }

    /// Returns whether a marked dead letter was accepted, and is neither cancelled nor confirmed as concluded.
    pub(crate) fn is_going(&self, letter: DeadLetterId) -> bool {
        self.replays.contains_key(&letter)
    }

    fn is_held(&self, letter: &DeadLetter) -> bool {
        letter.parking_key.as_ref().is_some_and(|key| self.held.contains(key))
    }

    fn hold(&mut self, key: Option<ParkingKey>) {
        if self.policy.is_parking() {
            self.held.extend(key);
        }
    }

    /// Returns whether an earlier replay of the same key waits for the description of another relation. This replay
    /// could then overtake it.
    fn is_of_another_relation(&self, letter: &DeadLetter) -> bool {
        let is_other = |other: &DeadLetter| {
            other.parking_key == letter.parking_key && other.row.relation_id() != letter.row.relation_id()
        };
        letter.parking_key.is_some() && self.unrouted.iter().any(|marked| is_other(&marked.letter))
    }

    /// Queues the conclusion of a marked dead letter.
    pub(super) fn end(&mut self, letter: DeadLetterId, conclusion: Conclusion) {
        debug_assert!(self.replays.contains_key(&letter), "only a marked dead letter can be concluded");
        if conclusion == Conclusion::Sent {
            self.opening.extend(self.replays.get(&letter).and_then(|share| share.key.clone()));
        }
        self.ends.items.push_back((letter, conclusion));
    }

    /// Returns whether a description must be requested to route replays. Returns `true` only once for each request.
    pub(crate) fn take_question(&mut self) -> bool {
        !self.unrouted.is_empty() && !std::mem::replace(&mut self.is_asked, true)
    }

    /// Returns the OID and outbox of the next relation that replays need described.
    pub(crate) fn undescribed(&self) -> Option<(u32, &TableName)> {
        self.unrouted.first().map(|marked| (marked.letter.row.relation_id(), &marked.letter.table))
    }

    /// Returns whether a requested description is outstanding.
    pub(crate) fn is_asking(&self) -> bool {
        self.is_asked
    }

    /// Returns whether the outstanding description is for this relation.
    pub(crate) fn is_awaiting(&self, relation: u32) -> bool {
        self.is_asked && self.undescribed().is_some_and(|(awaited, _)| awaited == relation)
    }

    /// Removes and returns the replays that waited for this relation's description.
    pub(crate) fn take_described(&mut self, relation: u32) -> Vec<Marked> {
        self.is_asked = false;
        let unrouted = std::mem::take(&mut self.unrouted).into_iter();
        let (described, rest) = unrouted.partition(|marked| marked.letter.row.relation_id() == relation);
        self.unrouted = rest;
        described
    }

    /// Returns whether no write awaits an answer and all conclusions are stored.
    pub(crate) fn is_quiet(&self) -> bool {
        self.aside.asked == 0 && !self.has_ends()
    }

    /// Returns whether any conclusion has not been confirmed by the store.
    pub(crate) fn has_ends(&self) -> bool {
        !self.ends.items.is_empty()
    }

    /// Returns whether any submitted command is unanswered.
    pub(crate) fn is_awaiting_store(&self) -> bool {
        self.aside.asked > 0 || self.ends.asked > 0 || self.inventory == Wanted::Asked
    }

    /// Returns whether to poll for marks: some dead letter is open, and no replay is active.
    pub(crate) fn wants_marked(&self) -> bool {
        self.lying.letters > 0 && self.replays.is_empty()
    }

    /// Returns when to retry the queued commands, if they are waiting for a backoff.
    pub(super) fn deadline(&self, now: Moment) -> Option<Moment> {
        let wants = !self.aside.items.is_empty() || !self.ends.items.is_empty() || self.inventory == Wanted::Yes;
        self.away_until.filter(|until| wants && *until > now)
    }

    pub(super) fn trouble(&self) -> Option<&Failure> {
        self.trouble.as_ref()
    }

    pub(crate) fn parked_keys(&self) -> usize {
        self.lying.keys.values().map(BTreeMap::len).sum()
    }

    pub(crate) fn open(&self) -> u64 {
        self.lying.letters
    }

    /// Returns the number of open dead letters, the number of roots, and the parked bytes. Queued writes count too.
    #[cfg(test)]
    pub(crate) fn counted(&self) -> [u64; 3] {
        [self.lying.letters, self.lying.roots, self.lying.parked_bytes]
    }

    /// Returns how many finished dead letters are remembered to filter stale marks.
    #[cfg(test)]
    pub(crate) fn remembered(&self) -> usize {
        self.ended.len()
    }

    #[cfg(test)]
    pub(crate) fn is_known(&self, key: &ParkingKey) -> bool {
        let keys = self.lying.keys.get(&key.table);
        keys.is_some_and(|keys| keys.contains_key(&(key.route.clone(), key.key.clone())))
    }

    /// Schedules an inventory. An outstanding request is enough, because it runs after all commands answered so far.
    fn want_inventory(&mut self) {
        if self.inventory == Wanted::No {
            self.inventory = Wanted::Yes;
        }
    }

    fn store_answered(&mut self) {
        self.trouble = None;
        self.backoff.reset();
    }
}

impl<T> Queue<T> {
    /// Marks the next item as submitted and returns it.
    fn ask(&mut self) -> Option<&T> {
        let next = self.items.get(self.asked)?;
        self.asked += 1;
        Some(next)
    }

    fn unasked(&self) -> impl Iterator<Item = &T> {
        self.items.iter().skip(self.asked)
    }

    /// Inserts an item at this index among the unsubmitted items, or at the end.
    fn insert(&mut self, place: Option<usize>, item: T) {
        match place {
            Some(place) => self.items.insert(self.asked + place, item),
            None => self.items.push_back(item),
        }
    }

    /// Removes and returns the oldest submitted item, if it matches.
    fn answered(&mut self, is_it: impl FnOnce(&T) -> bool) -> Option<T> {
        if self.asked == 0 || !self.items.front().is_some_and(is_it) {
            return None;
        }
        self.asked -= 1;
        self.items.pop_front()
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { items: VecDeque::new(), asked: 0 }
    }
}

fn flood(roots: u64, unseen: u64, limit: u64, reason: &str) -> Failure {
    Failure::new(
        Class::Row,
        format!(
            "[dlq_flood_limit] delivery is held at a row that cannot be published: dead_letter.flood_limit is {limit} \
             and the number of failed dead letters has reached {roots}; list them with `walpost dlq list` and replay \
             or drop them, or raise dead_letter.flood_limit{} (the row's error: {reason})",
            not_seen(unseen)
        ),
    )
}

fn full(bytes: u64, unseen: u64, limit: u64) -> Failure {
    Failure::new(
        Class::Row,
        format!(
            "[dlq_parked_limit] delivery is held at a row whose key is parked: dead_letter.parked_bytes is {limit} \
             and parked dead letters already use {bytes} bytes; list them with `walpost dlq list` and replay or drop \
             them, or raise dead_letter.parked_bytes{}",
            not_seen(unseen)
        ),
    )
}

/// Extends the hint when uncommitted dead letters count toward a limit. If one transaction exceeds the limit by itself,
/// only a higher limit helps.
fn not_seen(unseen: u64) -> String {
    match unseen {
        0 => String::new(),
        count => format!(
            ", which is the only option for dead letters in the same transaction ({count} so far) because they are \
             not listed until it is published"
        ),
    }
}
