//! Stores the progress of backfills in `walpost.backfill`.

use tokio_postgres::Row;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field, lsn, table_name};
use crate::continuity::RecordStore;
use crate::snapshot::{Cursor, Selection};

/// The format version of a row, and of the record that an exactly-once relay writes to Kafka.
pub const FORMAT_VERSION: i32 = 1;

const LOAD: &str = "
SELECT format_version, order_by, is_partial, last_key, rows, started_at, finished_at IS NOT NULL AS is_finished
FROM walpost.backfill WHERE (relay, outbox_schema, outbox_table) = ($1, $2, $3)";

const CLAIM: &str = "
INSERT INTO walpost.backfill AS stored (relay, outbox_schema, outbox_table, format_version, order_by, is_partial, started_at)
VALUES ($1, $2, $3, $4, $5, $6, $7)
ON CONFLICT (relay, outbox_schema, outbox_table) DO UPDATE
SET epoch = stored.epoch + 1, is_partial = stored.is_partial OR excluded.is_partial
RETURNING epoch, is_partial, pg_current_wal_insert_lsn() AS position";

const SAVE: &str = "
UPDATE walpost.backfill SET last_key = $5, rows = $6, finished_at = CASE WHEN $7 THEN now() END
WHERE (relay, outbox_schema, outbox_table, epoch) = ($1, $2, $3, $4) RETURNING epoch";

const COPY: &str = "
INSERT INTO walpost.backfill
SELECT (jsonb_populate_record(stored, jsonb_build_object('outbox_schema', $4::text, 'outbox_table', $5::text))).*
FROM walpost.backfill AS stored WHERE (relay, outbox_schema, outbox_table) = ($1, $2, $3)
ON CONFLICT DO NOTHING";

/// The stored state of a backfill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The format version of the row.
    pub format_version: i32,
    /// The columns that the backfill is ordered by.
    pub order_by: Vec<String>,
    /// Their values in the last published row. Empty if there is none.
    pub last_key: Vec<String>,
    /// The number of rows up to that one.
    pub rows: u64,
    /// When the backfill first started.
    pub started_at: Timestamp,
    /// Whether all rows are published.
    pub is_finished: bool,
    /// Whether a condition has excluded rows.
    pub is_partial: bool,
}

/// The right to write the progress of a backfill, until another process claims it.
#[derive(Debug, Clone)]
pub struct Claim {
    relay: String,
    table: TableName,
    epoch: i64,
    /// Whether a condition has excluded rows, now or before a restart.
    pub is_partial: bool,
    /// A flushed WAL position. Every transaction that was visible before the claim committed before it.
    pub position: Lsn,
}

/// Returns the state of a backfill, or `None` if it has not started.
///
/// # Errors
/// The table is missing or cannot be read.
pub async fn load(session: &Session, relay: &str, table: &TableName) -> Result<Option<Stored>, Error> {
    let stored = |row: &Row| {
        Ok(Stored {
            format_version: field(row, "format_version")?,
            order_by: field(row, "order_by")?,
            last_key: field(row, "last_key")?,
            rows: field::<i64>(row, "rows")?.unsigned_abs(),
            started_at: field::<ServerTime>(row, "started_at")?.0,
            is_finished: field(row, "is_finished")?,
            is_partial: field(row, "is_partial")?,
        })
    };
    session.query(LOAD, &[&relay, &table.schema, &table.table]).await?.first().map(stored).transpose()
}

/// Copies the progress that a table has under a former name, if the relay's stored entries show one.
///
/// # Errors
/// The table is missing or cannot be written.
pub async fn inherit(session: &Session, relay: &str, slot: &SlotName, table: &TableName) -> Result<(), Error> {
    let store = RecordStore { session, relay, slot };
    let Some(entries) = store.entries().await? else { return Ok(()) };
    let relation: Option<u32> = session.query_value(&format!("SELECT {}", oid_of(table)), &[]).await?;
    let names = "SELECT outbox_schema, outbox_table FROM walpost.backfill WHERE relay = $1";
    for row in session.query(names, &[&relay]).await? {
        let former = table_name(&row, "outbox_schema", "outbox_table")?;
        let mut stored = entries.get(&former.to_string()).into_iter().flatten();
        if relation.is_some() && stored.any(|entry| entry.relation == relation) {
            session.query(COPY, &[&relay, &former.schema, &former.table, &table.schema, &table.table]).await?;
        }
    }
    Ok(())
}

/// Starts or resumes a backfill, and fences its previous writer. The session commits synchronously from now on.
///
/// # Errors
/// The table is missing or cannot be written.
pub async fn claim(
    session: &Session,
    (relay, table): (&str, &TableName),
    selection: &Selection,
    started_at: Timestamp,
) -> Result<Claim, Error> {
    session.commit_durably().await?;
    let (order_by, is_partial) = (&selection.order_by, selection.condition.is_some());
    let (schema, name, started_at) = (&table.schema, &table.table, ServerTime(started_at));
    let row =
        session.query_one(CLAIM, &[&relay, schema, name, &FORMAT_VERSION, order_by, &is_partial, &started_at]).await?;
    Ok(Claim {
        relay: relay.to_owned(),
        table: table.clone(),
        epoch: field(&row, "epoch")?,
        is_partial: field(&row, "is_partial")?,
        position: lsn(&row, "position")?.unwrap_or(Lsn::INVALID),
    })
}

impl Claim {
    /// Stores a cursor. Returns `false` if another process has claimed the backfill, or its row was deleted.
    pub async fn save(&self, session: &Session, cursor: &Cursor, is_finished: bool) -> Result<bool, Error> {
        let Self { relay, table: TableName { schema, table }, epoch, .. } = self;
        let rows = cursor.rows.cast_signed();
        let saved = session.query(SAVE, &[relay, schema, table, epoch, &cursor.last_key, &rows, &is_finished]).await?;
        Ok(!saved.is_empty())
    }
}
