//! Judges the rows that an application has written between its migration and the creation of the slot.
//!
//! Such rows are not in the stream. In a table that existed before it was published, they are usually the history of an
//! earlier relay. A table that is as old as its membership has had no earlier relay, so there they are a gap. walpost
//! does not send them by itself, because a restored copy of a database can look the same.

use super::gap::EARLIEST;
use super::planner::Planner;
use super::{Backlog, CatalogFacts, Change, Occasion, OutboxFacts, PlanNotice, PublicationEntry, Records, ServerPoint};

/// How many transactions may lie between the statements of a migration that does not run in one transaction.
const MIGRATION_XIDS: i64 = 100;

/// The same for a table with updates. Those may be the marks of an earlier relay, and they hide the age of its rows.
const MIGRATION_XIDS_WITH_UPDATES: i64 = 8;

/// How an outbox came to be. It is read only for one whose entries the relay has not stored.
#[derive(Debug, Clone, Copy, Default)]
pub struct Origin {
    /// The transaction that created the table.
    pub created_xid: i64,
    /// The oldest transaction among the first rows in its files, if the role can read a row.
    pub oldest_row_xid: Option<i64>,
    /// Whether the table may have had a row that was committed.
    pub may_have_had_rows: bool,
    /// Whether the statistics have counted an update, such as the mark of another relay.
    pub has_updates: bool,
    /// Whether walpost's tables show that a relay has started with it, or was removed since its creation.
    pub has_had_relay: bool,
    /// Whether a program is reading the relay's slot, or the statistics show that one has.
    pub is_own_slot_read: bool,
    /// The same for any other `pgoutput` slot of the database.
    pub is_other_slot_read: bool,
    /// Whether the configuration has a backfill, which says what becomes of the older rows.
    pub has_backfill: bool,
    /// What a copy of the slot shows, if the plan [needs that](needs_first_rows).
    pub first_rows: FirstRows,
}

/// Whether an outbox's first rows are in the slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FirstRows {
    /// They all are.
    InSlot,
    /// Some were committed before it.
    BeforeSlot,
    /// It has those that the table has now. The statistics count more deletes, which may have been rolled back.
    MaybeDeleted,
    /// The role could not read the table, or a copy of the slot.
    #[default]
    Unknown,
}

/// Returns whether the plan depends on an outbox's [`Origin`].
#[must_use]
pub fn needs_origin(records: &Records, outbox: &OutboxFacts) -> bool {
    outbox.is_streamed() && !outbox.is_pattern && records.entries_of(outbox).is_empty()
}

/// Returns whether only a copy of the slot can show if it has the outbox's first rows. The slot's `catalog_xmin` is no
/// proof that it has them, because any other slot holds that back.
#[must_use]
pub fn needs_first_rows(records: &Records, catalog: &CatalogFacts, outbox: &OutboxFacts) -> bool {
    match (unpublished_origin(records, catalog, outbox), &catalog.backlog) {
        (Some(origin), Some(backlog)) => !has_row_before(origin, backlog),
        _ => false,
    }
}

/// Returns the origin of an outbox whose rows nobody can have published, unless it has had none.
fn unpublished_origin<'a>(records: &Records, catalog: &CatalogFacts, outbox: &'a OutboxFacts) -> Option<&'a Origin> {
    let origin = outbox.origin.as_ref()?;
    catalog.backlog.as_ref()?.birth_of(outbox)?;
    let is_handover = origin.is_own_slot_read || (origin.is_other_slot_read && !has_own_options(outbox));
    let was_published = is_handover || origin.has_had_relay || records.has_published();
    (origin.may_have_had_rows && !was_published && !origin.has_backfill).then_some(origin)
}

fn has_row_before(origin: &Origin, backlog: &Backlog) -> bool {
    origin.oldest_row_xid.is_some_and(|xid| xid < backlog.xid)
}

fn has_own_options(outbox: &OutboxFacts) -> bool {
    outbox.entries.iter().any(PublicationEntry::has_own_options)
}

impl Backlog {
    /// Returns the transaction that published an outbox, if the table is as old as that, and so has no older row.
    #[must_use]
    pub fn birth_of(&self, outbox: &OutboxFacts) -> Option<i64> {
        let origin = outbox.origin.as_ref()?;
        let migration_xids = if origin.has_updates { MIGRATION_XIDS_WITH_UPDATES } else { MIGRATION_XIDS };
        for entry in outbox.entries.iter().filter(|entry| entry.restriction.is_none()) {
            let Some(joined_xid) = self.joined_xid(entry) else { continue };
            let is_as_old = match entry.has_own_options() {
                true => joined_xid - origin.created_xid <= migration_xids,
                false => joined_xid == origin.created_xid && !entry.members.is_empty() && !origin.has_updates,
            };
            if is_as_old && origin.oldest_row_xid.is_none_or(|xid| xid >= joined_xid) {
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
}

impl Planner<'_> {
    fn first_rows(&self, outbox: &OutboxFacts) -> FirstRows {
        match (unpublished_origin(self.records, self.catalog, outbox), &self.catalog.backlog) {
            (Some(origin), Some(backlog)) if has_row_before(origin, backlog) => FirstRows::BeforeSlot,
            (Some(origin), _) => origin.first_rows,
            (None, _) => FirstRows::InSlot,
        }
    }

    /// Returns whether a command must leave an outbox to the relay's first start, whose role can read the slot.
    pub(super) fn awaits_first_start(&self, outbox: &OutboxFacts) -> bool {
        let is_relay = matches!(self.event, Occasion::Start { .. } | Occasion::Check { .. } | Occasion::Fill);
        !is_relay && self.first_rows(outbox) == FirstRows::Unknown
    }

    /// Opens a gap if an outbox's first rows are older than the slot. A plan that stores no entries only gives notice.
    pub(super) fn judge_first_rows(&mut self, outbox: &OutboxFacts) {
        let change = match self.first_rows(outbox) {
            FirstRows::InSlot => return,
            FirstRows::BeforeSlot => Change::BeforeSlot,
            FirstRows::MaybeDeleted => Change::DeletedBeforeSlot,
            FirstRows::Unknown => Change::MaybeBeforeSlot,
        };
        // The relay's first start judges the outbox before it streams, and stores the entries afterwards.
        if self.gaps.get(&outbox.table).is_some_and(|gap| gap.details.from_xid == 0) {
            return;
        }
        self.plan.notices.push(PlanNotice::Adopted { table: outbox.table.clone(), change });
        if !self.event.compares_outboxes() || self.stores_state() {
            self.open_gap(&outbox.table, change, ServerPoint { time: EARLIEST, xid: 0 });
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
