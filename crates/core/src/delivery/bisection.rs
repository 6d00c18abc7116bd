//! Finds the bad records in a failed batch.
//!
//! Kafka rejects a whole batch for one bad record, so every row in the batch is a suspect, and there may be thousands.
//! Retrying them one by one would stall the stream for a round trip each, and could exceed the broker's transaction
//! timeout. Instead, the suspects are split into parts, and each part is sent with nothing else in flight. A part that
//! fails is split again. A row that fails alone is *rejected*. Rows before and after the suspects are sent at full
//! speed.
//!
//! A failed replay is retried alone, without splitting. An unreachable sink or a withdrawn record creates no suspects.
//!
//! In at-least-once mode, a suspect is forgotten when it settles, and each session starts with an empty state. A
//! rejected record is handled immediately, so it is not recorded here.
//!
//! In exactly-once mode, a failure aborts the Kafka transaction and ends the session. The next session reads the rows
//! again from the checkpoint, and the replays are still marked. This state, including rejected records, is all that
//! survives the abort. It passes from session to session until the records are committed.

use std::collections::{BTreeMap, BTreeSet};

use crate::dlq::{Cause, DeadLetterId};
use crate::position::Identity;

/// The state of the search for bad records in failed batches.
///
/// In exactly-once mode, a session receives it in [`Start::lessons`](crate::wal::session::Start::lessons) and returns
/// it in [`End::lessons`](crate::wal::session::End::lessons).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bisection {
    /// Suspect rows, each with the part in which it is retried.
    parts: BTreeMap<Identity, Part>,
    /// Rows that failed in a batch and have no new part yet.
    failed: BTreeSet<Identity>,
    /// Rows that failed alone. They are dead-lettered without being sent again.
    judged: BTreeMap<Identity, Cause>,
    /// Replays that failed, and must be sent alone from now on.
    suspects: BTreeSet<DeadLetterId>,
    /// Replays that failed alone, with the error. Their dead letters stay open; only the failure remains to be stored.
    returned: BTreeMap<DeadLetterId, String>,
}

/// A set of records that is sent with nothing else in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// Suspect rows up to `last`, including any other rows between them.
    Rows { last: Identity },
    /// One record, so that a failure can be attributed to it.
    Single,
}

/// The number of parts to split suspects into. With 100, sending the parts in turn takes a second or two, and a batch
/// of 10,000 reaches single rows in two steps. Tests use a smaller number to match their smaller batches.
const PARTS: usize = if cfg!(test) { 3 } else { 100 };

impl Bisection {
    /// Records that a row failed in a batch.
    pub(super) fn suspect_row(&mut self, row: Identity) {
        self.failed.insert(row);
    }

    /// Makes a row be sent alone.
    pub(super) fn single_out(&mut self, row: Identity) {
        self.parts.insert(row, Part::Single);
    }

    /// Splits the new suspects into parts. Call this once all in-flight records have been reported.
    pub(super) fn make_parts(&mut self) {
        let failed: Vec<Identity> = std::mem::take(&mut self.failed).into_iter().collect();
        for rows in failed.chunks(failed.len().div_ceil(PARTS).max(1)) {
            let part = match rows {
                [.., last] if rows.len() > 1 => Part::Rows { last: *last },
                _ => Part::Single,
            };
            self.parts.extend(rows.iter().map(|row| (*row, part)));
        }
    }

    /// Returns the part of a suspect row.
    pub(super) fn part_of(&self, row: Identity) -> Option<Part> {
        self.parts.get(&row).copied()
    }

    /// Records that a row failed alone.
    pub(super) fn judge_row(&mut self, row: Identity, cause: Cause) {
        self.judged.insert(row, cause);
    }

    /// Records that a replay failed in a batch.
    pub(super) fn suspect_letter(&mut self, letter: DeadLetterId) {
        self.suspects.insert(letter);
    }

    /// Records that a replay failed alone.
    pub(super) fn judge_letter(&mut self, letter: DeadLetterId, reason: String) {
        self.suspects.insert(letter);
        self.returned.insert(letter, reason);
    }

    /// Returns the cause to dead-letter a row with, if it failed alone.
    pub(crate) fn judgement(&self, row: Identity) -> Option<&Cause> {
        self.judged.get(&row)
    }

    /// Returns the error of a failed replay whose outcome is not stored yet.
    pub(super) fn return_of(&self, letter: DeadLetterId) -> Option<&String> {
        self.returned.get(&letter)
    }

    /// Forgets a row that is settled, or will settle without being sent again.
    pub(super) fn forget_row(&mut self, row: Identity) {
        self.parts.remove(&row);
    }

    /// Returns whether a replay must be sent alone.
    pub(super) fn is_suspect(&self, letter: DeadLetterId) -> bool {
        self.suspects.contains(&letter)
    }

    /// Forgets a replay whose outcome is durable. Unless the outcome is final, the dead letter stays a suspect, so it
    /// is sent alone if an operator marks it again.
    pub(super) fn forget_letter(&mut self, letter: DeadLetterId, is_ended: bool) {
        self.returned.remove(&letter);
        if is_ended {
            self.suspects.remove(&letter);
        }
    }

    #[cfg(test)]
    pub(crate) fn rows(&self) -> impl Iterator<Item = &Identity> {
        self.failed.iter().chain(self.parts.keys()).chain(self.judged.keys())
    }

    /// Forgets every row that `is_kept` rejects.
    pub(crate) fn keep_rows(&mut self, is_kept: impl Fn(&Identity) -> bool) {
        self.parts.retain(|row, _| is_kept(row));
        self.failed.retain(&is_kept);
        self.judged.retain(|row, _| is_kept(row));
    }
}
