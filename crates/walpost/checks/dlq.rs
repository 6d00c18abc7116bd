//! Checks the dead letters of WAL mode.

use std::time::Duration;

use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::dlq::Inventory;
use walpost_core::dlq::admin::{Filter, State};
use walpost_core::port::DeadLetters as _;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::Error;
use walpost_postgres::dlq::admin::{Summary, summary};

use super::{Checked, Context};
use crate::backends::dlq::{self, AnyDlq};
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::output::counted;

/// How long to wait for the brokers.
const BROKER_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of querying the DLQ.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DlqStatus {
    /// The DLQ table does not exist. A relay that needs the table reports that itself.
    NoTable,
    /// The counts of open dead letters.
    Open(Summary),
    /// The DLQ cannot be read, for this reason.
    Unreadable(String),
}

impl DlqStatus {
    pub(super) async fn read(sql: &sql::Session, settings: &Settings) -> Self {
        match settings.dead_letter().store() {
            DlqStoreKind::Postgres => match summary(sql, settings.name()).await {
                Ok(summary) => Self::Open(summary),
                Err(Error::NoTable) => Self::NoTable,
                Err(error) => Self::Unreadable(chain(&error)),
            },
            DlqStoreKind::Kafka(_) => match timeout(BROKER_TIMEOUT, query_topic(settings)).await {
                Ok(Ok(summary)) => Self::Open(summary),
                Ok(Err(error)) => Self::Unreadable(error.with_remedy()),
                Err(_) => {
                    Self::Unreadable(format!("the brokers did not respond within {} s", BROKER_TIMEOUT.as_secs()))
                }
            },
        }
    }

    /// Returns the number of dead letters that are known to be open.
    pub(crate) fn open(&self) -> i64 {
        match self {
            Self::Open(summary) => summary.letters,
            Self::NoTable | Self::Unreadable(_) => 0,
        }
    }
}

/// Combines the relay's own inventory of the topic with the counts that only `status` shows.
async fn query_topic(settings: &Settings) -> Result<Summary, dlq::Error> {
    let Inventory { letters, parked, roots, parked_bytes } = AnyDlq::with_short_timeout(settings).inventory().await?;
    let states = State::OPEN.to_vec();
    let open = AnyDlqAdmin::open(settings).await?.list(&Filter { states, ..Filter::default() }, -1).await?;
    let count = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    Ok(Summary {
        letters: count(letters),
        roots: count(roots),
        keys: count(parked.len() as u64),
        parked_bytes: count(parked_bytes),
        marked: count(open.iter().filter(|entry| entry.state != "waiting").count() as u64),
        oldest: open.iter().map(|entry| entry.age).max(),
    })
}

/// Looks for dead letters under an earlier name of the relay or of a table, or in an earlier store.
pub(super) async fn orphans(context: &Context) -> Checked {
    let sql = context.sql().await?;
    // The next check reports a DLQ that cannot be read.
    let mut findings = Vec::from_iter(orphaned_dlq::orphans(sql, &context.configured).await.unwrap_or_default());
    if context.dlq().await?.open() > 0 {
        let tables = inspect::all_tables(sql).await?;
        findings.extend(orphaned_dlq::unparked_keys(&context.configured, &tables).await.unwrap_or_default());
    }
    Ok(findings)
}

/// Reports a DLQ that is full or cannot be read.
pub(super) async fn health(context: &Context) -> Checked {
    let dead_letter = context.configured.dead_letter();
    if !dead_letter.is_used() {
        return Ok(Vec::new());
    }
    Ok(Vec::from_iter(match context.dlq().await? {
        DlqStatus::NoTable => None,
        DlqStatus::Open(summary) => flood_finding(summary, dead_letter.policy().flood_limit),
        DlqStatus::Unreadable(reason) => {
            Some(Finding::error(codes::DLQ_UNREADABLE, "dead_letter", "cannot read the DLQ", "").because(reason))
        }
    }))
}

fn flood_finding(summary: &Summary, limit: u64) -> Option<Finding> {
    let message = format!(
        "the DLQ is full, so any further event that fails stops delivery: it holds {}, and \
         dead_letter.flood_limit is {limit}",
        counted(summary.roots.unsigned_abs(), "failed event")
    );
    let remedy =
        Hint::new("replay or drop them, or raise dead_letter.flood_limit; to list them, run: ").walpost("dlq list");
    let is_full = u64::try_from(summary.roots).is_ok_and(|roots| roots >= limit);
    is_full.then(|| Finding::error(codes::DLQ_FLOOD_LIMIT, "dead_letter", message, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_dead_letters_count_toward_the_flood_limit() {
        let summary = Summary { letters: 5, roots: 2, ..Summary::default() };
        for (limit, is_full) in [(1, true), (2, true), (3, false), (5, false)] {
            let finding = flood_finding(&summary, limit);
            assert_eq!(finding.is_some(), is_full, "{limit}: {finding:?}");
            assert!(finding.is_none_or(|finding| finding.message.ends_with(&format!("flood_limit is {limit}"))));
        }
    }
}
