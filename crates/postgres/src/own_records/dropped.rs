//! Stores in `walpost.dropped` the rows that an operator has dropped.
//!
//! An event ID can be used again, for example after `TRUNCATE … RESTART IDENTITY`. A row with a recorded ID is therefore
//! the dropped one only if it has the recorded time. Without a time, it is unless its transaction shows that it was
//! inserted after the drop.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value};
use walpost_core::connect::postgres_text::Kind;
use walpost_core::dlq::DeadLetter;
use walpost_core::protocol::pgoutput::{Message, Relation, Tuple};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::json_fields::ColumnPath;
use crate::objects::RelayTable;
use crate::own_records::erased::{hash, hash_sql, is_of_table};
use crate::snapshot::Table;
use crate::xid;

const FORMAT_VERSION: i32 = 1;

/// The relay whose rows were dropped.
#[derive(Debug, Clone)]
pub struct Owner {
    /// Its name.
    pub relay: String,
    /// Its slot, unless it polls.
    pub slot: Option<String>,
}

/// A row to record.
#[derive(Debug, Serialize)]
pub struct DroppedRow {
    outbox: u32,
    outbox_schema: String,
    outbox_table: String,
    event_id: String,
    times: Map<String, Value>,
    place: &'static str,
    is_erased: bool,
}

impl DroppedRow {
    /// Describes the row of a dead letter, unless it has neither an event ID nor a time.
    #[must_use]
    pub fn of_dead_letter(dead_letter: &DeadLetter) -> Option<Self> {
        let mut row = Self::deleted(0, &dead_letter.table, dead_letter.event_id.clone().unwrap_or_default(), false);
        row.place = "table";
        if let Ok(Message::Relation(relation)) = Message::parse(&dead_letter.row.relation) {
            row.outbox = relation.id;
            if let Ok(Message::Insert(insert)) = Message::parse(&dead_letter.row.insert) {
                row.times = times_of(&relation, &insert.new);
            }
        }
        (dead_letter.event_id.is_some() || !row.times.is_empty()).then_some(row)
    }

    /// Describes a row that is deleted from a polled table.
    #[must_use]
    pub fn deleted(outbox: u32, name: &TableName, event_id: String, is_erased: bool) -> Self {
        let TableName { schema: outbox_schema, table: outbox_table } = name.clone();
        Self { outbox, outbox_schema, outbox_table, event_id, times: Map::new(), place: "gone", is_erased }
    }
}

fn times_of(relation: &Relation<'_>, row: &Tuple<'_>) -> Map<String, Value> {
    let mut times = Map::new();
    for (column, cell) in relation.columns.iter().zip(&row.cells) {
        let is_time = matches!(Kind::of(column.type_id), Kind::Timestamp | Kind::Timestamptz);
        if let Some(text) = cell.bytes().filter(|_| is_time) {
            times.insert(column.name.to_owned(), String::from_utf8_lossy(text).into());
        }
    }
    times
}

impl Owner {
    /// Records these rows, unless the role cannot use the table.
    pub async fn record(&self, session: &Session, rows: &[DroppedRow]) -> Result<(), Error> {
        if rows.is_empty() || !RelayTable::Dropped.is_usable(session).await? {
            return Ok(());
        }
        let insert = format!(
            "INSERT INTO walpost.dropped
             SELECT DISTINCT ON (event_id, outbox, times) {FORMAT_VERSION}, $1, $2, outbox, outbox_schema, outbox_table,
                    {}, times, {}, place, is_erased
             FROM json_to_recordset($3::text::json) AS dropped_row (
                 outbox oid, outbox_schema text, outbox_table text, event_id text, times jsonb, place text, is_erased bool)
             ON CONFLICT (id_sha256, relay, outbox, times) DO UPDATE
             SET next_xid = excluded.next_xid, place = excluded.place, is_erased = excluded.is_erased, dropped_at = now()",
            hash_sql("event_id"),
            xid::NEXT
        );
        let rows = serde_json::json!(rows).to_string();
        session.query(&insert, &[&self.relay, &self.slot, &rows]).await.map(drop)
    }

    /// Copies the records of the relay that this one replaces.
    pub async fn inherit(&self, session: &Session, relay: &str) -> Result<(), Error> {
        const COPY: &str = "
            INSERT INTO walpost.dropped
            SELECT format_version, $1, NULL, outbox, outbox_schema, outbox_table, id_sha256, times, next_xid, place,
                   is_erased, dropped_at
            FROM walpost.dropped WHERE relay = $2
            ON CONFLICT DO NOTHING";
        if RelayTable::Dropped.is_usable(session).await? {
            session.query(COPY, &[&self.relay, &relay]).await?;
        }
        Ok(())
    }

    /// Returns the hashed IDs that have a record, in any table.
    pub async fn recorded(&self, session: &Session) -> Result<Recorded, Error> {
        if !RelayTable::Dropped.is_readable(session).await? {
            return Ok(Recorded::default());
        }
        let query = format!("SELECT id_sha256 FROM walpost.dropped WHERE {}", self.condition());
        let rows = session.query(&query, &[]).await?;
        rows.iter().map(|row| field(row, 0)).collect::<Result<_, _>>().map(Recorded)
    }

    fn condition(&self) -> String {
        let slot = self.slot.as_deref().map_or("NULL".to_owned(), quote_literal);
        format!("(dropped.relay = {} OR dropped.slot = {slot})", quote_literal(&self.relay))
    }
}

/// The event IDs that have a record. The record is more exact than a dead letter with that ID.
#[derive(Debug, Clone, Default)]
pub struct Recorded(BTreeSet<Vec<u8>>);

impl Recorded {
    /// Returns whether this ID has a record. It must be truncated as in a dead letter.
    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        !self.0.is_empty() && self.0.contains(&hash(id))
    }
}

/// The records of one relay for one table.
#[derive(Debug, Clone)]
pub struct Drops {
    /// The condition on `walpost.dropped`.
    selection: String,
    /// Expressions about the row `o`: its hashed ID, and whether it has a record's time, which is NULL if that is unknown.
    id_hash: String,
    has_time: String,
    /// No row was updated in this transaction or a later one.
    unchanged_since: i64,
}

impl Drops {
    /// Returns `None` if there are no records. `time` names the column that holds a row's insert time.
    pub async fn load(
        session: &Session,
        owner: &Owner,
        table: &Table,
        id_path: &ColumnPath,
        time: Option<&str>,
        unchanged_since: i64,
    ) -> Result<Option<Self>, Error> {
        let selection = format!("{} AND {}", owner.condition(), is_of_table("dropped", table));
        let any = format!("SELECT FROM walpost.dropped WHERE {selection} LIMIT 1");
        if !RelayTable::Dropped.is_readable(session).await? || session.query(&any, &[]).await?.is_empty() {
            return Ok(None);
        }
        let has_time = time.map_or("NULL::bool".to_owned(), |name| {
            let recorded = format!("(dropped.times ->> {})::timestamptz", quote_literal(name));
            // A migration may have lowered the precision of the column.
            let rounded =
                (0..=6).map(|digits| format!("{recorded}::timestamptz({digits})")).collect::<Vec<_>>().join(", ");
            format!("o.{} IN ({rounded})", quote_identifier(name))
        });
        let id_hash = hash_sql(&crate::json_fields::event_id(id_path));
        Ok(Some(Self { selection, id_hash, has_time, unchanged_since }))
    }

    /// Returns the condition that the row `o` of the table was dropped.
    #[must_use]
    pub fn in_table(&self) -> String {
        self.has_record(&self.is_row_in_table())
    }

    /// Returns the condition that the row `o` of an archive was dropped.
    #[must_use]
    pub fn in_archive(&self) -> String {
        self.has_record(&format!("dropped.place <> 'gone' AND ({}) IS NOT FALSE", self.has_time))
    }

    /// Returns the hashed IDs of the dropped rows that the table still has, among those from before a time.
    pub async fn present(
        &self,
        session: &Session,
        table: &Table,
        before: Option<Timestamp>,
    ) -> Result<BTreeSet<String>, Error> {
        let any = format!("EXISTS (SELECT FROM walpost.dropped WHERE {} AND dropped.place = 'table')", self.selection);
        let is_old = before.map(|before| table.time.compared("<", before));
        let source = table.source_where([any, self.in_table()].into_iter().chain(is_old));
        session
            .query_values(&format!("SELECT DISTINCT encode({}, 'hex') {source}", self.id_hash), &[])
            .await
            .map(BTreeSet::from_iter)
    }

    /// Records that a prune has removed these rows, and deletes the records of rows that were gone `keep` after their
    /// drop. Until then, a record keeps its dead letter from applying to a later row.
    pub async fn removed(
        &self,
        session: &Session,
        ids: &[&String],
        is_archived: bool,
        keep: Duration,
    ) -> Result<(), Error> {
        if !RelayTable::Dropped.is_usable(session).await? {
            return Ok(());
        }
        let selection = &self.selection;
        if !ids.is_empty() {
            let place = if is_archived { "archive" } else { "gone" };
            let update = format!(
                "UPDATE walpost.dropped SET place = '{place}'
                 WHERE {selection} AND place = 'table' AND encode(id_sha256, 'hex') = ANY ($1)"
            );
            session.query(&update, &[&ids]).await?;
        }
        let expire = format!(
            "{BACKGROUND_WRITE};
             DELETE FROM walpost.dropped
             WHERE {selection} AND place = 'gone' AND dropped_at < now() - interval '1 second' * {}",
            keep.as_secs()
        );
        session.execute_batch(&expire).await
    }

    /// Returns whether the newest record of an event ID is of an erasure, or `None` if it has no record.
    pub async fn is_erased(&self, session: &Session, id: &str) -> Result<Option<bool>, Error> {
        let query = format!(
            "SELECT is_erased FROM walpost.dropped WHERE {} AND id_sha256 = {} ORDER BY dropped_at DESC LIMIT 1",
            self.selection,
            hash_sql("left($1, 100)")
        );
        session.query(&query, &[&id]).await?.first().map(|row| field(row, 0)).transpose()
    }

    // A rewrite gives the rows the transaction ID that the table's row in pg_class has, or an earlier one.
    fn is_row_in_table(&self) -> String {
        let last_change = format!("(SELECT {} FROM pg_class WHERE oid = o.tableoid)", xid::widened("pg_class.xmin"));
        let first_later = format!("greatest(dropped.next_xid, {}, {last_change} + 1)", self.unchanged_since);
        format!("dropped.place = 'table' AND coalesce({}, {} < {first_later})", self.has_time, xid::of_row())
    }

    /// The first test is one hash lookup for each row, and the second runs only for a match.
    fn has_record(&self, condition: &str) -> String {
        let Self { selection, id_hash, .. } = self;
        format!(
            "(CASE WHEN {id_hash} IN (SELECT dropped.id_sha256 FROM walpost.dropped WHERE {selection})
              THEN EXISTS (SELECT FROM walpost.dropped WHERE {selection} AND dropped.id_sha256 = {id_hash} AND {condition})
              ELSE false END)"
        )
    }
}
