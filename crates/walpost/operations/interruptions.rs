//! Records the gap of an outbox that has left its publication and returned, so that it stays visible until its rows are
//! sent or given up.
//!
//! The evidence is the difference between the catalog and the entries that the relay has stored. So whatever replaces
//! those entries must [`record`] the gap first.

use std::collections::BTreeSet;

use walpost_core::position::Checkpoint;
use walpost_core::router::outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::admin::preflight::{Change, Coverage};
use walpost_postgres::client::sql;
use walpost_postgres::internal::replacement;

use super::added_outboxes::{Skipped, records};
use super::observed;
use super::rows::{coverage, gaps, origin};
use crate::backends::factory;
use crate::config::Settings;

/// Returns the changes of the outboxes' entries, apart from those that cannot have skipped a row.
pub(crate) async fn changes(
    sql: &sql::Session,
    settings: &Settings,
    before: &Coverage,
    now: &Coverage,
) -> Result<Vec<(TableName, Change)>, PostgresError> {
    let mut changes = Vec::new();
    for (table, change) in now.changes_since(before) {
        if change != Change::Broken || may_have_skipped(sql, settings, table, before, now).await? {
            changes.push((table.clone(), change));
        }
    }
    Ok(changes)
}

async fn may_have_skipped(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    before: &Coverage,
    now: &Coverage,
) -> Result<bool, PostgresError> {
    for old in before.entries(table) {
        for new in now.entries(table) {
            if old.relation == new.relation {
                return records(sql, settings).was_written(table).await;
            }
            if replacement::is_seamless(sql, old, new).await? {
                return Ok(false);
            }
        }
    }
    for old in before.entries(table) {
        if !replacement::is_dropped(sql, old).await? {
            return Ok(true);
        }
    }
    // Until the first event, dropping the table and creating an empty one is only a part of the setup.
    Ok(may_have_published(settings).await || records(sql, settings).was_written(table).await?)
}

async fn may_have_published(settings: &Settings) -> bool {
    factory::readable_checkpoint(settings).await.is_none_or(|checkpoint| checkpoint.commit_time.is_some())
}

/// Records a gap for each outbox that is published again, and stores its new entries. `last_intact` is when the caller
/// last saw the old ones.
pub(crate) async fn record(
    sql: &sql::Session,
    settings: &Settings,
    now: &Coverage,
    last_intact: Option<Timestamp>,
) -> Result<(), PostgresError> {
    let Some(before) = observed::publications(sql, settings, now).await? else { return Ok(()) };
    let relevant = changes(sql, settings, &before, now).await?;
    for (table, _) in now.changes_since(&before) {
        // The gap of an unpublished outbox has not ended, so nothing could send its rows yet.
        if now.entries(table).is_empty() {
            continue;
        }
        if relevant.contains(&(table.clone(), Change::Broken)) {
            mark(sql, settings, table, last_intact).await?;
        }
        observed::store_entries(sql, settings, table, now.entries(table)).await?;
    }
    Ok(())
}

/// Like [`record`], for a command that has not read the catalog.
pub(crate) async fn look(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let publications = coverage::publications(sql, settings).await?;
    record(sql, settings, &entries_in(&publications, settings), None).await?;
    for (outbox, subject) in coverage::formerly_unlogged(sql, settings, &publications).await? {
        gaps::record(sql, settings, outbox, None).await?;
        // Otherwise the relay would record the same gap again.
        coverage::begin_new_ranges(sql, settings, &subject).await?;
    }
    Ok(())
}

/// Returns the gaps that the next [`look`] will find. It writes nothing.
pub(crate) async fn unrecorded(sql: &sql::Session, settings: &Settings) -> Result<Vec<Skipped>, PostgresError> {
    let mut tables = BTreeSet::new();
    let publications = coverage::publications(sql, settings).await?;
    for (_, subject) in coverage::formerly_unlogged(sql, settings, &publications).await? {
        tables.insert(subject.period.table);
    }
    let now = entries_in(&publications, settings);
    if let Some(before) = observed::publications(sql, settings, &now).await? {
        for (table, change) in changes(sql, settings, &before, &now).await? {
            if change == Change::Broken && !now.entries(&table).is_empty() {
                tables.insert(table);
            }
        }
    }
    let mut found = Vec::new();
    for table in tables {
        let since = gaps::earliest_start(sql, settings, &table).await?;
        found.push(Skipped { table, since, is_ongoing: false });
    }
    Ok(found)
}

fn entries_in(publications: &[Publication], settings: &Settings) -> Coverage {
    Coverage::of(publications, &factory::subject(settings))
}

/// Records a gap for an outbox whose inserts miss the stream now, if the relay has streamed it before.
pub(crate) async fn record_bypass(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    last_intact: Option<Timestamp>,
) -> Result<(), PostgresError> {
    let unpublished = Coverage::of(&[], &factory::subject(settings));
    let before = observed::publications(sql, settings, &unpublished).await?;
    if before.is_some_and(|before| !before.entries(table).is_empty()) {
        mark(sql, settings, table, last_intact).await?;
    }
    Ok(())
}

/// Like [`origin::claim`], and forgets the entries that the relay has stored on another server.
pub(crate) async fn claim_origin(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    checkpoint: Option<&Checkpoint>,
) -> Result<(), PostgresError> {
    if !origin::is_own(sql, settings, server, checkpoint).await? {
        start_over(sql, settings).await?;
    }
    origin::claim(sql, settings, server, checkpoint).await
}

/// Forgets the stored entries, because they are another server's, or an operator has given up all unpublished rows.
/// The recorded gaps stay.
pub(crate) async fn start_over(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    observed::store_publications(sql, settings, Some(&Coverage::default())).await
}

/// Stores the current entries for a new slot, so that a gap before the relay's first start is found too.
pub(crate) async fn begin(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let publications = coverage::publications(sql, settings).await?;
    observed::store_publications(sql, settings, Some(&entries_in(&publications, settings))).await
}

async fn mark(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    last_intact: Option<Timestamp>,
) -> Result<(), PostgresError> {
    let Some(outbox) = outbox::of_table(settings.all_outboxes(), table) else { return Ok(()) };
    gaps::record(sql, settings, outbox, last_intact).await
}
