//! Reads and writes single rows of `walpost.coverage`, which says since when a relay has followed each outbox.
//!
//! walpost itself changes these rows only together with its other records, in one transaction.

use tokio_postgres::Row;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::admin::inspect;
use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field, lsn, table_name};

/// The format version of a row. A row of another version proves nothing.
const FORMAT_VERSION: i32 = 1;

const LOAD: &str = "SELECT * FROM walpost.coverage WHERE relay = $1 AND format_version = $2";

// A new transaction ID is later than that of every transaction that may have written during a break.
const BEGIN: &str = "
INSERT INTO walpost.coverage VALUES ($1, $2, $3, $4, $5, now(), pg_current_xact_id()::text::int8, true, false, $6::text::pg_lsn)
ON CONFLICT (relay, outbox_schema, outbox_table) DO UPDATE
SET (format_version, setup, since, since_xid, had_rows, is_backfilled, awaits_start) =
    (excluded.format_version, excluded.setup, excluded.since, excluded.since_xid, true, false, excluded.awaits_start)";

const THE_ROW: &str = "(relay, outbox_schema, outbox_table) = ($1, $2, $3)";

/// A period in which a relay has followed an outbox without a break. It lasts until now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    /// The outbox.
    pub table: TableName,
    /// The caller's description of everything that must stay the same.
    pub setup: String,
    /// When the period began.
    pub since: Timestamp,
    /// The position at which the relay must start for the period to be valid. `None` once it has.
    pub awaits_start: Option<Lsn>,
    pub(crate) since_xid: i64,
    pub(crate) had_rows: bool,
    pub(crate) is_backfilled: bool,
}

/// The periods of one relay.
#[derive(Debug, Clone, Copy)]
pub struct Periods<'a> {
    session: &'a Session,
    relay: &'a str,
}

impl<'a> Periods<'a> {
    /// Returns the relay's periods, or `None` if the table is missing or the role cannot write it.
    pub async fn open(session: &'a Session, relay: &'a str) -> Result<Option<Self>, Error> {
        Ok((inspect::may_write(session, "coverage").await? == Some(true)).then_some(Self { session, relay }))
    }

    /// Returns the stored periods.
    pub async fn load(&self) -> Result<Vec<Period>, Error> {
        let period = |row: &Row| {
            Ok(Period {
                table: table_name(row, "outbox_schema", "outbox_table")?,
                setup: field(row, "setup")?,
                since: field::<ServerTime>(row, "since")?.0,
                awaits_start: lsn(row, "awaits_start")?,
                since_xid: field(row, "since_xid")?,
                had_rows: field(row, "had_rows")?,
                is_backfilled: field(row, "is_backfilled")?,
            })
        };
        self.session.query(LOAD, &[&self.relay, &FORMAT_VERSION]).await?.iter().map(period).collect()
    }

    /// Begins a new period now, in place of any stored one.
    pub async fn begin(&self, table: &TableName, setup: &str, awaits_start: Option<Lsn>) -> Result<(), Error> {
        let (schema, name, position) = (&table.schema, &table.table, awaits_start.map(|lsn| lsn.to_string()));
        self.session.query(BEGIN, &[&self.relay, schema, name, &FORMAT_VERSION, &setup, &position]).await?;
        // A table that the role cannot read may have rows.
        match inspect::has_rows(self.session, table).await {
            Ok(false) => self.update(table, "had_rows = false").await,
            Ok(true) | Err(_) => Ok(()),
        }
    }

    /// Records that the relay has started at the position that the period awaits.
    pub async fn confirm(&self, table: &TableName) -> Result<(), Error> {
        self.update(table, "awaits_start = NULL").await
    }

    /// Records a complete backfill, unless a break has occurred since it started.
    pub async fn backfilled(&self, table: &TableName, started_at: Timestamp) -> Result<(), Error> {
        self.update(table, &format!("is_backfilled = since <= timestamptz '{}'", started_at.to_rfc3339())).await
    }

    /// Ends a period.
    pub async fn end(&self, table: &TableName) -> Result<(), Error> {
        self.run(&format!("DELETE FROM walpost.coverage WHERE {THE_ROW}"), table).await
    }

    async fn update(&self, table: &TableName, assignment: &str) -> Result<(), Error> {
        self.run(&format!("UPDATE walpost.coverage SET {assignment} WHERE {THE_ROW}"), table).await
    }

    async fn run(&self, statement: &str, table: &TableName) -> Result<(), Error> {
        self.session.query(statement, &[&self.relay, &table.schema, &table.table]).await.map(drop)
    }
}
