//! Determines which rows and dead letters keep their order among each other.
//!
//! A store orders only the dead letters of one [`ParkingKey`]. So a row takes the key of the open dead letters that
//! it must follow, even if they have another route or its table's former name.
//!
//! A row whose route makes no legal topic may get any topic once it is corrected. Its queue therefore takes all later
//! rows of its key, whatever their route. The key's other queues then have only older rows, and must be emptied first.

use std::collections::BTreeMap;
use std::iter::once;

use bytes::Bytes;

use super::DlqTracker;
use super::open_entries::KeyEntries;
use crate::delivery::ledger::{Ledger, Origin};
use crate::dlq::{Keep, KeyTexts, ParkingKey, WalRow};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::table::TableName;

/// The open dead letters of one parking key, with the parts of that key.
pub(super) type OpenKey<'a> = (&'a TableName, &'a KeyTexts, &'a KeyEntries);

/// The state of the older queues that a replay must not overtake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OlderQueues {
    Empty,
    /// Each has a replay or drop in progress.
    Leaving,
    Waiting,
}

impl DlqTracker {
    /// Returns the open dead letters that a row must follow.
    pub(super) fn key_entries(&self, ticket: Ticket, place: &Place, row: &WalRow) -> Option<&KeyEntries> {
        let (_, _, entries) = self.open_key(ticket, place, row)?;
        Some(entries)
    }

    /// Returns the state of a key's other queues, if this queue's route makes no legal topic.
    pub(super) fn older_queues(&self, ParkingKey { table, route, key }: &ParkingKey) -> OlderQueues {
        let mut state = OlderQueues::Empty;
        let Some(keys) = self.open.keys.get(table).filter(|_| self.policy.is_parking()) else { return state };
        for ((_, other), entries) in queues_of(keys, key) {
            let is_older = other != route
                && entries.count > 0
                && self.fields.is_unroutable(table, route.as_deref())
                && !self.fields.is_unroutable(table, other.as_deref());
            if !is_older {
                continue;
            }
            if entries.active_replays == 0 {
                return OlderQueues::Waiting;
            }
            state = OlderQueues::Leaving;
        }
        state
    }

    /// Returns whether an earlier session has settled a row, because it has stored a later row with the same key.
    ///
    /// A duplicate of that row could be sent or queued after the later one, and would then be its key's last record.
    ///
    /// Only a dead letter of the row's own route proves that, because the earlier file may have given two routes
    /// different topics. So a row of another route is sent again, and the later rows of its key must then be too.
    pub(crate) fn is_settled(&mut self, identity: Identity, row: &WalRow) -> bool {
        let table = &row.head.table;
        if !self.deferral.in_wal_order.contains(table) || !self.is_parking() || self.is_transactional {
            return false;
        }
        let place = Place::of(identity, row.commit_time);
        if place.is_filled {
            return false;
        }
        let Some(texts) = self.fields.key_texts(row) else { return false };
        let Some(keys) = self.open.keys.get_mut(table) else { return false };
        let is_before = |entries: &KeyEntries| entries.first.is_some_and(|first| place.is_before(&first));
        if keys.get(&texts).is_some_and(|entries| is_before(entries) && !entries.repeats_earlier_rows) {
            return true;
        }
        let (key, route) = texts;
        for ((other_key, other_route), entries) in keys.range_mut((key.clone(), None)..) {
            if *other_key != key {
                break;
            }
            if is_before(entries) && self.fields.keeps_order(row, route.as_deref(), other_route.as_deref()) {
                entries.repeats_earlier_rows = true;
            }
        }
        false
    }

    /// Returns the key for a row's dead letter.
    pub(super) fn parking_key(&self, ticket: Ticket, place: &Place, row: &WalRow) -> Option<ParkingKey> {
        if let Some((table, (key, route), _)) = self.open_key(ticket, place, row) {
            return Some(ParkingKey { table: table.clone(), route: route.clone(), key: key.clone() });
        }
        // Copy the key, because it stays in memory while parked and a slice would keep the whole row alive.
        let copy = |text: Bytes| Bytes::copy_from_slice(&text);
        let (key, route) = self.fields.key_texts(row)?;
        Some(ParkingKey { table: row.head.table.clone(), route: route.map(copy), key: copy(key) })
    }

    /// Returns the key under which a row's write was queued.
    pub(crate) fn queued_key(&self, ticket: Ticket) -> Option<&ParkingKey> {
        // The write was submitted last.
        let mut submitted = self.writes.items.iter().take(self.writes.submitted).rev();
        submitted.find(|write| write.ticket == ticket)?.footprint.key.as_ref()
    }

    pub(super) fn open_key(&self, ticket: Ticket, place: &Place, row: &WalRow) -> Option<OpenKey<'_>> {
        if self.open.keys.is_empty() || !self.is_parking() {
            return None;
        }
        let texts = self.fields.key_texts(row)?;
        once(&row.head.table).chain(self.former_names(row)).find_map(|name| {
            let (table, keys) = self.open.keys.get_key_value(name)?;
            let (key, route) = &texts;
            let unroutable = queues_of(keys, key).find(|((_, other), entries)| {
                entries.blocks(ticket, place)
                    && entries.blocks_queued(place)
                    && self.fields.is_unroutable(&row.head.table, other.as_deref())
            });
            let mut ordered = queues_of(keys, key)
                .filter(|((_, other), _)| self.fields.keeps_order(row, route.as_deref(), other.as_deref()));
            // An earlier release may have parked several of these routes, each on its own.
            let (texts, entries) = unroutable.or_else(|| keys.get_key_value(&texts)).or_else(|| ordered.next())?;
            Some((table, texts, entries))
        })
    }

    pub(super) fn former_names<'a>(&'a self, row: &'a WalRow) -> impl Iterator<Item = &'a TableName> {
        let relation = row.head.relation_id();
        // Logical messages have no relation. A reference could not be read back under the former name.
        let can_follow = relation != 0 && self.policy.keep == Keep::Row;
        let names = if can_follow { self.table_names.get(&relation) } else { None };
        names.into_iter().flatten().filter(|name| **name != row.head.table && self.fields.may_be_former_name(name, row))
    }

    /// Like [`Ledger::first_undecided`], among the rows with the parking key of the row `end`.
    pub(super) fn first_undecided_of_key(
        &self,
        ledger: &Ledger<impl Copy + Ord>,
        from: Option<Ticket>,
        end: Ticket,
    ) -> Option<Ticket> {
        let last = wal_row(ledger, end)?;
        let (key, route) = self.fields.key_texts(last)?;
        let is_unroutable = self.fields.is_unroutable(&last.head.table, route.as_deref());
        let mut undecided = ledger.first_undecided(from, end);
        while let Some(ticket) = undecided {
            if let Some(row) = wal_row(ledger, ticket)
                && is_same_table(row, last)
                && let Some((other_key, other_route)) = self.fields.key_texts(row)
                && other_key == key
                && (is_unroutable || self.fields.keeps_order(last, route.as_deref(), other_route.as_deref()))
            {
                return Some(ticket);
            }
            undecided = ledger.first_undecided(Some(Ticket(ticket.0 + 1)), end);
        }
        None
    }
}

/// Returns the queues of one key, which differ in their routes.
fn queues_of<'a>(
    keys: &'a BTreeMap<KeyTexts, KeyEntries>,
    key: &Bytes,
) -> impl Iterator<Item = (&'a KeyTexts, &'a KeyEntries)> {
    keys.range((key.clone(), None)..).take_while(move |((other, _), _)| other == key)
}

/// Returns a ticket's row, unless it is a replay.
fn wal_row(ledger: &Ledger<impl Copy + Ord>, ticket: Ticket) -> Option<&WalRow> {
    match &ledger.item(ticket)?.origin {
        Origin::Log(row) => Some(row),
        Origin::Replay(_) | Origin::Queued(_) => None,
    }
}

/// A renamed table keeps its relation ID. Logical messages have the ID 0, so only their names count.
fn is_same_table(row: &WalRow, other: &WalRow) -> bool {
    let relation = row.head.relation_id();
    row.head.table == other.head.table || (relation != 0 && relation == other.head.relation_id())
}
