//! Stores the outcomes of published rows.

mod marks;

use std::collections::BTreeSet;

use walpost_core::poll::{Failed, Outcomes};

use super::sql::{LOCK_NOT_AVAILABLE, LONG_WAIT, Sql, array, opaque};
use super::{Columns, PolledTable, Statuses};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, TextRow};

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

/// Why a write did not store the outcomes of some rows.
#[derive(Debug)]
pub(super) enum Unstored {
    /// A trigger or rule skipped or undid a mark.
    Skipped,
    /// The statement failed.
    Failed(Error),
}

impl From<Error> for Unstored {
    fn from(error: Error) -> Self {
        let is_undone = error.sqlstate() == Some(UNDEFINED_OBJECT)
            && matches!(&error, Error::Server { error, .. } if error.message.contains(MARK_UNDONE));
        if is_undone { Self::Skipped } else { Self::Failed(error) }
    }
}

/// The ID and the version of a row that was read.
pub(super) type ReadRow = (i64, Option<i64>);

impl PolledTable {
    /// Performs a [write request](walpost_core::poll::Request::Write), and returns the buckets whose lease has another
    /// token by now. Returns `None` if a trigger, a rule or a lock kept a row from being marked, because the next read would
    /// publish that row again. Repeating a write does no harm.
    pub async fn write(&self, session: &Session, outcomes: &[Outcomes]) -> Result<Option<Vec<u8>>, Error> {
        match self.store(session, outcomes, false, LONG_WAIT).await {
            Ok((written, locked)) if locked.is_empty() => Ok(Some(written.fenced)),
            Ok(_) | Err(Unstored::Skipped) => Ok(None),
            Err(Unstored::Failed(error)) => Err(error),
        }
    }

    /// Stores outcomes, and also returns the IDs of the rows that another transaction has locked.
    ///
    /// Skipping locked rows locks each row a second time, so it is used only when a lock is expected or has been met.
    pub(super) async fn store(
        &self,
        session: &Session,
        outcomes: &[Outcomes],
        expects_locks: bool,
        timeouts: &str,
    ) -> Result<(Written, Vec<i64>), Unstored> {
        let mut result = None;
        if !expects_locks {
            let attempt = self.store_unlocked(session, outcomes, timeouts).await;
            let has_met_lock = attempt.as_ref().is_err_and(|error| error.sqlstate() == Some(LOCK_NOT_AVAILABLE));
            if !has_met_lock {
                result = Some(attempt);
            }
        }
        let skips_locked = result.is_none();
        let rows = match result {
            Some(result) => result?,
            None => {
                session.text_rows(&self.sql.changing(session, &self.write_statement(outcomes, true), timeouts)).await?
            }
        };
        let valid = rows.iter().map(|row| row.parse("bucket")).collect::<Result<BTreeSet<u8>, _>>()?;
        let marked: usize = rows.first().map_or(Ok(0), |row| row.parse("marked"))?;
        let fenced = outcomes.iter().map(|of| of.bucket).filter(|bucket| !valid.contains(bucket)).collect();
        let applied = || outcomes.iter().filter(|of| valid.contains(&of.bucket));
        let sent: Vec<ReadRow> = applied().flat_map(sent_rows).collect();
        let mut written = Written { fenced, changed: Vec::new() };
        let mut locked = Vec::new();
        // The count is also short after a repeated write, and for rows that an operator has deleted.
        if marked < sent.len() || skips_locked {
            let expected = if skips_locked { applied().flat_map(all_rows).collect() } else { sent.clone() };
            let sent_ids: BTreeSet<i64> = sent.iter().map(|(id, _)| *id).collect();
            for (id, is_unchanged) in self.remaining(session, outcomes, &expected).await? {
                match is_unchanged {
                    true if skips_locked => locked.push(id),
                    true => return Err(Unstored::Skipped),
                    false => written.changed.extend(sent_ids.get(&id)),
                }
            }
        }
        Ok((written, locked))
    }

    /// Runs a write that fails if it meets a locked row.
    async fn store_unlocked(
        &self,
        session: &Session,
        outcomes: &[Outcomes],
        timeouts: &str,
    ) -> Result<Vec<TextRow>, Error> {
        let timeouts = format!("{timeouts}; SET LOCAL lock_timeout = '100ms'");
        if let Some(marks) = self.only_marks(session, outcomes) {
            let unfenced = session.text_rows(&self.sql.changing(session, &marks, &timeouts)).await?;
            if unfenced.len() == outcomes.len() {
                return Ok(unfenced);
            }
        }
        session.text_rows(&self.sql.changing(session, &self.write_statement(outcomes, false), &timeouts)).await
    }

    /// Returns the IDs of these rows that are still unsent, each with whether it is still the row that was read.
    async fn remaining(
        &self,
        session: &Session,
        outcomes: &[Outcomes],
        rows: &[ReadRow],
    ) -> Result<Vec<(i64, bool)>, Error> {
        let Sql { table, columns: Columns { id, .. }, .. } = &self.sql;
        let (ids, versions) = arrays(rows);
        let is_unchanged = self.is_unchanged(rows, &format!("SELECT unnest({ids}), unnest({versions})"));
        let is_ours = self.is_ours(&tokens(outcomes));
        let query = format!(
            "SELECT {id} AS id, {is_unchanged} AS is_unchanged FROM {table} WHERE {is_ours} AND {id} = ANY ({})",
            opaque(&ids)
        );
        let mut remaining = Vec::new();
        for row in session.text_rows(&query).await? {
            remaining.push((row.parse("id")?, row.flag("is_unchanged")?));
        }
        Ok(remaining)
    }

    /// Returns the condition that a row is one of `rows`, which `query` lists. Only rows that a
    /// [`Reader`](super::Reader) did not read have no version.
    fn is_unchanged(&self, rows: &[ReadRow], query: &str) -> String {
        match rows.iter().all(|(_, version)| version.is_some()) {
            true => self.sql.is_among(query),
            false => "true".to_owned(),
        }
    }

    /// Returns the condition that a row still awaits the outcomes with these tokens. `IS TRUE` keeps the planner from
    /// an index on the status.
    fn is_ours(&self, tokens: &str) -> String {
        let Sql { is_open, columns: Columns { claim_token, .. }, .. } = &self.sql;
        match self.options.settings.is_ordered {
            true => format!("({is_open}) IS TRUE"),
            false => {
                format!("({is_open} AND {claim_token} = ANY ({tokens})) IS TRUE")
            }
        }
    }

    /// Returns the statement for a published row, without its condition.
    pub(super) fn mark(&self) -> String {
        let Sql { table, set_sent, .. } = &self.sql;
        match self.options.deletes {
            true => format!("DELETE FROM {table}"),
            false => format!("UPDATE {table} SET {set_sent}{}", self.sql.keep_due_time()),
        }
    }

    fn write_statement(&self, outcomes: &[Outcomes], skips_locked: bool) -> String {
        let Sql { table, columns, statuses: Statuses { pending, dead, .. }, .. } = &self.sql;
        let Columns { id, status, attempt_count, next_attempt_at: next, last_error, .. } = columns;
        let fence = self.fence(&buckets(outcomes), &tokens(outcomes));
        let keep_due_time = self.sql.keep_due_time();
        let mark = format!("{} WHERE", self.mark());
        let mut changes = self.change("marked", &mark, outcomes, skips_locked, sent_rows);
        let park = format!("UPDATE {table} SET {next} = 'infinity'{keep_due_time} WHERE");
        changes += &self.change("parked", &park, outcomes, skips_locked, parked_rows);
        for (change, new_status, is_dead) in [("dead", dead, true), ("retrying", pending, false)] {
            let is_wanted = |failed: &&Failed| failed.retry_after.is_none() == is_dead;
            let failures =
                join(outcomes.iter().flat_map(|of| &of.failed).filter(is_wanted).map(|failed| self.values(failed)));
            let update = format!(
                "UPDATE {table} SET {status} = {new_status}, {attempt_count} = walpost_attempts, \
                 {last_error} = walpost_reason, {next} = walpost_next{keep_due_time} \
                 FROM (VALUES {failures}) \
                 AS walpost_failed (walpost_row_id, walpost_attempts, walpost_reason, walpost_next) \
                 WHERE {id} = walpost_row_id AND"
            );
            let rows = |of: &Outcomes| of.failed.iter().filter(is_wanted).map(|row| (row.id, row.version)).collect();
            changes += &self.change(change, &update, outcomes, skips_locked, rows);
        }
        let marked = if outcomes.iter().all(|of| of.sent.is_empty()) { "0".to_owned() } else { self.count_marked() };
        format!("WITH fence AS ({fence}){changes} SELECT bucket, ({marked}) AS marked FROM fence")
    }

    /// Returns the query for those of the buckets whose token is still valid.
    fn fence(&self, buckets: &str, tokens: &str) -> String {
        let held = format!("unnest({buckets}::int8[], {tokens}::int8[]) AS held (bucket, token)");
        if !self.options.settings.is_ordered {
            return format!("SELECT bucket FROM {held}");
        }
        // FOR KEY SHARE keeps other instances from taking the lease meanwhile, but does not block its renewal.
        format!(
            "SELECT bucket FROM {held} JOIN walpost.lease USING (bucket, token) WHERE outbox = {} FOR KEY SHARE OF \
             lease",
            self.sql.name
        )
    }

    /// Returns the query that counts the rows of the expression `marked`.
    fn count_marked(&self) -> String {
        if self.options.deletes {
            return "SELECT count(*) FROM marked".to_owned();
        }
        // A trigger that undoes a mark still gives the row a new version, which would be published again and again.
        format!(
            "SELECT CASE WHEN bool_or(is_open) THEN current_setting('{MARK_UNDONE}')::int8 ELSE count(*) END FROM \
                 marked"
        )
    }

    /// Returns the common table expressions that apply `statement` to some rows of each bucket that passed the fence,
    /// or nothing if there are no such rows. `statement` ends where a condition can follow.
    fn change(
        &self,
        name: &str,
        statement: &str,
        outcomes: &[Outcomes],
        skips_locked: bool,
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
        let Sql { table, is_open, columns: Columns { id, .. }, .. } = &self.sql;
        let lists = lists.join(", ");
        let mut ids = format!("ARRAY(SELECT walpost_read_id FROM {name}_rows)");
        if skips_locked {
            ids = format!("ARRAY(SELECT {id} FROM {table} WHERE {id} = ANY ({ids}) FOR UPDATE SKIP LOCKED)");
        }
        let is_ours = self.is_ours(&tokens(outcomes));
        let is_unchanged = self.is_unchanged(&all, &format!("TABLE {name}_rows"));
        format!(
            ", {name}_rows AS MATERIALIZED (
                 SELECT unnest(column2) AS walpost_read_id, unnest(column3) AS walpost_version
                 FROM (VALUES {lists}) AS lists WHERE column1 IN (TABLE fence)
             ), {name} AS (
                 {statement} {is_ours} AND {id} = ANY ({ids}) AND {is_unchanged}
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
        for character in failed.problem.to_stored().chars().take(length) {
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
}

fn buckets(outcomes: &[Outcomes]) -> String {
    array(outcomes.iter().map(|of| of.bucket))
}

fn tokens(outcomes: &[Outcomes]) -> String {
    array(outcomes.iter().map(|of| of.token))
}

pub(super) fn sent_rows(outcomes: &Outcomes) -> Vec<ReadRow> {
    with_versions(&outcomes.sent, &outcomes.sent_versions)
}

pub(super) fn parked_rows(outcomes: &Outcomes) -> Vec<ReadRow> {
    with_versions(&outcomes.parked, &outcomes.parked_versions)
}

pub(super) fn all_rows(outcomes: &Outcomes) -> Vec<ReadRow> {
    let failed = outcomes.failed.iter().map(|row| (row.id, row.version)).collect();
    [sent_rows(outcomes), parked_rows(outcomes), failed].concat()
}

fn with_versions(ids: &[i64], versions: &[Option<i64>]) -> Vec<ReadRow> {
    ids.iter().enumerate().map(|(index, id)| (*id, versions.get(index).copied().flatten())).collect()
}

/// Returns the array literals of the IDs and of the versions.
pub(super) fn arrays(rows: &[ReadRow]) -> (String, String) {
    let ids = array(rows.iter().map(|(id, _)| *id));
    let versions = array(rows.iter().filter_map(|(_, version)| *version));
    (ids, versions)
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
