//! Verifies the tracker's counts with the store.
//!
//! An inventory reads every open dead letter, so clearing many keys with one inventory for each batch would take
//! quadratic time. The store of a large DLQ is therefore first asked only about the keys that appear to be empty.

use super::open_entries::{KeyEntries, OpenEntries};
use super::{DlqTracker, InventoryState, QueuedWrite};
use crate::dlq::{Inventory, KeyTexts, ParkingKey};
use crate::port::Ticket;
use crate::table::TableName;

impl DlqTracker {
    pub(super) fn require_inventory(&mut self) {
        self.needs_whole_inventory = true;
        self.schedule_inventory();
    }

    pub(super) fn verify_emptied(&mut self, key: Option<ParkingKey>) {
        self.emptied_keys.extend(key);
        self.schedule_inventory();
    }

    /// An outstanding request is enough, because it runs after all commands answered so far.
    fn schedule_inventory(&mut self) {
        if self.inventory == InventoryState::Current {
            self.inventory = InventoryState::Needed;
        }
    }

    /// Returns the keys whose being empty would make the requested inventory unnecessary.
    pub(crate) fn take_emptied_keys(&mut self, small_dlq: u64) -> Option<Vec<ParkingKey>> {
        let mut keys = std::mem::take(&mut self.emptied_keys);
        keys.retain(|key| self.is_emptied(key));
        if self.needs_whole_inventory || self.open.count <= small_dlq {
            return None;
        }
        Some(keys)
    }

    /// Handles the store's confirmation that those keys are empty. A key that has parked a row since stays parked.
    pub(crate) fn unparked(&mut self, keys: Vec<ParkingKey>) {
        if self.inventory != InventoryState::Requested {
            return;
        }
        for key in keys {
            if self.is_emptied(&key) {
                self.open.unpark(Some(key));
            }
        }
        let is_current = self.emptied_keys.is_empty() && !self.needs_whole_inventory;
        self.inventory = if is_current { InventoryState::Current } else { InventoryState::Needed };
        self.store_answered();
    }

    fn is_emptied(&mut self, key: &ParkingKey) -> bool {
        self.open.key_entries_mut(key).is_none_or(|entries| entries.count == 0)
    }

    /// Replaces the counts with an inventory, which covers all commands that the store has answered.
    ///
    /// An unknown key in the inventory comes from a write by an earlier connection, whose row has been read again
    /// since. Such a key is parked only for rows from `next_ticket` on.
    pub(crate) fn inventoried(&mut self, inventory: Inventory, next_ticket: Ticket) {
        if self.inventory != InventoryState::Requested {
            return;
        }
        self.inventory = InventoryState::Current;
        self.needs_whole_inventory = false;
        self.emptied_keys.clear();
        let known = std::mem::take(&mut self.open.keys);
        let entries_of = |table: &TableName, texts: &KeyTexts, _| {
            let entries = known.get(table).and_then(|keys| keys.get(texts)).copied();
            entries.unwrap_or(KeyEntries { is_late: true, ..KeyEntries::since(next_ticket) })
        };
        self.open = OpenEntries::of(inventory, entries_of);
        for QueuedWrite { ticket, place, footprint, movement, .. } in &self.writes.items {
            self.open.add(footprint, *ticket, *place);
            if movement.as_ref().is_some_and(|movement| movement.separated.is_some()) {
                self.open.park_by_place(footprint);
            }
        }
        self.store_answered();
    }
}
