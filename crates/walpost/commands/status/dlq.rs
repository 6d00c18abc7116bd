//! The DLQ part of `walpost status`: counts of open dead letters, and whether they have reached the flood limit.

use std::time::Duration;

use tokio::time::timeout;
use walpost_core::diagnostics::failure::chain;
use walpost_core::dlq::Inventory;
use walpost_core::dlq::admin::{Filter, State};
use walpost_core::port::DeadLetters as _;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::Error;
use walpost_postgres::dlq::admin::{Summary, summary};

use super::report::bytes;
use crate::backends::dlq;
use crate::backends::dlq::AnyDlq;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::commands::dlq::age;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::telemetry::events;

/// How long to wait for the brokers.
const BROKER_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of querying the DLQ.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DlqStatus {
    /// The DLQ table does not exist. A relay that needs the table reports that itself.
    NoTable,
    /// The counts of open dead letters.
    Open(Summary),
    /// The DLQ cannot be read, for this reason.
    Unreadable(String),
}

pub(super) async fn query(sql: &sql::Session, settings: &Settings) -> DlqStatus {
    match settings.dead_letter().store() {
        DlqStoreKind::Postgres => match summary(sql, settings.name()).await {
            Ok(summary) => DlqStatus::Open(summary),
            Err(Error::NoTable) => DlqStatus::NoTable,
            Err(error) => DlqStatus::Unreadable(chain(&error)),
        },
        DlqStoreKind::Kafka(_) => match timeout(BROKER_TIMEOUT, query_topic(settings)).await {
            Ok(Ok(summary)) => DlqStatus::Open(summary),
            Ok(Err(error)) => DlqStatus::Unreadable(events::with_remedy(&error.message(), error.remedy().as_deref())),
            Err(_) => {
                DlqStatus::Unreadable(format!("the brokers did not respond within {} s", BROKER_TIMEOUT.as_secs()))
            }
        },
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

impl DlqStatus {
    /// Returns the problem to report, if any. A relay that does not use the DLQ has none.
    pub(super) fn finding(&self, settings: &Settings) -> Option<String> {
        if !settings.dead_letter().is_used() {
            return None;
        }
        match self {
            Self::NoTable => None,
            Self::Open(summary) => flood_finding(summary, settings.dead_letter().policy().flood_limit),
            Self::Unreadable(reason) => Some(format!("[dlq_unreadable] cannot read the dead letters: {reason}")),
        }
    }

    /// Returns the number of dead letters that are known to be open.
    pub(super) fn open(&self) -> i64 {
        match self {
            Self::Open(summary) => summary.letters,
            Self::NoTable | Self::Unreadable(_) => 0,
        }
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::NoTable => "[dlq_table_missing] the table walpost.dead_letter does not exist".to_owned(),
            Self::Open(Summary { letters: 0, .. }) => "none".to_owned(),
            Self::Open(summary) => text(summary),
            Self::Unreadable(_) => "unknown".to_owned(),
        }
    }
}

fn text(summary: &Summary) -> String {
    let Summary { letters: open, roots: failed, keys, parked_bytes, marked, oldest } = *summary;
    let parked = open.saturating_sub(failed);
    let size = bytes(u64::try_from(parked_bytes).unwrap_or_default());
    let oldest = age(oldest.unwrap_or_default());
    format!(
        "{open} open ({failed} failed, {parked} parked using {size}), keys blocked: {keys}, marked for replay or drop: {marked}, oldest \
         {oldest}"
    )
}

fn flood_finding(summary: &Summary, limit: u64) -> Option<String> {
    let is_full = u64::try_from(summary.roots).is_ok_and(|roots| roots >= limit);
    is_full.then(|| {
        format!(
            "[dlq_flood_limit] the stream will pause at the next row that cannot be published: {} dead letters have \
             failed, and dead_letter.flood_limit is {limit}; list them with `walpost dlq list` and replay or drop \
             them, or raise dead_letter.flood_limit",
            summary.roots
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::commands::status::json::DeadLetters;

    const SUMMARY: Summary = Summary {
        letters: 5,
        roots: 2,
        keys: 2,
        parked_bytes: 1536,
        marked: 3,
        oldest: Some(Duration::from_secs(7300)),
    };

    #[test]
    fn formats_the_summary_as_text_and_json() {
        let line =
            "5 open (2 failed, 3 parked using 1.5 KiB), keys blocked: 2, marked for replay or drop: 3, oldest 2h";
        let object = json!({
            "exists": true, "letters": 5, "roots": 2, "keys": 2, "parked_bytes": 1536, "marked": 3,
            "oldest_seconds": 7300
        });
        for (status, text, json) in [
            (DlqStatus::Open(SUMMARY), line, object),
            (
                DlqStatus::NoTable,
                "[dlq_table_missing] the table walpost.dead_letter does not exist",
                json!({ "exists": false }),
            ),
            (DlqStatus::Unreadable("no".to_owned()), "unknown", Value::Null),
        ] {
            let serialized = serde_json::to_value(DeadLetters::new(&status)).unwrap();
            assert_eq!((status.text().as_str(), serialized), (text, json));
        }
        assert_eq!(DlqStatus::Open(Summary::default()).text(), "none");
    }

    #[test]
    fn only_failed_dead_letters_count_toward_the_flood_limit() {
        for (limit, is_full) in [(1, true), (2, true), (3, false), (5, false)] {
            let finding = flood_finding(&SUMMARY, limit);
            assert_eq!(finding.is_some(), is_full, "{limit}: {finding:?}");
            assert!(
                finding
                    .is_none_or(|finding| finding.contains("walpost dlq list") && finding.contains(&limit.to_string()))
            );
        }
    }
}
