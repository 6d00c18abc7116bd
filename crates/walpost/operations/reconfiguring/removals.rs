//! Keeps the evidence that unsent rows were removed from a polled table without triggers.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair::{self, Changes};
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::statistics::live_rows;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::poll::removals::{DELETE_LIMIT, DeleteSurplus, file_of, records_removals, shift_limit};
use walpost_postgres::poll::watched::{WATCHED_ROWS, Watched};
use walpost_postgres::retention::other_relays::has_live_pollers;

use super::observed::{load, store};
use super::publisher::{has_streamed, source};
use crate::config::Settings;
use crate::operations::rows::changes;
use crate::operations::setting_up::polled::Polled;

// These names are part of a stored format.
const COUNTERS: &str = "counters";
const EARLIER_MARKS: &str = "earlier_marks_1";

/// How long a session may keep its counts from the statistics (`PGSTAT_IDLE_INTERVAL`).
pub(crate) const STATISTICS_DELAY: Duration = Duration::from_secs(11);

/// Fewer rows that disappear may be an error in the statistics, which are estimates.
const MIN_DELETES: i64 = 10;

/// The statistics count rolled-back inserts too. Up to one insert in this many is taken for one.
const INSERTS_PER_ROLLBACK: i64 = 8;

/// The counters start again after this many marks, so that a long healthy past does not hide new deletes.
const RESTART_UPDATES: i64 = 100;

/// Returns the hint of every report. One statement dismisses them all, because one delete can cause several.
pub(crate) fn hint(settings: &Settings, remedy: &str) -> Hint {
    let dismiss = format!(
        "UPDATE walpost.publisher SET observed = observed - '{WATCHED_ROWS}' - '{DELETE_LIMIT}' \
         || '{{\"{COUNTERS}\": null}}' WHERE source = {}",
        quote_literal(&source(settings))
    );
    Hint::new(format!("{remedy}. To dismiss this report and count from now, run: ")).sql(dismiss)
}

/// Reports the failed and parked rows that have disappeared.
pub(crate) async fn missing_rows(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<Option<Finding>, PostgresError> {
    let lost = Watched::new(sql, table).lost().await?;
    if lost == 0 {
        return Ok(None);
    }
    let message = format!("failed or parked rows were removed before the relay had sent them (at least {lost})");
    let hint = hint(settings, "let the application or the clean-up job delete only sent rows");
    Ok(Some(Finding::error(codes::POLL_ROWS_DELETED, format!("outbox {}", table.outbox().table), message, hint)))
}

/// Updates the list of failed and parked rows, so that it has no row that has since been marked as sent by other means.
pub(crate) async fn update_watched_rows(sql: &sql::Session, table: &PolledTable) -> Result<(), PostgresError> {
    if !records_removals(sql, table).await? {
        let watched = Watched::new(sql, table);
        watched.wait_for_table().await?;
        watched.update().await?;
    }
    Ok(())
}

/// Runs walpost's own delete of these unsent rows, which is no loss.
pub(crate) async fn excusing(
    sql: &sql::Session,
    table: &PolledTable,
    ids: &[i64],
    delete: impl Future<Output = Result<u64, PostgresError>>,
) -> Result<u64, PostgresError> {
    if records_removals(sql, table).await? {
        return delete.await;
    }
    let watched = Watched::new(sql, table);
    watched.wait_for_table().await?;
    watched.excuse(ids).await?;
    let deleted = delete.await?;
    // A relay may have listed them again in between.
    watched.excuse(ids).await?;
    shift_limit(sql, table, deleted.cast_signed()).await?;
    Ok(deleted)
}

/// Counts the deletes in the statistics that were not walpost's own.
pub(crate) async fn foreign_deletes(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<i64, PostgresError> {
    let name = &table.outbox().table;
    let changes = changes::Changes::read(sql, settings, name).await?;
    if !RelayTable::History.is_usable(sql).await? {
        return Ok(changes.deletes());
    }
    Ok(changes.unexplained_deletes(sql, name).await?.cast_signed())
}

/// Stores how far the deletes may outnumber the marks, unless that is known. `has_polled` is whether the last relay
/// did.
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
    let mut excess = now.rows - limit.rows;
    if excess >= MIN_DELETES {
        excess = excess.min(foreign_deletes(sql, settings, table).await?);
    }
    limit.exceeded_by = limit.exceeded_by.max(excess);
    Ok((now.period == limit.period && limit.exceeded_by >= MIN_DELETES).then_some(limit))
}

/// Stores the losses of an outage before a start ends the list of rows, and the marks of the backlog hide the excess
/// deletes. Beside a running poller, those may only be marks that the statistics do not have yet.
pub(crate) async fn keep_evidence(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<(), PostgresError> {
    update_watched_rows(sql, table).await?;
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
        "by an estimate from the statistics, {excess} more rows were deleted than sent. Unless the application \
         cancelled or sent those events itself, they are lost"
    );
    let remedy = hint(settings, "delete only sent rows");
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
        let mut start = Self::totals(sql, polled).await?;
        let counters = Self::read(sql, polled).await?.filter(|counters| has_polled && counters.is_since_first_poll);
        let Some(counters) = counters else { return store(sql, polled.settings, COUNTERS, &start).await };
        let Some(earlier_marks) = EarlierMarks::replace(sql, polled.settings, start.updates).await? else {
            return Ok(());
        };
        if counters.updates < RESTART_UPDATES || counters.may_show_loss() {
            return Ok(());
        }
        start.updates = earlier_marks;
        store(sql, polled.settings, COUNTERS, &start).await
    }

    /// Returns whether it is worth counting the unsent rows, which is costly and can only lower a loss.
    pub(crate) fn may_show_loss(self) -> bool {
        self.unmarked_deletes(0, self.deletes).is_some() || self.truncated_rows(0).is_some()
    }

    fn truncated_rows(self, unsent: u64) -> Option<i64> {
        let unmarked = (self.inserts - self.updates).saturating_sub_unsigned(unsent);
        let vanished = self.inserts - self.deletes - self.live;
        Some(unmarked.min(vanished)).filter(|lost| self.has_new_file && *lost >= MIN_DELETES)
    }

    /// Reports unmarked rows that have disappeared with the table's file. `unsent` rows are waiting. It is only a note
    /// if ordinary rollbacks can explain them.
    pub(crate) fn truncation(self, polled: Polled<'_>, unsent: u64) -> Option<Finding> {
        let lost = self.truncated_rows(unsent)?;
        let message = format!(
            "the table was truncated or rewritten, and by an estimate from the statistics, {lost} inserted rows are \
             neither sent nor waiting. Unless they were rolled back, their events are lost"
        );
        let remedy = hint(polled.settings, "delete only sent rows");
        let report = if lost > self.inserts / INSERTS_PER_ROLLBACK { Finding::warning } else { Finding::note };
        Some(report(codes::POLL_ROWS_DELETED, format!("outbox {}", polled.outbox.table), message, remedy))
    }

    /// Returns how many rows were deleted without a mark, if they outnumber the marked ones. `unsent` rows are waiting,
    /// and other programs have made `foreign_deletes`.
    pub(crate) fn unmarked_deletes(self, unsent: u64, foreign_deletes: i64) -> Option<i64> {
        let committed = self.inserts.min(self.live + self.deletes);
        let unmarked = (committed - self.updates).saturating_sub_unsigned(unsent);
        Some(unmarked.min(self.deletes).min(foreign_deletes))
            .filter(|lost| *lost >= MIN_DELETES && *lost > self.updates)
    }
}

/// The number of updates at an earlier time. The field names are part of a stored format.
///
/// The statistics have the relay's marks within a second, and the inserts of a session that has gone idle only after
/// ten. Counters that began in between would have those inserts without their marks. So they begin with an earlier
/// number.
#[derive(Debug, Serialize, Deserialize)]
struct EarlierMarks {
    updates: i64,
    postgres_micros: i64,
}

impl EarlierMarks {
    /// Returns the stored number if it is old enough, and then stores the present one.
    async fn replace(sql: &sql::Session, settings: &Settings, updates: i64) -> Result<Option<i64>, PostgresError> {
        let now = repair::now(sql).await?;
        let earlier = load::<Self>(sql, settings, EARLIER_MARKS).await?.filter(|earlier| earlier.updates <= updates);
        let age =
            earlier.as_ref().and_then(|earlier| now.since(Timestamp::from_postgres_micros(earlier.postgres_micros)));
        if age.is_some_and(|age| age < STATISTICS_DELAY) {
            return Ok(None);
        }
        let earlier_updates = earlier.map(|earlier| earlier.updates);
        if earlier_updates != Some(updates) {
            store(sql, settings, EARLIER_MARKS, &Self { updates, postgres_micros: now.postgres_micros() }).await?;
        }
        Ok(earlier_updates)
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
            assert_eq!(counters.unmarked_deletes(unsent, deletes), lost, "{case}");
            assert_eq!(counters.unmarked_deletes(unsent, 0), None, "{case}, by walpost itself");
        }
    }
}
