//! Detects a server whose WAL before the start position is not the WAL that was settled.
//!
//! A server restored from a disk snapshot keeps its system identifier and timeline, and writes new transactions at old
//! LSNs. At first its WAL ends before the checkpoint, which the startup check detects. Once it has written past the
//! checkpoint, it looks like any server whose slot is behind after a crash.
//!
//! The relay therefore streams from the slot's confirmed position instead of letting the server skip that WAL. It
//! publishes nothing from that range. The server reads the range anyway, from the slot's `restart_lsn`.
//!
//! If the WAL is unchanged, the last transaction before the start position has the checkpoint's commit time. Earlier
//! transactions may have later times, because a commit reads the clock before it gets its LSN
//! (`RecordTransactionCommit` in xact.c), and because clocks can be set back. So the check fails only if the last
//! transaction is newer than the checkpoint and outbox rows would be lost.

use super::Start;
use crate::codes;
use crate::problem::Problem;
use crate::protocol::lsn::Lsn;
use crate::time::Timestamp;

/// The WAL before the start position contains outbox rows that were never published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Diverged {
    /// The start position.
    pub position: Lsn,
    /// The commit time of the last settled transaction.
    pub settled: Timestamp,
    /// The commit time of the first unpublished row.
    pub first: Timestamp,
}

impl Diverged {
    /// Returns the problem.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let position = self.position;
        let settled = self.settled.to_rfc3339();
        let first = self.first.to_rfc3339();
        Problem::new(
            codes::WAL_DIVERGED,
            format!(
                "the WAL before {position} was settled with a commit at {settled}, but it now contains outbox rows \
                     committed later, from {first} on"
            ),
        )
        .cause(
            "the server was restored from older data and wrote new rows at those positions, or the rows belong to a \
                publication that was not read at the time",
        )
    }
}

/// Compares the commit times before the start position with the checkpoint's.
#[derive(Debug, Clone, Copy)]
pub(super) struct DivergenceCheck {
    position: Lsn,
    settled: Timestamp,
    /// The commit time of the first outbox row that is newer than the checkpoint.
    first_newer: Option<Timestamp>,
    is_last_newer: bool,
}

impl DivergenceCheck {
    /// Returns a check if the stream begins before the start position and the checkpoint has a commit time.
    pub(super) fn of(start: &Start) -> Option<Self> {
        let settled = start.retraces_from.and(start.commit_time)?;
        Some(Self { position: start.position, settled, first_newer: None, is_last_newer: false })
    }

    /// Records an outbox row before the start position.
    pub(super) fn on_row(&mut self, commit_time: Timestamp) {
        if commit_time > self.settled {
            self.first_newer.get_or_insert(commit_time);
        }
    }

    /// Records a commit before the start position.
    pub(super) fn on_commit(&mut self, commit_time: Timestamp) {
        self.is_last_newer = commit_time > self.settled;
    }

    /// Returns the result. Call this once the stream has reached the start position.
    pub(super) fn result(&self) -> Result<(), Diverged> {
        match self.first_newer {
            Some(first) if self.is_last_newer => {
                Err(Diverged { position: self.position, settled: self.settled, first })
            }
            _ => Ok(()),
        }
    }
}
