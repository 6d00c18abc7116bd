//! Keeps a fill from overtaking an unfinished backfill.
//!
//! A backfill publishes every row of its table that the stream does not bring, and that includes the rows of a gap. The
//! fill therefore leaves such a table to the backfill. The backfill starts again, because those rows may sort before
//! its cursor.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;

use super::analysis::LossAnalysis;
use crate::config::Settings;
use crate::operations::recovering::backfill;

/// Finds the tables whose backfill is unfinished, and lets the scan count the rows that it would not publish.
pub(crate) async fn defer(
    analysis: &mut LossAnalysis,
    sql: &sql::Session,
    settings: &Settings,
) -> Result<(), PostgresError> {
    for pending in backfill::pending(sql, settings, false).await? {
        let pending = match pending {
            Ok(pending) => pending,
            Err(finding) => {
                analysis.obstacles.push(finding.into());
                continue;
            }
        };
        let name = &pending.backfill.table;
        if let Some(outbox) = analysis.outboxes.iter_mut().find(|outbox| outbox.gap.table.name == *name) {
            outbox.gap.columns.is_backfilled.clone_from(&pending.backfill.selection.condition);
        }
        let what = format!(
            "the backfill of {name} has not finished, so the fill leaves that table to it. The relay starts \
                     the backfill again, with duplicates, and publishes the rows of the gap in its order"
        );
        analysis.notes.push(Problem::new(codes::FILL_BACKFILL_UNFINISHED, what));
        analysis.deferred.push(name.clone());
    }
    Ok(())
}

/// Makes the backfills of these tables start again.
pub(crate) async fn restart(
    sql: &sql::Session,
    settings: &Settings,
    tables: &[TableName],
) -> Result<(), PostgresError> {
    for table in tables {
        sql.execute_batch(&backfill::restart_statement(settings, table)).await?;
    }
    Ok(())
}
