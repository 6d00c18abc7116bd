//! The occasions on which the records are compared with the catalog.

use std::collections::BTreeSet;

use super::{Reading, ServerPoint};
use crate::protocol::lsn::Lsn;
use crate::table::TableName;
use crate::time::Timestamp;

/// What has just happened, or is about to.
#[derive(Debug, Clone, Copy)]
pub enum Occasion<'a> {
    /// Setup has run, and no relay is streaming.
    SetUp {
        /// The position of the checkpoint.
        position: Lsn,
        /// Whether setup is about to write that checkpoint.
        is_first_checkpoint: bool,
    },
    /// The relay starts to stream.
    Start {
        /// Where it starts.
        position: Lsn,
        /// Whether it has found a checkpoint.
        has_checkpoint: bool,
    },
    /// The relay checks again, and has watched the catalog since the previous check.
    Check {
        /// When it read the catalog for that check.
        previous: ServerPoint,
        /// It has settled the events of all transactions before this one, which had ended before the catalog was read.
        horizon: Option<i64>,
        /// The leaves whose ranges already have all their rows.
        dormant: &'a BTreeSet<u32>,
    },
    /// A command, or a relay that cannot start, asks for the gaps.
    Inspection {
        /// Whether a relay is streaming, whose next check may know a change to be harmless.
        is_watched: bool,
    },
    /// A fill that skips no row is about to replace the slot.
    Fill,
    /// A command is about to move the checkpoint past rows that may be unpublished.
    Skip,
    /// A backfill without a condition has published all rows of a table.
    Backfill {
        /// The table.
        table: &'a TableName,
        /// When it started.
        started_at: Timestamp,
    },
    /// A command has sent rows, or has found them at the destination.
    Delivery {
        /// What it has done for each gap.
        readings: &'a [Reading],
        /// See `Inspection`.
        is_watched: bool,
    },
    /// An operator gives up the rows of a gap.
    Acceptance {
        /// The outbox.
        table: &'a TableName,
        /// See `Inspection`.
        is_watched: bool,
    },
    /// A fill skips rows, because its file lacks their table.
    Unlisted {
        /// The table.
        table: &'a TableName,
        /// The commit time of the first row.
        since: Timestamp,
    },
    /// An instance is about to replace the stored profile, which shows what the last instance has skipped.
    Takeover,
    /// walpost starts over with a new slot, whose backlog begins with the present entries. Only the recorded gaps stay.
    NewSlot,
    /// A slot that cannot be read is about to be replaced, without a fill.
    UnreadableSlot,
    /// Setup has created the relay's tables again, for a slot that the relay has read before.
    LostRecords,
    /// The records came from another server. Only the recorded gaps stay.
    OtherServer,
}

impl Occasion<'_> {
    /// Returns whether the plan needs the facts about the configured outboxes.
    #[must_use]
    pub fn needs_outboxes(self) -> bool {
        !matches!(self, Self::Unlisted { .. } | Self::OtherServer)
    }

    /// Returns whether the plan compares those facts with the records, which must then be this server's.
    pub(super) fn compares_outboxes(self) -> bool {
        let has_own_rule = matches!(self, Self::Takeover | Self::NewSlot | Self::UnreadableSlot | Self::LostRecords);
        self.needs_outboxes() && !has_own_rule
    }

    /// Returns whether a running relay has seen the stored state a few seconds ago.
    pub(super) fn is_watched(self) -> bool {
        match self {
            Self::Check { .. } => true,
            Self::Inspection { is_watched }
            | Self::Delivery { is_watched, .. }
            | Self::Acceptance { is_watched, .. } => is_watched,
            _ => false,
        }
    }

    /// Returns whether the configuration is the one with which the slot is read next. Another command may have a file that
    /// is not deployed yet.
    pub(super) fn owns_the_slot(self) -> bool {
        matches!(self, Self::SetUp { .. } | Self::Start { .. } | Self::Check { .. } | Self::Fill)
    }

    /// Returns whether a period with an unchanged setup is still valid. One that setup began requires the checkpoint not to
    /// have moved, because a relay with another file may have read the slot meanwhile.
    pub(super) fn continues(self, awaits_start: Option<Lsn>) -> bool {
        let is_at = |position| awaits_start.is_none_or(|awaited| awaited == position);
        match self {
            Self::SetUp { position, is_first_checkpoint } => !is_first_checkpoint && is_at(position),
            Self::Start { position, has_checkpoint } => has_checkpoint && is_at(position),
            _ => true,
        }
    }
}
