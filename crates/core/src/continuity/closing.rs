//! The one rule that closes a gap: its rows were all sent, or found at the destination, or given up by an operator.

use super::{Change, OpenGap};
use crate::time::Timestamp;

/// What a replay, a fill, a backfill or a reconciliation has done for one gap.
#[derive(Debug, Clone)]
pub struct Reading {
    /// The gap as it was before the command read any row.
    pub before: OpenGap,
    /// When that was.
    pub began_at: Timestamp,
    /// Whether a transaction that may have written during the gap was still open then.
    pub had_open_writer: bool,
    /// The rows that could be in the gap, and that the command has neither sent nor verified.
    pub remaining_rows: u64,
    /// Whether something shows that such rows were deleted or truncated, other than by walpost.
    pub shows_removal: bool,
}

/// Why a gap stays open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Rows still miss the stream.
    Ongoing,
    /// The gap had not ended when the command began to read.
    EndedLater,
    /// See [`Reading::had_open_writer`].
    OpenWriter,
    /// See [`Reading::remaining_rows`].
    RowsRemain(u64),
    /// Some of its rows may no longer be in the table.
    RowsRemoved,
}

impl Reading {
    /// Returns whether the gap included every row that the stream has not brought, so that closing it does what a
    /// backfill does.
    pub(super) fn covers_older_rows(&self) -> bool {
        let details = &self.before.gap.details;
        let is_from_birth =
            matches!(details.change, Change::BeforeSlot | Change::MaybeBeforeSlot | Change::RecordsLost);
        is_from_birth && details.from_xid == 0
    }

    /// Returns why this reading does not close the gap as it is now.
    pub(super) fn obstacle(&self, now: &OpenGap) -> Option<Obstacle> {
        if now.is_ongoing || now.is_unlisted {
            Some(Obstacle::Ongoing)
        } else if self.before.is_ongoing || self.before.gap.details.noticed_at != now.gap.details.noticed_at {
            Some(Obstacle::EndedLater)
        } else if self.had_open_writer {
            Some(Obstacle::OpenWriter)
        } else if self.remaining_rows > 0 {
            Some(Obstacle::RowsRemain(self.remaining_rows))
        } else if self.shows_removal || now.gap.details.has_rows_elsewhere {
            Some(Obstacle::RowsRemoved)
        } else {
            None
        }
    }
}
