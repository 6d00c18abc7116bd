//! Matches table rows to their dead letters, so that a fill can recognize rows that were already dead-lettered.
//!
//! An operator decides, or has decided, what happens to those rows.
//!
//! A row read from a table has no WAL position to look up. Matching therefore uses the row's replica identity columns
//! as pgoutput sent them, or all columns if pgoutput sent no key.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};

use super::reference::{FULL, is_key};
use super::{DeadLetter, ParkingKey};
use crate::position::{Identity, Place};
use crate::protocol::pgoutput::{Cell, Message, Relation, Tuple};
use crate::table::TableName;

/// An index of dead-lettered rows, searchable by column values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeadLetteredRows {
    /// Grouped by the list of identifying columns, because a table's replica identity can change between dead letters.
    tables: BTreeMap<TableName, BTreeMap<Vec<String>, Places>>,
    reserved: BTreeSet<Identity>,
    first_open: BTreeMap<ParkingKey, Place>,
}

/// The WAL positions of rows, by a digest of their identifying columns.
type Places = BTreeMap<[u8; 32], Place>;

impl DeadLetteredRows {
    /// Adds the row of a dead letter. Ignores a dead letter whose messages cannot be parsed, as no row can match it.
    pub fn add(&mut self, dead_letter: &DeadLetter) {
        let (relation, insert) = (Message::parse(&dead_letter.row.relation), Message::parse(&dead_letter.row.insert));
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, insert) else { return };
        let has_key = relation.replica_identity != FULL && relation.columns.iter().any(is_key);
        let identifies = |column| !has_key || is_key(column);
        let pairs = relation.columns.iter().zip(&insert.new.cells);
        let identity = pairs.filter(|(column, cell)| identifies(column) && **cell != Cell::Unchanged);
        let (columns, cells): (Vec<_>, Vec<_>) = identity.map(|(column, cell)| (column.name.to_owned(), *cell)).unzip();
        if !columns.is_empty() {
            let rows = self.tables.entry(dead_letter.table.clone()).or_default().entry(columns).or_default();
            rows.entry(digest(cells.into_iter())).or_insert(Place::of(dead_letter.identity, dead_letter.commit_time));
        }
    }

    /// Records that a dead letter is open.
    ///
    /// Call this in the order in which the dead letters were written. Their places do not show that order if some come
    /// from a fill.
    pub fn note_open(&mut self, dead_letter: &DeadLetter) {
        if let Some(key) = &dead_letter.parking_key {
            self.first_open.entry(key.clone()).or_insert(Place::of(dead_letter.identity, dead_letter.commit_time));
        }
    }

    /// Returns the place of the key's first open dead letter.
    #[must_use]
    pub fn first_of(&self, key: &ParkingKey) -> Option<Place> {
        self.first_open.get(key).copied()
    }

    /// Reserves the identity of a dead letter from an earlier fill.
    ///
    /// If rows were deleted since, another row could get the same identity. It would be mistaken for that dead letter,
    /// and would be neither published nor dead-lettered.
    pub fn reserve(&mut self, identity: Identity) {
        self.reserved.insert(identity);
    }

    /// Returns whether the identity is reserved, so that no row may use it.
    #[must_use]
    pub fn is_reserved(&self, identity: Identity) -> bool {
        self.reserved.contains(&identity)
    }

    /// Returns whether no rows were added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Returns the WAL position of a row if it has a dead letter. The relation is matched by table name.
    #[must_use]
    pub fn place_of(&self, relation: &Relation<'_>, row: &Tuple<'_>) -> Option<Place> {
        let is_table = |table: &&TableName| table.schema == relation.namespace && table.table == relation.name;
        let table = self.tables.get(self.tables.keys().find(is_table)?)?;
        let cell = |name: &String| {
            let index = relation.columns.iter().position(|column| column.name == name)?;
            row.cells.get(index).copied()
        };
        table.iter().find_map(|(columns, rows)| {
            let cells: Option<Vec<Cell<'_>>> = columns.iter().map(cell).collect();
            rows.get(&digest(cells?.into_iter())).copied()
        })
    }
}

/// Hashes the cells, so that large values need not stay in memory.
fn digest<'a>(cells: impl Iterator<Item = Cell<'a>>) -> [u8; 32] {
    let mut hash = Sha256::new();
    for cell in cells {
        // `u64::MAX` marks NULL, because no real value has that length.
        hash.update(cell.bytes().map_or(u64::MAX, |bytes| bytes.len() as u64).to_be_bytes());
        hash.update(cell.bytes().unwrap_or_default());
    }
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};

    use super::*;
    use crate::dlq::{Cause, Keep, Row};
    use crate::position::Timeline;
    use crate::protocol::lsn::Lsn;
    use crate::protocol::pgoutput::{Column, Insert};
    use crate::time::Timestamp;

    fn relation(replica_identity: u8, key: &[&str], columns: &[&'static str]) -> Relation<'static> {
        let flags = |name: &&str| u8::from(key.contains(name));
        let column = |name: &&'static str| Column { flags: flags(name), name, type_id: 25, type_modifier: -1 };
        let columns = columns.iter().map(column).collect();
        Relation { id: 7, namespace: "public", name: "outbox", replica_identity, columns }
    }

    fn tuple<'a>(cells: &[Option<&'a str>]) -> Tuple<'a> {
        let cell = |cell: &Option<&'a str>| cell.map_or(Cell::Null, |text| Cell::Text(text.as_bytes()));
        Tuple { cells: cells.iter().map(cell).collect() }
    }

    fn encoded(message: &Message<'_>) -> Bytes {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bytes.freeze()
    }

    fn dead_letter(relation: &Relation<'_>, cells: &[Option<&str>], keep: Keep) -> DeadLetter {
        let insert = encoded(&Message::Insert(Insert { relation: 7, new: tuple(cells) }));
        let dead_letter = DeadLetter {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            commit_time: Timestamp::from_postgres_micros(0),
            table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
            parking_key: None,
            event_id: None,
            cause: Cause::Parked,
            record: None,
            row: Row { relation: encoded(&Message::Relation(relation.clone())), insert, reference: None },
        };
        dead_letter.stored_as(keep)
    }

    impl DeadLetteredRows {
        fn has(&self, relation: &Relation<'_>, row: &Tuple<'_>) -> bool {
            self.place_of(relation, row).is_some()
        }
    }

    fn of(dead_letters: &[DeadLetter]) -> DeadLetteredRows {
        let mut rows = DeadLetteredRows::default();
        dead_letters.iter().for_each(|dead_letter| rows.add(dead_letter));
        rows
    }

    #[test]
    fn matches_by_key_despite_changes_to_other_columns() {
        let logged = relation(b'd', &["id"], &["payload", "id"]);
        // The relation as a fill reads it later: no key flags, and other columns in another order.
        let read = relation(b'd', &[], &["id", "note", "payload"]);
        for keep in [Keep::Row, Keep::Reference] {
            let rows = of(&[dead_letter(&logged, &[Some("a"), Some("1")], keep)]);
            assert!(rows.has(&read, &tuple(&[Some("1"), None, Some("changed")])), "{keep:?}");
            assert!(!rows.has(&read, &tuple(&[Some("2"), None, Some("a")])), "{keep:?}");
            let elsewhere = Relation { name: "other", ..read.clone() };
            assert!(!rows.has(&elsewhere, &tuple(&[Some("1"), None, Some("a")])), "{keep:?}");
            let without = relation(b'd', &[], &["note", "payload"]);
            assert!(!rows.has(&without, &tuple(&[Some("1"), Some("1")])), "{keep:?}");
        }
    }

    #[test]
    fn matches_keyless_row_by_all_columns() {
        for relation in [relation(b'n', &[], &["id", "payload"]), relation(b'f', &["id"], &["id", "payload"])] {
            let rows = of(&[dead_letter(&relation, &[Some("1"), None], Keep::Reference)]);
            assert!(rows.has(&relation, &tuple(&[Some("1"), None])));
            for other in [[Some("1"), Some("")], [Some("1"), Some("a")], [None, Some("1")]] {
                assert!(!rows.has(&relation, &tuple(&other)), "{other:?}");
            }
        }
    }

    #[test]
    fn keeps_composite_key_columns_apart() {
        let relation = relation(b'd', &["a", "b"], &["a", "b"]);
        let rows = of(&[dead_letter(&relation, &[Some("x"), Some("yz")], Keep::Row)]);
        assert!(rows.has(&relation, &tuple(&[Some("x"), Some("yz")])));
        assert!(!rows.has(&relation, &tuple(&[Some("xy"), Some("z")])));
        assert!(!rows.is_empty() && DeadLetteredRows::default().is_empty());
    }

    #[test]
    fn ignores_unparsable_dead_letter() {
        let mut dead_letter = dead_letter(&relation(b'd', &["id"], &["id"]), &[Some("1")], Keep::Row);
        dead_letter.row.insert = Bytes::from_static(b"I");
        assert!(of(&[dead_letter]).is_empty());
    }
}
