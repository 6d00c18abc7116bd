//! Keeps the outcomes of rows that cannot be changed for now, so that the other rows of their batch are not delayed.
//!
//! Another transaction may have locked a row, or a trigger or constraint may reject its update. Reads leave such a row
//! out until its outcome is stored. If it was not published, they leave out the other rows of its key too.

use walpost_core::codes;
use walpost_core::poll::Outcomes;
use walpost_core::problem::Problem;

use super::PolledTable;
use super::rejected::{MAX_REJECTED, is_row_error, row_problem};
use super::sql::{LONG_WAIT, SHORT_WAIT, Sql, array, opaque};
use super::write::{Unstored, Written, all_rows, arrays, parked_rows, sent_rows};
use crate::client::error::Error;
use crate::client::sql::Session;

/// With more locked rows than this, the cause is not in single rows, and the whole write fails.
const MAX_LOCKED: usize = 10_000;

/// Why a write has failed as a whole.
#[derive(Debug)]
pub enum WriteError {
    /// The statement failed.
    Statement(Error),
    /// Too many rows cannot be changed.
    TooManyRows(Problem),
}

/// The outcomes that wait, one row each.
#[derive(Debug, Clone, Default)]
pub struct HeldOutcomes {
    locked: Vec<Outcomes>,
    /// Each with the error of its last write.
    rejected: Vec<(Outcomes, Problem)>,
}

impl HeldOutcomes {
    /// Returns whether nothing waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.locked.is_empty() && self.rejected.is_empty()
    }

    /// Returns the IDs of the locked rows.
    #[must_use]
    pub fn locked_ids(&self) -> Vec<i64> {
        self.locked.iter().flat_map(all_rows).map(|(id, _)| id).collect()
    }

    /// Returns why the first rejected row cannot be changed.
    #[must_use]
    pub fn rejection(&self) -> Option<&Problem> {
        self.rejected.first().map(|(_, problem)| problem)
    }

    /// Returns all outcomes.
    #[must_use]
    pub fn outcomes(&self) -> Vec<Outcomes> {
        self.iter().cloned().collect()
    }

    fn iter(&self) -> impl Iterator<Item = &Outcomes> {
        self.locked.iter().chain(self.rejected.iter().map(|(outcome, _)| outcome))
    }

    /// Stores outcomes, and keeps those that cannot be stored. After an error, discard this value and repeat the write.
    ///
    /// # Errors
    /// The statement failed, or too many rows cannot be changed.
    pub async fn write(
        &mut self,
        table: &PolledTable,
        session: &Session,
        outcomes: &[Outcomes],
    ) -> Result<Written, WriteError> {
        let mut written = Written::default();
        if self.attempt(table, session, outcomes, LONG_WAIT, &mut written).await?.is_some() {
            let rows: Vec<Outcomes> = outcomes.iter().flat_map(split).collect();
            self.bisect(table, session, &rows, &mut written).await?;
        }
        Ok(written)
    }

    /// Stores the outcomes of single rows, and halves them until the rejected ones are alone.
    async fn bisect(
        &mut self,
        table: &PolledTable,
        session: &Session,
        rows: &[Outcomes],
        written: &mut Written,
    ) -> Result<(), WriteError> {
        let mut parts = vec![rows];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let Some(reason) = self.attempt(table, session, part, SHORT_WAIT, written).await? else { continue };
            match part {
                [_] if self.rejected.len() == MAX_REJECTED => return Err(WriteError::TooManyRows(reason)),
                [row] => self.rejected.push((row.clone(), reason)),
                _ => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
            }
        }
        Ok(())
    }

    /// Tries again to store all outcomes, and returns those that still wait.
    ///
    /// # Errors
    /// The statement failed, or too many rows cannot be changed.
    pub async fn retry(&self, table: &PolledTable, session: &Session) -> Result<(Self, Written), WriteError> {
        let mut remaining = Self::default();
        let mut written = Written::default();
        for (row, _) in &self.rejected {
            remaining.bisect(table, session, std::slice::from_ref(row), &mut written).await?;
        }
        remaining.bisect(table, session, &self.locked, &mut written).await?;
        Ok((remaining, written))
    }

    /// Runs one write. Returns the problem if a row may have caused it.
    async fn attempt(
        &mut self,
        table: &PolledTable,
        session: &Session,
        outcomes: &[Outcomes],
        timeouts: &str,
        written: &mut Written,
    ) -> Result<Option<Problem>, WriteError> {
        let (stored, mut locked) = match table.store(session, outcomes, !self.locked.is_empty(), timeouts).await {
            Ok(result) => result,
            Err(Unstored::Skipped) => return Ok(Some(mark_skipped())),
            Err(Unstored::Failed(error)) if is_row_error(&error, &table.sql, session, &table.mark()).await => {
                return Ok(Some(row_problem(&error)));
            }
            Err(Unstored::Failed(error)) => return Err(WriteError::Statement(error)),
        };
        written.fenced.extend(stored.fenced);
        written.changed.extend(stored.changed);
        if self.locked.len() + locked.len() > MAX_LOCKED {
            let what = format!("other transactions have locked more than {MAX_LOCKED} unsent rows");
            return Err(WriteError::TooManyRows(Problem::new(codes::POLL_ROW_LOCKED, what)));
        }
        if !locked.is_empty() {
            locked.sort_unstable();
            let is_locked = |row: &Outcomes| all_rows(row).iter().any(|(id, _)| locked.binary_search(id).is_ok());
            self.locked.extend(outcomes.iter().flat_map(split).filter(is_locked));
        }
        Ok(None)
    }

    /// Returns the conditions, each starting with `AND`, that leave the held rows out of a read.
    pub(super) fn exclusions(&self, sql: &Sql) -> String {
        if self.is_empty() {
            return String::new();
        }
        let Sql { table, key, columns, .. } = sql;
        let (ids, versions) = arrays(&self.iter().flat_map(all_rows).collect::<Vec<_>>());
        let is_held = sql.is_among(&format!("SELECT unnest({ids}), unnest({versions})"));
        let unpublished = self.iter().filter(|row| row.sent.is_empty()).flat_map(all_rows).map(|(id, _)| id);
        let unpublished = opaque(&array(unpublished));
        let blocked_keys = format!("SELECT {key} FROM {table} WHERE {} = ANY ({unpublished})", columns.id);
        format!("AND NOT ({is_held}) AND ({key} = ANY (ARRAY({blocked_keys}))) IS NOT TRUE")
    }
}

fn mark_skipped() -> Problem {
    Problem::new(codes::POLL_MARK_SKIPPED, "published rows stay unsent although the relay marked or deleted them")
        .hint("correct the trigger or rule on the outbox that skips the change")
}

/// Returns the outcome of each row on its own.
fn split(outcomes: &Outcomes) -> Vec<Outcomes> {
    let empty = Outcomes { bucket: outcomes.bucket, token: outcomes.token, ..Outcomes::default() };
    let mut rows = Vec::new();
    for (id, version) in sent_rows(outcomes) {
        let mut row = empty.clone();
        row.sent.push(id);
        row.sent_versions.push(version);
        rows.push(row);
    }
    for (id, version) in parked_rows(outcomes) {
        let mut row = empty.clone();
        row.parked.push(id);
        row.parked_versions.push(version);
        rows.push(row);
    }
    for failed in &outcomes.failed {
        let mut row = empty.clone();
        row.failed.push(failed.clone());
        rows.push(row);
    }
    rows
}
