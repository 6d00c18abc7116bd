//! Watches during streaming that the outboxes are still published.
//!
//! The stream gives no sign when a table leaves a publication, so the relay polls the catalog. It uses the SQL session
//! that also detects a server shutdown. A hung session can do neither, so it is closed.
//!
//! An outbox that is no longer published stops the relay. After any other change, the relay runs a full
//! [check](super::continuity) and goes on, because stopping would not recover a row.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::continuity::Entries;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::router::Input;
use walpost_postgres::admin::checks;
use walpost_postgres::admin::inspect::{self, Publication};
use walpost_postgres::client::error::{Error, Phase};
use walpost_postgres::client::sql;
use walpost_postgres::continuity::{entries_of_patterns, entries_of_table};

use super::bypasses::BypassWatch;
use super::continuity::Checker;
use crate::backends::factory;
use crate::config::Settings;
use crate::operations::rows::coverage;
use crate::operations::setting_up::patterns;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

/// How often to check that the outboxes are still published.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until an outbox is no longer published, because it was removed from the publication, renamed or recreated.
/// From then on, each confirmed position may skip rows that were never sent. Cancel-safe.
pub(super) async fn watch_for_unpublished(checker: Checker<'_>, bypasses: &mut BypassWatch) -> Finding {
    let Checker { sql, settings, status, .. } = checker;
    let message = "cannot read it or record its changes, so an outbox that leaves it can go unnoticed";
    let mut upkeep = Upkeep::new(settings, status, "source.publication", message);
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut problem = None;
        let round = async {
            // No lock can block a ping, so a live server responds to it within the connect timeout.
            sql.ping(settings.connection().connect_timeout()).await?;
            match read(sql, settings, bypasses, status).await? {
                Ok(published) if checker.knows(&entries(sql, settings, &published).await?).await => return Ok(()),
                Ok(_) => {}
                Err(finding) => problem = Some(finding),
            }
            checker.check(None, &BTreeSet::new()).await.map(drop)
        };
        let result = round.await;
        upkeep.record(result.as_ref().map(drop).map_err(Problem::from));
        if let Some(finding) = problem {
            return finding;
        }
        // The server did not respond at all, not even with a lock timeout. If the session has ended, its watcher reports it.
        if let Err(error @ Error::Deadline { phase: Phase::Query, .. }) = result {
            sql.give_up(error);
        }
    }
}

/// Returns the publications, or the first reason why the stream would skip rows.
pub(super) async fn read(
    sql: &sql::Session,
    settings: &Settings,
    bypasses: &mut BypassWatch,
    status: &SharedStatus,
) -> Result<Result<Vec<Publication>, Finding>, Error> {
    let subject = factory::subject(settings);
    let paths = inspect::insert_paths(sql, &subject.outboxes).await?;
    let (published, missing) = tokio::try_join!(
        biased;
        coverage::publications_on(sql, &subject.publications, &paths),
        inspect::missing_tables(sql, &subject.outboxes),
    )?;
    let problem = bypasses
        .check(paths, &published, status)
        .or_else(|| checks::unpublished_outbox(&published, &missing, &subject, checks::SlotCondition::Usable))
        .or_else(|| patterns::uncovered(settings, &published));
    Ok(problem.map_or(Ok(published), Err))
}

async fn entries(sql: &sql::Session, settings: &Settings, published: &[Publication]) -> Result<Entries, Error> {
    let mut all = Entries::new();
    for outbox in settings.all_outboxes().iter() {
        let entries = match outbox.input() {
            Input::Messages => continue,
            Input::Pattern => entries_of_patterns(sql, settings.source().publications()).await?,
            _ => entries_of_table(&outbox.table, published),
        };
        all.insert(outbox.table.to_string(), entries);
    }
    Ok(all)
}
