//! The result of a plan.

use std::collections::BTreeMap;

use super::{Assessment, Change, Entries, Gap, LateEntry, Obstacle, OpenGap, Range};
use crate::protocol::lsn::Lsn;
use crate::table::TableName;

/// What to store and to report.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The writes, which must be applied together, and only if the records are unchanged.
    pub writes: Vec<Write>,
    /// The leaves that need a new range. That reads their rows, so it is a later step, which may fail or stop early.
    pub listings: Vec<Listing>,
    /// The gaps that are open after the writes.
    pub gaps: Vec<OpenGap>,
    /// What the event has found or done.
    pub notices: Vec<PlanNotice>,
}

/// A change of the records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are those of the records")]
pub enum Write {
    /// Replaces the entries of all outboxes.
    StoreEntries(Entries),
    /// Replaces their counts of deletes.
    StoreDeletes(BTreeMap<String, i64>),
    /// Adds an outbox's record if it has none.
    AddRecord(TableName),
    /// Stores a gap, and adds the outbox's record if it has none.
    StoreGap { table: TableName, gap: Gap },
    /// Removes a gap.
    CloseGap(TableName),
    /// Begins a period, in place of any stored one.
    BeginPeriod { table: TableName, setup: String, awaits_start: Option<Lsn>, is_backfilled: bool },
    /// Records that the relay has started at the awaited position.
    ConfirmPeriod(TableName),
    /// Makes a period invalid. Unlike after `EndPeriod`, a running relay begins the next one.
    InterruptPeriod { table: TableName, setup: String },
    /// Records that the rows from before a period are published.
    BackfillPeriod(TableName),
    /// Deletes a period, which closes its ranges.
    EndPeriod(TableName),
    /// Adds a range without a list.
    InsertRange(Range),
    /// Moves the end of these ranges forward.
    ExtendRanges { ids: Vec<i64>, until_xid: i64 },
    /// Sets the storage whose change closes these ranges.
    WatchStorage { ids: Vec<i64>, storage: u32 },
    /// Makes these ranges prove all older rows.
    BackfillRanges(Vec<i64>),
    /// Deletes these ranges.
    DeleteRanges(Vec<i64>),
}

impl Write {
    /// Returns whether it only records progress. It stays true whatever others write, and losing it only keeps rows.
    #[must_use]
    pub fn is_progress(&self) -> bool {
        matches!(self, Self::ExtendRanges { .. } | Self::WatchStorage { .. } | Self::StoreDeletes(_))
    }
}

/// The leaves of one outbox whose unproven rows must be listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// The outbox.
    pub table: TableName,
    /// Whether the plan begins its period.
    pub is_new_period: bool,
    /// The leaves without an open range.
    pub unlisted: Vec<u32>,
    /// The leaves whose open range has an incomplete list.
    pub incomplete: Vec<u32>,
    /// The unlisted leaves whose break is harmless, or has a gap of its own.
    pub explained: Vec<u32>,
}

/// Something that the caller reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlanNotice {
    /// An outbox has changed in a way that could hide a gap.
    Changed {
        /// The outbox.
        table: TableName,
        /// The change with the worst result.
        change: Change,
        /// That result.
        assessment: Assessment,
    },
    /// Rows of an outbox may miss the stream, for a reason from before the relay had records of it. The gap opens when the
    /// relay takes over, so the plan may not have it yet.
    Adopted {
        /// The outbox.
        table: TableName,
        /// The reason.
        change: Change,
    },
    /// An outbox's entry may be newer than the position at which the relay resumes.
    Late {
        /// The outbox.
        table: TableName,
        /// What is new about the entry.
        entry: LateEntry,
        /// Whether a gap records that. Without stored entries, as after an upgrade, none does.
        has_gap: bool,
    },
    /// The partition with this name has left its outbox.
    Detached(String),
    /// The gap of this outbox is closed.
    Closed(TableName),
    /// It stays open.
    StillOpen(TableName, Obstacle),
}
