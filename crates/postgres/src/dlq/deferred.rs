//! The queries about deferred rows that run outside the relay's store.

use std::time::Duration;

use walpost_core::dlq::deferral::UNLISTED_PREFIX;
use walpost_core::table::TableName;

use super::statements::IS_OPEN;
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_literal};
use crate::client::sql::Session;

/// Rows that leave the DLQ without an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingRows {
    /// The reason of a deferred row among them. `None` means that they are being sent.
    pub reason: Option<String>,
    /// Their number, including the parked ones.
    pub rows: u64,
    /// The age of the oldest.
    pub age: Duration,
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
