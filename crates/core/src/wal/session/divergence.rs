//! Whether the log between the slot and the start position is the one that was settled.
//!
//! A server that is set back to a copy of its disk keeps its system identifier and its timeline, and writes other transactions at the same places.
//! Its log ends before the checkpoint only until it has written as much again; from then on it looks like any server whose slot is behind after a
//! crash. So that part of the log is not left for the server to skip: it is read once more, and nothing of it is published. The server reads it
//! either way, from the slot's `restart_lsn`.
//!
//! On the same log, the last transaction before the position is the one whose time the checkpoint has. Those before it may bear later times, for a
//! commit reads the clock before it takes its place (`RecordTransactionCommit` in xact.c), and clocks are set back: so only the last one decides,
//! and only where rows of an outbox would be lost.

use super::Start;
use crate::protocol::lsn::Lsn;
use crate::time::Timestamp;

/// The log before the start position holds rows that were never published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "[wal_diverged] everything up to {position} was settled with a commit of {}, and the server's log has outbox rows before it that were committed later, from {} on: it was restored from older data, and has written other rows in that place; or these rows are of a publication that was not read then",
    .settled.to_rfc3339(), .first.to_rfc3339()
)]
pub struct Diverged {
    /// The start position.
    pub position: Lsn,
    /// When the last settled transaction committed.
    pub settled: Timestamp,
    /// When the first of those rows was committed.
    pub first: Timestamp,
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retrace {
    position: Lsn,
    settled: Timestamp,
    /// The time of the first row of an outbox that is younger than what was settled.
    first_younger: Option<Timestamp>,
    is_last_younger: bool,
}

impl Retrace {
    /// Of a session whose stream begins before its position.
    pub(super) fn of(start: &Start) -> Option<Self> {
        let settled = start.retraces_from.and(start.commit_time)?;
        Some(Self { position: start.position, settled, first_younger: None, is_last_younger: false })
    }

    /// A row of an outbox lies before the position.
    pub(super) fn on_row(&mut self, commit_time: Timestamp) {
        if commit_time > self.settled {
            self.first_younger.get_or_insert(commit_time);
        }
    }

    /// A transaction lies before the position.
    pub(super) fn on_commit(&mut self, commit_time: Timestamp) {
        self.is_last_younger = commit_time > self.settled;
    }

    /// The verdict, once the stream has reached the position.
    pub(super) fn judge(&self) -> Result<(), Diverged> {
        match self.first_younger.filter(|_| self.is_last_younger) {
            Some(first) => Err(Diverged { position: self.position, settled: self.settled, first }),
            None => Ok(()),
        }
    }
}
