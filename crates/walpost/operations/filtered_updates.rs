//! Warns about updates of a table whose rows are filtered.
//!
//! The relay filters a row as it was inserted, but a table read sees its current values. PostgreSQL counts a table's
//! updates, and records neither their rows nor their columns.

use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;

use crate::config::Settings;
use crate::operations::{coverage, tables};

/// Returns a warning for each outbox in which an excluded row may now look published.
pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let publications = coverage::publications(sql, settings).await?;
    let mut findings = Vec::new();
    for outbox in settings.outboxes().iter().filter(|outbox| tables::row_filter(outbox, &publications).is_some()) {
        if repair::outbox(sql, &outbox.table).await?.is_none_or(|table| table.changes.updates == 0) {
            continue;
        }
        let message = format!(
            "{} the table has a filter and updated rows. If an update made an excluded row pass the filter, a prune \
             removes that row and a replay sends it, although this relay never published it",
            codes::FILTERED_TABLE_UPDATED
        );
        let remedy = "never update a filtered column, and insert a new row instead. To find such rows, run: walpost \
                      reconcile --since 7d";
        findings.push(Finding::warning(format!("outbox {}", outbox.table), message, remedy));
    }
    Ok(findings)
}
