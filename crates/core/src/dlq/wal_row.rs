//! The raw form of a pending row, kept in case the row has to be dead-lettered.
//!
//! Parsing is lazy. A row costs two reference counts, and its key is extracted only while some key is parked.

use std::sync::Arc;

use bytes::Bytes;

use super::{Cause, DeadLetter, Keep, ParkingKey, Row};
use crate::position::Identity;
use crate::protocol::pgoutput::{Cell, Message};
use crate::record::Record;
use crate::table::TableName;
use crate::time::Timestamp;

/// The maximum number of characters kept of an event ID.
const MAX_EVENT_ID_CHARS: usize = 100;

/// The data that all dead letters of one relation share.
#[derive(Debug, PartialEq, Eq)]
pub struct RowLayout {
    /// The outbox.
    pub table: TableName,
    /// The bytes of the `Relation` message.
    pub relation: Bytes,
    /// The index of the column for the `id` header.
    pub id: Option<usize>,
    /// The index of the column that selects the topic.
    pub route: Option<usize>,
    /// The index of the key column.
    pub key: Option<usize>,
}

impl RowLayout {
    pub(crate) fn relation_id(&self) -> u32 {
        super::relation_id(&self.relation)
    }
}

/// A row as received from the WAL, from which a dead letter can be built.
#[derive(Debug, Clone)]
pub struct WalRow {
    /// The layout that it shares with the other rows of its relation.
    pub head: Arc<RowLayout>,
    /// When its transaction committed.
    pub commit_time: Timestamp,
    /// The bytes of the `Insert` message.
    pub insert: Bytes,
}

/// The raw text of a row's key and route columns, which together determine parking.
pub(crate) type KeyTexts = (Bytes, Option<Bytes>);

impl WalRow {
    /// Returns the key and route text, or `None` if the key is NULL.
    pub(crate) fn key_texts(&self) -> Option<KeyTexts> {
        let [key, route] = self.texts([self.head.key, self.head.route]);
        Some((key?, route))
    }

    /// Returns the text of the column for the `id` header, to identify the row in messages. Truncates long values.
    #[must_use]
    pub fn event_id(&self) -> Option<String> {
        self.id_text().map(|id| Self::shortened_id(&id))
    }

    pub(crate) fn id_text(&self) -> Option<Bytes> {
        let [id] = self.texts([self.head.id]);
        id
    }

    pub(crate) fn shortened_id(id: &[u8]) -> String {
        String::from_utf8_lossy(id).chars().take(MAX_EVENT_ID_CHARS).collect()
    }

    /// Builds the dead letter for this row.
    #[must_use]
    pub fn to_dead_letter(&self, identity: Identity, cause: Cause, record: Option<Record>) -> DeadLetter {
        let table = self.head.table.clone();
        let parking_key = self.key_texts().map(|(key, route)| ParkingKey { table: table.clone(), route, key });
        DeadLetter {
            identity,
            commit_time: self.commit_time,
            table,
            parking_key,
            event_id: self.event_id(),
            cause,
            record,
            row: self.row(),
        }
    }

    /// Returns how many bytes of the `Insert` message a dead letter would store.
    pub(crate) fn stored_bytes(&self, keep: Keep) -> u64 {
        match keep {
            Keep::Row => self.insert.len() as u64,
            Keep::Reference => self.row().stored_as(None, keep).insert.len() as u64,
        }
    }

    fn row(&self) -> Row {
        Row { relation: self.head.relation.clone(), insert: self.insert.clone(), reference: None }
    }

    /// Returns the text of the given columns as slices of the row.
    fn texts<const N: usize>(&self, columns: [Option<usize>; N]) -> [Option<Bytes>; N] {
        let parsed = Message::parse(&self.insert);
        let Ok(Message::Insert(insert)) = &parsed else { return [const { None }; N] };
        columns
            .map(|column| insert.new.cells.get(column?).copied().and_then(|cell: Cell<'_>| cell.slice_of(&self.insert)))
    }
}

#[cfg(test)]
impl Default for WalRow {
    /// A row of a relation without columns.
    fn default() -> Self {
        let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
        let head = RowLayout { table, relation: Bytes::new(), id: None, route: None, key: None };
        Self { head: Arc::new(head), commit_time: Timestamp::default(), insert: Bytes::new() }
    }
}
