//! Removes outbox rows that are proven to be published.
//!
//! A row's `xmin` is the transaction that wrote it. The row counts as published if all of this is true:
//!
//! - That transaction is older than the *horizon*, before which the relay has confirmed every transaction.
//! - It started within the period in which the relay has followed the table without a break (see [`coverage`]), or a
//!   backfill has published all older rows.
//! - The row's partition was not attached during that period, because it may have brought the row along.
//! - The row matches the publication's row filter, and has no open dead letter.
//!
//! An update or a table rewrite gives an old row a new `xmin`. If the table may have such rows, the row's time column
//! must also be within the period. Apart from that, the time column only decides when a row expires.

pub mod coverage;
pub mod partitions;
mod prune;

pub use prune::{Criteria, Pruner, Removed, Tally};
use tokio_postgres::Row;
use walpost_core::protocol::lsn::Lsn;

use crate::client::error::Error;
use crate::client::sql::{Session, field, lsn};

/// Returns the oldest running transaction ID, and a WAL position before which all older transactions have ended.
///
/// # Errors
/// The session has ended.
pub async fn oldest_running_xid(session: &Session) -> Result<(u32, Lsn), Error> {
    let query = "SELECT pg_snapshot_xmin(pg_current_snapshot())::text::int8, pg_current_wal_insert_lsn() AS position";
    let row = session.query_one(query, &[]).await?;
    Ok((xid(&row, 0)?, lsn(&row, "position")?.unwrap_or(Lsn::new(u64::MAX))))
}

/// Returns whether the role may delete the rows of the table with this OID.
///
/// # Errors
/// The session has ended.
pub async fn may_delete(session: &Session, table: u32) -> Result<bool, Error> {
    field(&session.query_one("SELECT has_table_privilege($1::oid, 'DELETE')", &[&table]).await?, 0)
}

/// Reads a transaction ID of 32 or 64 bits that was cast to `int8`, and drops its epoch.
pub(crate) fn xid(row: &Row, column: usize) -> Result<u32, Error> {
    Ok(without_epoch(field(row, column)?))
}

fn without_epoch(xid: i64) -> u32 {
    u32::try_from(xid & i64::from(u32::MAX)).unwrap_or_default()
}
