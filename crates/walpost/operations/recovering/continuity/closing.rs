//! Gathers what a replay, a fill, a backfill or a reconciliation has done for the open gaps. The plan then decides which of
//! them are closed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use walpost_core::continuity::{Gap, Occasion, OpenGap, PlanNotice, Reading};
use walpost_core::fill::Deleted;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::{long_reads, sql};
use walpost_postgres::continuity::{GapRows, await_writers, may_be_truncated};
use walpost_postgres::json_fields::ColumnPath;
use walpost_postgres::own_records::statistics;
use walpost_postgres::retention::leaves::leaves;
use walpost_postgres::retention::proof::Proof;
use walpost_postgres::snapshot::Table;
use walpost_postgres::snapshot::fill_scan::FillTable;

use super::checklist::{Checklist, hash_of};
use super::{Continuity, apply, is_watched};
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::rows::changes::{Changes, vanished_deletes};
use crate::operations::rows::{coverage, tables};

/// How long a command waits for the transactions that may have written during a gap.
const WRITERS_LIMIT: Duration = Duration::from_secs(10);

/// The gaps that a command may close, as they were before it read any row.
#[derive(Debug, Default)]
pub(crate) struct Closing {
    gaps: Vec<GapInTables>,
    had_open_writer: bool,
    /// When the statistics include the deletes from before the read.
    statistics_at: Option<Instant>,
}

/// A gap and its tables. Only a pattern has several.
#[derive(Debug)]
struct GapInTables {
    open: OpenGap,
    read_at: Timestamp,
    tables: Vec<TableWithGap>,
}

#[derive(Debug)]
struct TableWithGap {
    table: Table,
    id_path: ColumnPath,
    rows: GapRows,
}

impl Closing {
    /// Finds the gaps of the wanted outboxes. `expanded` has the tables of their patterns.
    pub(crate) async fn begin(
        sql: &sql::Session,
        configured: &Settings,
        expanded: &Settings,
        is_wanted: impl Fn(&TableName) -> bool,
    ) -> Result<Self, SetupError> {
        let mut closing = Self::default();
        if configured.is_polling() {
            return Ok(closing);
        }
        let event = Occasion::Inspection { is_watched: is_watched(sql, configured).await? };
        let planned = Continuity::new(sql, configured).preview(event).await?;
        for open in planned.plan.gaps.iter().filter(|open| is_wanted(&open.table)) {
            let Some(facts) = planned.catalog.outboxes.iter().find(|facts| facts.table == open.table) else { continue };
            let publications = coverage::publications(sql, expanded).await?;
            let mut found = Vec::new();
            for outbox in tables_of(open, configured, expanded) {
                let readable = tables::open(sql, expanded, outbox, &publications, None).await?;
                let id_path = tables::id_path(outbox);
                let zone = readable.zone.as_deref();
                let proof = Proof::of(sql, &planned.stored.records, facts, &readable.table, &id_path, zone).await?;
                let rows = GapRows::new(readable.table.clone(), &open.gap, &proof);
                found.push(TableWithGap { table: readable.table, id_path, rows });
            }
            closing.gaps.push(GapInTables { open: open.clone(), read_at: planned.catalog.read_at.time, tables: found });
        }
        Ok(closing)
    }

    /// Returns the start of the earliest gap, if there is a gap.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        self.gaps.iter().map(|gap| gap.open.gap.since).min()
    }

    /// Returns the rows of a table that could be in its gap, if it has one.
    pub(crate) fn rows_of(&self, table: &TableName) -> Option<&GapRows> {
        self.tables().find(|found| found.table.name == *table).map(|found| &found.rows)
    }

    fn tables(&self) -> impl Iterator<Item = &TableWithGap> {
        self.gaps.iter().flat_map(|gap| &gap.tables)
    }

    /// Reads the IDs of all those rows, once their transactions have ended.
    pub(crate) async fn checklist(&mut self, sql: &sql::Session) -> Result<Checklist, PostgresError> {
        let mut checklist = Checklist::default();
        if self.gaps.is_empty() {
            return Ok(checklist);
        }
        let names: Vec<TableName> = self.tables().map(|found| found.table.name.clone()).collect();
        self.had_open_writer = !await_writers(sql, &names, WRITERS_LIMIT).await?;
        long_reads::mark(sql).await?;
        for TableWithGap { table, id_path, rows } in self.tables() {
            let mut hashes = Vec::new();
            rows.visit_ids(sql, id_path, |id| hashes.push(hash_of(id))).await?;
            checklist.add(table.name.clone(), hashes);
        }
        long_reads::unmark(sql).await?;
        self.statistics_at = Some(Instant::now() + statistics::delay(sql).await?);
        Ok(checklist)
    }

    /// Counts the rows that a fill of these tables leaves out.
    pub(crate) async fn outside_fill(
        &self,
        sql: &sql::Session,
        filled: &[FillTable],
    ) -> Result<BTreeMap<TableName, u64>, PostgresError> {
        let mut remaining = BTreeMap::new();
        for TableWithGap { table, rows, .. } in self.tables() {
            let fill = filled.iter().find(|fill| fill.table.name == table.name);
            long_reads::mark(sql).await?;
            remaining.insert(table.name.clone(), rows.count_outside(sql, fill).await?);
            long_reads::unmark(sql).await?;
        }
        Ok(remaining)
    }

    /// Says that the read began at this earlier time, when a gap that was noticed later may not have ended.
    pub(crate) fn began_at(&mut self, time: Timestamp) {
        for GapInTables { open, read_at, .. } in &mut self.gaps {
            *read_at = time.min(*read_at);
            open.is_ongoing |= open.gap.details.noticed_at > time.postgres_micros();
        }
    }

    /// Closes the gaps that can be closed. `remaining` has the rows that were neither sent nor verified.
    pub(crate) async fn finish(
        self,
        sql: &sql::Session,
        configured: &Settings,
        remaining: &BTreeMap<TableName, u64>,
    ) -> Result<Vec<PlanNotice>, PostgresError> {
        let mut readings = Vec::new();
        for GapInTables { open, read_at, tables } in self.gaps {
            let remaining_rows = tables.iter().filter_map(|found| remaining.get(&found.table.name)).sum();
            if let Some(statistics_at) = self.statistics_at.filter(|_| remaining_rows == 0) {
                sleep_until(statistics_at).await;
            }
            let mut shows_removal = false;
            for found in &tables {
                shows_removal = shows_removal || was_emptied(sql, &found.table, &open.gap).await?;
                shows_removal = shows_removal || has_new_deletes(sql, configured, &found.table.name, &open.gap).await?;
            }
            readings.push(Reading {
                before: open,
                began_at: read_at,
                had_open_writer: self.had_open_writer,
                remaining_rows,
                shows_removal,
            });
        }
        if readings.is_empty() {
            return Ok(Vec::new());
        }
        let event = Occasion::Delivery { readings: &readings, is_watched: is_watched(sql, configured).await? };
        Ok(apply(sql, configured, event).await?.plan.notices)
    }
}

fn tables_of<'a>(open: &OpenGap, configured: &Settings, expanded: &'a Settings) -> Vec<&'a Outbox> {
    let mut tables = Vec::new();
    for outbox in expanded.outboxes().iter() {
        let section = configured.pattern_of(&outbox.table).unwrap_or(outbox);
        if section.table == open.table {
            tables.push(outbox);
        }
    }
    tables
}

/// Returns whether the statistics show deletes since the start of the gap, and walpost's own do not account for them.
pub(crate) async fn has_new_deletes(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
    gap: &Gap,
) -> Result<bool, PostgresError> {
    let changes = Changes::read(sql, settings, table).await?;
    if changes.deletes() == gap.details.deletes {
        return Ok(false);
    }
    if changes.deleted(sql, table, gap.details.kept_xid).await? == Deleted::Unexplained {
        return Ok(true);
    }
    // Another program has dropped a pruned partition, so the recorded prunes could cover any of the remaining deletes.
    Ok(changes.deletes() > 0 && vanished_deletes(sql, table).await? > 0)
}

async fn was_emptied(sql: &sql::Session, table: &Table, gap: &Gap) -> Result<bool, PostgresError> {
    for leaf in leaves(sql, &table.name).await? {
        if may_be_truncated(sql, table, &leaf, gap.details.kept_xid).await? {
            return Ok(true);
        }
    }
    Ok(false)
}
