//! Tracks the record keys of each dead letter, so that a purge can write a tombstone for all of them.
//!
//! Nearly every dead letter is written once, and a few bytes describe the keys of that write. The keys of any further
//! writes are stored individually.

use super::super::key::{self, Kind, RowId, Writing};
use super::Index;

/// The part keys of the first write seen for a dead letter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Written {
    writing: Writing,
    /// The highest part number.
    parts: u16,
}

impl Written {
    /// Adds a part if it belongs to this write, and returns whether it did.
    fn take(&mut self, number: u32, writing: Writing) -> bool {
        let is_of_it = self.parts == 0 || self.writing == writing;
        let Some(number) = u16::try_from(number).ok().filter(|_| is_of_it) else { return false };
        *self = Self { writing, parts: self.parts.max(number) };
        true
    }
}

impl Index {
    /// Tracks the key of a part record.
    pub(super) fn note_key(&mut self, row: RowId, kind: Kind, is_tombstone: bool) {
        let Kind::Part(number, writing) = kind else { return };
        if is_tombstone {
            self.other_writings.remove(&(row, kind));
            return;
        }
        let written = match self.ended.get_mut(&row) {
            Some(ended) => &mut ended.written,
            None => &mut self.letters.entry(row).or_default().written,
        };
        if !written.take(number, writing) {
            self.other_writings.insert((row, kind));
        }
    }

    /// Returns all record keys of a dead letter, with the state key last.
    pub(super) fn keys_of(
        &self,
        row: RowId,
        written: Written,
        is_marked: bool,
    ) -> impl Iterator<Item = String> + use<'_> {
        let others = self.other_writings.range((row, Kind::Part(0, Writing::default()))..(row, Kind::Standing));
        let parts = (1..=written.parts).map(move |number| Kind::Part(number.into(), written.writing));
        let kinds = others.map(|(_, kind)| *kind).chain(parts).chain(is_marked.then_some(Kind::Mark));
        kinds.chain([Kind::Standing]).map(move |kind| key::write(&self.relay, &row, kind))
    }
}
