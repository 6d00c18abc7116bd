//! Counts open dead letters, in total and by key. The counts include queued writes.

use std::collections::BTreeMap;

use crate::dlq::{Inventory, KeyTexts, Parked, ParkingKey};
use crate::port::Ticket;
use crate::position::Place;
use crate::table::TableName;
use crate::time::Moment;

/// What one dead letter contributes to the counts.
#[derive(Debug, Clone)]
pub(super) struct Footprint {
    pub(super) key: Option<ParkingKey>,
    pub(super) is_root: bool,
    pub(super) is_deferred: bool,
    /// Whether it is in its topic's queue, which has its own counts.
    pub(super) is_queued: bool,
    pub(super) parked_bytes: u64,
}

impl Footprint {
    pub(super) const QUEUED: Self =
        Self { key: None, is_root: false, is_deferred: true, is_queued: true, parked_bytes: 0 };
}

/// The totals of all open dead letters, and the keys that they park.
#[derive(Debug, Default)]
pub(super) struct OpenEntries {
    pub(super) keys: BTreeMap<TableName, BTreeMap<KeyTexts, KeyEntries>>,
    pub(super) count: u64,
    pub(super) roots: u64,
    pub(super) parked_bytes: u64,
}

/// The open dead letters of one parked key.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyEntries {
    /// The number of open dead letters. At zero, the key stays parked until an inventory confirms it.
    pub(super) count: u64,
    /// Only rows from this ticket on are parked.
    pub(super) since: Ticket,
    /// The place of the key's earliest dead letter, if it had any when the session began. Earlier rows are not parked.
    pub(super) first: Option<Place>,
    /// The same for all of its dead letters. Only the rows of a topic's queue go by it, because their tickets do not
    /// show their age.
    pub(super) earliest: Option<Place>,
    /// Whether a row from before `first` is being sent again, so that none after it may be skipped.
    pub(super) repeats_earlier_rows: bool,
    /// Whether an inventory discovered the key in the middle of the session.
    pub(super) is_late: bool,
    /// Whether one of its dead letters has failed, as opposed to being deferred or parked.
    pub(super) has_failed: bool,
    /// The number of its dead letters that are being replayed or dropped.
    pub(super) active_replays: u64,
    /// The number of its last dead letters that this session parked. They are replayed automatically after the rest.
    pub(super) followers: u64,
    /// Until this time, rows of the key wait for the replays to finish instead of being parked.
    pub(super) unparking_until: Option<Moment>,
}

impl KeyEntries {
    /// Returns the state of a key that is parked from this ticket on.
    pub(super) fn since(ticket: Ticket) -> Self {
        Self {
            count: 0,
            since: ticket,
            first: None,
            earliest: None,
            repeats_earlier_rows: false,
            is_late: false,
            has_failed: false,
            active_replays: 0,
            followers: 0,
            unparking_until: None,
        }
    }

    /// Stops expecting that all dead letters of the key will leave the DLQ.
    pub(super) fn cancel_unparking(&mut self) {
        (self.followers, self.unparking_until) = (0, None);
    }

    /// Returns whether a row must be parked behind these dead letters.
    ///
    /// A row from before all of them was already published, and is only being read again after a crash. If it were
    /// parked, its replay would make it the last event that consumers see for the key.
    pub(super) fn blocks(&self, ticket: Ticket, place: &Place) -> bool {
        self.since <= ticket && !self.first.is_some_and(|first| place.is_before(&first))
    }

    /// Like [`blocks`](Self::blocks), for a row of a topic's queue. If in doubt, the row is parked. It keeps its ID, so
    /// it is then still replayed in its turn.
    pub(super) fn blocks_queued(&self, place: &Place) -> bool {
        place.is_filled || !self.earliest.is_some_and(|earliest| place.is_before(&earliest))
    }
}

impl OpenEntries {
    pub(super) fn of(inventory: Inventory, entries_of: impl Fn(&TableName, &KeyTexts, Place) -> KeyEntries) -> Self {
        let Inventory { entries: count, parked, roots, parked_bytes } = inventory;
        let mut keys: BTreeMap<TableName, BTreeMap<KeyTexts, KeyEntries>> = BTreeMap::new();
        for Parked { key: ParkingKey { table, route, key }, entries: count, first, has_failed } in parked {
            let texts = (key, route);
            let entries = KeyEntries { count, has_failed, earliest: Some(first), ..entries_of(&table, &texts, first) };
            keys.entry(table).or_default().insert(texts, entries);
        }
        Self { keys, count, roots, parked_bytes }
    }

    pub(super) fn add(&mut self, footprint: &Footprint, ticket: Ticket, place: Place) {
        if footprint.is_queued {
            return;
        }
        self.count += 1;
        if footprint.is_root {
            self.roots += 1;
        }
        self.parked_bytes += footprint.parked_bytes;
        if let Some(ParkingKey { table, route, key }) = &footprint.key {
            let keys = self.keys.entry(table.clone()).or_default();
            let entries = keys.entry((key.clone(), route.clone()));
            let entries = entries.or_insert(KeyEntries::since(ticket));
            entries.count += 1;
            entries.has_failed |= footprint.is_root;
            entries.since = entries.since.min(ticket);
            entries.first = entries.first.map(|first| first.earlier(place));
            entries.earliest = Some(entries.earliest.map_or(place, |earliest| earliest.earlier(place)));
        }
    }

    /// Makes the key of a separated row park every later row, whatever its ticket. A later row from the WAL has a lower
    /// ticket if it has been waiting for the topic's queue to end.
    pub(super) fn park_by_place(&mut self, footprint: &Footprint) {
        if let Some(entries) = footprint.key.as_ref().and_then(|key| self.key_entries_mut(key)) {
            entries.since = Ticket(0);
            entries.first = entries.earliest;
        }
    }

    pub(super) fn key_entries_mut(&mut self, ParkingKey { table, route, key }: &ParkingKey) -> Option<&mut KeyEntries> {
        self.keys.get_mut(table)?.get_mut(&(key.clone(), route.clone()))
    }

    /// Removes a key that has no open dead letters left.
    pub(super) fn unpark(&mut self, key: Option<ParkingKey>) {
        let Some(ParkingKey { table, route, key }) = key else { return };
        if let Some(keys) = self.keys.get_mut(&table) {
            keys.remove(&(key, route));
        }
    }

    /// Updates the counts after a failed replay, which turns a parked dead letter into a root.
    pub(super) fn on_replay_failed(&mut self, footprint: &Footprint) {
        if !footprint.is_root {
            self.roots += 1;
        }
        self.parked_bytes = self.parked_bytes.saturating_sub(footprint.parked_bytes);
        if let Some(entries) = footprint.key.as_ref().and_then(|key| self.key_entries_mut(key)) {
            entries.has_failed = true;
            entries.cancel_unparking();
        }
    }

    pub(super) fn cancel_unparking(&mut self, footprint: &Footprint) {
        if let Some(entries) = footprint.key.as_ref().and_then(|key| self.key_entries_mut(key)) {
            entries.cancel_unparking();
        }
    }

    /// Uncounts a dead letter. Returns whether its key now appears to have none left.
    pub(super) fn remove(&mut self, footprint: &Footprint) -> bool {
        if footprint.is_queued {
            return false;
        }
        self.count = self.count.saturating_sub(1);
        if footprint.is_root {
            self.roots = self.roots.saturating_sub(1);
        }
        self.parked_bytes = self.parked_bytes.saturating_sub(footprint.parked_bytes);
        let Some(key) = &footprint.key else { return false };
        match self.key_entries_mut(key) {
            Some(entries) => {
                entries.count = entries.count.saturating_sub(1);
                entries.followers = entries.followers.min(entries.count);
                entries.count == 0
            }
            None => true,
        }
    }
}
