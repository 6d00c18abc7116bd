//! Maintains the daily partitions of an outbox that `walpost init --with-outbox --partitioned` has created.

pub mod upkeep;

use tokio_postgres::Row;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};

/// The column that such an outbox is partitioned by.
pub const COLUMN: &str = "created_at";

const IS_MAINTAINED: &str = "
SELECT EXISTS (SELECT FROM pg_class c
               WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text) AND c.relname = $2::text
                 AND obj_description(c.oid, 'pg_class') LIKE 'walpost maintains the daily partitions%')";

const EXPIRED: &str = r"
SELECT oid, name, bounds[1]::timestamptz AS first, bounds[2]::timestamptz AS last
FROM (SELECT c.oid, c.relname::text AS name,
             regexp_match(pg_get_expr(c.relpartbound, 0), $$FROM \('([^']*)'\) TO \('([^']*)'\)$$) AS bounds
      FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid WHERE i.inhparent = $1) AS partitions
WHERE bounds[2]::timestamptz <= $2 AND isfinite(bounds[1]::timestamptz) ORDER BY 3";

/// A partition whose whole range has expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// Its name, without the schema.
    pub name: String,
    pub(super) id: u32,
    /// Its lower bound, which is inclusive, and its upper bound.
    pub(super) range: (Timestamp, Timestamp),
}

/// Returns whether walpost maintains the partitions of this table.
pub async fn is_maintained(session: &Session, table: &TableName) -> Result<bool, Error> {
    field(&session.query_one_prepared(IS_MAINTAINED, &[&table.schema, &table.table]).await?, 0)
}

/// Creates the missing partitions for today and the next seven days.
///
/// # Errors
/// The role lacks a privilege, or an open transaction has used the table for more than half a second.
pub async fn add_upcoming(session: &Session, table: &TableName) -> Result<(), Error> {
    session.query("SELECT walpost.add_partitions($1::text::regclass)", &[&quote_table(table)]).await.map(drop)
}

/// Returns the partitions of the table with this OID that end at or before `cutoff`.
pub async fn expired(session: &Session, table: u32, cutoff: Timestamp) -> Result<Vec<Partition>, Error> {
    let partition = |row: &Row| {
        let time = |column| field::<ServerTime>(row, column).map(|time| time.0);
        Ok(Partition { name: field(row, "name")?, id: field(row, "oid")?, range: (time("first")?, time("last")?) })
    };
    session.query(EXPIRED, &[&table, &ServerTime(cutoff)]).await?.iter().map(partition).collect()
}
