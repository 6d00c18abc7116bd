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
//! A new range begins after those rows where it can, so that only a row that looks new needs the list.
//!
//! There is no complete list if the table had 200,000 or more such rows, reading it took over a second, or a writer's
//! transaction stayed open. A row then also needs a time after the start of the range. Without a time column, the
//! server's statistics must rule out any update or rewrite since then, and the counter must never have wrapped around.
//! The relay begins a range with a complete list as soon as it can.

use super::{Leaf, OutboxFacts, Period};
use crate::time::Timestamp;

/// The scope of a range whose transaction IDs are not this server's.
pub const ANOTHER_SERVER: &str = "another server";

/// The start of a range that proves no row.
const NEVER: i64 = i64::MAX;

/// A row of `walpost.coverage_range`, or one that could be stored there.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the migration documents the columns")]
pub struct Range {
    pub id: Option<i64>,
    pub outbox: u32,
    pub scope: String,
    pub leaf: u32,
    pub created_by: i64,
    pub period_xid: i64,
    pub links: String,
    pub storage: u32,
    pub from_xid: i64,
    pub until_xid: i64,
    pub began_at: Timestamp,
    /// About how large its list of unproven rows is. It is 0 only if the list is empty.
    pub list_bytes: i32,
    pub is_complete: bool,
    pub is_migrated: bool,
}

impl Range {
    /// Returns an open range that proves no row. It records that a leaf's change was judged, until the leaf is listed.
    #[must_use]
    pub fn placeholder(outbox: &OutboxFacts, leaf: &Leaf, period: &Period) -> Self {
        Self {
            id: None,
            outbox: outbox.relation.unwrap_or(0),
            scope: outbox.scope.clone(),
            leaf: leaf.id,
            created_by: leaf.created_by,
            period_xid: period.since_xid,
            links: leaf.links.clone(),
            storage: leaf.watched_storage(),
            from_xid: NEVER,
            until_xid: 0,
            began_at: period.since,
            list_bytes: 0,
            is_complete: true,
            is_migrated: false,
        }
    }

    /// Returns whether it lists any unproven row.
    #[must_use]
    pub fn has_list(&self) -> bool {
        self.list_bytes > 0
    }

    pub(super) fn is_placeholder(&self) -> bool {
        self.from_xid == NEVER
    }

    /// Returns the range that the period and the catalog prove for a leaf that has no open range among the `stored`
    /// ones.
    #[must_use]
    pub fn derive(outbox: &OutboxFacts, leaf: &Leaf, period: &Period, stored: &[Self]) -> Option<Self> {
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
            from_xid: if is_all_published { 0 } else { period.since_xid },
            is_complete: is_all_published || !period.had_rows,
            is_migrated: !is_new,
            ..Self::placeholder(outbox, leaf, period)
        })
    }

    /// Returns whether it belongs to this leaf.
    #[must_use]
    pub fn is_of(&self, leaf: &Leaf) -> bool {
        self.leaf == leaf.id && self.created_by == leaf.created_by
    }

    /// Returns whether the relay has followed the leaf without a break since the range began.
    #[must_use]
    pub fn is_open(&self, leaf: &Leaf, period: &Period) -> bool {
        self.is_of(leaf) && self.period_xid == period.since_xid && self.links == leaf.links && !self.shows_rewrite(leaf)
    }

    /// Returns whether the leaf was rewritten, and could have been unlogged before that.
    pub(super) fn shows_rewrite(&self, leaf: &Leaf) -> bool {
        let has_same_storage = self.storage == leaf.storage || self.storage == leaf.watched_storage();
        !has_same_storage && leaf.rewritten_xid.is_some()
    }
}
