//! Warns when an application often updates the rows that it inserts, because the stream has only the inserts.
//!
//! JPA inserts a placeholder to get the row's ID, and sets the payload before the commit. The statistics only count
//! updates, so they cannot distinguish that from an earlier poller that marks rows. Both give about one update for
//! each insert, which a corrected row does not. The relay compares the counters in windows, so that the warning ends
//! soon after the updates do. A table with the [trigger](update_guard) needs none of that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::repair::{self, Changes};
use walpost_postgres::client::sql;
use walpost_postgres::own_records::observation::Observation;
use walpost_postgres::set_up::update_guard;

use super::status_words::is_mark_name;
use crate::config::Settings;
use crate::operations::reconfiguring::publisher::source;

/// A window ends after at least this many inserts.
const MIN_INSERTS: i64 = 10;

/// Fewer updates in a window are corrections. One writer among several is enough for this share of the inserts.
const MIN_UPDATES: i64 = 5;
const INSERTS_PER_UPDATE: i64 = 10;

/// The first tables stand for the other tenants.
const MAX_TABLES: usize = 20;

/// The start of each table's window. Only tables with updates have one.
type Windows = BTreeMap<String, Window>;

const UPDATES: Observation<Windows> = Observation::new("updates_1");

/// The field names are part of a stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Window {
    inserts: i64,
    updates: i64,
    /// The result of the previous window.
    is_updated: bool,
}

impl Window {
    /// Returns the next window if this one has ended, and otherwise this one.
    fn advanced(self, now: Changes) -> Self {
        let was_reset = now.inserts < self.inserts || now.updates < self.updates;
        let start = if was_reset { Self { inserts: 0, updates: 0, ..self } } else { self };
        let inserts = now.inserts - start.inserts;
        if inserts < MIN_INSERTS {
            return start;
        }
        let updates = now.updates - start.updates;
        let is_updated = updates >= MIN_UPDATES && updates * INSERTS_PER_UPDATE >= inserts;
        Self { inserts: now.inserts, updates: now.updates, is_updated }
    }
}

/// Stores the windows that have ended.
pub(crate) async fn record(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let (before, now) = read(sql, settings).await?;
    if before == now { Ok(()) } else { UPDATES.store(sql, &source(settings), &now).await }
}

pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let (_, windows) = read(sql, settings).await?;
    let mut findings = Vec::new();
    for outbox in settings.outboxes().iter() {
        let Outbox { table, router } = outbox;
        if router.mapping().refuses_early_updates != Some(false)
            && settings.pattern_of(table).is_none()
            && update_guard::Installed::read(sql, table).await?.is_some_and(|guard| !guard.protects(outbox))
        {
            let message = "the trigger walpost_updated is disabled, or no longer fits the table's owner or columns, so an \
                           event that changes before its commit is published with its first values";
            let hint = Hint::as_owner("init");
            findings.push(Finding::warning(codes::OUTBOX_UPDATED, Subject::outbox(table), message, hint));
            continue;
        }
        let is_updated = windows.get(&table.to_string()).is_some_and(|window| window.is_updated);
        let wants_guard = router.mapping().refuses_early_updates == Some(true) && settings.pattern_of(table).is_none();
        if !(is_updated || wants_guard) || is_guarded(sql, table).await? {
            continue;
        }
        if wants_guard {
            let message = "the table lacks the trigger for updates_before_commit = \"refuse\"";
            findings.push(Finding::warning(
                codes::OUTBOX_UPDATED,
                Subject::outbox(table),
                message,
                Hint::as_owner("init"),
            ));
        } else {
            let message = "rows are updated after their insert, but WAL mode publishes each row as it was inserted, \
                           and a prune removes the later values";
            let hint = "insert each row with its final values, or use poll mode. If only an earlier relay marks the \
                        rows, this ends when you stop it";
            findings.push(Finding::warning(codes::OUTBOX_UPDATED, Subject::outbox(table), message, hint));
        }
    }
    Ok(findings)
}

/// Returns the question of a first set-up, if the table's rows are often updated.
pub(crate) async fn question(sql: &sql::Session, outbox: &Outbox) -> Result<Option<Finding>, PostgresError> {
    if outbox.router.mapping().refuses_early_updates.is_some() || !needs_decision(sql, &outbox.table).await? {
        return Ok(None);
    }
    let message = "the table's statistics show updates, and WAL mode publishes each row as it was inserted";
    let hint = "in [[outbox]], set updates_before_commit = \"refuse\" to fail a transaction that changes an event that it has \
                inserted, or \"allow\" to publish its first values. A previous relay's marks pass either way";
    Ok(Some(Finding::error(codes::OUTBOX_UPDATED, Subject::outbox(&outbox.table), message, hint)))
}

/// Returns whether many of a table's rows have been updated, and no trigger has guarded it.
pub(crate) async fn needs_decision(sql: &sql::Session, table: &TableName) -> Result<bool, PostgresError> {
    let found = repair::outbox(sql, table).await?;
    let is_updated = found.is_some_and(|found| Window::default().advanced(found.changes).is_updated);
    Ok(is_updated && !is_guarded(sql, table).await?)
}

async fn is_guarded(sql: &sql::Session, table: &TableName) -> Result<bool, PostgresError> {
    Ok(update_guard::Installed::read(sql, table).await?.is_some_and(|guard| guard.is_effective))
}

/// Returns the stored windows and the current ones.
async fn read(sql: &sql::Session, settings: &Settings) -> Result<(Windows, Windows), PostgresError> {
    let stored: Windows = UPDATES.load(sql, &source(settings)).await?.unwrap_or_default();
    let mut windows = stored.clone();
    for table in settings.outboxes().iter().take(MAX_TABLES).map(|outbox| &outbox.table) {
        let Some(outbox) = repair::outbox(sql, table).await? else { continue };
        let now = outbox.changes;
        let window = match stored.get(&table.to_string()) {
            Some(window) => *window,
            None if now.updates == 0 || is_guarded(sql, table).await? => continue,
            // The updates so far are probably those of an earlier relay, which may have stopped.
            None if has_mark(sql, table).await? => {
                Window { inserts: now.inserts, updates: now.updates, is_updated: false }
            }
            None => Window::default(),
        };
        windows.insert(table.to_string(), window.advanced(now));
    }
    Ok((stored, windows))
}

/// Returns whether a table has a column in which a poller could mark the published rows.
async fn has_mark(sql: &sql::Session, table: &TableName) -> Result<bool, PostgresError> {
    let columns = table_shape(sql, table).await?.map(|shape| shape.columns).unwrap_or_default();
    Ok(columns.iter().any(|column| is_mark_name(&column.name) || column.name.to_lowercase().contains("status")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(counts: &[(i64, i64)]) -> bool {
        let mut window = Window::default();
        for &(inserts, updates) in counts {
            window = window.advanced(Changes { inserts, updates, deletes: 0 });
        }
        window.is_updated
    }

    #[test]
    fn warns_only_while_many_new_rows_are_updated() {
        assert!(after(&[(130, 45)]));
        assert!(after(&[(30, 30)]));
        assert!(!after(&[(30, 1)]));
        assert!(!after(&[(3, 3)]));
        assert!(after(&[(1_000_000, 1), (1_000_020, 21)]));
        assert!(after(&[(30, 30), (35, 30)]));
        assert!(!after(&[(30, 30), (40, 30)]));
    }

    #[test]
    fn reset_of_the_counters_keeps_the_result_until_new_rows_arrive() {
        assert!(after(&[(30, 30), (0, 0)]));
        assert!(!after(&[(30, 30), (0, 0), (10, 0)]));
    }

    #[test]
    fn reads_version_1() {
        let stored = r#"{"public.outbox": {"inserts": 30, "updates": 29, "is_updated": true}}"#;
        let windows: Windows = serde_json::from_str(stored).unwrap();
        assert_eq!(windows["public.outbox"], Window { inserts: 30, updates: 29, is_updated: true });
    }
}
