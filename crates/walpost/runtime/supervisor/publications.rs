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
use walpost_core::diagnostics::finding::Finding;
use walpost_core::table::TableName;
use walpost_postgres::admin::inspect::{InsertPath, Publication, Subject};
use walpost_postgres::admin::preflight::{Change, Coverage};
use walpost_postgres::admin::{inspect, preflight};
use walpost_postgres::client::error::{Error, Phase};
use walpost_postgres::client::sql;

use super::bypasses::BypassWatch;
use crate::backends::factory;
use crate::config::Settings;
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;

/// How often to check that the outboxes are still published.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until an outbox is no longer published, because it was removed from the publication, renamed or recreated.
/// From then on, each confirmed position may skip rows that were never sent. Cancel-safe.
pub(super) async fn watch_for_gap(
    sql: &sql::Session,
    settings: &Settings,
    coverage: &mut Option<Coverage>,
    bypasses: &mut BypassWatch,
    status: &SharedStatus,
) -> Finding {
    let subject = factory::subject(settings);
    loop {
        sleep(CHECK_INTERVAL).await;
        match read_catalog(sql, settings, &subject).await {
            Ok((published, missing, paths)) => {
                if let Some(finding) = bypasses.check(paths, &published) {
                    return finding;
                }
                if let Some(finding) = preflight::gap(&published, &missing, &subject) {
                    return finding;
                }
                report_changes(coverage, &published, settings, status);
            }
            // The server did not respond at all, not even with a lock timeout.
            Err(error @ Error::Deadline { phase: Phase::Query, .. }) => sql.give_up(error),
            // Another session may hold a lock on the table. If this session has ended, its watcher reports that.
            Err(error) => tracing::debug!(reason = chain(&error), "cannot read the publications"),
        }
    }
}

/// Reads the publications, the missing outboxes and the insert paths. It pings first, because no lock can block a ping,
/// so a live server responds within the connect timeout.
async fn read_catalog(
    sql: &sql::Session,
    settings: &Settings,
    subject: &Subject,
) -> Result<(Vec<Publication>, Vec<TableName>, Vec<InsertPath>), Error> {
    sql.ping(settings.source().connection().connect_timeout()).await?;
    let published = inspect::publications(sql, &subject.publications).await?;
    let missing = inspect::missing_tables(sql, &subject.outboxes).await?;
    Ok((published, missing, inspect::insert_paths(sql, &subject.outboxes).await?))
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
        changes.iter().for_each(|(table, change)| events::publication_changed(table, *change));
    }
    *coverage = Some(now);
}
