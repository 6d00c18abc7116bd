//! Checks during streaming that the outboxes are still published.
//!
//! The stream gives no sign when a table leaves a publication, so the relay polls the catalog. It uses the SQL session
//! that also detects a server shutdown. A hung session can do neither, so it is closed.
//!
//! - An outbox that is no longer published stops the relay.
//! - An outbox that was removed and added back is logged, counted and [recorded](interruptions) as a gap. The catalog
//!   does not show whether rows were committed in between, and stopping would not recover them.
//! - A publication with a visibly different definition is logged but not counted. It was most likely altered in one
//!   step, which skips no rows.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::chain;
use walpost_core::internal::Finding;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::{InsertPath, Publication, Subject};
use walpost_postgres::admin::preflight::{Change, Coverage};
use walpost_postgres::client::error::{Error, Phase};
use walpost_postgres::client::sql;
use walpost_postgres::internal::preflight;
use walpost_postgres::internal::retention::Attachments;

use super::bypasses::BypassWatch;
use crate::backends::factory;
use crate::config::Settings;
use crate::operations::rows::coverage;
use crate::operations::rows::coverage::Occasion;
use crate::operations::{added_outboxes, interruptions, observed, patterns};
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;
use crate::wall_clock::wall_clock;

/// How often to check that the outboxes are still published.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until an outbox is no longer published, because it was removed from the publication, renamed or recreated.
/// From then on, each confirmed position may skip rows that were never sent. Cancel-safe.
pub(super) async fn watch_for_gap(
    sql: &sql::Session,
    settings: &Settings,
    coverage: &mut Option<Coverage>,
    bypasses: &mut BypassWatch,
    attachments: &Attachments,
    status: &SharedStatus,
) -> Finding {
    let subject = factory::subject(settings);
    let message = "cannot read it or record its changes, so an outbox that leaves it can go unnoticed";
    let mut upkeep = Upkeep::new(settings, status, "source.publication", message);
    // When the catalog last agreed with what the relay has stored.
    let mut last_intact = wall_clock();
    let mut stored = coverage.clone();
    loop {
        sleep(CHECK_INTERVAL).await;
        let read_at = wall_clock();
        // No lock can block a ping, so a live server responds to it within the connect timeout.
        let read = async {
            sql.ping(settings.connection().connect_timeout()).await?;
            read_catalog(sql, &subject).await
        };
        let catalog = read.await;
        if let Err(error) = &catalog {
            upkeep.record(Err(chain(error)));
        }
        match catalog {
            Ok((published, missing, paths)) => {
                if let Some(finding) = bypasses.check(paths, &published, status) {
                    if let Err(error) = record_bypasses(sql, settings, bypasses, &published, Some(last_intact)).await {
                        upkeep.record(Err(chain(&error)));
                    }
                    return finding;
                }
                let uncovered = patterns::uncovered(settings, &published);
                if let Some(finding) = preflight::gap(&published, &missing, &subject).or(uncovered) {
                    if let Err(error) = record_unpublished(sql, settings, &published, &missing, last_intact).await {
                        upkeep.record(Err(chain(&error)));
                    }
                    return finding;
                }
                let update = async {
                    report_changes(sql, coverage, &published, settings, status).await?;
                    match coverage.as_ref().filter(|_| stored != *coverage) {
                        Some(now) => store_change(sql, settings, now, last_intact, attachments).await,
                        None => Ok(()),
                    }
                };
                let updated = update.await;
                upkeep.record(updated.as_ref().map(drop).map_err(|error| chain(error)));
                if updated.is_ok() {
                    stored.clone_from(coverage);
                    last_intact = read_at;
                }
            }
            // The server did not respond at all, not even with a lock timeout.
            Err(error @ Error::Deadline { phase: Phase::Query, .. }) => sql.give_up(error),
            // Another session may hold a lock on the table. If this session has ended, its watcher reports that.
            Err(_) => {}
        }
    }
}

/// Records a change of the publications. Until this succeeds, pruning refuses to run.
async fn store_change(
    sql: &sql::Session,
    settings: &Settings,
    now: &Coverage,
    last_intact: Timestamp,
    attachments: &Attachments,
) -> Result<(), Error> {
    interruptions::record(sql, settings, now, Some(last_intact)).await?;
    coverage::update_for_stream(sql, settings, Occasion::Change, attachments).await?;
    observed::store_publications(sql, settings, Some(now)).await
}

/// Records a gap for each table that takes inserts without publishing them. A rollback of the change could hide it.
async fn record_unpublished(
    sql: &sql::Session,
    settings: &Settings,
    published: &[Publication],
    missing: &[TableName],
    last_intact: Timestamp,
) -> Result<(), Error> {
    let now = Coverage::of(published, &factory::subject(settings));
    for outbox in settings.outboxes().iter() {
        if now.entries(&outbox.table).is_empty() && !missing.contains(&outbox.table) {
            interruptions::record_bypass(sql, settings, &outbox.table, Some(last_intact)).await?;
        }
    }
    Ok(())
}

/// Records that rows may have missed the stream, so that they stay reported and unpruned once the cause is fixed.
pub(super) async fn record_bypasses(
    sql: &sql::Session,
    settings: &Settings,
    bypasses: &BypassWatch,
    published: &[Publication],
    last_intact: Option<Timestamp>,
) -> Result<(), Error> {
    for table in bypasses.bypassed_tables(published) {
        interruptions::record_bypass(sql, settings, table, last_intact).await?;
    }
    coverage::end_all(sql, settings).await
}

/// Reads the publications, the missing outboxes and the insert paths.
pub(super) async fn read_catalog(
    sql: &sql::Session,
    subject: &Subject,
) -> Result<(Vec<Publication>, Vec<TableName>, Vec<InsertPath>), Error> {
    let paths = inspect::insert_paths(sql, &subject.outboxes).await?;
    let published = coverage::publications_on(sql, &subject.publications, &paths).await?;
    Ok((published, inspect::missing_tables(sql, &subject.outboxes).await?, paths))
}

/// Logs each outbox that may have left its publications since the last check. The relay continues, because only the
/// person who made the change knows whether rows were skipped.
pub(super) async fn report_changes(
    sql: &sql::Session,
    coverage: &mut Option<Coverage>,
    published: &[Publication],
    settings: &Settings,
    status: &SharedStatus,
) -> Result<(), Error> {
    let now = Coverage::of(published, &factory::subject(settings));
    if let Some(before) = coverage.as_ref().filter(|before| **before != now) {
        let changes = interruptions::changes(sql, settings, before, &now).await?;
        let can_record = observed::publications(sql, settings, &now).await?.is_some();
        status.publication_broke(changes.iter().filter(|(_, change)| *change == Change::Broken).count());
        for (table, change) in changes {
            events::publication_changed_with(&table, change, can_record);
        }
    }
    *coverage = Some(now);
    Ok(())
}

/// Warns about each outbox whose publication has changed within the slot's WAL, unless the relay has recorded that it
/// was published in the same way when it last ran.
pub(super) async fn report_earlier_changes(
    sql: &sql::Session,
    settings: &Settings,
    published: &[Publication],
) -> Result<(), Error> {
    let source = settings.source();
    let mut late = inspect::late_members(sql, source.slot(), source.publications()).await?;
    late.retain(|member| settings.outboxes().iter().any(|outbox| outbox.table == member.table));
    let now = Coverage::of(published, &factory::subject(settings));
    let mut recorded_gaps = Vec::new();
    if let Some(before) = observed::publications(sql, settings, &now).await? {
        let changes = interruptions::changes(sql, settings, &before, &now).await?;
        late.retain(|member| changes.iter().any(|(table, _)| *table == member.table));
        recorded_gaps
            .extend(changes.into_iter().filter(|(_, change)| *change == Change::Broken).map(|(table, _)| table));
    }
    // The record of a table shows whether it had rows when it was added.
    for record in added_outboxes::records(sql, settings).load().await?.iter().filter(|record| record.was_added) {
        late.retain(|member| !(member.is_added && member.table == record.columns.table));
    }
    events::late_members_with(&late, settings.outboxes(), &recorded_gaps);
    Ok(())
}
