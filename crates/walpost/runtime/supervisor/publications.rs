//! Checks during streaming that the outboxes are still published.
//!
//! The stream gives no sign when a table leaves a publication, so the relay polls the catalog. It uses the SQL session
//! that also detects a server shutdown. A hung session can do neither, so it is closed.
//!
//! - An outbox that is no longer published stops the relay.
//! - An outbox that was removed and added back is logged and counted. The catalog does not show whether rows were
//!   committed in between, and stopping would not recover them.
//! - A publication with a visibly different definition is logged but not counted. It was most likely altered in one
//!   step, which skips no rows.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::chain;
use walpost_core::internal::Finding;
use walpost_core::table::TableName;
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
use crate::operations::{added_outboxes, observed, patterns};
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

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
    let message = "cannot read it, so an outbox that leaves it goes unnoticed";
    let mut upkeep = Upkeep::new(settings, status, "source.publication", message);
    loop {
        sleep(CHECK_INTERVAL).await;
        // No lock can block a ping, so a live server responds to it within the connect timeout.
        let read = async {
            sql.ping(settings.connection().connect_timeout()).await?;
            read_catalog(sql, &subject).await
        };
        let catalog = read.await;
        upkeep.record(catalog.as_ref().map(drop).map_err(|error| chain(error)));
        match catalog {
            Ok((published, missing, paths)) => {
                if let Some(finding) = bypasses.check(paths, &published, status) {
                    return bypassed(sql, settings, finding).await;
                }
                let uncovered = patterns::uncovered(settings, &published);
                if let Some(finding) = preflight::gap(&published, &missing, &subject).or(uncovered) {
                    return finding;
                }
                let before = coverage.clone();
                report_changes(coverage, &published, settings, status);
                // Until this succeeds, pruning refuses to run.
                let update = async {
                    coverage::update_for_stream(sql, settings, Occasion::Change, attachments).await?;
                    observed::store_publications(sql, settings, coverage.as_ref()).await
                };
                if before != *coverage
                    && let Err(error) = update.await
                {
                    tracing::debug!(reason = chain(&error), "cannot update walpost.coverage");
                }
            }
            // The server did not respond at all, not even with a lock timeout.
            Err(error @ Error::Deadline { phase: Phase::Query, .. }) => sql.give_up(error),
            // Another session may hold a lock on the table. If this session has ended, its watcher reports that.
            Err(_) => {}
        }
    }
}

/// Records that rows may have missed the stream, so that they are not pruned once the cause is fixed.
pub(super) async fn bypassed(sql: &sql::Session, settings: &Settings, finding: Finding) -> Finding {
    if let Err(error) = coverage::end_all(sql, settings).await {
        tracing::debug!(reason = chain(&error), "cannot update walpost.coverage");
    }
    finding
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
pub(super) fn report_changes(
    coverage: &mut Option<Coverage>,
    published: &[Publication],
    settings: &Settings,
    status: &SharedStatus,
) {
    let now = Coverage::of(published, &factory::subject(settings));
    if let Some(before) = &*coverage {
        let changes = now.changes_since(before);
        status.publication_broke(changes.iter().filter(|(_, change)| *change == Change::Broken).count());
        for (table, change) in changes {
            events::publication_changed(table, change);
        }
    }
    *coverage = Some(now);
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
    if let Some(before) = observed::publications(sql, settings, &now).await? {
        let changes = now.changes_since(&before);
        late.retain(|member| changes.iter().any(|(table, _)| **table == member.table));
    }
    // The record of a table shows whether it had rows when it was added.
    for record in added_outboxes::records(sql, settings).load().await?.iter().filter(|record| record.was_added) {
        late.retain(|member| !(member.is_added && member.table == record.columns.table));
    }
    events::late_members(&late, settings.outboxes());
    Ok(())
}
