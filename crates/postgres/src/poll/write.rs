//! Stores the outcomes of published rows, and releases parked rows.

use std::time::Duration;

use walpost_core::poll::{Failed, Outcomes};

use super::sql::{Sql, after, array};
use super::{Columns, PolledTable, Statuses};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;

/// The number of parked rows that one sweep releases.
const RELEASED_ROWS: usize = 5000;

/// The most characters that `last_error` gets.
const REASON_CHARACTERS: usize = 2000;

/// The result of a [sweep](walpost_core::poll::Request::Sweep).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sweep {
    /// The number of released rows. Unless it is 0, the next three numbers were not counted.
    pub released: u64,
    /// The number of dead rows.
    pub dead: u64,
    /// The number of parked rows.
    pub parked: u64,
    /// The number of rows that wait for another attempt.
    pub retrying: u64,
    /// The number of blocked keys.
    pub blocked_keys: u64,
    /// The age of the oldest row that is ready, if there is one and the table has a time column.
    pub oldest_ready: Option<Duration>,
    /// The same for the rows that wait for another attempt.
    pub oldest_retrying: Option<Duration>,
}

impl PolledTable {
    /// Performs a [write request](walpost_core::poll::Request::Write), and returns the buckets whose lease has another
    /// token by now. Returns `None` if a trigger or rule kept a row from being marked, because the next read would
    /// publish that row again. Repeating a write does no harm.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn write(&self, session: &Session, outcomes: &[Outcomes]) -> Result<Option<Vec<u8>>, Error> {
        let rows = session.text_rows(&self.write_statement(outcomes)).await?;
        let valid = rows.iter().map(|row| row.number(0)).collect::<Result<Vec<u8>, _>>()?;
        let marked: usize = rows.first().map_or(Ok(0), |row| row.number(1))?;
        let sent = || outcomes.iter().filter(|of| valid.contains(&of.bucket)).flat_map(|of| of.sent.iter().copied());
        // The count is also short after a repeated write, and for rows that an operator has deleted.
        if marked < sent().count() {
            let (Sql { table, columns: Columns { id, .. }, .. }, is_ours) = (&self.sql, self.is_ours(outcomes));
            let remains =
                format!("SELECT EXISTS (SELECT FROM {table} WHERE {is_ours} AND {id} = ANY ({}))", array(sent()));
            if session.text_row(&remains).await?.is_true(0) {
                return Ok(None);
            }
        }
        Ok(Some(outcomes.iter().map(|outcomes| outcomes.bucket).filter(|bucket| !valid.contains(bucket)).collect()))
    }

    /// Returns the condition that a row still awaits these outcomes. `IS TRUE` keeps the planner from an index on the
    /// status.
    fn is_ours(&self, outcomes: &[Outcomes]) -> String {
        let Sql { is_open, columns: Columns { claim_token, .. }, .. } = &self.sql;
        match self.options.settings.is_ordered {
            true => format!("({is_open}) IS TRUE"),
            false => {
                format!("({is_open} AND {claim_token} = ANY ({})) IS TRUE", array(outcomes.iter().map(|of| of.token)))
            }
        }
    }

    fn write_statement(&self, outcomes: &[Outcomes]) -> String {
        let Sql { table, name, is_open, columns, statuses: Statuses { pending, sent, dead, .. }, .. } = &self.sql;
        let Columns { id, status, attempt_count, next_attempt_at: next, last_error, sent_at, .. } = columns;
        let tokens = join(outcomes.iter().map(|outcomes| format!("({}, {})", outcomes.bucket, outcomes.token)));
        // FOR KEY SHARE keeps other instances from taking the lease meanwhile, but does not block its renewal.
        let fence = match self.options.settings.is_ordered {
            true => format!(
                "SELECT bucket FROM walpost.lease WHERE outbox = {name} AND (bucket, token) IN ({tokens}) FOR KEY SHARE"
            ),
            false => format!("SELECT column1 AS bucket FROM (VALUES {tokens}) AS claims"),
        };
        let is_ours = self.is_ours(outcomes);
        let mut changes = Vec::new();
        let mut change = |statement: String, ids: &dyn Fn(&Outcomes) -> Vec<i64>, join_condition: &str| {
            let lists = outcomes.iter().map(|of| (of.bucket, ids(of))).filter(|(_, ids)| !ids.is_empty());
            let lists = join(lists.map(|(bucket, ids)| format!("({bucket}, {})", array(ids))));
            changes.extend((!lists.is_empty()).then(|| {
                format!(
                    ", change_{} AS ({statement} WHERE {join_condition}{is_ours} AND {id} = ANY (ARRAY(
                         SELECT unnest(column2) FROM (VALUES {lists}) AS ids WHERE column1 IN (TABLE fence)))
                     RETURNING {is_open} AS is_open)",
                    changes.len()
                )
            }));
        };
        let mark = match self.options.deletes {
            true => format!("DELETE FROM {table}"),
            false => format!("UPDATE {table} SET {status} = {sent}, {sent_at} = now()"),
        };
        change(mark, &|of| of.sent.clone(), "");
        change(format!("UPDATE {table} SET {next} = 'infinity'"), &|of| of.parked.clone(), "");
        for (new_status, is_dead) in [(dead, true), (pending, false)] {
            let is_wanted = |failed: &&Failed| failed.retry_after.is_none() == is_dead;
            let failures =
                join(outcomes.iter().flat_map(|of| &of.failed).filter(is_wanted).map(|failed| self.values(failed)));
            let update = format!(
                "UPDATE {table} SET {status} = {new_status}, {attempt_count} = walpost_attempts, \
                 {last_error} = walpost_reason, {next} = walpost_next \
                 FROM (VALUES {failures}) AS walpost_failed (walpost_id, walpost_attempts, walpost_reason, walpost_next)"
            );
            let ids = |of: &Outcomes| of.failed.iter().filter(is_wanted).map(|failed| failed.id).collect();
            change(update, &ids, &format!("{id} = walpost_id AND "));
        }
        let marked = match (outcomes.iter().all(|of| of.sent.is_empty()), self.options.deletes) {
            (true, _) => "0",
            (false, true) => "SELECT count(*) FROM change_0",
            (false, false) => "SELECT count(*) FROM change_0 WHERE NOT is_open",
        };
        format!("WITH fence AS ({fence}){} SELECT bucket, ({marked}) FROM fence", changes.concat())
    }

    /// Formats a failure so that any column of the right type and any database encoding can store it.
    fn values(&self, failed: &Failed) -> String {
        // The modifier of varchar(n) is n + 4.
        let modifier =
            self.shape.description.column(&self.options.columns.last_error).map(|column| column.type_modifier);
        let length = modifier.and_then(|modifier| usize::try_from(modifier - 4).ok()).unwrap_or(REASON_CHARACTERS);
        let mut reason = String::new();
        for character in failed.reason.chars().take(length) {
            match character {
                ' '..='~' => reason.push(character),
                _ => reason.extend(character.escape_default()),
            }
        }
        reason.truncate(length);
        let next = failed.retry_after.map_or("NULL::timestamptz".to_owned(), after);
        format!("({}, {}, {}, {next})", failed.id, failed.attempts.min(i16::MAX as u32), quote_literal(&reason))
    }

    /// Releases the parked rows of each key whose first blocking row is parked, and counts the rows that remain.
    ///
    /// This needs no lease, because a row that stays parked still blocks the released rows after it. A key whose first
    /// row is locked is skipped, because the next read would only park its other rows again.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn sweep(&self, session: &Session) -> Result<Sweep, Error> {
        let sql @ Sql { table, key, may_block, is_parked, is_timed, columns, statuses, .. } = &self.sql;
        let time = format!("{}::timestamptz", self.time.as_deref().unwrap_or("NULL"));
        let (Columns { id, status, next_attempt_at, .. }, dead) = (columns, &statuses.dead);
        let head = |condition: &str| {
            format!(
                "SELECT {key} AS walpost_key, {id} AS walpost_first, {is_parked} AS walpost_is_parked {} LIMIT 1",
                sql.blocking_rows(condition)
            )
        };
        let (first, next) = (head(&format!("{key} IS NOT NULL")), head(&format!("{key} > head.walpost_key")));
        let parked = sql.blocking_rows(&format!("{key} BETWEEN walpost_key AND walpost_key AND {is_parked}"));
        let statement = format!(
            "WITH RECURSIVE head AS (({first}) UNION ALL SELECT next.* FROM head, LATERAL ({next}) AS next),
             released AS (
                 UPDATE {table} SET {next_attempt_at} = NULL WHERE {id} = ANY (ARRAY(
                     SELECT walpost_id FROM head,
                         LATERAL (SELECT {id} AS walpost_id {parked} LIMIT {RELEASED_ROWS}
                             FOR UPDATE SKIP LOCKED) AS parked
                     WHERE walpost_is_parked
                         AND EXISTS (SELECT FROM {table} WHERE {id} = walpost_first FOR UPDATE SKIP LOCKED)
                     LIMIT {RELEASED_ROWS}))
                 RETURNING 1)
             SELECT (SELECT count(*) FROM released), count(*) FILTER (WHERE {status} = {dead}),
                 count(*) FILTER (WHERE {is_parked}), count(*), (SELECT count(*) FROM head), {},
                 extract(epoch FROM now() - min({time}) FILTER (WHERE {is_timed} AND isfinite({time})))
             FROM {table} WHERE ({may_block}) AND NOT EXISTS (TABLE released)",
            sql.oldest_ready_age(self.time.as_deref())
        );
        let row = session.text_row(&statement).await?;
        let (dead, parked, all): (u64, u64, u64) = (row.number(1)?, row.number(2)?, row.number(3)?);
        let age = |index| row.number(index).ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Ok(Sweep {
            released: row.number(0)?,
            dead,
            parked,
            retrying: all - dead - parked,
            blocked_keys: row.number(4)?,
            oldest_ready: age(5),
            oldest_retrying: age(6),
        })
    }
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
