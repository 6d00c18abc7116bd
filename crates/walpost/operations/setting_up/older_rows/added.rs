//! Asks the same question before setup adds a table with rows to a relay that has already read its slot.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;

use super::{choices, has_started, requests_with};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::{added_outboxes, confirmation};
use crate::operations::recovering::backfill;
use crate::operations::rows::{coverage, tables};
use crate::operations::setting_up::wanted::Choice;

/// Returns those of the `added` tables whose rows need a decision, and fails if `choice` is none.
///
/// Call it before the tables join the publication. A running relay publishes their new rows from then on, so a backfill
/// must already be requested.
pub(crate) async fn decide(
    sql: &sql::Session,
    settings: &Settings,
    added: &[TableName],
    choice: Option<Choice>,
) -> Result<Vec<TableName>, SetupError> {
    let undecided = undecided(sql, settings, added).await?;
    let Some(summary) = tables::summary(&undecided) else { return Ok(undecided) };
    match choice {
        None => {
            let message =
                "the table has rows that the stream will lack, so it is not added until you decide about them";
            let hint = choices(sql, settings, &undecided).await?;
            let finding = Finding::error(codes::ROWS_BEFORE_SLOT, format!("outbox {summary}"), message, hint);
            return Err(CommandError::refusal(&finding).into());
        }
        Some(Choice::Send) => {
            let requests = requests_with(sql, settings, &undecided).await?;
            if !backfill::store_requests(sql, settings, &requests).await? {
                return Err(confirmation::cannot_store(sql).await?.into());
            }
        }
        Some(Choice::Leave) => {}
    }
    Ok(undecided)
}

async fn undecided(
    sql: &sql::Session,
    settings: &Settings,
    added: &[TableName],
) -> Result<Vec<TableName>, PostgresError> {
    let mut undecided = Vec::new();
    if added.is_empty() || settings.is_imported || !has_started(sql, settings).await? {
        return Ok(undecided);
    }
    let records = added_outboxes::records(sql, settings).load().await?;
    let periods = coverage::periods(sql, settings).await?;
    for table in added {
        // An outbox that returns to its publication has a gap, which any delay would only widen.
        let was_outbox = records.iter().any(|record| record.columns.table == *table)
            || periods.iter().any(|period| period.table == *table);
        if was_outbox || backfill::is_configured(settings, table) {
            continue;
        }
        match inspect::has_rows(sql, table).await {
            Ok(false) => {}
            // The role cannot read the table.
            Ok(true) | Err(PostgresError::Server { .. }) => undecided.push(table.clone()),
            Err(error) => return Err(error),
        }
    }
    Ok(undecided)
}
