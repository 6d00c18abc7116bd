//! Judges an outbox before the relay has records of it. There is no stored state to compare the catalog with then.
//!
//! Rows can have missed the stream in two ways:
//!
//! - The relay has streamed with a file that lacked the outbox, and has skipped its rows. A migration applies this rule
//!   in its own SQL, when it records the outbox.
//! - Another program has read the slot, and its [backlog](super::backlog) is older than the outbox's entries.

use super::gap::EARLIEST;
use super::planner::Planner;
use super::{Backlog, CatalogFacts, Change, LateEntry, Occasion, OutboxFacts, PlanNotice, Records, ServerPoint, Write};

/// Returns the change by which the slot's backlog may lack rows of an outbox, as far as no record can show it.
pub(super) fn change_in_backlog(records: &Records, catalog: &CatalogFacts, outbox: &OutboxFacts) -> Option<Change> {
    let backlog = catalog.backlog.as_ref().filter(|_| outbox.is_streamed())?;
    let has_entries = !records.entries_of(outbox).is_empty();
    if !has_entries && has_unexplained_late_entry(records, backlog, outbox) {
        return Some(Change::NewerThanBacklog);
    }
    if has_entries && !awaits_first_period(records, catalog, outbox) {
        return None;
    }
    change_of_table(outbox, backlog.xid)
}

/// Returns whether the relay will keep a period for the outbox, and has never begun one. A command can store an outbox's
/// entries, but only a period reveals a later move or rewrite.
pub(super) fn awaits_first_period(records: &Records, catalog: &CatalogFacts, outbox: &OutboxFacts) -> bool {
    let keeps_periods = records.periods.is_some() && catalog.has_checkpoint_store && !outbox.is_pattern;
    keeps_periods && records.period(&outbox.table).is_none() && records.ranges_of(outbox.relation).next().is_none()
}

/// Returns the change of the table itself, in this transaction or a later one, that could hide a gap.
pub(super) fn change_of_table(outbox: &OutboxFacts, xid: i64) -> Option<Change> {
    let is_in_any_schema = outbox.entries.iter().any(|entry| entry.members.is_empty());
    if outbox.moved_xid >= Some(xid) && !is_in_any_schema {
        return Some(Change::Moved);
    }
    outbox.leaves.iter().any(|leaf| leaf.may_have_been_unlogged_since(xid)).then_some(Change::Rewritten)
}

fn has_unexplained_late_entry(records: &Records, backlog: &Backlog, outbox: &OutboxFacts) -> bool {
    // The record of a table that setup has added shows whether it had rows then. Another program's backlog can also have
    // rows that were deleted since.
    if records.was_added(&outbox.table) && records.has_entries() {
        return outbox.entries.iter().all(|entry| backlog.is_altered_since(entry, backlog.xid));
    }
    backlog.late_entry(outbox).is_some()
}

impl Planner<'_> {
    /// Records an outbox that the file of the last instance lacked, and opens a gap if it may have had rows.
    pub(super) fn record_addition(&mut self, outbox: &OutboxFacts) {
        let table = &outbox.table;
        if !outbox.was_unlisted || !outbox.is_streamed() || self.records.outbox(table).is_some() {
            return;
        }
        let takes_the_slot = self.event.owns_the_slot() || matches!(self.event, Occasion::Takeover);
        // The last instance's profile can outlast its slot.
        if !takes_the_slot && self.catalog.backlog.is_none() {
            return;
        }
        let has_skipped_rows = !outbox.details.never_had_rows && !self.is_renamed(outbox);
        if takes_the_slot || has_skipped_rows {
            self.write(Write::AddRecord(table.clone()));
        }
        if has_skipped_rows {
            let xid = self.records.checked_xid(outbox.relation).unwrap_or(0);
            self.open_gap(table, Change::Unlisted, ServerPoint { time: EARLIEST, xid });
            self.plan.notices.push(PlanNotice::Adopted { table: table.clone(), change: Change::Unlisted });
        }
    }

    /// Returns whether the relay has followed the outbox's table under another name. It knows the table by its OID.
    fn is_renamed(&self, outbox: &OutboxFacts) -> bool {
        let own_name = outbox.table.to_string();
        let mut stored = self.records.entries.iter().flatten();
        stored.any(|(name, entries)| *name != own_name && outbox.is_table_of(entries))
    }

    /// Opens a gap if the slot's backlog may lack rows of an outbox, together with the outbox's first entries. A plan that
    /// stores none only gives notice, because the slot's present reader may still pass the change.
    pub(super) fn judge_backlog(&mut self, outbox: &OutboxFacts) {
        let Some(backlog) = &self.catalog.backlog else { return };
        let Some(change) = change_in_backlog(self.records, self.catalog, outbox) else { return };
        // Setup stores the entries earlier only for a slot that it has just created.
        let is_new_slot = matches!(self.event, Occasion::SetUp { is_first_checkpoint: true, .. })
            && !self.records.entries_of(outbox).is_empty();
        if is_new_slot || outbox.details.never_had_rows || self.has_followed(outbox) {
            return;
        }
        self.plan.notices.push(PlanNotice::Adopted { table: outbox.table.clone(), change });
        if !self.stores_state() {
            return;
        }
        match self.gaps.get_mut(&outbox.table) {
            // The record counts all rows of the table, but the other program has published those before the backlog.
            Some(gap) if gap.details.change == Change::Added && !self.records.has_entries() => {
                gap.begin_at(backlog.start());
            }
            _ => self.open_gap(&outbox.table, change, backlog.start()),
        }
    }

    /// Returns whether the relay is no stranger to the outbox, although it lacks its entries or its period.
    fn has_followed(&self, outbox: &OutboxFacts) -> bool {
        let records = self.records;
        if !records.has_published() {
            return false;
        }
        if records.entries_of(outbox).is_empty() {
            // The relay may have stored no entries at all, and a migration that records an outbox has judged its rows.
            return records.entries.is_none() || records.outbox(&outbox.table).is_some();
        }
        // It has had no table for its periods, or a command has ended them.
        records.periods.as_ref().is_none_or(Vec::is_empty)
    }

    /// Tells a starting relay that has published before about an entry that is newer than its backlog, unless the stored
    /// entries show that this is harmless. `change` is the result of comparing them with the catalog.
    pub(super) fn note_late_entry(&mut self, outbox: &OutboxFacts, change: Option<Change>) {
        let records = self.records;
        if !matches!(self.event, Occasion::Start { .. }) || !records.has_published() {
            return;
        }
        let Some(mut entry) = self.catalog.backlog.as_ref().and_then(|backlog| backlog.late_entry(outbox)) else {
            return;
        };
        let has_gap = match change {
            None | Some(Change::Moved | Change::Rewritten | Change::Reattached | Change::NewerThanBacklog) => false,
            Some(_) => true,
        };
        // The stored entries show that the membership is unchanged, however recent it looks.
        if change == Some(Change::PublicationAltered) {
            entry = LateEntry::Altered;
        }
        let is_explained = entry == LateEntry::Joined && records.was_added(&outbox.table);
        if (has_gap || records.entries.is_none()) && !is_explained {
            self.plan.notices.push(PlanNotice::Late { table: outbox.table.clone(), entry, has_gap });
        }
    }

    /// Opens a gap for each outbox, whether or not it has rows yet. Any that it gets before the new slot are lost too.
    pub(super) fn lose_backlog(&mut self) {
        let start = self.catalog.backlog.as_ref().map_or(ServerPoint { time: EARLIEST, xid: 0 }, Backlog::start);
        for outbox in self.catalog.outboxes.iter().filter(|outbox| outbox.is_streamed()) {
            self.open_gap(&outbox.table, Change::SlotUnreadable, start);
            self.plan.notices.push(PlanNotice::Adopted { table: outbox.table.clone(), change: Change::SlotUnreadable });
        }
    }

    /// Opens a gap for each outbox with rows, because any of them may have been waiting in the lost DLQ.
    pub(super) fn lose_dead_letters(&mut self) {
        for outbox in self.catalog.outboxes.iter().filter(|outbox| outbox.is_streamed()) {
            if outbox.origin.is_some_and(|origin| !origin.may_have_had_rows) {
                continue;
            }
            self.open_gap(&outbox.table, Change::RecordsLost, ServerPoint { time: EARLIEST, xid: 0 });
            self.plan.notices.push(PlanNotice::Adopted { table: outbox.table.clone(), change: Change::RecordsLost });
        }
    }
}
