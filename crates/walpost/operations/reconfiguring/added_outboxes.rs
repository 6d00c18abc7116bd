//! Follows the [records](walpost_postgres::own_records::outbox_records) of a relay's outboxes, and the rows that have
//! missed the stream because an instance's file lacked their table.

use walpost_core::continuity::Occasion;
use walpost_core::dlq::deferral::UnlistedTable;
use walpost_core::router::outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::checks::Coverage;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::outbox_records::OutboxRecords;

use crate::backends::factory;
use crate::config::Settings;
use crate::operations::recovering::continuity;
use crate::operations::rows::coverage;

/// The operation in the audit trail that deletes a record.
pub(crate) const RETIRE: &str = "retire";

pub(crate) fn records<'a>(sql: &'a sql::Session, settings: &'a Settings) -> OutboxRecords<'a> {
    OutboxRecords { session: sql, slot: settings.slot() }
}

pub(crate) fn is_listed(settings: &Settings, table: &TableName) -> bool {
    outbox::of_table(settings.all_outboxes(), table).is_some()
}

/// Returns the recorded tables that this file lacks.
pub(crate) async fn unlisted(sql: &sql::Session, settings: &Settings) -> Result<Vec<UnlistedTable>, PostgresError> {
    let tables = records(sql, settings).load().await?.into_iter().map(|record| record.columns);
    Ok(tables.filter(|recorded| !is_listed(settings, &recorded.table)).collect())
}

/// Returns the tables that this file adds to those of a deferring relay, and whose setup has not run yet. The relay
/// publishes the others meanwhile. A file that also lacks a table may have a mistake or a new name instead.
pub(crate) async fn awaited(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableName>, PostgresError> {
    let recorded = records(sql, settings).load().await?;
    let is_addition = !recorded.is_empty() && recorded.iter().all(|record| is_listed(settings, &record.columns.table));
    let mut tables: Vec<TableName> = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    tables.retain(|table| recorded.iter().all(|record| record.columns.table != *table));
    if tables.is_empty() || !is_addition || !settings.dead_letter().defers {
        return Ok(Vec::new());
    }
    let published =
        Coverage::of(&coverage::publications(sql, settings).await?, &factory::subject(settings)).relations();
    let periods = coverage::periods(sql, settings).await?;
    tables.retain(|table| published.values().all(|other| other != table));
    tables.retain(|table| periods.iter().all(|period| period.table != *table));
    Ok(tables)
}

/// Records that a fill leaves out the unlisted tables.
pub(crate) async fn skip_gap(sql: &sql::Session, settings: &Settings, since: Timestamp) -> Result<(), PostgresError> {
    let records = records(sql, settings);
    for UnlistedTable { table, .. } in unlisted(sql, settings).await? {
        if records.was_written(&table).await? {
            continuity::apply(sql, settings, Occasion::Unlisted { table: &table, since }).await?;
        }
    }
    Ok(())
}
