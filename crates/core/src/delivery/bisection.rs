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
use std::sync::Arc;

use super::attempts::Attempts;
use crate::dlq::{Cause, DeadLetterId};
use crate::position::Identity;
use crate::problem::Problem;

/// The state of the search for bad records in failed batches.
///
/// In exactly-once mode, a session receives it in [`Start::bisection`](crate::wal::session::Start::bisection) and
/// returns it in [`End::bisection`](crate::wal::session::End::bisection).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bisection {
    /// Suspect rows, each with the part in which it is retried.
    parts: BTreeMap<Identity, Part>,
    /// Rows that failed in a batch and have no new part yet.
    new_suspects: BTreeSet<Identity>,
    /// Rows that failed alone. They are dead-lettered without being sent again.
    rejected_rows: BTreeMap<Identity, Cause>,
    /// Replays that failed, and must be sent alone from now on.
    suspect_replays: BTreeSet<DeadLetterId>,
    /// Replays that failed alone, with the error. Their dead letters stay open; only the failure remains to be stored.
    rejected_replays: BTreeMap<DeadLetterId, Arc<Problem>>,
    /// Replays that are known to be marked with `--changed`, and whose outcome is not stored yet.
    changed_replays: BTreeSet<DeadLetterId>,
    pub(super) attempts: Attempts,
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
    /// Returns whether the search has advanced since `earlier`. Another attempt of a row is no progress.
    #[must_use]
    pub fn has_advanced_since(&self, earlier: &Self) -> bool {
        *self != Self { attempts: self.attempts.clone(), ..earlier.clone() }
    }

    /// Keeps the time since the last rejection from counting toward a retry limit.
    pub fn note_outage(&mut self) {
        self.attempts.note_outage();
    }

    /// Records that a row failed in a batch.
    pub(super) fn suspect_row(&mut self, row: Identity) {
        self.new_suspects.insert(row);
    }

    /// Makes a row be sent alone.
    pub(super) fn isolate(&mut self, row: Identity) {
        self.parts.insert(row, Part::Single);
    }

    /// Splits the new suspects into parts. Call this once all in-flight records have been reported.
    pub(super) fn make_parts(&mut self) {
        let new_suspects: Vec<Identity> = std::mem::take(&mut self.new_suspects).into_iter().collect();
        for rows in new_suspects.chunks(new_suspects.len().div_ceil(PARTS).max(1)) {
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
    pub(super) fn reject_row(&mut self, row: Identity, cause: Cause) {
        self.rejected_rows.insert(row, cause);
    }

    /// Records that a replay failed in a batch.
    pub(super) fn suspect_replay(&mut self, id: DeadLetterId) {
        self.suspect_replays.insert(id);
    }

    /// Records that a replay failed alone.
    pub(super) fn reject_replay(&mut self, id: DeadLetterId, problem: Arc<Problem>) {
        self.suspect_replays.insert(id);
        self.rejected_replays.insert(id, problem);
    }

    /// Returns the cause to dead-letter a row with, if it failed alone.
    pub(crate) fn rejection(&self, row: Identity) -> Option<&Cause> {
        self.rejected_rows.get(&row)
    }

    /// Returns the error of a failed replay whose outcome is not stored yet.
    pub(crate) fn replay_error(&self, id: DeadLetterId) -> Option<&Arc<Problem>> {
        self.rejected_replays.get(&id)
    }

    /// Notes that a replay is marked with `--changed`. If that is new, an earlier error was for the row's old values.
    pub(super) fn note_changed_replay(&mut self, id: DeadLetterId) {
        if self.changed_replays.insert(id) {
            self.rejected_replays.remove(&id);
        }
    }

    /// Forgets the errors of failed replays, because no dead letter is marked any more. A later mark is a new request,
    /// whose record must be sent, because the operator may have fixed the cause.
    pub(super) fn forget_replay_errors(&mut self) {
        self.rejected_replays.clear();
        self.changed_replays.clear();
    }

    /// Forgets a row that is settled, or will settle without being sent again.
    pub(super) fn forget_row(&mut self, row: Identity) {
        if self.parts.remove(&row).is_some() {
            self.attempts.retain_rows(|other| *other != row);
        }
    }

    /// Returns whether a replay must be sent alone.
    pub(super) fn is_suspect_replay(&self, id: DeadLetterId) -> bool {
        self.suspect_replays.contains(&id)
    }

    /// Forgets a replay whose outcome is durable. Unless the outcome is final, the dead letter stays a suspect, so it
    /// is sent alone if an operator marks it again.
    pub(super) fn forget_replay(&mut self, id: DeadLetterId, is_final: bool) {
        self.rejected_replays.remove(&id);
        self.changed_replays.remove(&id);
        if is_final {
            self.suspect_replays.remove(&id);
        }
    }

    #[cfg(test)]
    pub(crate) fn rows(&self) -> impl Iterator<Item = &Identity> {
        self.new_suspects.iter().chain(self.parts.keys()).chain(self.rejected_rows.keys())
    }

    /// Forgets every row that `is_kept` rejects.
    pub(crate) fn retain_rows(&mut self, is_kept: impl Fn(&Identity) -> bool) {
        self.parts.retain(|row, _| is_kept(row));
        self.new_suspects.retain(&is_kept);
        self.attempts.retain_rows(&is_kept);
        self.rejected_rows.retain(|row, _| is_kept(row));
    }
}
