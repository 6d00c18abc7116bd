//! Answers whether rows may have been updated or deleted.
//!
//! PostgreSQL only counts a table's changes, and records neither their rows nor their columns. The counters prove
//! something only for a period in which the relay has seen that they were not reset.

use std::ops::Range;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::fill::Deleted;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::rows::Changed;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history::deletes;
use walpost_postgres::own_records::statistics::{self, Statistics};

use super::tables;
use crate::config::Settings;
use crate::operations::rows::coverage;

/// How often to check whether a transaction is still open.
const OPEN_INTERVAL: Duration = Duration::from_millis(500);

/// An outbox's counters, and the period that they cover.
#[derive(Debug, Clone)]
pub(crate) struct Changes {
    table: repair::Outbox,
    statistics: Statistics,
}

impl Changes {
    pub(crate) async fn read(sql: &sql::Session, settings: &Settings, name: &TableName) -> Result<Self, PostgresError> {
        let table = repair::outbox(sql, name).await?;
        let table = table.ok_or(PostgresError::Unexpected { what: "the outbox table", value: "none".to_owned() })?;
        Ok(Self { table, statistics: Statistics::read(sql, settings.name()).await? })
    }

    /// Returns the OID of the table.
    pub(crate) fn relation(&self) -> u32 {
        self.table.id
    }

    /// Returns the inserts since the last reset, including those that were rolled back.
    pub(crate) fn inserts(&self) -> i64 {
        self.table.changes.inserts
    }

    /// Like [`inserts`](Self::inserts), for the deletes.
    pub(crate) fn deletes(&self) -> i64 {
        self.table.changes.deletes
    }

    /// Answers for the rows that this transaction or a later one wrote.
    pub(crate) fn updated(&self, oldest_xid: i64) -> Changed {
        // An update that moves a row to another partition counts as a delete.
        let may_have_moved = self.table.is_partitioned && self.table.changes.deletes > 0;
        match oldest_xid >= self.unchanged_since() {
            true if !may_have_moved => Changed::No,
            false if self.table.changes.updates > 0 => Changed::Yes,
            _ => Changed::Unknown,
        }
    }

    /// Returns whether the application is known to update rows, even if a failover has reset the counters.
    pub(crate) fn has_seen_updates(&self) -> bool {
        self.statistics.has_seen_updates(&self.table)
    }

    /// Answers for the time since this transaction. The counters miss a `TRUNCATE` and a dropped partition.
    pub(crate) async fn deleted(
        &self,
        sql: &sql::Session,
        name: &TableName,
        since_xid: i64,
    ) -> Result<Deleted, PostgresError> {
        let deletes = self.table.changes.deletes;
        if deletes == 0 {
            return Ok(if self.statistics.cover(since_xid) { Deleted::No } else { Deleted::Unknown });
        }
        let is_pruned = RelayTable::History.is_usable(sql).await? && self.unexplained_deletes(sql, name).await? == 0;
        Ok(if is_pruned { Deleted::Pruned } else { Deleted::Unexplained })
    }

    /// Counts the deletes that no prune and no acknowledgement accounts for.
    pub(crate) async fn unexplained_deletes(&self, sql: &sql::Session, name: &TableName) -> Result<u64, PostgresError> {
        let name = name.to_string();
        let unexplained =
            self.deletes() - deletes::explained_deletes(sql, &name, self.table.id, self.deletes()).await?;
        Ok(u64::try_from(unexplained).unwrap_or(0))
    }

    /// Returns the transaction since which no row was updated.
    pub(crate) fn unchanged_since(&self) -> i64 {
        self.statistics.unchanged_since(&self.table)
    }

    /// Returns the transactions that may have made an excluded row pass the filter.
    pub(crate) fn suspects(&self) -> Range<i64> {
        self.statistics.suspects(&self.table)
    }
}

/// Counts the recorded deletes that have left a table's counter, because a partition was dropped without a record.
pub(crate) async fn vanished_deletes(sql: &sql::Session, name: &TableName) -> Result<i64, PostgresError> {
    if surplus_of_history(sql, name).await? == 0 {
        return Ok(0);
    }
    // The counter may still lack the previous prune.
    sleep(statistics::delay(sql).await?).await;
    surplus_of_history(sql, name).await
}

async fn surplus_of_history(sql: &sql::Session, name: &TableName) -> Result<i64, PostgresError> {
    let Some(table) = repair::outbox(sql, name).await? else { return Ok(0) };
    if !table.is_partitioned || !RelayTable::History.is_usable(sql).await? {
        return Ok(0);
    }
    let deletes = table.changes.deletes;
    let explained = deletes::explained_deletes(sql, &name.to_string(), table.id, deletes).await?;
    Ok((explained - deletes).max(0))
}

/// Notes a reset or an update, so that the counters prove the rows that are written from now on.
pub(crate) async fn observe(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let names: Vec<&TableName> = settings.outboxes().iter().map(|outbox| &outbox.table).collect();
    let tables = repair::outboxes(sql, &names).await?;
    Statistics::read(sql, settings.name()).await?.store(sql, settings.name(), &tables).await
}

/// Waits until the counters include the transactions that have ended, if a prune relies on them. That takes as long as
/// any transaction that is open now.
pub(crate) async fn await_counters(
    sql: &sql::Session,
    settings: &Settings,
    mut on_wait: impl FnMut(),
) -> Result<(), PostgresError> {
    if !filtered_tables(sql, settings).await?.is_empty() {
        let open = statistics::open_transactions(sql).await?;
        sleep(OPEN_INTERVAL).await;
        while !open.is_disjoint(&statistics::open_transactions(sql).await?) {
            on_wait();
            sleep(OPEN_INTERVAL).await;
        }
        sleep(statistics::delay(sql).await?).await;
    }
    observe(sql, settings).await
}

/// Warns about each filtered outbox with updates. The relay filters a row as it was inserted, but a table read sees its
/// current values.
pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    for name in filtered_tables(sql, settings).await? {
        if repair::outbox(sql, name).await?.is_none_or(|table| table.changes.updates == 0) {
            continue;
        }
        let message = "the table has a filter and updated rows. An update can make an excluded row pass the filter, so \
                       the rows from before the last update are not proven: a prune keeps them, and a replay skips \
                       them";
        let remedy = Hint::new("insert a new row instead of updating one. To find unpublished rows, run: ")
            .walpost("reconcile --since 7d");
        findings.push(Finding::warning(codes::FILTERED_TABLE_UPDATED, Subject::outbox(name), message, remedy));
    }
    Ok(findings)
}

async fn filtered_tables<'a>(sql: &sql::Session, settings: &'a Settings) -> Result<Vec<&'a TableName>, PostgresError> {
    let publications = coverage::publications(sql, settings).await?;
    let filtered = settings.outboxes().iter().filter(|outbox| tables::row_filter(outbox, &publications).is_some());
    Ok(filtered.map(|outbox| &outbox.table).collect())
}
