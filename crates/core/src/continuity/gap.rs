//! The record that rows of an outbox may have missed the stream. An outbox has at most one, into which others merge.

use serde::{Deserialize, Serialize};

use super::{Period, ServerPoint};
use crate::table::TableName;
use crate::time::Timestamp;

/// The start of a gap about which nothing is known: 2 January 2000.
pub(super) const EARLIEST: Timestamp = Timestamp::from_postgres_micros(24 * 3600 * 1_000_000);

/// How much walpost knows about a gap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Certainty {
    /// An ordinary change leaves the same trace in the catalog. This is a warning.
    Possible,
    /// The table was outside the stream, or was replaced. This is an error.
    #[default]
    Probable,
}

/// The change that has opened a gap. The names are part of a stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The table had rows when it was added to the relay.
    Added,
    /// The file of an instance or a fill lacked the table.
    Unlisted,
    /// A check found that no publication had its inserts.
    Unpublished,
    /// A check found it unlogged, or published under another name.
    Bypassed,
    /// A check found that its inserts went elsewhere.
    Diverted,
    /// Another table has its name.
    TableReplaced,
    /// It has a new membership.
    MembershipReplaced,
    /// Another publication publishes it.
    PublicationReplaced,
    /// The publication's row has a new version.
    PublicationAltered,
    /// Its entry may be newer than the slot's position, and the relay has not read the slot with that entry before.
    NewerThanBacklog,
    /// It is published through its schema, and has been in another.
    Moved,
    /// ALTER TABLE has rewritten a leaf that can be made unlogged.
    Rewritten,
    /// A partition has left it and returned.
    Reattached,
    /// The table had rows before the slot existed. Only versions up to 0.7.0 record this and the next two.
    BeforeSlot,
    /// The same may be true, and walpost could not read the slot or the table to find out.
    MaybeBeforeSlot,
    /// The same may be true of rows that were deleted since.
    DeletedBeforeSlot,
    /// The slot could not be read, and was replaced.
    SlotUnreadable,
    /// The relay's tables were dropped, with the dead letters in them.
    RecordsLost,
    /// Another version of walpost has recorded the gap.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Change {
    /// Returns how much it says about missing rows.
    #[must_use]
    pub fn certainty(self) -> Certainty {
        match self {
            Self::PublicationAltered
            | Self::NewerThanBacklog
            | Self::Moved
            | Self::Rewritten
            | Self::Reattached
            | Self::MaybeBeforeSlot
            | Self::DeletedBeforeSlot
            | Self::RecordsLost => Certainty::Possible,
            _ => Certainty::Probable,
        }
    }
}

/// A gap of one outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// Its rows were committed at this time or later.
    pub since: Timestamp,
    /// Everything else.
    pub details: GapDetails,
}

/// The details of a gap. The field names are part of a stored format, and the default assumes the worst.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapDetails {
    /// The worst result among its changes.
    pub certainty: Certainty,
    /// The first change with that result.
    pub change: Change,
    /// When its last change was noticed, in microseconds since 2000.
    pub noticed_at: i64,
    /// The OID of the table that has its rows.
    pub relation: Option<u32>,
    /// No older transaction wrote one of its rows.
    pub from_xid: i64,
    /// No older transaction can have removed one.
    pub kept_xid: i64,
    /// The deletes that the statistics had counted by then.
    pub deletes: i64,
    /// Whether some of its rows may be in a table that is not, or no longer, a part of the outbox.
    pub has_rows_elsewhere: bool,
}

impl Gap {
    /// Returns its start, unless nothing is known about it.
    #[must_use]
    pub fn known_start(&self) -> Option<Timestamp> {
        (self.since > EARLIEST).then_some(self.since)
    }

    /// Returns the gap that includes both.
    pub(super) fn merged(&self, later: &Self) -> Self {
        let first = &self.details;
        let second = &later.details;
        let worst = if second.certainty > first.certainty { second } else { first };
        let details = GapDetails {
            certainty: worst.certainty,
            change: worst.change,
            // A command that is reading must see a difference, even if the clock was set back.
            noticed_at: second.noticed_at.max(first.noticed_at.saturating_add(1)),
            relation: first.relation.or(second.relation),
            from_xid: first.from_xid.min(second.from_xid),
            kept_xid: first.kept_xid.min(second.kept_xid),
            deletes: first.deletes,
            has_rows_elsewhere: first.has_rows_elsewhere || second.has_rows_elsewhere,
        };
        Self { since: self.since.min(later.since), details }
    }

    /// Moves its start to a moment at which the count of deletes is unknown.
    pub(super) fn begin_at(&mut self, start: ServerPoint) {
        self.since = start.time;
        self.details = GapDetails { from_xid: start.xid, kept_xid: start.xid, deletes: 0, ..self.details };
    }

    /// Forgets the numbers that mean nothing for another table or on another server.
    pub(super) fn forget_place(&mut self) {
        self.details = GapDetails { relation: None, from_xid: 0, kept_xid: 0, deletes: 0, ..self.details };
    }
}

/// A gap as it is stored.
#[derive(Debug, Clone)]
pub struct StoredGap {
    /// See [`Gap::since`].
    pub since: Timestamp,
    /// `None` if the gap was recorded without it, as by a migration.
    pub details: Option<GapDetails>,
}

impl StoredGap {
    /// Returns the gap. One without details gets the worst that it can have.
    pub(super) fn to_gap(&self, period: Option<&Period>) -> Gap {
        if let Some(details) = &self.details {
            return Gap { since: self.since, details: details.clone() };
        }
        let noticed_at = period.map_or(self.since, |period| period.since.max(self.since));
        Gap {
            since: self.since,
            details: GapDetails { noticed_at: noticed_at.postgres_micros(), ..GapDetails::default() },
        }
    }
}

/// A gap that nobody has closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenGap {
    /// The table or the pattern.
    pub table: TableName,
    /// The gap.
    pub gap: Gap,
    /// Whether the outbox had no gap in the records.
    pub is_new: bool,
    /// Whether this file, or that of the active instance, lacks the outbox.
    pub is_unlisted: bool,
    /// Whether new rows still miss the stream.
    pub is_ongoing: bool,
}
