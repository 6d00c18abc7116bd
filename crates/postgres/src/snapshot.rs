//! Reads outbox tables as if they were a replication stream: to fill a gap whose WAL is gone, or for a backfill.
//!
//! A new slot exports the snapshot at which its stream starts ([`NewSlot`]), so every row is either visible in the
//! snapshot or sent by the slot, and never both. [`Rows`] reads the tables under that snapshot and implements
//! [`Source`]. It produces transactions of `Relation` and `Insert` messages, which the normal session processes with
//! its usual limits and ordering.
//!
//! # Values
//!
//! Values are read with COPY in text format, which calls each type's output function (`CopyOneRowTo` in copyto.c).
//! pgoutput does the same (`logicalrep_write_tuple` in proto.c), with the same session settings. A cast to text would
//! differ: it gives `true` instead of `t`, and trims the padding of a `char(n)`. A fill reads [`held`] cursors instead,
//! whose rows have the same text.
//!
//! # Order and identity
//!
//! A backfill is ordered by columns; see [`Ordered`]. The rows of a gap are sorted by time; see [`fill_scan`].
//!
//! A row's original LSN is unknown. So rows with the same time form one transaction, whose commit LSN is that time and
//! whose timeline is 0, which no server uses. A filled row is therefore never mistaken for a streamed one. Ordinals
//! that an earlier fill has dead-lettered are skipped, so it is not mistaken for one of those rows either.
//!
//! This module does not check whether rows were deleted. See [`repair`](crate::admin::repair) for that.

pub(crate) mod comparison;
pub mod fill_scan;
pub mod held;
pub mod local_time;
mod ordered;
pub mod preparation;
mod reader;
pub mod row_reader;
mod rows;
mod scan;
pub mod stored;
pub mod writers;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
pub use ordered::{
    Cursor, Cursors, Ordered, RowFilter, Selection, has_duplicates, has_nulls, is_nondeterministic, validate,
};
pub use reader::ordering_serial;
pub use rows::{Rows, SkippedRows};
pub use scan::Scan;
#[cfg(doc)]
use walpost_core::port::Source;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Column, Message, Relation};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_identifier, quote_table};
use crate::client::replication;

/// The timeout for creating the slot. The server first waits for all running transactions.
const SLOT_TIMEOUT: Duration = Duration::from_secs(300);

/// Disables idle timeouts. While rows are read, the replication session idles in the transaction that holds the
/// snapshot.
const NO_IDLE_TIMEOUTS: &str = "-c idle_in_transaction_session_timeout=0 -c idle_session_timeout=0";

/// Completes an expression that starts with `(` and a number of seconds since 1970.
const SINCE_2000: &str = " * 1000000)::int8 - 946684800000000";

/// A new slot and the session that holds its exported snapshot. After this is dropped, the snapshot cannot be imported.
pub struct NewSlot {
    _session: replication::Session,
    /// The name of the snapshot.
    pub snapshot: String,
    /// The LSN at which the slot's stream starts. Transactions that commit from here on are not in the snapshot.
    pub consistent: Lsn,
}

impl NewSlot {
    /// Creates a slot and exports its snapshot. `failover` creates a failover slot, which needs PostgreSQL 17 or later.
    ///
    /// # Errors
    /// The server cannot be reached or rejects the command, or running transactions do not end within five minutes.
    pub async fn create(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        slot: &SlotName,
        failover: bool,
    ) -> Result<Self, Error> {
        // The parenthesized syntax needs PostgreSQL 15.
        let options = if failover { "(SNAPSHOT 'export', FAILOVER true)" } else { "EXPORT_SNAPSHOT" };
        let command = format!("CREATE_REPLICATION_SLOT \"{slot}\" LOGICAL pgoutput {options}");
        let mut session = replication::Session::connect(connection, endpoint, NO_IDLE_TIMEOUTS).await?;
        session.command(crate::client::sql::NO_TRANSACTION_TIMEOUT, connection.connect_timeout()).await?;
        let row = session.command(&command, SLOT_TIMEOUT).await?;
        let text = |index: usize| row.get(index).cloned().unwrap_or_default();
        let (consistent, snapshot) = (text(1), text(2));
        let consistent =
            consistent.parse().map_err(|_| Error::Unexpected { what: "a new slot's position", value: consistent })?;
        Ok(Self { _session: session, snapshot, consistent })
    }
}

impl std::fmt::Debug for NewSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewSlot").field("consistent", &self.consistent).finish_non_exhaustive()
    }
}

/// The source of a row's time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Time {
    /// The commit timestamp of its transaction, from `track_commit_timestamp`.
    Commit,
    /// The column with this name.
    Column(String),
}

impl Time {
    /// Returns the SQL expression for the time of the row `o`, in microseconds since 2000. It is NULL if the time is
    /// unknown.
    pub(crate) fn sql(&self) -> String {
        match self {
            Self::Commit => format!("(extract(epoch FROM pg_xact_commit_timestamp(o.xmin)){SINCE_2000}"),
            Self::Column(name) => micros(&format!("o.{}", quote_identifier(name))),
        }
    }

    /// Returns the SQL condition that the time of the row `o` compares with `time` as `operator` says. An index on the
    /// column can answer it.
    pub(crate) fn compared(&self, operator: &str, time: Timestamp) -> String {
        let value = match self {
            Self::Commit => "pg_xact_commit_timestamp(o.xmin)".to_owned(),
            Self::Column(name) => format!("o.{}", quote_identifier(name)),
        };
        format!("{value} {operator} timestamptz '{}'", time.to_rfc3339())
    }
}

/// A table to read, as its publication would describe it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// Its name. For a partitioned table, this is the root table.
    pub name: TableName,
    /// Its OID.
    pub id: u32,
    /// Whether the table is partitioned.
    pub is_partitioned: bool,
    /// The columns that are published, in their order.
    pub columns: Vec<TableColumn>,
    /// The publication's row filter, if any.
    pub filter: Option<String>,
    /// The source of each row's time.
    pub time: Time,
}

/// A column of a [`Table`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableColumn {
    /// Its name.
    pub name: String,
    /// The OID of its type.
    pub type_id: u32,
    /// Its `atttypmod`.
    pub type_modifier: i32,
}

impl Table {
    /// Returns the FROM and WHERE clauses for the published rows, with the alias `o`. Inheritance children are
    /// excluded, because their rows are published under their own names.
    pub(crate) fn source_clause(&self) -> String {
        let only = if self.is_partitioned { "" } else { "ONLY " };
        let filter = self.filter.as_ref().map(|filter| format!(" WHERE ({filter})")).unwrap_or_default();
        format!("FROM {only}{} AS o{filter}", quote_table(&self.name))
    }

    /// Like [`Self::source_clause`], but only for rows that also meet all these conditions.
    pub(crate) fn source_where(&self, conditions: impl IntoIterator<Item = String>) -> String {
        let mut source = self.source_clause();
        for (index, condition) in conditions.into_iter().enumerate() {
            let joined = if index > 0 || self.filter.is_some() { "AND" } else { "WHERE" };
            // The line break ends a comment in an operator's condition.
            source.push_str(&format!(" {joined} ({condition}\n)"));
        }
        source
    }

    /// Returns the published columns, each preceded by a comma.
    fn column_list(&self) -> String {
        self.columns.iter().fold(String::new(), |list, column| list + ", o." + &quote_identifier(&column.name))
    }

    /// Returns the `Relation` message that describes the published columns.
    #[must_use]
    pub fn relation(&self) -> Bytes {
        encoded(&Message::Relation(Relation {
            id: self.id,
            namespace: &self.name.schema,
            name: &self.name.table,
            replica_identity: b'd',
            columns: self
                .columns
                .iter()
                .map(|TableColumn { name, type_id, type_modifier }| Column {
                    flags: 0,
                    name,
                    type_id: *type_id,
                    type_modifier: *type_modifier,
                })
                .collect(),
        }))
    }
}

/// Converts a line of COPY output to an `Insert` message, ignoring the first field.
pub(crate) fn insert_of_line(relation: u32, line: &[u8]) -> Bytes {
    reader::insert(relation, line.strip_suffix(b"\n").unwrap_or(line))
}

/// Returns the synthetic commit LSN for rows with this time.
#[must_use]
pub fn place_of(time: Timestamp) -> Lsn {
    Lsn::new(u64::try_from(time.postgres_micros()).unwrap_or(0).max(1))
}

fn encoded(message: &Message<'_>) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes.freeze()
}

/// Converts a timestamp to microseconds since 2000, or to NULL if it is infinite.
fn micros(time: &str) -> String {
    format!("CASE WHEN isfinite({time}) THEN (extract(epoch FROM {time}::timestamptz){SINCE_2000} END")
}
