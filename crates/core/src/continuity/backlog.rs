//! Compares the age of an outbox's publication entries with the start of the slot's backlog.
//!
//! pgoutput decodes each row with the catalog of its time, so it omits the rows that are older than their entry. A slot
//! shows its position only as an LSN, which no catalog row has. Its `catalog_xmin` comes closest: an entry that is older
//! applies to the whole backlog. A newer entry proves no loss, because `catalog_xmin` lags behind the position, and any
//! other slot holds back that of a new one.

use std::collections::BTreeMap;

use super::adoption::{awaits_first_period, change_of_table};
use super::gap::EARLIEST;
use super::{CatalogFacts, OutboxFacts, PublicationEntry, Records, ServerPoint};
use crate::time::Timestamp;

/// The start of a slot's backlog, and the transactions that wrote the catalog rows of the entries.
#[derive(Debug, Clone, Default)]
pub struct Backlog {
    /// The slot's `catalog_xmin`. No transaction of the backlog is older.
    pub xid: i64,
    /// When the transactions of the backlog began to commit, if the server tracks commit times.
    pub time: Option<Timestamp>,
    /// The last transaction that created or altered each publication, by its OID.
    pub publications: BTreeMap<u32, i64>,
    /// The transaction that created each membership, by its OID.
    pub members: BTreeMap<u32, i64>,
}

/// How an outbox came to be. It is read only for one whose entries the relay has not stored.
#[derive(Debug, Clone, Copy, Default)]
pub struct Origin {
    /// The transaction that created the table.
    pub created_xid: i64,
    /// The oldest transaction among the first rows in its files, if the role can read a row.
    pub oldest_row_xid: Option<i64>,
    /// Whether the table may have had a row that was committed.
    pub may_have_had_rows: bool,
    /// Whether the statistics have counted an update, which hides the age of a row.
    pub has_updates: bool,
}

/// Returns whether the plan depends on an outbox's [`Origin`].
#[must_use]
pub fn needs_origin(records: &Records, outbox: &OutboxFacts) -> bool {
    outbox.is_streamed() && !outbox.is_pattern && records.entries_of(outbox).is_empty()
}

/// Why an entry may not apply to the older rows of a backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LateEntry {
    /// The publication was created or altered.
    Altered,
    /// The table has joined the publication.
    Joined,
}

/// Returns whether the plan for an outbox depends on the [`Backlog`].
#[must_use]
pub fn needs_backlog(records: &Records, catalog: &CatalogFacts, outbox: &OutboxFacts) -> bool {
    let has_other_entries = records.entries_of(outbox) != outbox.entries;
    let has_unwatched_change = awaits_first_period(records, catalog, outbox) && change_of_table(outbox, 0).is_some();
    outbox.is_streamed() && (outbox.was_unlisted || has_other_entries || has_unwatched_change)
}

impl Backlog {
    /// Returns a moment before all its rows.
    pub(super) fn start(&self) -> ServerPoint {
        ServerPoint { time: self.time.unwrap_or(EARLIEST), xid: self.xid }
    }

    /// Returns why the outbox's entries may miss rows of the backlog. One entry that has all rows is enough.
    pub(super) fn late_entry(&self, outbox: &OutboxFacts) -> Option<LateEntry> {
        // However far another slot holds the backlog's start back, an entry that is older than all rows misses none.
        let first_xid = self.joined_before_rows(outbox).map_or(self.xid, |joined| self.xid.max(joined + 1));
        let mut mildest = None;
        for entry in &outbox.entries {
            let change = self.change_since(entry, first_xid)?;
            mildest = Some(mildest.map_or(change, |earlier| change.min(earlier)));
        }
        mildest
    }

    /// Returns the transaction that published an outbox, if the table had no row before that.
    fn joined_before_rows(&self, outbox: &OutboxFacts) -> Option<i64> {
        let origin = outbox.origin.as_ref()?;
        let are_rows_intact = !origin.has_updates && outbox.deletes == 0;
        for entry in outbox.entries.iter().filter(|entry| entry.restriction.is_none()) {
            let Some(joined_xid) = self.joined_xid(entry) else { continue };
            // Beside another program, a truncation may have removed older rows that it has not published yet.
            let has_only_later_rows =
                entry.has_own_options() && are_rows_intact && origin.oldest_row_xid >= Some(joined_xid);
            if joined_xid <= origin.created_xid || has_only_later_rows {
                return Some(joined_xid);
            }
        }
        None
    }

    fn joined_xid(&self, entry: &PublicationEntry) -> Option<i64> {
        if entry.members.is_empty() {
            return self.publications.get(&entry.publication).copied();
        }
        entry.members.iter().filter_map(|member| self.members.get(member)).min().copied()
    }

    /// Returns how an entry has changed in this transaction or a later one. A row that is gone has just changed.
    pub(super) fn change_since(&self, entry: &PublicationEntry, xid: i64) -> Option<LateEntry> {
        let is_late_member = |member| self.members.get(member).is_none_or(|joined| *joined >= xid);
        if !entry.members.is_empty() && entry.members.iter().all(is_late_member) {
            return Some(LateEntry::Joined);
        }
        self.is_altered_since(entry, xid).then_some(LateEntry::Altered)
    }

    pub(super) fn is_altered_since(&self, entry: &PublicationEntry, xid: i64) -> bool {
        self.publications.get(&entry.publication).is_none_or(|altered| *altered >= xid)
    }
}
