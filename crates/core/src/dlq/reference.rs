//! Dead letters that store a reference instead of the whole row: the key columns and a hash of the original.
//!
//! A reference has the same form as a row: a `Relation` and an `Insert` message. Omitted columns are encoded as
//! [`Cell::Unchanged`], which never occurs in a real insert.
//!
//! The key is the replica identity that pgoutput sends. It defaults to the primary key and is always unique. If the
//! table has no such key, or uses `REPLICA IDENTITY FULL`, the whole row is stored, because a reference could not find
//! the row again.
//!
//! [`DeadLetter::with_row`] restores the row after it has been fetched. The hash shows whether it has changed.

use bytes::{Bytes, BytesMut};
use sha2::{Digest as _, Sha256};

use super::{DeadLetter, Row};
use crate::protocol::pgoutput::{Cell, Insert, Message, Relation, Tuple};

/// How much of its row a dead letter stores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Keep {
    /// The whole row.
    #[default]
    Row,
    /// Only the columns that identify the row in its table.
    Reference,
}

/// Describes the original row of a dead letter that stores only a reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The SHA-256 of its `Insert` message.
    pub sha256: [u8; 32],
    /// The index of the column whose bytes equal the record's value, if any.
    pub payload_column: Option<usize>,
}

impl Reference {
    /// Returns whether `insert` is the `Insert` message of the unchanged row.
    #[must_use]
    pub fn is_of(&self, insert: &[u8]) -> bool {
        sha256(insert) == self.sha256
    }
}

impl DeadLetter {
    /// Returns the dead letter in the form to store. A reference omits the record's value.
    #[must_use]
    pub(crate) fn stored_as(mut self, keep: Keep) -> Self {
        let payload = self.record.as_ref().and_then(|record| record.value.as_deref());
        self.row = self.row.stored_as(payload, keep);
        if let Some(record) = self.record.as_mut().filter(|_| self.row.reference.is_some()) {
            record.value = None;
        }
        self
    }

    /// Replaces the reference with the row fetched from the table. Keeps the stored record only if its value can be
    /// restored exactly.
    #[must_use]
    pub fn with_row(mut self, insert: Bytes) -> Self {
        let Some(reference) = self.row.reference.take() else { return self };
        let payload = reference.payload_column.filter(|_| reference.is_of(&insert)).and_then(|column| {
            let Ok(Message::Insert(parsed)) = &Message::parse(&insert) else { return None };
            parsed.new.cells.get(column)?.slice_of(&insert)
        });
        self.record = self.record.filter(|_| payload.is_some());
        if let Some(record) = &mut self.record {
            record.value = payload;
        }
        self.row.insert = insert;
        self
    }
}

impl Row {
    /// Returns the row in the form to store. `payload` is the value of the row's record.
    pub(crate) fn stored_as(self, payload: Option<&[u8]>, keep: Keep) -> Self {
        match keep {
            Keep::Row => self,
            Keep::Reference => self.reduced(payload).unwrap_or(self),
        }
    }

    fn reduced(&self, payload: Option<&[u8]>) -> Option<Self> {
        let (relation, insert) = (Message::parse(&self.relation), Message::parse(&self.insert));
        let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (relation, insert) else { return None };
        let new = key_of(&relation, &insert.new)?;
        let payload_column =
            payload.and_then(|payload| insert.new.cells.iter().position(|cell| cell.bytes() == Some(payload)));
        let mut reduced = BytesMut::new();
        Message::Insert(Insert { relation: insert.relation, new }).encode(&mut reduced);
        let reference = Reference { sha256: sha256(&self.insert), payload_column };
        Some(Self { relation: self.relation.clone(), insert: reduced.freeze(), reference: Some(reference) })
    }
}

/// `REPLICA IDENTITY FULL`.
pub(super) const FULL: u8 = b'f';

/// `REPLICA IDENTITY NOTHING`. The server flags no key column for it.
const NOTHING: u8 = b'n';

/// Makes the column `id`, or else the first, the key of a relation that has none, so that no row is stored whole.
pub(crate) fn ensure_key(relation: &mut Relation<'_>, id: Option<usize>) {
    if relation.replica_identity == FULL || !relation.columns.iter().any(is_key) {
        relation.replica_identity = NOTHING;
        let columns = relation.columns.iter_mut().enumerate();
        columns.for_each(|(index, column)| column.flags = u8::from(index == id.unwrap_or(0)));
    }
}

/// Returns the row with only its key columns, or `None` if it has no key that can find it again.
fn key_of<'a>(relation: &Relation<'_>, row: &Tuple<'a>) -> Option<Tuple<'a>> {
    if relation.replica_identity == FULL || relation.columns.len() != row.cells.len() {
        return None;
    }
    let kept = |(column, cell): (_, &Cell<'a>)| if is_key(column) { *cell } else { Cell::Unchanged };
    let cells: smallvec::SmallVec<_, _> = relation.columns.iter().zip(&row.cells).map(kept).collect();
    let has_key = cells.iter().any(|cell| *cell != Cell::Unchanged);
    let is_searchable = |cell: &Cell<'_>| matches!(cell, Cell::Text(_) | Cell::Unchanged);
    // A key from `ensure_key` must be used even if it is NULL.
    (has_key && (relation.replica_identity == NOTHING || cells.iter().all(is_searchable))).then_some(Tuple { cells })
}

/// Returns whether pgoutput flags the column as part of the replica identity.
pub(super) fn is_key(column: &crate::protocol::pgoutput::Column<'_>) -> bool {
    column.flags & 1 == 1
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dlq::Cause;
    use crate::position::{Identity, Timeline};
    use crate::protocol::lsn::Lsn;
    use crate::protocol::pgoutput::Column;
    use crate::record::{Headers, Record};
    use crate::table::TableName;
    use crate::time::Timestamp;

    fn encoded(message: &Message<'_>) -> Bytes {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bytes.freeze()
    }

    fn relation(replica_identity: u8, flags: [u8; 3]) -> Bytes {
        let columns = flags.into_iter().zip(["id", "key", "payload"]);
        let columns = columns.map(|(flags, name)| Column { flags, name, type_id: 25, type_modifier: -1 }).collect();
        encoded(&Message::Relation(Relation { id: 7, namespace: "public", name: "outbox", replica_identity, columns }))
    }

    fn insert(cells: [Cell<'_>; 3]) -> Bytes {
        encoded(&Message::Insert(Insert { relation: 7, new: Tuple { cells: cells.into_iter().collect() } }))
    }

    fn dead_letter(row: Row, value: Option<&'static [u8]>) -> DeadLetter {
        let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 };
        let record = Record {
            identity,
            topic: "t".into(),
            key: Some(Bytes::from_static(b"k")),
            value: value.map(Bytes::from_static),
            headers: Headers::new(),
            timestamp_ms: 1,
            is_dated_by_row: false,
            partition: None,
        };
        DeadLetter {
            identity,
            commit_time: Timestamp::default(),
            table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
            parking_key: None,
            event_id: None,
            cause: Cause::Parked,
            record: Some(record),
            row,
        }
    }

    const ROW: [Cell<'static>; 3] = [Cell::Text(b"1"), Cell::Text(b"k"), Cell::Text(b"hello")];

    fn whole(replica_identity: u8, flags: [u8; 3], cells: [Cell<'_>; 3]) -> Row {
        Row { relation: relation(replica_identity, flags), insert: insert(cells), reference: None }
    }

    #[test]
    fn reference_stores_only_the_key_and_round_trips() {
        let full = dead_letter(whole(b'd', [1, 0, 0], ROW), Some(b"hello"));
        assert_eq!(full.clone().stored_as(Keep::Row), full);
        let kept = full.clone().stored_as(Keep::Reference);
        assert_eq!(kept.row.insert, insert([ROW[0], Cell::Unchanged, Cell::Unchanged]));
        assert_eq!(kept.record.as_ref().unwrap().value, None);
        let reference = kept.row.reference.clone().unwrap();
        assert_eq!(reference.payload_column, Some(2));
        assert!(reference.is_of(&full.row.insert) && !reference.is_of(&kept.row.insert));
        assert_eq!(kept.clone().with_row(full.row.insert.clone()), full);
        assert!(kept.parked_bytes() < full.parked_bytes());
        // The record cannot be restored if the row changed, or if its value was derived instead of copied from a
        // column.
        let changed = insert([ROW[0], ROW[1], Cell::Text(b"other")]);
        assert_eq!(kept.with_row(changed).record, None);
        let made = dead_letter(whole(b'd', [1, 0, 0], ROW), Some(b"made")).stored_as(Keep::Reference);
        assert_eq!(made.with_row(full.row.insert.clone()).record, None);
    }

    #[test]
    fn row_without_usable_key_is_stored_whole() {
        for row in [
            whole(b'd', [0, 0, 0], ROW),
            whole(b'f', [1, 1, 1], ROW),
            whole(b'n', [0, 0, 0], ROW),
            whole(b'i', [1, 0, 0], [Cell::Null, ROW[1], ROW[2]]),
            Row { insert: Bytes::from_static(b"?"), ..whole(b'd', [1, 0, 0], ROW) },
            Row { relation: Bytes::new(), ..whole(b'd', [1, 0, 0], ROW) },
        ] {
            let full = dead_letter(row, Some(b"hello"));
            assert_eq!(full.clone().stored_as(Keep::Reference), full);
        }
    }
}
