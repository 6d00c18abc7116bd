//! Extends, begins and deletes the ranges.
//!
//! A range is open only during the period in which it began. Whatever ends a period therefore closes its ranges, even an
//! older walpost that does not know them.

use std::collections::BTreeSet;

use super::planner::Planner;
use super::{Leaf, Listing, Occasion, OutboxFacts, Period, PlanNotice, Range, Write, leaves_to_inspect};
use crate::table::TableName;
use crate::time::Timestamp;

impl Planner<'_> {
    /// Keeps the ranges of a period that continues.
    pub(super) fn keep_ranges(&mut self, outbox: &OutboxFacts, period: &Period) {
        let changed = leaves_to_inspect(self.records, outbox);
        if self.records.ranges.is_none() || (changed.is_empty() && !self.event.owns_the_slot()) {
            return;
        }
        let stored = self.records.ranges_in_scope(outbox);
        let mut listing = listing_of(outbox);
        let mut extended = Vec::new();
        for leaf in &outbox.leaves {
            let all_open = stored.iter().filter(|range| range.is_open(leaf, period));
            let (placeholders, open): (Vec<&Range>, Vec<&Range>) = all_open.partition(|range| range.is_placeholder());
            if !open.is_empty() {
                if open.iter().all(|range| !range.is_complete) {
                    listing.incomplete.push(leaf.id);
                }
                if self.horizon(period).is_some() && !self.is_dormant(leaf) {
                    extended.extend(open.iter().filter_map(|range| range.id));
                    self.watch_storage(&open, leaf);
                }
                continue;
            }
            let has_changed = changed.iter().any(|other| other.id == leaf.id);
            if has_changed {
                self.write(Write::InsertRange(Range::placeholder(outbox, leaf, period)));
            }
            if has_changed || !placeholders.is_empty() {
                listing.explained.push(leaf.id);
            }
            if leaf.awaits_reconnect {
                continue;
            }
            let derived = Range::derive(outbox, leaf, period, &stored);
            // A list proves the later rows without the help of their time.
            if derived.as_ref().is_none_or(|range| !range.is_complete) {
                listing.unlisted.push(leaf.id);
            }
            if let Some(range) = derived {
                self.write(Write::InsertRange(Range { until_xid: self.horizon(period).unwrap_or(0), ..range }));
            }
        }
        if !extended.is_empty()
            && let Some(until_xid) = self.horizon(period)
        {
            self.extend(extended, until_xid);
        }
        if !listing.unlisted.is_empty() || !listing.incomplete.is_empty() {
            self.plan.listings.push(listing);
        }
    }

    fn horizon(&self, period: &Period) -> Option<i64> {
        match self.event {
            Occasion::Check { horizon, .. } if period.awaits_start.is_none() => horizon,
            _ => None,
        }
    }

    /// Adds the ranges to the write of the previous outbox if it can, so that many outboxes need only one statement.
    fn extend(&mut self, extended: Vec<i64>, horizon: i64) {
        match self.plan.writes.last_mut() {
            Some(Write::ExtendRanges { ids, until_xid }) if *until_xid == horizon => ids.extend(extended),
            _ => self.write(Write::ExtendRanges { ids: extended, until_xid: horizon }),
        }
    }

    fn is_dormant(&self, leaf: &Leaf) -> bool {
        matches!(self.event, Occasion::Check { dormant, .. } if dormant.contains(&leaf.id))
    }

    /// Stores a leaf's storage only if it has changed. A command that alters the publication sets it too, and a check
    /// that began earlier must not undo that.
    fn watch_storage(&mut self, open: &[&Range], leaf: &Leaf) {
        let storage = leaf.watched_storage();
        let ids: Vec<i64> = open.iter().filter(|range| range.storage != storage).filter_map(|range| range.id).collect();
        if !ids.is_empty() {
            self.write(Write::WatchStorage { ids, storage });
        }
    }

    /// Asks for the ranges of a period that the plan begins.
    pub(super) fn list_all_leaves(&mut self, outbox: &OutboxFacts) {
        let mut listing = Listing { is_new_period: true, ..listing_of(outbox) };
        let former = self.records.period(&outbox.table);
        let is_judged = former
            .is_some_and(|period| self.event.continues(period.awaits_start) && self.has_same_settings(outbox, period));
        for leaf in outbox.leaves.iter().filter(|leaf| !leaf.awaits_reconnect) {
            listing.unlisted.push(leaf.id);
            let has_range = self.records.ranges_of(outbox.relation).any(|range| range.is_of(leaf));
            let is_newly_attached = leaf.attached_xid.is_some() && !has_range;
            if !is_newly_attached && (is_judged || self.gaps.contains_key(&outbox.table)) {
                listing.explained.push(leaf.id);
            }
        }
        self.plan.listings.push(listing);
    }

    /// Records that a backfill has published all rows of each leaf that the relay has followed since it started.
    pub(super) fn prove_backfill(&mut self, table: &TableName, started_at: Timestamp) {
        let Some((outbox, period)) = self.configured(table).zip(self.records.period(table)) else { return };
        if !self.is_valid(outbox, period) || period.since > started_at {
            return;
        }
        let mut ids = Vec::new();
        for range in self.records.ranges_in_scope(outbox) {
            let is_open = outbox.leaves.iter().any(|leaf| range.is_open(leaf, period));
            if is_open && !range.is_placeholder() && range.began_at <= started_at {
                ids.extend(range.id);
            }
        }
        self.write(Write::BackfillPeriod(table.clone()));
        if !ids.is_empty() {
            self.write(Write::BackfillRanges(ids));
        }
    }

    /// Returns whether a partition that may hold rows of a gap was dropped or detached. A prune deletes the ranges of the
    /// partitions that it drops.
    pub(super) fn has_lost_leaf(&self, outbox: &OutboxFacts, has_new_gap: bool) -> bool {
        let period_xid = self.records.period(&outbox.table).map(|period| period.since_xid);
        for range in self.records.ranges_of(outbox.relation).filter(|range| range.scope == outbox.scope) {
            let has_only_proven_rows =
                Some(range.period_xid) == period_xid && range.from_xid == 0 && range.is_complete && !range.has_list();
            if self.catalog.other_leaves.contains_key(&range.leaf) && (has_new_gap || !has_only_proven_rows) {
                return true;
            }
        }
        false
    }

    /// Deletes the ranges of dropped tables, and of the partitions that have left their outbox.
    ///
    /// An outbox that is no longer configured keeps its ranges, so that they reveal its missed rows if it returns.
    pub(super) fn forget_former_leaves(&mut self) {
        let mut ids = Vec::new();
        let mut detached = BTreeSet::new();
        for range in self.records.ranges.iter().flatten() {
            let Some(name) = self.catalog.other_leaves.get(&range.leaf) else { continue };
            let is_configured = self.catalog.outboxes.iter().any(|outbox| outbox.relation == Some(range.outbox));
            if is_configured || name.is_none() {
                ids.extend(range.id);
                detached.extend(name.clone());
            }
        }
        if !ids.is_empty() {
            self.write(Write::DeleteRanges(ids));
        }
        self.plan.notices.extend(detached.into_iter().map(PlanNotice::Detached));
    }
}

fn listing_of(outbox: &OutboxFacts) -> Listing {
    Listing {
        table: outbox.table.clone(),
        is_new_period: false,
        unlisted: Vec::new(),
        incomplete: Vec::new(),
        explained: Vec::new(),
    }
}
