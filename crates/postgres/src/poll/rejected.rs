//! Keeps a row whose update fails from stopping the other rows of its statement.
//!
//! A trigger can raise any SQLSTATE, wait for a lock, or time out. An error therefore counts as a row's if a change
//! of no rows succeeds.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::problem::{Problem, logged};

use super::sql::{LONG_WAIT, SHORT_WAIT, Sql, array, opaque};
use crate::client::error::Error;
use crate::client::sql::{Session, TextRow};

/// With more rejected rows than this, the cause is not in single rows, and the whole statement fails.
pub(super) const MAX_REJECTED: usize = 16;

/// The time between two attempts to update the rejected rows.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether single rows can have caused the error of `change`, an UPDATE or DELETE without its condition. Waits
/// while the whole table is locked.
pub(super) async fn is_row_error(error: &Error, sql: &Sql, session: &Session, change: &str) -> bool {
    // With a constant condition, the statement would lock no partition.
    let without_rows = format!("{change} WHERE {} = (SELECT NULL::int8)", sql.columns.id);
    error.sqlstate().is_some() && sql.change_rows(session, &without_rows).await.is_ok()
}

/// Returns the problem of a row's error. A trigger can raise any SQLSTATE, so the usual hint for it may not fit.
pub(super) fn row_problem(error: &Error) -> Problem {
    error.problem().without_hint()
}

/// A statement that selects rows and updates them.
pub(super) struct Update {
    pub(super) statement: String,
    /// The query for the IDs of those rows.
    pub(super) selection: String,
    /// The UPDATE without its condition.
    pub(super) change: String,
}

/// The rows that a repeated update leaves out.
#[derive(Debug, Default)]
pub struct RejectedRows {
    ids: Vec<i64>,
    tried_at: Option<Instant>,
}

impl RejectedRows {
    /// Runs an update. `build` gets the condition, starting with `AND`, that leaves out the rejected rows.
    pub(super) async fn run(
        &mut self,
        sql: &Sql,
        session: &Session,
        build: impl Fn(&str) -> Update,
    ) -> Result<Vec<TextRow>, Error> {
        if !self.ids.is_empty() && self.tried_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL) {
            self.retry(sql, session, &build("").change).await?;
        }
        let mut may_repeat = true;
        loop {
            let update = build(&self.exclusion(sql));
            let error = match session.text_rows(&sql.changing(session, &update.statement, LONG_WAIT)).await {
                Ok(rows) => return Ok(rows),
                Err(error) => error,
            };
            let known = self.ids.len();
            if known == MAX_REJECTED || !is_row_error(&error, sql, session, &update.change).await {
                return Err(error);
            }
            self.bisect(sql, session, &update).await?;
            // If no row is rejected, a lock may have been released meanwhile.
            if self.ids.len() == known && !std::mem::take(&mut may_repeat) {
                return Err(error);
            }
        }
    }

    fn exclusion(&self, sql: &Sql) -> String {
        if self.ids.is_empty() {
            return String::new();
        }
        format!("AND {} <> ALL ({})", sql.columns.id, array(self.ids.iter().copied()))
    }

    /// Forgets the rows that can be updated again, or are gone.
    async fn retry(&mut self, sql: &Sql, session: &Session, change: &str) -> Result<(), Error> {
        for id in std::mem::take(&mut self.ids) {
            if rejection(sql, session, change, &[id]).await?.is_some() {
                self.ids.push(id);
            }
        }
        self.tried_at = Some(Instant::now());
        Ok(())
    }

    /// Halves the selected rows until the rejected ones are alone.
    async fn bisect(&mut self, sql: &Sql, session: &Session, update: &Update) -> Result<(), Error> {
        let selected = sql.change_rows(session, &update.selection).await?;
        let selected = selected.iter().map(|row| row.number(0)).collect::<Result<Vec<i64>, _>>()?;
        let mut parts = vec![selected.as_slice()];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty() && self.ids.len() < MAX_REJECTED) {
            let Some(problem) = rejection(sql, session, &update.change, part).await? else { continue };
            if let [row] = *part {
                tracing::warn!(
                    code = "poll_row_rejected",
                    row,
                    reason = logged::reason(problem),
                    "PostgreSQL rejects the update of a row; the relay goes on without it, and keeps trying"
                );
                self.ids.push(row);
            } else {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
            }
        }
        self.tried_at = Some(Instant::now());
        Ok(())
    }
}

/// Applies a change to some rows, and rolls it back. Returns the server's error, if there is one.
async fn rejection(sql: &Sql, session: &Session, change: &str, ids: &[i64]) -> Result<Option<Problem>, Error> {
    let Sql { table, is_open, columns, .. } = sql;
    let id = &columns.id;
    let ids = opaque(&array(ids.iter().copied()));
    // BEGIN comes last, so that an error leaves no transaction open. It takes in the statements before it.
    let trial = format!(
        "SET CONSTRAINTS ALL IMMEDIATE;
         {change} WHERE ({is_open}) IS TRUE
             AND {id} = ANY (ARRAY(SELECT {id} FROM {table} WHERE {id} = ANY ({ids}) FOR UPDATE SKIP LOCKED));
         BEGIN; ROLLBACK"
    );
    match session.text_rows(&sql.changing(session, &trial, SHORT_WAIT)).await {
        Ok(_) => Ok(None),
        Err(error) if is_row_error(&error, sql, session, change).await => Ok(Some(row_problem(&error))),
        Err(error) => Err(error),
    }
}
