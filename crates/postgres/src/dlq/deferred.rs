//! Unstable: only walpost's own crates may use this path.
//!
//! The queries about deferred rows that run outside the relay's store.

use std::time::Duration;

use tokio_postgres::Row;
use walpost_core::dlq::deferral::{SEPARATOR, UNLISTED_PREFIX};
use walpost_core::table::TableName;

use super::statements::{HAS_FAILED, IS_DEFERRED, IS_OPEN};
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_literal};
use crate::client::sql::{Session, field};

/// Rows that leave the DLQ without an operator.
#[derive(Debug, Clone)]
pub struct WaitingRows {
    /// The reason of a deferred row among them. `None` means that they are being sent.
    pub reason: Option<String>,
    /// Their number, including the parked ones.
    pub rows: u64,
    /// The age of the oldest.
    pub age: Duration,
}

/// Returns those rows by route, oldest first.
pub async fn waiting_rows(session: &Session, relay: &str) -> Result<Vec<WaitingRows>, Error> {
    let query = format!(
        "WITH queues AS (
             SELECT min(reason) FILTER (WHERE {IS_DEFERRED}) AS reason,
                    min(id) FILTER (WHERE state = 'replay' AND cause = 'parked') = min(id) AS is_leaving,
                    count(*) FILTER (WHERE NOT {HAS_FAILED}) AS entries,
                    min(first_at) AS first_at
             FROM walpost.dead_letter WHERE relay = $1 AND {IS_OPEN}
             GROUP BY coalesce(queue, int8send(id))
         )
         SELECT min(reason) AS reason, sum(entries)::bigint AS entries,
                extract(epoch FROM now() - min(first_at))::float8 AS age
         FROM queues WHERE reason IS NOT NULL OR is_leaving
         GROUP BY split_part(reason, '{SEPARATOR}', 1) ORDER BY age DESC"
    );
    session.query(&query, &[&relay]).await?.iter().map(read).collect()
}

fn read(row: &Row) -> Result<WaitingRows, Error> {
    Ok(WaitingRows {
        reason: field(row, "reason")?,
        rows: field::<i64>(row, "entries")?.unsigned_abs(),
        age: Duration::try_from_secs_f64(field(row, "age")?).unwrap_or_default(),
    })
}

/// Moves the rows that were deferred while a table was unlisted behind the dead letters of its backfill, whose rows are
/// older.
pub async fn move_behind_backfill(session: &Session, relay: &str, table: &TableName) -> Result<(), Error> {
    let renumber = format!(
        "FOR old_id IN SELECT id FROM {} ORDER BY id LOOP
             UPDATE walpost.dead_letter SET id = DEFAULT WHERE id = old_id;
         END LOOP",
        unlisted_entries(relay, table)
    );
    session.execute_batch(&do_block("old_id bigint;", &renumber)).await
}

/// Returns the FROM and WHERE clauses for the rows of a table that no instance has adopted yet.
pub(crate) fn unlisted_entries(relay: &str, table: &TableName) -> String {
    let names = [relay, &table.schema, &table.table].map(quote_literal).join(", ");
    format!(
        "walpost.dead_letter WHERE (relay, outbox_schema, outbox_table) = ({names}) AND {IS_OPEN}
                               AND starts_with(reason, '{UNLISTED_PREFIX}')"
    )
}
