//! The statements behind `walpost status`, `dlq` and `reconcile` in poll mode.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::continuity::Period;
use walpost_core::dlq::admin::{CauseKind, Filter, PolledRow, State, TimeBound, Wait};
use walpost_core::dlq::deferral::Deferred;
use walpost_core::poll::BUCKETS;
use walpost_core::problem::Problem;
use walpost_core::router::topic::uses_schema;

use super::sql::{Sql, array, opaque};
use super::time::TimeColumn;
use super::waiting::{ParkedRows, RetryReason};
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::client::long_reads;
use crate::client::planner::NO_SORT;
use crate::client::sql::{Session, TextRow};
use crate::own_records::history::deletes::DeleteRecorder;
use crate::xid;

/// Matches the messages that report a closed topic.
const ROUTE_CODES: &str = r"'^\[(topic_missing|topic_not_authorized|destination_route_closed)\]'";

/// The unsent rows and the instances of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Rows that can be published now, or are claimed.
    pub pending: u64,
    /// Rows whose scheduled time is in the future.
    pub scheduled: u64,
    /// Rows that wait for another attempt.
    pub retrying: u64,
    /// Rows that wait for an earlier row with the same key.
    pub parked: u64,
    /// Rows that wait for an operator.
    pub dead: u64,
    /// The age of the oldest row that is ready, if there is one and the table has a time column.
    pub oldest_ready: Option<Duration>,
    /// The same for the rows that wait for another attempt.
    pub oldest_retrying: Option<Duration>,
    /// The parked rows by what they wait for.
    pub parked_rows: ParkedRows,
    /// The name of each running instance, and the number of its leases.
    pub instances: Vec<(String, u64)>,
}

/// Routes come from rows, so there can be any number.
const MAX_RETRY_REASONS: u32 = 20;

impl PolledTable {
    /// Counts the unsent rows, and lists the instances.
    pub async fn summary(&self, session: &Session) -> Result<Summary, Error> {
        let Sql { table, name, is_ready, is_timed, columns, statuses, .. } = &self.sql;
        let Columns { status, attempt_count, .. } = columns;
        let is_due = self.sql.is_due("now()");
        let is_new = format!("coalesce({attempt_count}, 0) <= 0");
        let is_claimed = match self.options.statuses.processing == self.options.statuses.pending {
            true => "false".to_owned(),
            false => format!("{status} = {}", statuses.processing),
        };
        let counts = format!(
            "SELECT ready + due AS pending, scheduled, blocking_rows.*
             FROM (SELECT count(*) AS ready FROM {table} WHERE {is_ready}) AS ready_rows,
                  (SELECT count(*) FILTER (WHERE {is_new} AND ({is_due} OR {is_claimed})) AS due,
                          count(*) FILTER (WHERE {is_new} AND NOT ({is_due}) AND NOT {is_claimed}) AS scheduled
                   FROM {table} WHERE {is_timed}) AS timed_rows,
                  ({}) AS blocking_rows",
            self.blocking_counts("true")
        );
        let age = format!("SELECT {} AS oldest_ready", self.sql.oldest_ready_age(self.time.as_ref()));
        let [row, age] = session.text_row_of_each(&format!("{counts}; {age}")).await?;
        let pollers = format!(
            "SELECT instance, \
                 (SELECT count(*) FROM walpost.lease WHERE outbox = p.outbox AND owner = instance) AS leases \
             FROM walpost.poller AS p WHERE outbox = {name} AND expires_at > now() ORDER BY instance"
        );
        let mut instances = Vec::new();
        for poller in session.text_rows(&pollers).await? {
            instances.push((poller.string("instance")?, poller.parse("leases")?));
        }
        Ok(Summary {
            pending: row.parse("pending")?,
            scheduled: row.parse("scheduled")?,
            retrying: row.parse("retrying")?,
            parked: row.parse("parked")?,
            dead: row.parse("dead")?,
            oldest_ready: seconds(&age, "oldest_ready"),
            oldest_retrying: seconds(&row, "oldest"),
            parked_rows: ParkedRows::read(&row)?,
            instances,
        })
    }

    /// Counts the rows that are ready, due, claimed or waiting for a retry.
    pub async fn count_pending(&self, session: &Session) -> Result<u64, Error> {
        let (new, retrying) = self.count_new_and_retrying(session).await?;
        Ok(new + retrying)
    }

    /// Counts the same rows: those that have not failed yet, and those that have.
    pub async fn count_new_and_retrying(&self, session: &Session) -> Result<(u64, u64), Error> {
        let Sql { table, bucket, is_ready, is_timed, may_block, columns, statuses, .. } = &self.sql;
        let Columns { status, attempt_count, next_attempt_at: next, .. } = columns;
        let is_due = self.sql.is_due("now()");
        // A claim ends within one lease. With that bound and all buckets, the index skips the scheduled rows. The order
        // keeps the planner from taking an application's index on the status, which also has all the ready rows.
        let lease = self.options.settings.lease.as_millis();
        let is_near = self.sql.is_due(&format!("(now() + interval '{lease} milliseconds')"));
        let buckets: Vec<String> = (0..BUCKETS).map(|bucket| bucket.to_string()).collect();
        let count = format!(
            "{NO_SORT};
             SELECT count(*), 0 FROM {table} WHERE {is_ready};
             SELECT count(*) FILTER (WHERE is_new), count(*) FILTER (WHERE NOT is_new) FROM (
                 SELECT coalesce({attempt_count}, 0) <= 0 AS is_new FROM {table}
                 WHERE {is_timed} AND {bucket} = ANY ('{{{}}}') AND {is_near}
                   AND ({is_due} OR {attempt_count} > 0 OR {status} <> {})
                 ORDER BY {bucket}, {next}) AS near;
             SELECT 0, count(*) FROM {table} WHERE ({may_block}) AND {is_timed} AND {attempt_count} > 0
               AND ({is_near}) IS NOT TRUE",
            buckets.join(","),
            statuses.pending
        );
        let mut new = 0;
        let mut retrying = 0;
        for row in session.text_rows(&count).await? {
            new += row.number::<u64>(0)?;
            retrying += row.number::<u64>(1)?;
        }
        Ok((new, retrying))
    }

    /// Returns whether the table has a column that gives the age of its rows.
    #[must_use]
    pub fn has_time(&self) -> bool {
        self.time.is_some()
    }

    /// Lists the dead, retrying and parked rows that match a filter, in ID order. The filter's topic is ignored.
    pub async fn blocking(&self, session: &Session, filter: &Filter) -> Result<Vec<PolledRow>, Error> {
        session.text_rows(&self.select_blocking(filter)).await?.iter().map(|row| self.blocking_row(row)).collect()
    }

    /// Like [`blocking`](Self::blocking), as a [long read](long_reads) that yields to a migration.
    pub async fn blocking_as_long_read(&self, session: &Session, filter: &Filter) -> Result<Vec<PolledRow>, Error> {
        let statements = format!("{}; {}", long_reads::mark_transaction(), self.select_blocking(filter));
        // The first row is the result of the mark.
        session.text_rows(&statements).await?.iter().skip(1).map(|row| self.blocking_row(row)).collect()
    }

    fn select_blocking(&self, filter: &Filter) -> String {
        let Sql { is_parked, is_timed, columns: Columns { id, attempt_count, last_error, .. }, .. } = &self.sql;
        let is_paused = self.sql.is_paused();
        let [event_id, route, key] = self.sql.texts.each_ref().map(|text| format!("left({text}, 100)"));
        let age = self.time.as_ref().map(TimeColumn::instant).map_or("NULL".to_owned(), |time| {
            format!("CASE WHEN isfinite({time}) THEN extract(epoch FROM now() - {time}) END")
        });
        format!(
            "SELECT {id} AS walpost_id, ({is_timed}) IS TRUE AS walpost_is_timed, {is_paused} AS walpost_is_paused, \
                 {} AS walpost_cause, CASE WHEN NOT ({is_parked}) IS TRUE THEN {last_error} END AS walpost_reason, \
                 coalesce({attempt_count}, 0) AS walpost_attempts, {event_id} AS walpost_event_id, \
                 {route} AS walpost_route, {key} AS walpost_key, {age} AS walpost_age {}",
            self.cause(),
            self.selected(filter)
        )
    }

    fn blocking_row(&self, row: &TextRow) -> Result<PolledRow, Error> {
        let text = |column| row.named(column).map(|text| text.map(str::to_owned));
        let is_true = |column| row.named(column).map(|text| text == Some("t"));
        let cause = row.named("walpost_cause")?.and_then(CauseKind::from_word).unwrap_or(CauseKind::Row);
        let reason = text("walpost_reason")?;
        let route = text("walpost_route")?;
        let router = &self.outbox.router;
        let topic =
            if uses_schema(router.mapping()) { None } else { router.topic_of(route.as_deref().map(str::as_bytes)) };
        let wait = if cause == CauseKind::Parked {
            Wait::Parked
        } else if is_true("walpost_is_paused")? {
            let pause = Problem::from_stored(codes::PAUSED, reason.as_deref().unwrap_or_default());
            let name = topic.as_deref().or(route.as_deref()).unwrap_or_default();
            Wait::Paused(Deferred::for_topic(name, None, pause))
        } else if is_true("walpost_is_timed")? {
            Wait::Retrying
        } else {
            Wait::Failed
        };
        Ok(PolledRow {
            id: row.parse("walpost_id")?,
            state: State::Waiting,
            wait,
            cause,
            reason,
            attempts: row.parse("walpost_attempts")?,
            outbox: self.outbox.table.clone(),
            event_id: text("walpost_event_id")?,
            route,
            key: text("walpost_key")?,
            topic: topic.map(|topic| topic.to_string()),
            age: seconds(row, "walpost_age"),
            stored: (),
        })
    }

    /// Counts the rows that match a filter: those that have failed, and those that are parked.
    pub async fn count_blocking(&self, session: &Session, filter: &Filter) -> Result<(u64, u64), Error> {
        let statement = format!(
            "SELECT count(*) FILTER (WHERE is_parked IS NOT TRUE) AS failed, \
                 count(*) FILTER (WHERE is_parked) AS parked \
             FROM (SELECT {} AS is_parked {}) AS selected",
            self.sql.is_parked,
            self.selected(filter)
        );
        let row = session.text_row(&statement).await?;
        Ok((row.parse("failed")?, row.parse("parked")?))
    }

    /// Counts the retrying rows that match a filter.
    pub async fn count_retrying(&self, session: &Session, filter: &Filter) -> Result<u64, Error> {
        let statement = format!(
            "SELECT count(*) FROM (SELECT {} AS is_timed {}) AS selected WHERE is_timed",
            self.sql.is_timed,
            self.selected(filter)
        );
        session.text_row(&statement).await?.number(0)
    }

    /// Counts the retrying rows of a filter that a running relay may have read for their next attempt.
    pub async fn count_sending(&self, session: &Session, filter: &Filter) -> Result<u64, Error> {
        let statement = format!(
            "SELECT count(*) FROM (SELECT {} AS is_sending {}) AS selected WHERE is_sending",
            self.is_sending(),
            self.selected(filter)
        );
        session.text_row(&statement).await?.number(0)
    }

    /// Returns a view in which no filter matches those rows.
    #[must_use]
    pub fn without_sending(&self) -> Self {
        let mut table = self.clone();
        table.sql.may_block = format!("({}) AND {} IS NOT TRUE", self.sql.may_block, self.is_sending());
        table
    }

    /// A row stays due or claimed until its attempt has ended. The extra second lets a deletion commit first.
    fn is_sending(&self) -> String {
        let Sql { is_timed, columns: Columns { status, .. }, statuses, .. } = &self.sql;
        let mut may_be_read = self.sql.is_due("(clock_timestamp() + interval '1 second')");
        if !self.options.settings.is_ordered {
            may_be_read = format!("{may_be_read} OR {status} = {}", statuses.processing);
        }
        format!("({is_timed} AND ({may_be_read}))")
    }

    /// Returns a view in which no filter matches a retrying row.
    #[must_use]
    pub fn without_retrying(&self) -> Self {
        let mut table = self.clone();
        table.sql.may_block = format!("({}) AND ({}) IS NOT TRUE", self.sql.may_block, self.sql.is_timed);
        table
    }

    /// Returns a view in which a filter matches only failed rows, and no retrying or parked ones.
    #[must_use]
    pub fn only_failed(&self) -> Self {
        let mut table = self.without_retrying();
        table.sql.may_block = format!("{} AND ({}) IS NOT TRUE", table.sql.may_block, self.sql.is_parked);
        table
    }

    /// Returns a view in which a filter matches only the rows of this topic, or `None` if the route does not determine
    /// a row's topic.
    pub async fn only_topic(&self, session: &Session, topic: &str) -> Result<Option<Self>, Error> {
        let Sql { table, may_block, texts: [_, route, _], .. } = &self.sql;
        let router = &self.outbox.router;
        if uses_schema(router.mapping()) || router.mapping().shape.topic.is_some() {
            return Ok(None);
        }
        let mut conditions = vec!["false".to_owned()];
        for row in session.text_rows(&format!("SELECT DISTINCT {route} FROM {table} WHERE {may_block}")).await? {
            let found = row.text(0);
            if router.topic_of(found.map(str::as_bytes)).is_some_and(|own| *own == *topic) {
                let value = found.map_or("NULL".to_owned(), quote_literal);
                conditions.push(format!("{route} IS NOT DISTINCT FROM {value}"));
            }
        }
        let mut view = self.clone();
        view.sql.may_block = format!("({may_block}) AND ({})", conditions.join(" OR "));
        Ok(Some(view))
    }

    /// Marks the unsent rows `o` that meet a condition as sent, and returns their number.
    pub async fn mark_sent(&self, session: &Session, condition: &str) -> Result<u64, Error> {
        let Sql { table, set_sent, is_open, is_dead, .. } = &self.sql;
        let update = format!("UPDATE {table} AS o SET {set_sent} WHERE (({is_open}) OR {is_dead}) AND ({condition})");
        changed(&self.sql, session, &update).await
    }

    /// Counts the rows that have failed or are parked, and the unsent rows from before a period of WAL mode.
    pub async fn count_left(&self, session: &Session, period: Option<&Period>) -> Result<u64, Error> {
        let Sql { table, may_block, is_open, .. } = &self.sql;
        let is_older = format!("{} < {}", xid::of_row(), period.map_or(0, |period| period.since_xid));
        session
            .text_row(&format!("SELECT count(*) FROM {table} AS o WHERE ({may_block}) OR (({is_open}) AND {is_older})"))
            .await?
            .number(0)
    }

    /// Counts the unsent rows whose time is so far ahead that WAL mode would not publish them.
    pub async fn count_scheduled(&self, session: &Session) -> Result<u64, Error> {
        let Sql { table, is_timed, .. } = &self.sql;
        let is_near = self.sql.is_due("(now() + interval '1 minute')");
        session.text_row(&format!("SELECT count(*) FROM {table} WHERE {is_timed} AND NOT ({is_near})")).await?.number(0)
    }

    /// Returns whether an instance has ever polled the table.
    pub async fn was_polled(&self, session: &Session) -> Result<bool, Error> {
        let exists = format!("SELECT EXISTS (SELECT FROM walpost.lease WHERE outbox = {})", self.sql.name);
        Ok(session.text_row(&exists).await?.is_true(0))
    }

    /// Returns the name and the text of each column of a row, or nothing if no row has this ID.
    pub async fn row(&self, session: &Session, id: i64) -> Result<Vec<(String, Option<String>)>, Error> {
        let names: Vec<&String> = self.shape.columns.iter().map(|column| &column.name).collect();
        let list: Vec<String> = names.iter().map(|name| quote_identifier(name)).collect();
        let select = format!("SELECT {} FROM {} WHERE {} = {id}", list.join(", "), self.sql.table, self.sql.columns.id);
        let Some(row) = session.text_rows(&select).await?.pop() else { return Ok(Vec::new()) };
        Ok(names.into_iter().zip(0..).map(|(name, index)| (name.clone(), row.text(index).map(str::to_owned))).collect())
    }

    /// Makes the dead and retrying rows that match a filter ready, and returns their number.
    pub async fn replay(&self, session: &Session, filter: &Filter) -> Result<u64, Error> {
        let condition = format!("{} AND ({}) IS NOT TRUE", self.is_selected(filter), self.sql.is_parked);
        self.make_ready(session, &condition).await
    }

    /// Makes these sent rows ready again, and returns their number.
    pub async fn requeue(&self, session: &Session, ids: &[i64]) -> Result<u64, Error> {
        let Sql { columns: Columns { id, .. }, is_sent, .. } = &self.sql;
        let condition = format!("{id} = ANY ({}) AND {is_sent}", opaque(&array(ids.iter().copied())));
        self.make_ready(session, &condition).await
    }

    /// Deletes the rows that match a filter, and returns their number. It records that in the same transaction.
    pub async fn drop_and_record(
        &self,
        session: &Session,
        filter: &Filter,
        recorder: &DeleteRecorder,
    ) -> Result<u64, Error> {
        let delete = recorder.around(&format!("DELETE FROM {} WHERE {}", self.sql.table, self.is_selected(filter)));
        self.sql.change_rows(session, &delete).await?.first().map_or(Ok(0), |row| row.number(0))
    }

    async fn make_ready(&self, session: &Session, condition: &str) -> Result<u64, Error> {
        let Sql { table, columns: Columns { attempt_count, next_attempt_at, .. }, set_pending, .. } = &self.sql;
        let keep_due_time = self.sql.keep_due_time();
        let update = format!(
            "UPDATE {table} SET {set_pending}, {attempt_count} = 0, {next_attempt_at} = NULL{keep_due_time} \
             WHERE {condition}"
        );
        changed(&self.sql, session, &update).await
    }

    fn cause(&self) -> String {
        let Sql { is_parked, columns: Columns { last_error, .. }, .. } = &self.sql;
        format!("CASE WHEN {is_parked} THEN 'parked' WHEN {last_error} ~ {ROUTE_CODES} THEN 'route' ELSE 'row' END")
    }

    /// Returns a condition for the rows of a filter. It repeats the filter, because a relay may change a row
    /// concurrently, and a row in another partition may have the same ID.
    fn is_selected(&self, filter: &Filter) -> String {
        let id = &self.sql.columns.id;
        format!("{id} = ANY (ARRAY(SELECT {id} {})) AND ({}) IS TRUE", self.selected(filter), self.matches(filter))
    }

    /// Returns one error for each route and code among the rows that wait for a retry. The first ones have
    /// different codes, so that the limit hides no cause.
    pub async fn retry_reasons(&self, session: &Session) -> Result<Vec<RetryReason>, Error> {
        let Sql { table, may_block, is_timed, texts: [_, route, _], columns: Columns { id, last_error, .. }, .. } =
            &self.sql;
        let is_paused = self.sql.is_paused();
        let statement = format!(
            "SELECT route, reason FROM (
                 SELECT left({route}, 100) AS route, split_part({last_error}, ' ', 1) AS code,
                        max({last_error}::text) AS reason, min({id} + 0) AS first
                 FROM {table} WHERE ({may_block}) AND {is_timed} AND NOT ({is_paused}) AND {last_error} IS NOT NULL
                 GROUP BY 1, 2) AS causes
             ORDER BY row_number() OVER (PARTITION BY code ORDER BY first), first LIMIT {MAX_RETRY_REASONS}"
        );
        let mut reasons = Vec::new();
        for row in session.text_rows(&statement).await? {
            reasons.push(RetryReason { route: row.named("route")?.map(str::to_owned), reason: row.string("reason")? });
        }
        Ok(reasons)
    }

    /// Returns the clauses that select the rows of a filter.
    fn selected(&self, filter: &Filter) -> String {
        let Sql { table, columns: Columns { id, .. }, .. } = &self.sql;
        let limit = filter.limit.map(|limit| format!(" LIMIT {limit}")).unwrap_or_default();
        // Sorting by an expression keeps the planner from walking the primary key through the sent rows.
        format!("FROM {table} WHERE {} ORDER BY {id} + 0{limit}", self.matches(filter))
    }

    /// Returns the condition of a filter, without its limit.
    fn matches(&self, filter: &Filter) -> String {
        let Sql { may_block, is_parked, columns: Columns { id, last_error, .. }, .. } = &self.sql;
        let Filter {
            ids,
            outbox,
            topic: _,
            key,
            reason,
            causes,
            states,
            since,
            until,
            committed_before,
            limit: _,
            is_by_key: _,
            event_id: _,
        } = filter;
        let mut conditions = vec![format!("({may_block})")];
        let is_open = states.is_empty() || states.contains(&State::Waiting);
        let is_possible = is_open && outbox.as_ref().is_none_or(|name| *name == self.outbox.table);
        conditions.extend((!is_possible).then(|| "false".to_owned()));
        if !ids.is_empty() {
            conditions.push(format!("{id} = ANY ({})", opaque(&array(ids.iter().copied()))));
        }
        let [_, _, key_text] = &self.sql.texts;
        conditions.extend(key.as_ref().map(|key| format!("{key_text} = {}", quote_literal(key))));
        conditions.extend(reason.as_ref().map(|part| {
            format!("strpos(lower({last_error}), lower({})) > 0 AND ({is_parked}) IS NOT TRUE", quote_literal(part))
        }));
        let causes: Vec<String> = causes.iter().map(|cause| quote_literal(CauseKind::word(*cause))).collect();
        conditions.extend((!causes.is_empty()).then(|| format!("{} IN ({})", self.cause(), causes.join(", "))));
        let written = self.time.as_ref().map_or("NULL".to_owned(), TimeColumn::instant);
        // A scheduled event starts to age when it is due.
        let due = self.sql.due_time().map_or_else(|| written.clone(), |due| format!("greatest({written}, {due})"));
        for (bound, time, operator) in [(since, &written, ">="), (until, &written, "<"), (committed_before, &due, "<")]
        {
            conditions.extend(bound.map(|bound| match bound {
                TimeBound::At(at) => format!("{time} {operator} timestamptz '{}'", at.to_rfc3339()),
                TimeBound::Ago(age) => format!("{time} {operator} now() - interval '1 second' * {}", age.as_secs_f64()),
            }));
        }
        conditions.join(" AND ")
    }
}

/// Runs an UPDATE or a DELETE, and returns the number of its rows.
async fn changed(sql: &Sql, session: &Session, statement: &str) -> Result<u64, Error> {
    let count = format!("WITH changed AS ({statement} RETURNING 1) SELECT count(*) FROM changed");
    sql.change_rows(session, &count).await?.first().map_or(Ok(0), |row| row.number(0))
}

fn seconds(row: &TextRow, column: &'static str) -> Option<Duration> {
    Duration::try_from_secs_f64(row.parse::<f64>(column).ok()?.max(0.0)).ok()
}
