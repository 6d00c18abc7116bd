//! Keeps in `walpost.publisher` what a relay has seen, so that a later start or a command can compare with it.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair::{self, Changes};
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::publisher;
use walpost_postgres::own_records::statistics::live_rows;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::poll::removals::{DeleteSurplus, file_of, records_removals};
use walpost_postgres::retention::other_relays::has_live_pollers;

use super::publisher::{has_streamed, source};
use crate::config::Settings;
use crate::operations::setting_up::polled::Polled;

// These names are part of a stored format.
const COUNTERS: &str = "counters";
const FIRST_PENDING: &str = "first_pending";
const PARTITIONS: &str = "partitions";
const DELETE_LIMIT: &str = "delete_limit_1";
pub(super) const ADDRESS_PARTITIONS: &str = "address_partitions_1";
pub(in crate::operations) const UPDATES: &str = "updates_1";
pub(in crate::operations) const REDACTIONS: &str = "redactions_1";

/// Fewer rows that disappear may be an error in the statistics, which are estimates.
const MIN_DELETES: i64 = 10;

/// The counters start again after this many marks, so that a long healthy past does not hide new deletes.
const RESTART_UPDATES: i64 = 100;

/// The number of partitions of each topic.
pub(crate) type Partitions = BTreeMap<String, usize>;

pub(in crate::operations) async fn load<T: DeserializeOwned>(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
) -> Result<Option<T>, PostgresError> {
    publisher::observed(sql, &source(settings), name).await
}

pub(in crate::operations) async fn store(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
    value: &(impl Serialize + Sync),
) -> Result<(), PostgresError> {
    publisher::observe(sql, &source(settings), name, value).await
}

/// Returns the SQL by which an operator dismisses a warning that rests on an observation.
pub(in crate::operations) fn reset_statement(settings: &Settings, name: &str) -> String {
    let source = quote_literal(&source(settings));
    format!("UPDATE walpost.publisher SET observed = observed - '{name}' WHERE source = {source}")
}

/// Returns a text that changes while a relay of version 0.2.0 works its way through one transaction.
pub(in crate::operations) async fn first_pending(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Option<String>, PostgresError> {
    load(sql, settings, FIRST_PENDING).await
}

/// Returns the partitions that each topic had when the relay last published to it.
pub(crate) async fn partitions(sql: &sql::Session, settings: &Settings) -> Result<Partitions, PostgresError> {
    Ok(load(sql, settings, PARTITIONS).await?.unwrap_or_default())
}

pub(crate) async fn store_partitions(
    sql: &sql::Session,
    settings: &Settings,
    all: &Partitions,
) -> Result<(), PostgresError> {
    store(sql, settings, PARTITIONS, all).await
}

/// Returns the partitions of the topics to which this process has published.
pub(crate) fn seen_partitions(settings: &Settings) -> Partitions {
    match settings.kafka() {
        #[cfg(feature = "kafka")]
        Some(kafka) => walpost_kafka::check::seen_partitions(kafka),
        _ => Partitions::new(),
    }
}

/// Asks the brokers about these topics, and stops at the first failure.
pub(crate) async fn current_partitions(settings: &Settings, topics: &Partitions) -> Partitions {
    match settings.kafka().filter(|_| !topics.is_empty()) {
        #[cfg(feature = "kafka")]
        Some(kafka) => walpost_kafka::check::current_partitions(kafka, topics.keys().cloned().collect()).await,
        _ => Partitions::new(),
    }
}

pub(crate) fn partition_changes(before: &Partitions, now: &Partitions) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (topic, partitions) in now {
        let Some(before) = before.get(topic).filter(|before| *before != partitions) else { continue };
        let message = format!(
            "the topic had {before} partitions and now has {partitions}, so a consumer that has not caught up can read \
             a key's new events before its old ones"
        );
        let remedy = "let the consumers read the older events first";
        findings.push(Finding::warning(codes::TOPIC_PARTITIONS_CHANGED, format!("topic \"{topic}\""), message, remedy));
    }
    findings
}

/// Stores how far the deletes may outnumber the marks, unless that is known. `has_polled` is whether the last relay did.
pub(crate) async fn store_delete_limit(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
    has_polled: bool,
) -> Result<(), PostgresError> {
    if settings.poll().deletes || records_removals(sql, table).await? {
        return store(sql, settings, DELETE_LIMIT, &None::<DeleteSurplus>).await;
    }
    let now = DeleteSurplus::read(sql, table).await?;
    let limit: Option<DeleteSurplus> = load(sql, settings, DELETE_LIMIT).await?;
    if has_polled && limit.is_some_and(|limit| limit.period == now.period) {
        return Ok(());
    }
    store(sql, settings, DELETE_LIMIT, &now.limit(sql, table).await?).await
}

async fn exceeded_limit(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<Option<DeleteSurplus>, PostgresError> {
    let Some(mut limit) = load::<DeleteSurplus>(sql, settings, DELETE_LIMIT).await? else { return Ok(None) };
    let now = DeleteSurplus::read(sql, table).await?;
    limit.exceeded_by = limit.exceeded_by.max(now.rows - limit.rows);
    Ok((now.period == limit.period && limit.exceeded_by >= MIN_DELETES).then_some(limit))
}

/// Stores the excess deletes of an outage before the marks of its backlog hide them. Beside a running poller, they
/// may only be marks that the statistics do not have yet.
pub(crate) async fn keep_excess_deletes(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<(), PostgresError> {
    if let Some(limit) = exceeded_limit(sql, settings, table).await?
        && !has_live_pollers(sql, &table.outbox().table).await?
    {
        store(sql, settings, DELETE_LIMIT, &limit).await?;
    }
    Ok(())
}

/// Warns if more rows were deleted than were ever sent, as after a clean-up job that ran during an outage.
pub(crate) async fn excess_deletes(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<Option<Finding>, PostgresError> {
    let Some(DeleteSurplus { exceeded_by: excess, .. }) = exceeded_limit(sql, settings, table).await? else {
        return Ok(None);
    };
    let message = format!(
        "the statistics show {excess} more deleted rows than sent ones. Unless the application cancelled or sent those \
         events itself, they are lost"
    );
    let remedy =
        Hint::new("delete only sent rows. To count from now, run: ").sql(reset_statement(settings, DELETE_LIMIT));
    Ok(Some(Finding::warning(codes::POLL_ROWS_DELETED, format!("outbox {}", table.outbox().table), message, remedy)))
}

/// The changes of a polled table, as PostgreSQL's statistics count them. The field names are part of a stored format.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    inserts: i64,
    updates: i64,
    deletes: i64,
    live: i64,
    file: Option<u32>,
    /// Whether the table has been truncated or rewritten since they begin.
    #[serde(skip)]
    has_new_file: bool,
    /// Whether they begin at a time when a relay was polling the table, or at the last reset of the statistics.
    #[serde(skip)]
    pub(crate) is_since_first_poll: bool,
}

impl Counters {
    /// Returns `None` if they include a period in which the relay marked no rows.
    pub(crate) async fn read(sql: &sql::Session, polled: Polled<'_>) -> Result<Option<Self>, PostgresError> {
        let start: Option<Option<Self>> = load(sql, polled.settings, COUNTERS).await?;
        if matches!(start, Some(None)) || has_streamed(sql, polled.settings).await? {
            return Ok(None);
        }
        let now = Self::totals(sql, polled).await?;
        // A lower total means that the statistics were reset, or a partition was dropped.
        let is_earlier =
            |start: &Self| start.inserts <= now.inserts && start.updates <= now.updates && start.deletes <= now.deletes;
        let before = start.flatten().filter(is_earlier).unwrap_or_default();
        Ok(Some(Self {
            inserts: now.inserts - before.inserts,
            updates: now.updates - before.updates,
            deletes: now.deletes - before.deletes,
            live: now.live - before.live,
            file: now.file,
            has_new_file: before.file.is_some() && before.file != now.file,
            is_since_first_poll: start.is_some(),
        }))
    }

    async fn totals(sql: &sql::Session, polled: Polled<'_>) -> Result<Self, PostgresError> {
        let Some(table) = repair::outbox(sql, &polled.outbox.table).await? else { return Ok(Self::default()) };
        let Changes { inserts, updates, deletes } = table.changes;
        let live = live_rows(sql, table.id).await?;
        let file = file_of(sql, table.id).await?;
        Ok(Self { inserts, updates, deletes, live, file, ..Self::default() })
    }

    /// Makes the counters begin now, unless they may show a loss. `has_polled` is whether the last relay did.
    pub(crate) async fn advance(sql: &sql::Session, polled: Polled<'_>, has_polled: bool) -> Result<(), PostgresError> {
        if polled.options.deletes {
            return store(sql, polled.settings, COUNTERS, &None::<Self>).await;
        }
        let is_kept = |counters: Self| {
            counters.is_since_first_poll && (counters.updates < RESTART_UPDATES || counters.may_show_loss())
        };
        if has_polled && Self::read(sql, polled).await?.is_some_and(is_kept) {
            return Ok(());
        }
        store(sql, polled.settings, COUNTERS, &Self::totals(sql, polled).await?).await
    }

    /// Returns whether it is worth counting the unsent rows, which is costly and can only lower a loss.
    pub(crate) fn may_show_loss(self) -> bool {
        self.unmarked_deletes(0).is_some() || self.truncated_rows(0).is_some()
    }

    fn truncated_rows(self, unsent: u64) -> Option<i64> {
        let unmarked = (self.inserts - self.updates).saturating_sub_unsigned(unsent);
        let vanished = self.inserts - self.deletes - self.live;
        Some(unmarked.min(vanished)).filter(|lost| self.has_new_file && *lost >= MIN_DELETES)
    }

    /// Warns if unmarked rows have disappeared with the table's file. `unsent` rows are waiting.
    pub(crate) fn truncation(self, polled: Polled<'_>, unsent: u64) -> Option<Finding> {
        let message = format!(
            "the table was truncated or rewritten, and about {} inserted rows are neither sent nor waiting. Unless \
             they were rolled back, their events are lost",
            self.truncated_rows(unsent)?
        );
        let dismiss = reset_statement(polled.settings, COUNTERS);
        let remedy = Hint::new("delete only sent rows. To count from now, run: ").sql(dismiss);
        Some(Finding::warning(codes::POLL_ROWS_DELETED, format!("outbox {}", polled.outbox.table), message, remedy))
    }

    /// Returns how many rows were deleted without a mark, if they outnumber the marked ones. `unsent` rows are waiting.
    pub(crate) fn unmarked_deletes(self, unsent: u64) -> Option<i64> {
        let committed = self.inserts.min(self.live + self.deletes);
        let unmarked = (committed - self.updates).saturating_sub_unsigned(unsent);
        Some(unmarked.min(self.deletes)).filter(|lost| *lost >= MIN_DELETES && *lost > self.updates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deletes_of_unmarked_rows_count() {
        let cases = [
            ("deleted with their inserts", [250, 0, 250, 0], 0, Some(250)),
            ("marked and pruned", [1000, 1000, 1000, 0], 0, None),
            ("older rows pruned during an outage", [1000, 0, 5000, -4000], 1000, None),
            ("older rows pruned, and most inserts rolled back", [32, 2, 120, -118], 0, None),
            ("rolled back, and nothing deleted", [1000, 0, 0, 0], 0, None),
        ];
        for (case, [inserts, updates, deletes, live], unsent, lost) in cases {
            let counters =
                Counters { inserts, updates, deletes, live, is_since_first_poll: true, ..Counters::default() };
            assert_eq!(counters.unmarked_deletes(unsent), lost, "{case}");
        }
    }
}
