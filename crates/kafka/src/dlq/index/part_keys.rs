//! Tracks the record keys of each dead letter, so that a purge can write a tombstone for all of them.
//!
//! Nearly every dead letter is written once, and a few bytes describe the keys of that write. The keys of any further
//! writes are stored individually.

use std::collections::BTreeSet;

use super::super::key::{self, Kind, RowId, WriteTag};
use super::{Entry, Index};

/// The part keys of the first write seen for a dead letter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PartKeys {
    tag: WriteTag,
    /// The highest part number.
    parts: u16,
}

impl PartKeys {
    /// Adds a part if it belongs to this write, and returns whether it did.
    fn take(&mut self, number: u32, tag: WriteTag) -> bool {
        let is_same_write = self.parts == 0 || self.tag == tag;
        let Some(number) = u16::try_from(number).ok().filter(|_| is_same_write) else { return false };
        *self = Self { tag, parts: self.parts.max(number) };
        true
    }
}

impl Index {
    /// Tracks the key of a part record.
    pub(super) fn track_key(&mut self, row: RowId, kind: Kind, is_tombstone: bool) {
        let Kind::Part(number, tag) = kind else { return };
        if is_tombstone {
            self.other_part_keys.remove(&(row, kind));
            return;
        }
        let part_keys = match self.ended.get_mut(&row) {
            Some(ended) => &mut ended.part_keys,
            None => &mut self.entries.entry(row).or_default().part_keys,
        };
        if !part_keys.take(number, tag) {
            self.other_part_keys.insert((row, kind));
        }
    }

    /// Returns the record keys of these rows' dead letters, and of the ended ones that have already lost a part. The
    /// index must be detailed.
    pub(in crate::dlq) fn keys_to_erase(&self, rows: &BTreeSet<RowId>) -> Vec<String> {
        let is_partly_deleted =
            |entry: &Entry| !entry.is_open() && entry.document.is_none() && entry.unreadable_document.is_none();
        let selected = self.entries.iter().filter(|(row, entry)| rows.contains(row) || is_partly_deleted(entry));
        selected.flat_map(|(row, entry)| self.keys_of(*row, entry.part_keys, entry.mark_record.is_some())).collect()
    }

    /// Returns all record keys of a dead letter, with the state key last.
    pub(super) fn keys_of(
        &self,
        row: RowId,
        part_keys: PartKeys,
        is_marked: bool,
    ) -> impl Iterator<Item = String> + use<'_> {
        let others = self.other_part_keys.range((row, Kind::Part(0, WriteTag::default()))..(row, Kind::State));
        let parts = (1..=part_keys.parts).map(move |number| Kind::Part(number.into(), part_keys.tag));
        let kinds = others.map(|(_, kind)| *kind).chain(parts).chain(is_marked.then_some(Kind::Mark));
        kinds.chain([Kind::State]).map(move |kind| key::write(&self.relay, &row, kind))
    }
}
