//! Finds the rows of a table that the stream has yet to deliver.
//!
//! A row in a table does not show whether its insert is before or after a WAL position. A backfill and a
//! reconciliation therefore read the stream from that position, and remember the key of each inserted row.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Cell, Message};
use crate::table::TableName;

/// A hash of the columns that identify a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey([u8; 16]);

impl RowKey {
    /// Hashes the identifying cells of a row.
    #[must_use]
    pub fn of<'a>(cells: impl Iterator<Item = Cell<'a>>) -> Self {
        let mut hash = Sha256::new();
        for cell in cells {
            // `u64::MAX` marks NULL, because no value has that length.
            hash.update(cell.bytes().map_or(u64::MAX, |bytes| bytes.len() as u64).to_be_bytes());
            hash.update(cell.bytes().unwrap_or_default());
        }
        Self(hash.finalize().first_chunk().copied().unwrap_or_default())
    }

    /// Returns the key that [`to_bytes`](Self::to_bytes) encoded.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the hash.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 16] {
        self.0
    }
}

/// A set of rows, which takes 16 bytes for each.
#[derive(Debug, Clone, Default)]
pub struct RowSet(Vec<RowKey>);

impl RowSet {
    /// Returns whether the set has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the set has this row.
    #[must_use]
    pub fn contains(&self, key: RowKey) -> bool {
        self.0.binary_search(&key).is_ok()
    }
}

impl From<Vec<RowKey>> for RowSet {
    fn from(mut keys: Vec<RowKey>) -> Self {
        keys.sort_unstable();
        Self(keys)
    }
}

/// Collects the rows that a stream inserts into one table.
#[derive(Debug)]
pub struct Inserts {
    table: (u32, TableName),
    key: Vec<String>,
    from: Lsn,
    /// For each relation that stands for the table, the index of each key column.
    relations: BTreeMap<u32, Vec<Option<usize>>>,
    /// Inside a transaction, whether it commits at or after `from`.
    open: Option<bool>,
    keys: Vec<RowKey>,
}

impl Inserts {
    /// Starts collecting the inserts that commit at or after `from`, for the table with this OID or name. `key` lists
    /// the columns that identify a row.
    #[must_use]
    pub fn new(table: (u32, TableName), key: Vec<String>, from: Lsn) -> Self {
        Self { table, key, from, relations: BTreeMap::new(), open: None, keys: Vec::new() }
    }

    /// Applies the next message of the stream.
    pub fn apply(&mut self, message: &Message<'_>) {
        match message {
            Message::Begin(begin) => self.open = Some(begin.final_lsn >= self.from),
            Message::Commit(_) => self.open = None,
            Message::Relation(relation) => {
                let (id, name) = &self.table;
                self.relations.remove(&relation.id);
                if relation.id == *id || (relation.namespace == name.schema && relation.name == name.table) {
                    let index = |name: &String| relation.columns.iter().position(|column| column.name == name);
                    self.relations.insert(relation.id, self.key.iter().map(index).collect());
                }
            }
            Message::Insert(insert) if self.open == Some(true) => {
                let cell = |index: &Option<usize>| index.and_then(|index| insert.new.cells.get(index).copied());
                let key = |indexes: &Vec<_>| RowKey::of(indexes.iter().map(|index| cell(index).unwrap_or(Cell::Null)));
                self.keys.extend(self.relations.get(&insert.relation).map(key));
            }
            _ => {}
        }
    }

    /// Returns whether the last message was inside a transaction.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the inserted rows.
    #[must_use]
    pub fn finish(self) -> RowSet {
        self.keys.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::pgoutput::{Begin, Column, Insert, Relation, Tuple};
    use crate::time::Timestamp;

    fn relation(id: u32, name: &'static str, columns: [&'static str; 2]) -> Message<'static> {
        let columns = columns.map(|name| Column { flags: 0, name, type_id: 25, type_modifier: -1 });
        let columns = columns.into_iter().collect();
        Message::Relation(Relation { id, namespace: "public", name, replica_identity: b'd', columns })
    }

    fn begin(lsn: u64) -> Message<'static> {
        Message::Begin(Begin { final_lsn: Lsn::new(lsn), commit_time: Timestamp::default(), xid: 1 })
    }

    fn insert(relation: u32, cells: [&'static str; 2]) -> Message<'static> {
        let cells = cells.iter().map(|cell| Cell::Text(cell.as_bytes())).collect();
        Message::Insert(Insert { relation, new: Tuple { cells } })
    }

    #[test]
    fn collects_only_later_inserts_of_the_table_under_any_name() {
        let name = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
        let mut inserts = Inserts::new((7, name), vec!["id".to_owned()], Lsn::new(10));
        for message in [
            begin(9),
            relation(7, "former_name", ["id", "payload"]),
            insert(7, ["early", "x"]),
            begin(10),
            insert(7, ["renamed", "x"]),
            relation(8, "other", ["id", "payload"]),
            insert(8, ["foreign", "x"]),
            relation(7, "outbox", ["payload", "id"]),
            insert(7, ["x", "moved"]),
        ] {
            inserts.apply(&message);
        }
        let rows = inserts.finish();
        let has = |id: &str| rows.contains(RowKey::of([Cell::Text(id.as_bytes())].into_iter()));
        assert_eq!(["early", "renamed", "foreign", "moved", "x"].map(has), [false, true, false, true, false]);
    }
}
