//! Checks the dead letters of WAL mode.

use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::dlq::admin::{Filter, Listed, State};
use walpost_core::dlq::counts::DlqCounts;
use walpost_core::dlq::{Inventory, Policy};
use walpost_core::port::DeadLetters as _;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::Reason;
use walpost_core::severity::Severity;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::Error;
use walpost_postgres::dlq::admin::{Summary, Tally, tally};

use super::{Checked, Context, User};
use crate::backends::dlq::{self, AnyDlq};
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::operations::rows::dead_letters::Heads;
use crate::output::counted;

/// How long to wait for the brokers.
const BROKER_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of querying the DLQ.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DlqStatus {
    /// The DLQ table does not exist. A relay that needs the table reports that itself.
    NoTable,
    /// The counts of open dead letters.
    Open(Tally),
    /// The DLQ cannot be read.
    Unreadable(Problem),
}

impl DlqStatus {
    pub(super) async fn read(sql: &sql::Session, settings: &Settings) -> Self {
        let unreadable = Problem::new(codes::DLQ_UNREADABLE, "cannot read the DLQ");
        match settings.dead_letter().store() {
            DlqStoreKind::Postgres => match tally(sql, settings.name()).await {
                Ok(tally) => Self::Open(tally),
                Err(Error::NoTable) => Self::NoTable,
                Err(error) => Self::Unreadable(unreadable.because(error)),
            },
            DlqStoreKind::Kafka(_) => match timeout(BROKER_TIMEOUT, query_topic(settings)).await {
                Ok(Ok(tally)) => Self::Open(tally),
                Ok(Err(error)) => Self::Unreadable(unreadable.because(error)),
                Err(_) => {
                    let cause = format!("the brokers did not respond within {} s", BROKER_TIMEOUT.as_secs());
                    Self::Unreadable(unreadable.cause(cause))
                }
            },
        }
    }

    /// Returns the number of dead letters that are known to be open.
    pub(crate) fn open(&self) -> i64 {
        match self {
            Self::Open(tally) => tally.summary.entries,
            Self::NoTable | Self::Unreadable(_) => 0,
        }
    }
}

/// Counts the entries in one pass over the topic's index. Only the relay's own inventory knows the parked keys.
async fn query_topic(settings: &Settings) -> Result<Tally, dlq::Error> {
    let Inventory { parked, parked_bytes, .. } = AnyDlq::with_short_timeout(settings).inventory().await?;
    let count = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let mut summary =
        Summary { keys: count(parked.len() as u64), parked_bytes: count(parked_bytes), ..Summary::default() };
    let mut counts = DlqCounts::default();
    let mut heads = Heads::default();
    let add = |mut entry: Listed| {
        summary.entries += 1;
        summary.roots += i64::from(entry.row_reason() == Reason::Failed);
        summary.marked += i64::from(entry.state != State::Waiting);
        summary.oldest = summary.oldest.max(entry.age);
        heads.pass_on_reason(&mut entry);
        counts.add(entry.name(), 1);
    };
    AnyDlqAdmin::open(settings)
        .await?
        .visit(&Filter { states: State::OPEN.to_vec(), ..Filter::default() }, add)
        .await?;
    Ok(Tally { summary, counts, ..Tally::default() })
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
    // The relay does not read a whole topic each minute. It reports a full DLQ when the next event fails.
    if !dead_letter.is_used() || (context.user == User::Start && !dead_letter.is_used_table()) {
        return Ok(Vec::new());
    }
    Ok(Vec::from_iter(match context.dlq().await? {
        DlqStatus::NoTable => None,
        DlqStatus::Open(tally) => flood_finding(&tally.summary, dead_letter.policy().flood_limit)
            .or_else(|| size_finding(tally, dead_letter.policy())),
        DlqStatus::Unreadable(problem) => Some(Finding::of(Severity::Error, "dead_letter", problem)),
    }))
}

/// Warns when the waiting events have used half of their room.
fn size_finding(tally: &Tally, policy: &Policy) -> Option<Finding> {
    let parked = tally.summary.parked_bytes.unsigned_abs();
    let usages = match policy.queue_bytes {
        Some(limit) => {
            vec![(tally.queued.on_disk(), limit), (parked.saturating_sub(tally.queued.bytes), policy.parked_bytes)]
        }
        None => vec![(parked, policy.parked_bytes)],
    };
    let (used, limit) = usages.into_iter().find(|(used, limit)| *used > limit / 2)?;
    let message = format!("waiting events take {}, and all topics stop at {}", HumanBytes(used), HumanBytes(limit));
    let hint = "let those events go out, drop them, or set dead_letter.parked_bytes above that limit";
    Some(Finding::warning(codes::DLQ_PARKED_LIMIT, "dead_letter", message, hint))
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
        let summary = Summary { entries: 5, roots: 2, ..Summary::default() };
        for (limit, is_full) in [(1, true), (2, true), (3, false), (5, false)] {
            let finding = flood_finding(&summary, limit);
            assert_eq!(finding.is_some(), is_full, "{limit}: {finding:?}");
            assert!(finding.is_none_or(|finding| finding.what.ends_with(&format!("flood_limit is {limit}"))));
        }
    }
}
