//! Finds the changes of an outbox that could hide a gap.
//!
//! The catalog shows only the current state, but its rewritten rows reveal past changes. A table that left a publication
//! and returned has a new membership, and an altered publication has a new `xmin`. Only the last change leaves a trace,
//! so a harmless one can hide an earlier one that skipped rows. A harmless cause therefore counts only if a running relay
//! has seen the old state a few seconds before.
//!
//! # How a change is reported
//!
//! For each change, the first case that fits decides. The worst result counts, and no change closes an open gap.
//!
//! - **No finding.** It cannot hide a gap: a rename, `VACUUM FULL`, or any rewrite of a plain table that a publication
//!   lists by name.
//! - **No finding.** The table has never had a row: its files are empty, and the statistics have counted no insert.
//! - **No finding.** `init --alter-publication` made it, or the SQL of `config sql` in the transaction that replaced
//!   the table.
//! - **No finding.** One transaction renamed the table, gave a published table its name, and left the old one
//!   published. With a savepoint, this needs `track_commit_timestamp`.
//! - **No finding.** The file names another publication that is older than the slot's backlog, and the former one is
//!   unchanged.
//! - **`outbox_rows_maybe_skipped`.** The same, but the new publication may be newer than a part of the backlog, and a
//!   relay runs or has passed it.
//! - **`outbox_rows_skipped`.** The relay or a command found the table outside the stream. Or the file of a fill or an
//!   instance lacked it, unless that instance deferred its rows.
//! - **`outbox_rows_skipped`.** The table, its membership or its publication was replaced. The exception is a new row
//!   filter or column list that a running relay sees.
//! - **No finding.** A running relay sees a new owner or other options of the publication, or a rewrite that changed a
//!   column.
//! - **`outbox_rows_maybe_skipped`.** Anything else that could hide a gap: the same while the relay was stopped,
//!   options set to their present values, any other rewrite, a reattached partition, or a move out of a published
//!   schema and back.
//!
//! When walpost takes over a slot that it did not create, it has no earlier check. It then reports
//! `outbox_rows_maybe_skipped` if the publication, the table's membership, a move or a rewrite may be newer than the
//! slot's position. It compares them with the slot's `catalog_xmin`, which lags behind that position until the reader
//! has confirmed a later snapshot of the running transactions. The server logs one every 15 seconds.
//!
//! That comparison does not apply to a table that had no row before its membership.
//!
//! A row could be in a gap if it is unproven, and its transaction is not older than the last check before the gap. A
//! rewrite makes that true for every row of the table or partition. A command that closes a gap keeps nine bytes of
//! memory for each such row.

use super::adoption::change_in_backlog;
use super::{
    Bypass, CatalogFacts, Certainty, Change, FormerTable, Leaf, OutboxFacts, Period, PublicationEntry, Range, Records,
};

/// A change that could hide a gap.
#[derive(Debug, Clone, Copy)]
pub(super) struct Evidence {
    pub(super) change: Change,
    /// Whether a new owner, option, row filter or column definition is enough to explain the trace.
    has_harmless_cause: bool,
}

/// What a change means, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assessment {
    /// It has a harmless cause, and happened between two checks of a running relay.
    Harmless,
    /// It opens a gap.
    Gap(Certainty),
}

impl Evidence {
    fn unexplained(change: Change) -> Self {
        Self { change, has_harmless_cause: false }
    }

    pub(super) fn assess(self, is_watched: bool) -> Assessment {
        if is_watched && self.has_harmless_cause {
            Assessment::Harmless
        } else {
            Assessment::Gap(self.change.certainty())
        }
    }
}

/// Returns the evidence with the worst result.
pub(super) fn worst(all: impl IntoIterator<Item = Evidence>, is_watched: bool) -> Option<Evidence> {
    all.into_iter().max_by_key(|evidence| evidence.assess(is_watched))
}

/// Returns whether the plan depends on an outbox's [`Details`](super::Details) and on the checkpoint.
#[must_use]
pub fn needs_details(records: &Records, catalog: &CatalogFacts, outbox: &OutboxFacts) -> bool {
    let stored = records.entries_of(outbox);
    let has_changed = !stored.is_empty() && (stored != outbox.entries || outbox.bypass.is_some());
    let is_adopted = outbox.was_unlisted || change_in_backlog(records, catalog, outbox).is_some();
    has_changed || is_adopted || !in_period(records, outbox).is_empty()
}

/// Returns the leaves that were rewritten or attached again, and whose change has not been assessed yet.
#[must_use]
pub fn leaves_to_inspect<'a>(records: &Records, outbox: &'a OutboxFacts) -> Vec<&'a Leaf> {
    let Some(period) = records.period(&outbox.table) else { return Vec::new() };
    outbox.leaves.iter().filter(|leaf| change_of_leaf(records, period, leaf).is_some()).collect()
}

/// Returns whether no row can have been written under the outbox's name.
pub(super) fn never_had_rows(records: &Records, outbox: &OutboxFacts) -> bool {
    // Until the first event, dropping the table and creating an empty one is only a part of the setup.
    let had_no_other_table = match outbox.details.former_table {
        None => true,
        Some(former) => former == FormerTable::Dropped && records.is_unused,
    };
    outbox.details.never_had_rows && had_no_other_table
}

/// Compares an outbox with its stored entries.
pub(super) fn in_entries(
    records: &Records,
    catalog: &CatalogFacts,
    outbox: &OutboxFacts,
    is_watched: bool,
) -> Option<Evidence> {
    let stored = records.entries_of(outbox);
    if stored.is_empty() {
        return None;
    }
    if !outbox.is_streamed() {
        return absence(catalog, outbox, stored).map(Evidence::unexplained);
    }
    // A row is in the stream if any publication has it, so the mildest change counts, and one unbroken pair is enough.
    let comparison = Comparison { records, catalog, outbox, is_watched };
    let mut changes = Vec::new();
    for then in stored {
        for now in &outbox.entries {
            match comparison.of(then, now) {
                Succession::Unbroken => return None,
                Succession::Changed(evidence) => changes.push(evidence),
            }
        }
    }
    changes.into_iter().min_by_key(|evidence| evidence.assess(is_watched))
}

/// Returns why rows miss the stream now. A table that has only lost its name is still streamed.
fn absence(catalog: &CatalogFacts, outbox: &OutboxFacts, stored: &[PublicationEntry]) -> Option<Change> {
    match outbox.bypass {
        Some(Bypass::Unstreamed) => return Some(Change::Bypassed),
        Some(Bypass::Diverted) => return Some(Change::Diverted),
        None => {}
    }
    // A file with a wrong publication name says nothing about the relay's stream.
    let mut names = stored.iter().filter_map(PublicationEntry::publication_name);
    if !names.all(|name| catalog.publications.contains(&name)) {
        return None;
    }
    let has_left = outbox.is_outside_the_stream() || outbox.details.former_table == Some(FormerTable::Unpublished);
    has_left.then_some(Change::Unpublished)
}

/// How a current entry follows a stored one.
enum Succession {
    /// Every row was in the stream through one of the two, so no event was lost.
    Unbroken,
    /// Rows may have missed the stream in between.
    Changed(Evidence),
}

/// The facts that decide whether an outbox has lost rows between a stored entry and a current one.
struct Comparison<'a> {
    records: &'a Records,
    catalog: &'a CatalogFacts,
    outbox: &'a OutboxFacts,
    is_watched: bool,
}

impl Comparison<'_> {
    fn of(&self, then: &PublicationEntry, now: &PublicationEntry) -> Succession {
        if then.publication != now.publication {
            return self.of_switch(then, now);
        }
        match worst(differences(then, now, self.outbox), self.is_watched) {
            Some(evidence) => Succession::Changed(evidence),
            None => Succession::Unbroken,
        }
    }

    /// When another publication takes over, no row is lost if the former entry has lasted until now, and the new one
    /// applies to the whole backlog.
    fn of_switch(&self, then: &PublicationEntry, now: &PublicationEntry) -> Succession {
        let changed = |change| Succession::Changed(Evidence::unexplained(change));
        let has_lasted = self.outbox.details.entries_of_former_publications.contains(then);
        let has_same_rows = then.relation == now.relation && then.restriction == now.restriction;
        if !has_lasted || !has_same_rows {
            return changed(Change::PublicationReplaced);
        }
        let Some(backlog) = &self.catalog.backlog else { return changed(Change::PublicationReplaced) };
        let applies_to_whole_backlog = backlog.change_since(now, backlog.xid).is_none();
        if applies_to_whole_backlog {
            return Succession::Unbroken;
        }
        // Once the relay has passed the new entry, only a transaction that was open at that time can have older rows.
        let is_passed = self.records.horizon.is_some_and(|horizon| backlog.change_since(now, horizon).is_none());
        changed(if is_passed || self.is_watched { Change::NewerThanBacklog } else { Change::PublicationReplaced })
    }
}

/// Compares two entries of the same publication.
fn differences(then: &PublicationEntry, now: &PublicationEntry, outbox: &OutboxFacts) -> Vec<Evidence> {
    let mut found = Vec::new();
    if then.writer != now.writer || then.settings != now.settings {
        found.push(Evidence { change: Change::PublicationAltered, has_harmless_cause: then.settings != now.settings });
    }
    let has_same_restriction = then.restriction == now.restriction;
    // Two tables have the same members if the publication has their whole schema, or all tables.
    let has_same_members = then.members == now.members;
    if then.relation != now.relation {
        let is_atomic = has_same_members || outbox.details.former_table == Some(FormerTable::SwappedAtomically);
        if !(is_atomic && has_same_restriction) {
            found.push(Evidence::unexplained(Change::TableReplaced));
        }
    } else if !has_same_members && !then.members.iter().any(|member| now.members.contains(member)) {
        // SET TABLE replaces the membership to change its row filter or its column list.
        found.push(Evidence { change: Change::MembershipReplaced, has_harmless_cause: !has_same_restriction });
    }
    found
}

/// Compares an outbox with its period and its ranges. A new period erases this evidence.
pub(super) fn in_period(records: &Records, outbox: &OutboxFacts) -> Vec<Evidence> {
    let mut found = Vec::new();
    let Some(period) = records.period(&outbox.table) else { return found };
    let is_in_any_schema = outbox.entries.iter().any(|entry| entry.members.is_empty());
    if outbox.has_moved_in(period) && !is_in_any_schema {
        found.push(Evidence::unexplained(Change::Moved));
    }
    let details = &outbox.details;
    for leaf in outbox.leaves.iter().filter(|leaf| !details.unused_leaves.contains(&leaf.id)) {
        if let Some(change) = change_of_leaf(records, period, leaf) {
            let has_harmless_cause =
                change == Change::Rewritten && details.leaves_with_changed_column.contains(&leaf.id);
            found.push(Evidence { change, has_harmless_cause });
        }
    }
    found
}

fn change_of_leaf(records: &Records, period: &Period, leaf: &Leaf) -> Option<Change> {
    if leaf.rewritten_xid.is_none() && leaf.attached_xid.is_none() {
        return None;
    }
    let all = records.ranges.as_ref()?;
    let ranges: Vec<&Range> =
        all.iter().filter(|range| range.is_of(leaf) && range.period_xid == period.since_xid).collect();
    if ranges.iter().any(|range| range.is_open(leaf, period)) {
        return None;
    }
    if ranges.is_empty() {
        return leaf.may_have_been_unlogged_since(period.since_xid).then_some(Change::Rewritten);
    }
    if ranges.iter().all(|range| range.links != leaf.links) {
        return Some(Change::Reattached);
    }
    Some(Change::Rewritten)
}
