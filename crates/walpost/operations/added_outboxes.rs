//! Follows the [records](walpost_postgres::internal::outbox_records) of a relay's outboxes, and the rows that have
//! missed the stream because an instance's file lacked their table.

use walpost_core::internal::deferral::UnlistedTable;
use walpost_core::router::outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::preflight::Coverage;
use walpost_postgres::client::sql;
use walpost_postgres::internal::outbox_records::{OutboxRecord, OutboxRecords};

use crate::backends::factory;
use crate::config::Settings;
use crate::operations::rows::coverage;

/// The operation in the audit trail that deletes a record.
pub(crate) const RETIRE: &str = "retire";

/// A row's time column can be older than its commit, so a replay of skipped rows starts this much earlier.
const REPLAY_MARGIN: std::time::Duration = std::time::Duration::from_hours(1);

/// The rows of one table that may have missed the stream.
#[derive(Debug)]
pub(crate) struct Skipped {
    pub(crate) table: TableName,
    pub(crate) since: Timestamp,
    /// Whether the active instance goes on skipping them.
    pub(crate) is_ongoing: bool,
}

impl Skipped {
    pub(crate) fn replay_start(&self) -> Timestamp {
        self.since.before(REPLAY_MARGIN)
    }
}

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

/// Returns the skipped rows that nobody has sent or given up.
pub(crate) async fn skipped(sql: &sql::Session, settings: &Settings) -> Result<Vec<Skipped>, PostgresError> {
    let mut all = Vec::new();
    for record in records(sql, settings).load().await? {
        if let Some(since) = record.skipped_since.or(skipped_by_earlier_release(sql, settings, &record).await?) {
            all.push(Skipped { table: record.columns.table, since, is_ongoing: record.is_being_skipped });
        }
    }
    Ok(all)
}

/// An earlier release does not record what it skips, so any row counts that is older than its file's outbox.
async fn skipped_by_earlier_release(
    sql: &sql::Session,
    settings: &Settings,
    record: &OutboxRecord,
) -> Result<Option<Timestamp>, PostgresError> {
    let Some(since) = record.ignored_since else { return Ok(None) };
    let records = records(sql, settings);
    let table = &record.columns.table;
    let may_have_skipped = if record.is_unlisted {
        records.was_written(table).await?
    } else {
        record.was_added && records.was_followed_late(settings.name(), table, since).await?
    };
    Ok(may_have_skipped.then_some(since))
}

/// Records what an earlier release has skipped. Call it before this instance replaces that one's profile.
pub(crate) async fn keep_skipped(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    for Skipped { table, since, .. } in skipped(sql, settings).await? {
        records(sql, settings).mark_skipped(&table, since).await?;
    }
    Ok(())
}

/// Records that a fill leaves out the unlisted tables.
pub(crate) async fn skip_gap(sql: &sql::Session, settings: &Settings, since: Timestamp) -> Result<(), PostgresError> {
    let records = records(sql, settings);
    for UnlistedTable { table, .. } in unlisted(sql, settings).await? {
        if records.was_written(&table).await? {
            records.mark_skipped(&table, since).await?;
        }
    }
    Ok(())
}

/// Forgets the skipped rows that a replay, a fill or a backfill has sent.
pub(crate) async fn forget_sent(
    sql: &sql::Session,
    settings: &Settings,
    was_sent: impl Fn(&Skipped) -> bool,
) -> Result<(), PostgresError> {
    for rows in skipped(sql, settings).await? {
        if !rows.is_ongoing && is_listed(settings, &rows.table) && was_sent(&rows) {
            records(sql, settings).clear_skipped(&rows.table).await?;
        }
    }
    Ok(())
}
