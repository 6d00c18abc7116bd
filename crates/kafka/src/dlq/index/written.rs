//! Which keys were written of a letter, so that all of them get their tombstones.
//!
//! Nearly every letter was written once, and a few bytes tell its keys. Those of other writings are kept one by one.

use super::super::key::{self, Kind, RowId, Writing};
use super::Index;

/// The parts of the first writing that was seen of a letter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Written {
    writing: Writing,
    /// The highest number among them.
    parts: u16,
}

impl Written {
    /// Takes a part, if it is one of them.
    fn take(&mut self, number: u32, writing: Writing) -> bool {
        let is_of_it = self.parts == 0 || self.writing == writing;
        let Some(number) = u16::try_from(number).ok().filter(|_| is_of_it) else { return false };
        *self = Self { writing, parts: self.parts.max(number) };
        true
    }
}

impl Index {
    /// Notes the key of a record.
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

    /// All keys that were written of a letter; how it stands is last.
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
