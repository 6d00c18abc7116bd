//! Unstable: only walpost's own crates may use this path.
//!
//! Reads the evidence that unsent rows were removed: the records of the reference table's triggers, or the statistics.

use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;

use super::PolledTable;
use super::sql::Sql;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;
use crate::own_records::statistics::RESET_AT;

/// The name of the observation with the [limit](DeleteSurplus::limit). It is part of a stored format.
pub const DELETE_LIMIT: &str = "delete_limit_1";

/// The sent rows of a larger table are estimated instead of counted.
const MAX_COUNTED_BYTES: u64 = 64 << 20;

/// By how much a table's deletes outnumber its updates. The field names are part of a stored format.
#[derive(Debug, Serialize, Deserialize)]
pub struct DeleteSurplus {
    /// Changes when the statistics start again. Only surpluses of one period can be compared.
    pub period: String,
    /// The deletes minus the updates.
    pub rows: i64,
    /// For a limit, the most by which a starting relay has found it exceeded.
    pub exceeded_by: i64,
}

impl DeleteSurplus {
    /// Reads the statistics. A partitioned table has none of its own, so its surplus is zero.
    pub async fn read(session: &Session, table: &PolledTable) -> Result<Self, Error> {
        let oid = oid_of(&table.outbox.table);
        let query = format!(
            "SELECT concat({oid}, ' ', extract(epoch FROM ({RESET_AT}))) AS period,
                    pg_stat_get_tuples_deleted({oid}) - pg_stat_get_tuples_updated({oid}) AS surplus"
        );
        let row = session.query_one(&query, &[]).await?;
        Ok(Self { period: field(&row, "period")?, rows: field(&row, "surplus")?, exceeded_by: 0 })
    }

    /// Returns the highest surplus without a loss. Only a row that is already sent can be deleted without an update.
    pub async fn limit(self, session: &Session, polled: &PolledTable) -> Result<Self, Error> {
        let Sql { table, is_open, .. } = &polled.sql;
        let query = format!(
            "SELECT CASE WHEN relkind = 'r' AND pg_relation_size(oid) <= {MAX_COUNTED_BYTES}
                         THEN (SELECT count(*) FROM {table} WHERE ({is_open}) IS NOT TRUE)
                         ELSE 2 * greatest(reltuples::int8, pg_stat_get_live_tuples(oid)) END
             FROM pg_class WHERE oid = {}",
            oid_of(&polled.outbox.table)
        );
        let sent: i64 = session.query_value(&query, &[]).await?;
        Ok(Self { rows: self.rows + sent, ..self })
    }
}

/// Lowers a stored limit by updates that marked no row as sent, or raises it by walpost's own deletes of unsent rows.
///
/// # Errors
/// The session has ended, or the table is locked.
pub async fn shift_limit(session: &Session, table: &PolledTable, rows: i64) -> Result<(), Error> {
    if !RelayTable::Publisher.is_usable(session).await? {
        return Ok(());
    }
    let path = format!("'{{{DELETE_LIMIT},rows}}'");
    let update = format!(
        "{BACKGROUND_WRITE};
         UPDATE walpost.publisher
         SET observed = jsonb_set(observed, {path}, to_jsonb((observed #>> {path})::int8 + {rows}))
         WHERE source = {} AND observed #> {path} IS NOT NULL",
        quote_literal(&format!("table {}", table.outbox.table))
    );
    session.execute_batch(&update).await
}

/// Returns the number of the table's file, which a `TRUNCATE` or a rewrite changes. A partitioned table has none.
pub async fn file_of(session: &Session, table: u32) -> Result<Option<u32>, Error> {
    session.query_value("SELECT pg_relation_filenode($1::oid)", &[&table]).await
}

/// Returns whether a trigger records the deletes of unsent rows.
pub async fn records_removals(session: &Session, table: &PolledTable) -> Result<bool, Error> {
    let query = format!(
        "SELECT EXISTS (
             SELECT FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid
             WHERE tgrelid = {} AND tgname = 'walpost_deleted' AND tgenabled IN ('O', 'A')
                 AND has_table_privilege(proowner, 'walpost.history', 'INSERT'))",
        oid_of(&table.outbox.table)
    );
    Ok(RelayTable::History.is_usable(session).await? && session.query_value(&query, &[]).await?)
}

/// Returns an error for the recorded removals that no operator has accepted.
pub async fn recorded_removals(session: &Session, table: &PolledTable) -> Result<Option<Finding>, Error> {
    if !RelayTable::History.is_usable(session).await? {
        return Ok(None);
    }
    let name = &table.outbox.table;
    let subject = quote_literal(&format!("table {name}"));
    let is_open = format!("operation = 'unsent rows removed' AND subject = {subject} AND finished_at IS NULL");
    let query = format!(
        "SELECT sum(events)::int8 FROM walpost.history WHERE {is_open} AND id > ALL (
             SELECT id FROM walpost.history WHERE (operation, subject, note) = ('remove', {subject}, '--accept-loss'))"
    );
    let Some(rows): Option<i64> = session.query_value(&query, &[]).await? else { return Ok(None) };
    let message =
        format!("a DELETE or TRUNCATE removed rows that were not marked as sent ({rows}), so their events may be lost");
    let remedy = Hint::new("find the client with `")
        .walpost("history")
        .text("`, and let it delete only sent rows. Then accept the loss with: ")
        .sql(format!("UPDATE walpost.history SET finished_at = now() WHERE {is_open}"));
    Ok(Some(Finding::error(codes::POLL_ROWS_DELETED, format!("outbox {name}"), message, remedy)))
}
