//! Reads transaction IDs, and builds SQL expressions for their 64-bit form.
//!
//! A row stores only the low 32 bits of its transaction ID, and keeps them when it is frozen. Its full ID is therefore
//! ambiguous once the counter has wrapped around. These expressions assume the latest ID that is possible, so a row may
//! look newer than it is, but never older.

use tokio_postgres::Row;

use crate::client::error::Error;
use crate::client::sql::field;

/// The first transaction ID after the statement's snapshot.
pub(crate) const NEXT: &str = "(SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8)";

/// The ID before which all transactions have ended in the statement's snapshot.
pub(crate) const OLDEST_RUNNING: &str = "(SELECT pg_snapshot_xmin(pg_current_snapshot())::text::int8)";

/// The number of IDs after which the 32-bit counter wraps around.
pub(crate) const EPOCH: i64 = 1 << 32;

/// Returns the latest 64-bit ID that a 32-bit ID can stand for.
pub(crate) fn widened(xid: &str) -> String {
    format!("({NEXT} - (({NEXT} - ({xid})::text::int8) & {}))", EPOCH - 1)
}

/// Returns the 64-bit ID of the transaction that wrote the row `o`.
pub(crate) fn of_row() -> String {
    widened("o.xmin")
}

/// Returns the condition that [`of_row`] is this ID or later. It converts nothing to text, so it suits a whole table.
pub(crate) fn is_row_since(xid: i64) -> String {
    let greatest_age = format!("(SELECT age(pg_snapshot_xmax(pg_current_snapshot())::xid) + {NEXT} - {xid})");
    format!("(age(o.xmin)::int8 & {}) <= {greatest_age}", EPOCH - 1)
}

/// Reads a transaction ID of 32 or 64 bits that was cast to `int8`, and drops its epoch.
pub(crate) fn read(row: &Row, column: usize) -> Result<u32, Error> {
    let xid: i64 = field(row, column)?;
    Ok(u32::try_from(xid % EPOCH).unwrap_or_default())
}
