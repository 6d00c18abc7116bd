//! Stores the outcomes of published rows, and releases parked rows.

use std::time::Duration;

use walpost_core::diagnostics::failure::chain;
use walpost_core::poll::{Failed, Outcomes};

use super::sql::{Sql, array, change_rows};
use super::time::TimeColumn;
use super::{Columns, PolledTable, Statuses};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;

/// The number of parked rows that one sweep releases.
const RELEASED_ROWS: usize = 5000;

/// The most characters that `last_error` gets.
const REASON_CHARACTERS: usize = 2000;

/// A setting that does not exist. Reading it is how a statement fails, and rolls back, when a trigger undid a mark.
const MARK_UNDONE: &str = "walpost.a_trigger_undid_the_mark";
const UNDEFINED_OBJECT: &str = "42704";

/// The result of a [write](walpost_core::poll::Request::Write).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Written {
    /// The buckets whose lease has another token by now.
    pub fenced: Vec<u8>,
    /// The IDs of the published rows that stay unsent, because they are no longer the rows that were read.
    pub changed: Vec<i64>,
}

/// The ID and the version of a row that was read.
type ReadRow = (i64, Option<i64>);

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
        Ok(self.write_and_report(session, outcomes).await?.map(|written| written.fenced))
    }

    /// Unstable. Like [`write`](Self::write), but also reports the rows that have changed since their read.
    ///
    /// # Errors
    /// The statement failed.
    #[doc(hidden)]
    pub async fn write_and_report(&self, session: &Session, outcomes: &[Outcomes]) -> Result<Option<Written>, Error> {
        let rows = match change_rows(session, &self.write_statement(outcomes)).await {
            Err(error) if error.sqlstate() == Some(UNDEFINED_OBJECT) && chain(&error).contains(MARK_UNDONE) => {
                return Ok(None);
            }
            result => result?,
        };
        let valid = rows.iter().map(|row| row.number(0)).collect::<Result<Vec<u8>, _>>()?;
        let marked: usize = rows.first().map_or(Ok(0), |row| row.number(1))?;
        let fenced = outcomes.iter().map(|of| of.bucket).filter(|bucket| !valid.contains(bucket)).collect();
        let sent: Vec<ReadRow> = outcomes.iter().filter(|of| valid.contains(&of.bucket)).flat_map(sent_rows).collect();
        let mut changed = Vec::new();
        // The count is also short after a repeated write, and for rows that an operator has deleted.
        if marked < sent.len() {
            let Sql { table, columns: Columns { id, .. }, .. } = &self.sql;
            let (ids, versions) = arrays(&sent);
            let is_unchanged = self.is_unchanged(&sent, &format!("SELECT unnest({ids}), unnest({versions})"));
            let is_ours = self.is_ours(outcomes);
            let remaining = format!("SELECT {id}, {is_unchanged} FROM {table} WHERE {is_ours} AND {id} = ANY ({ids})");
            for row in session.text_rows(&remaining).await? {
                if row.is_true(1) {
                    return Ok(None);
                }
                changed.push(row.number(0)?);
            }
        }
        Ok(Some(Written { fenced, changed }))
    }

    /// Returns the condition that a row is one of `rows`, which `query` lists. Only rows that a
    /// [`Reader`](super::Reader) did not read have no version.
    fn is_unchanged(&self, rows: &[ReadRow], query: &str) -> String {
        match rows.iter().all(|(_, version)| version.is_some()) {
            true => self.sql.is_among(query),
            false => "true".to_owned(),
        }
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
        let Sql { table, name, columns, statuses: Statuses { pending, sent, dead, .. }, .. } = &self.sql;
        let Columns { id, status, attempt_count, next_attempt_at: next, last_error, sent_at, .. } = columns;
        let tokens = join(outcomes.iter().map(|outcomes| format!("({}, {})", outcomes.bucket, outcomes.token)));
        // FOR KEY SHARE keeps other instances from taking the lease meanwhile, but does not block its renewal.
        let fence = match self.options.settings.is_ordered {
            true => format!(
                "SELECT bucket FROM walpost.lease WHERE outbox = {name} AND (bucket, token) IN ({tokens}) FOR KEY SHARE"
            ),
            false => format!("SELECT column1 AS bucket FROM (VALUES {tokens}) AS claims"),
        };
        let keep_due_time = self.sql.keep_due_time();
        let now = self.sql.sent_at.value("now()");
        let mark = match self.options.deletes {
            true => format!("DELETE FROM {table} WHERE"),
            false => format!("UPDATE {table} SET {status} = {sent}, {sent_at} = {now}{keep_due_time} WHERE"),
        };
        let mut changes = self.change("marked", &mark, outcomes, sent_rows);
        let park = format!("UPDATE {table} SET {next} = 'infinity'{keep_due_time} WHERE");
        changes += &self.change("parked", &park, outcomes, |of| with_versions(&of.parked, &of.parked_versions));
        for (change, new_status, is_dead) in [("dead", dead, true), ("retrying", pending, false)] {
            let is_wanted = |failed: &&Failed| failed.retry_after.is_none() == is_dead;
            let failures =
                join(outcomes.iter().flat_map(|of| &of.failed).filter(is_wanted).map(|failed| self.values(failed)));
            let update = format!(
                "UPDATE {table} SET {status} = {new_status}, {attempt_count} = walpost_attempts, \
                 {last_error} = walpost_reason, {next} = walpost_next{keep_due_time} \
                 FROM (VALUES {failures}) AS walpost_failed (walpost_id, walpost_attempts, walpost_reason, walpost_next) \
                 WHERE {id} = walpost_id AND"
            );
            let rows = |of: &Outcomes| of.failed.iter().filter(is_wanted).map(|row| (row.id, row.version)).collect();
            changes += &self.change(change, &update, outcomes, rows);
        }
        // A trigger that undoes a mark still gives the row a new version, which would be published again and again.
        let marked = match (outcomes.iter().all(|of| of.sent.is_empty()), self.options.deletes) {
            (true, _) => "0".to_owned(),
            (false, true) => "SELECT count(*) FROM marked".to_owned(),
            (false, false) => format!(
                "SELECT CASE WHEN bool_or(is_open) THEN current_setting('{MARK_UNDONE}')::int8 ELSE count(*) END \
                 FROM marked"
            ),
        };
        format!("WITH fence AS ({fence}){changes} SELECT bucket, ({marked}) FROM fence")
    }

    /// Returns the common table expressions that apply `statement` to some rows of each bucket that passed the fence,
    /// or nothing if there are no such rows. `statement` ends where a condition can follow.
    fn change(
        &self,
        name: &str,
        statement: &str,
        outcomes: &[Outcomes],
        rows_of: impl Fn(&Outcomes) -> Vec<ReadRow>,
    ) -> String {
        let mut all = Vec::new();
        let mut lists = Vec::new();
        for of in outcomes {
            let rows = rows_of(of);
            let (ids, versions) = arrays(&rows);
            lists.push(format!("({}, {ids}, {versions})", of.bucket));
            all.extend(rows);
        }
        if all.is_empty() {
            return String::new();
        }
        let Sql { is_open, columns: Columns { id, .. }, .. } = &self.sql;
        let lists = lists.join(", ");
        let is_ours = self.is_ours(outcomes);
        let is_unchanged = self.is_unchanged(&all, &format!("TABLE {name}_rows"));
        format!(
            ", {name}_rows AS MATERIALIZED (
                 SELECT unnest(column2) AS walpost_read_id, unnest(column3) AS walpost_version
                 FROM (VALUES {lists}) AS lists WHERE column1 IN (TABLE fence)
             ), {name} AS (
                 {statement} {is_ours} AND {id} = ANY (ARRAY(SELECT walpost_read_id FROM {name}_rows))
                     AND {is_unchanged}
                 RETURNING {is_open} AS is_open)"
        )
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
        let next =
            failed.retry_after.map_or("NULL::timestamptz".to_owned(), |delay| self.sql.next_attempt_at.after(delay));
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
        let time = self.time.as_ref().map_or("NULL::timestamptz".to_owned(), TimeColumn::instant);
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
                 UPDATE {table} SET {next_attempt_at} = NULL WHERE ({is_parked}) IS TRUE AND {id} = ANY (ARRAY(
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
            sql.oldest_ready_age(self.time.as_ref())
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

fn sent_rows(outcomes: &Outcomes) -> Vec<ReadRow> {
    with_versions(&outcomes.sent, &outcomes.sent_versions)
}

fn with_versions(ids: &[i64], versions: &[Option<i64>]) -> Vec<ReadRow> {
    ids.iter().enumerate().map(|(index, id)| (*id, versions.get(index).copied().flatten())).collect()
}

/// Returns the array literals of the IDs and of the versions.
fn arrays(rows: &[ReadRow]) -> (String, String) {
    let ids = array(rows.iter().map(|(id, _)| *id));
    let versions = array(rows.iter().filter_map(|(_, version)| *version));
    (ids, versions)
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
