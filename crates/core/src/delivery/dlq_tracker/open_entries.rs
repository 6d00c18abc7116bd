//! Counts open dead letters, in total and by key. The counts include queued writes.

use std::collections::BTreeMap;

use crate::dlq::{Inventory, KeyTexts, Parked, ParkingKey};
use crate::port::Ticket;
use crate::position::Place;
use crate::table::TableName;
use crate::time::Moment;

/// What one dead letter contributes to the counts.
#[derive(Debug, Clone)]
pub(super) struct Share {
    pub(super) key: Option<ParkingKey>,
    pub(super) is_root: bool,
    pub(super) parked_bytes: u64,
}

/// The totals of all open dead letters, and the keys that they park.
#[derive(Debug, Default)]
pub(super) struct Lying {
    pub(super) keys: BTreeMap<TableName, BTreeMap<KeyTexts, Parking>>,
    pub(super) letters: u64,
    pub(super) roots: u64,
    pub(super) parked_bytes: u64,
}

/// The open dead letters of one parked key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Parking {
    /// The number of open dead letters. At zero, the key stays parked until an inventory confirms it.
    pub(super) letters: u64,
    /// Only rows from this ticket on are parked.
    pub(super) since: Ticket,
    /// The place of the key's earliest dead letter, if it had any when the session began. Earlier rows are not parked.
    pub(super) first: Option<Place>,
    /// Whether an inventory discovered the key in the middle of the session.
    pub(super) is_late: bool,
    /// The number of its dead letters that are being replayed or dropped.
    pub(super) under_way: u64,
    /// The number of its last dead letters that this session parked. They are replayed automatically after the rest.
    pub(super) followers: u64,
    /// Until this time, rows of the key wait for the replays to finish instead of being parked.
    pub(super) leaves_until: Option<Moment>,
}

impl Parking {
    /// Returns the state of a key that is parked from this ticket on.
    pub(super) fn since(ticket: Ticket) -> Self {
        Self { letters: 0, since: ticket, first: None, is_late: false, under_way: 0, followers: 0, leaves_until: None }
    }

    /// Stops expecting that all dead letters of the key will leave the DLQ.
    pub(super) fn stay(&mut self) {
        (self.followers, self.leaves_until) = (0, None);
    }

    /// Returns whether a row must be parked behind these dead letters.
    ///
    /// A row from before all of them was already published, and is only being read again after a crash. If it were
    /// parked, its replay would make it the last event that consumers see for the key.
    pub(super) fn holds(&self, ticket: Ticket, place: &Place) -> bool {
        self.since <= ticket && !self.first.is_some_and(|first| place.is_before(&first))
    }
}

impl Lying {
    pub(super) fn of(inventory: Inventory, parking_of: impl Fn(&TableName, &KeyTexts, Place) -> Parking) -> Self {
        let Inventory { letters, parked, roots, parked_bytes } = inventory;
        let mut keys: BTreeMap<TableName, BTreeMap<KeyTexts, Parking>> = BTreeMap::new();
        for Parked { key: ParkingKey { table, route, key }, letters, first } in parked {
            let texts = (route, key);
            let parking = Parking { letters, ..parking_of(&table, &texts, first) };
            keys.entry(table).or_default().insert(texts, parking);
        }
        Self { keys, letters, roots, parked_bytes }
    }

    pub(super) fn add(&mut self, share: &Share, ticket: Ticket, place: Place) {
        self.letters += 1;
        self.roots += u64::from(share.is_root);
        self.parked_bytes += share.parked_bytes;
        if let Some(ParkingKey { table, route, key }) = &share.key {
            let keys = self.keys.entry(table.clone()).or_default();
            let parking = keys.entry((route.clone(), key.clone()));
            let parking = parking.or_insert(Parking::since(ticket));
            parking.letters += 1;
            parking.since = parking.since.min(ticket);
            parking.first = parking.first.map(|first| first.earlier(place));
        }
    }

    pub(super) fn parking_mut(&mut self, ParkingKey { table, route, key }: &ParkingKey) -> Option<&mut Parking> {
        self.keys.get_mut(table)?.get_mut(&(route.clone(), key.clone()))
    }

    /// Removes a key that has no open dead letters left.
    pub(super) fn let_go(&mut self, key: Option<ParkingKey>) {
        let Some(ParkingKey { table, route, key }) = key else { return };
        if let Some(keys) = self.keys.get_mut(&table) {
            keys.remove(&(route, key));
        }
    }

    /// Updates the counts after a failed replay, which turns a parked dead letter into a root.
    pub(super) fn has_returned(&mut self, share: &Share) {
        self.roots += u64::from(!share.is_root);
        self.parked_bytes = self.parked_bytes.saturating_sub(share.parked_bytes);
        if let Some(parking) = share.key.as_ref().and_then(|key| self.parking_mut(key)) {
            parking.stay();
        }
    }

    /// Uncounts a dead letter. Returns whether its key now appears to have none left.
    pub(super) fn remove(&mut self, share: &Share) -> bool {
        self.letters = self.letters.saturating_sub(1);
        self.roots = self.roots.saturating_sub(u64::from(share.is_root));
        self.parked_bytes = self.parked_bytes.saturating_sub(share.parked_bytes);
        let Some(key) = &share.key else { return false };
        match self.parking_mut(key) {
            Some(parking) => {
                parking.letters = parking.letters.saturating_sub(1);
                parking.followers = parking.followers.min(parking.letters);
                parking.letters == 0
            }
            None => true,
        }
    }
}
