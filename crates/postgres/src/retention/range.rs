//! A range of transaction IDs in which a relay has published the inserts into one table or partition.
//!
//! For each table and partition, `walpost.coverage_range` stores the ranges of transaction IDs in which the relay has
//! followed it. These events close a range, and the relay begins a new one:
//!
//! - The publication entry, a filter, the ID column, the slot name or the sink type changes.
//! - The checkpoint is repaired or changed by hand. A fill without `--skip-bad` normally keeps the range open.
//! - The partition is attached, or the table moves to another schema and no publication lists it by name.
//! - `ALTER TABLE` rewrites such a table or a partition, for example to change a column's type. The catalog does not
//!   show whether the table was unlogged until then, so the rewritten rows are not proven. Prune before such a
//!   migration.
//!
//! A closed range still proves its rows, except those of its last few seconds, for the same sink type, ID column and
//! filters. The relay logs `rows_unproven` if a new range finds rows that no earlier one proves. A backfill without
//! `where` proves all older rows. With more than 16 tables and partitions, the relay extends only the ranges whose
//! statistics show new rows, so the last minutes can stay unproven.
//!
//! # Old rows that look new
//!
//! An update, a table rewrite or a wraparound of the transaction counter can move an old row's `xmin` into a range. A
//! range therefore lists the event IDs of the rows that were unproven when it began, and those rows stay.
//!
//! There is no complete list if the table had 200,000 or more such rows, reading it took over a second, or a writer's
//! transaction stayed open. A row then also needs a time after the start of the range. Without a time column, the
//! server's statistics must rule out any update or rewrite since then, and the counter must never have wrapped around.
//! The relay begins a range with a complete list as soon as it can.

use tokio_postgres::Row;
use walpost_core::time::Timestamp;

use super::coverage::Period;
use super::leaves::Leaf;
use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::field;
use crate::xid;

/// A row of `walpost.coverage_range`, or one that could be stored there.
#[derive(Debug, Clone)]
pub(super) struct Range {
    /// The ID of the stored row, if it lists unproven rows.
    pub(super) list: Option<i64>,
    /// The ID of the stored row.
    pub(super) id: Option<i64>,
    pub(super) leaf: u32,
    pub(super) created_by: i64,
    pub(super) period_xid: i64,
    pub(super) links: String,
    pub(super) storage: u32,
    pub(super) from_xid: i64,
    pub(super) until_xid: i64,
    pub(super) began_at: Timestamp,
    /// Whether the list has every row that was unproven when the range began.
    pub(super) is_complete: bool,
    pub(super) is_migrated: bool,
}

impl Range {
    pub(super) fn read(row: &Row) -> Result<Self, Error> {
        let id = field(row, "id")?;
        Ok(Self {
            list: field::<bool>(row, "has_list")?.then_some(id),
            id: Some(id),
            leaf: field(row, "leaf")?,
            created_by: field(row, "created_by")?,
            period_xid: field(row, "period_xid")?,
            links: field(row, "links")?,
            storage: field(row, "storage")?,
            from_xid: field(row, "from_xid")?,
            until_xid: field(row, "until_xid")?,
            began_at: field::<ServerTime>(row, "began_at")?.0,
            is_complete: field(row, "is_complete")?,
            is_migrated: field(row, "is_migrated")?,
        })
    }

    /// Returns the range that the period and the catalog prove for a leaf that has no open range among the `stored`
    /// ones.
    pub(super) fn derive(leaf: &Leaf, period: &Period, stored: &[Self]) -> Option<Self> {
        let mut of_period = stored.iter().filter(|range| range.period_xid == period.since_xid).peekable();
        let is_migration = of_period.peek().is_none();
        let is_broken = of_period.any(|range| range.is_of(leaf)) || leaf.may_have_bypassed_since(period.since_xid);
        // A partition that was created in place has received all its rows through the outbox.
        let is_new = leaf.created_xid > period.since_xid;
        if is_broken || !(is_new || is_migration) {
            return None;
        }
        let is_all_published = is_new || period.is_backfilled;
        Some(Self {
            list: None,
            id: None,
            leaf: leaf.id,
            created_by: leaf.created_by,
            period_xid: period.since_xid,
            links: leaf.links.clone(),
            storage: leaf.storage,
            from_xid: if is_all_published { 0 } else { period.since_xid },
            until_xid: 0,
            began_at: period.since,
            is_complete: is_all_published || !period.had_rows,
            is_migrated: !is_new,
        })
    }

    pub(super) fn is_of(&self, leaf: &Leaf) -> bool {
        self.leaf == leaf.id && self.created_by == leaf.created_by
    }

    /// Returns whether the relay has followed the leaf without a break since the range began.
    pub(super) fn is_open(&self, leaf: &Leaf, period: &Period) -> bool {
        let may_be_relogged = self.storage != leaf.storage && leaf.relogged_xid.is_some();
        self.is_of(leaf) && self.period_xid == period.since_xid && self.links == leaf.links && !may_be_relogged
    }

    /// Returns the condition that the row `o` was written within the range, and is not on its list. `id` is the SQL
    /// expression for the event ID.
    pub(super) fn contains(&self, id: &str, is_open: bool) -> String {
        let mut conditions = vec!["true".to_owned()];
        if self.from_xid > 0 {
            conditions.push(format!("{} >= {}", xid::of_row(), self.from_xid));
        }
        if !is_open {
            conditions.push(format!("{} < {}", xid::of_row(), self.until_xid));
        }
        if let Some(list) = self.list {
            // Another process may have replaced the range, and its list must not look empty then.
            let stored = format!("FROM walpost.coverage_range AS stored WHERE stored.id = {list}");
            conditions.push(format!("EXISTS (SELECT {stored})"));
            conditions.push(format!("{} NOT IN (SELECT unnest(stored.unproven_ids) {stored})", hashed(id)));
        }
        conditions.join(" AND ")
    }
}

/// Returns the hash by which a list names an event. A collision only keeps a row.
pub(super) fn hashed(id: &str) -> String {
    format!("hashtextextended({id} COLLATE \"C\", 0)")
}
