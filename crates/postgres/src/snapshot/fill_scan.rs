//! Selects and orders the rows of one table that a fill publishes.
//!
//! # Selection
//!
//! A row is selected if its transaction is not older than the relay's horizon. That is the proof: every error in it
//! causes a duplicate. A row is also selected if its time is not before the start of the gap, so that an operator can
//! start earlier.
//!
//! An update can make an old row look unsettled. The later rows of its key are then selected too, so that the key does
//! not end with an old event. A wraparound has the same effect, because a frozen row keeps the 32 bits of its `xmin`.
//!
//! # Order
//!
//! Rows are sorted by time, and those of one transaction by `cmin`, the statement number. A time column usually holds
//! the start of the transaction, which is not the order in which two transactions wrote to one key. A [`Sequence`]
//! corrects that: a row then gets the latest time of all rows before it in its key.
//!
//! # Cost
//!
//! Each query reads the table once, into the common table expression `found`. It keeps the rows that either source of
//! times would select, so one scan answers every question of the plan.

use serde::Deserialize;
use walpost_core::fill::{Counts, Serial};
use walpost_core::rows::Sequence;
use walpost_core::time::Timestamp;

use super::writers::last_rewrite;
use super::{Table, Time, micros};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;
use crate::json_fields::{ColumnPath, expression};
use crate::xid;

/// The earliest time that a row gets, in microseconds since 2000. The time becomes an LSN, which must be after the
/// first.
const EARLIEST: i64 = 2;

/// A row whose time is further before its commit may be from before a wraparound. It is a day, in microseconds.
const LONGEST_TRANSACTION: i64 = 24 * 3600 * 1_000_000;

/// The orders of `found`. An update changes a row's statement number, so with a time column, the serial comes first.
const BY_COMMIT: &str = "committed, statement, serial, clock, leaf, place";
const BY_COLUMN: &str = "written, serial, statement, clock, leaf, place";
const BY_SERIAL: &str = "serial, statement, clock, leaf, place";

/// Limits the number of different hashes in [`EarlierKeys`].
const HASH_MASK: u32 = 0xFFFF;

/// The rows of a gap in one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FillTable {
    /// The table, with the chosen source of its rows' times.
    pub table: Table,
    /// What corrects the order of a time column.
    pub sequence: Sequence,
    /// Where the gap starts.
    pub start: FillStart,
    /// The columns that select and order the rows.
    pub columns: FillColumns,
    /// The result of an earlier scan. Without it, the settled rows that follow an unsettled one are not selected.
    pub earlier_keys: Option<EarlierKeys>,
}

/// Where a gap starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FillStart {
    /// Its time.
    pub since: Timestamp,
    /// The relay's horizon.
    pub horizon: Option<i64>,
    /// Whether a row's time can select it. That is required without a horizon.
    pub selects_by_time: bool,
    /// Whether the server has commit times.
    pub tracks_commits: bool,
}

/// The names of a table's columns, and SQL conditions on its row `o`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FillColumns {
    /// The event ID.
    pub id: Option<String>,
    /// The key.
    pub key: Option<ColumnPath>,
    /// The time column.
    pub time: Option<String>,
    /// The time zone of a time column that has none.
    pub zone: Option<String>,
    /// A serial or identity column that counts upwards.
    pub serial: Option<String>,
    /// A timestamp column, which may order the rows of one statement.
    pub clock: Option<String>,
    /// The column with which the commit order is compared.
    pub reference: Option<String>,
    /// The condition that the row was dropped.
    pub is_dropped: Option<String>,
    /// The condition that the row was erased.
    pub is_erased: Option<String>,
    /// The condition of an unfinished backfill.
    pub is_backfilled: Option<String>,
}

/// The keys that have an unsettled row whose time column is before the start of the gap.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct EarlierKeys {
    /// The earliest such time, in microseconds since 2000.
    since: i64,
    /// An SQL array. Hashes have a bounded size, and keep the keys out of the server's log.
    hashes: String,
}

/// The result of reading a table once.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct FillScan {
    /// The gap that commit times select.
    pub by_commit: Counts,
    /// The gap that the time column selects.
    pub by_column: Counts,
    /// See [`FillTable::earlier_keys`].
    pub earlier_keys: Option<EarlierKeys>,
}

/// The rows of an outbox before and after the start of a gap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of rows since the start of the gap.
    pub rows: i64,
    /// The times of the first and last of those rows.
    pub span: Option<(Timestamp, Timestamp)>,
    /// The event ids of the first and last of those rows.
    pub ids: Option<(String, String)>,
    /// The number of rows before the gap.
    pub older: i64,
    /// The number of rows whose time is unknown.
    pub unknown: i64,
}

/// Returns the counts that [`Tally`] has.
#[must_use]
pub fn tally_of(counts: &Counts) -> Tally {
    let Counts { rows, older, unknown, span, ids: (first_id, last_id), .. } = counts.clone();
    let time = Timestamp::from_postgres_micros;
    Tally {
        rows,
        span: span.map(|(first, last)| (time(first), time(last))),
        ids: first_id.zip(last_id),
        older,
        unknown,
    }
}

impl FillScan {
    /// Runs statements whose only row has the summary as its second value.
    pub(super) async fn read(session: &Session, statements: &str) -> Result<Self, Error> {
        let row = session.text_row(statements).await?;
        let scan = serde_json::from_str(row.text(1).unwrap_or_default());
        scan.map_err(|error| Error::Unexpected { what: "the counts of a gap", value: error.to_string() })
    }
}

impl FillTable {
    /// Selects and orders the rows by their time alone.
    #[must_use]
    pub fn new(table: Table, since: Timestamp) -> Self {
        let time = if let Time::Column(name) = &table.time { Some(name.clone()) } else { None };
        let start = FillStart { since, horizon: None, selects_by_time: true, tracks_commits: time.is_none() };
        let columns = FillColumns { time, ..FillColumns::default() };
        Self { table, sequence: Sequence::Time, start, columns, earlier_keys: None }
    }

    /// Looks up the serial column.
    pub async fn find_serial(&mut self, session: &Session) -> Result<Option<Serial>, Error> {
        let Some(serial) = super::reader::serial_column(session, self.table.id).await? else { return Ok(None) };
        self.columns.serial = Some(serial.name);
        Ok(Some(if serial.is_cached { Serial::Cached } else { Serial::Ordered }))
    }

    /// Counts the rows of the gap. If their times select them, it also counts the other rows.
    pub async fn scan(&self, session: &Session) -> Result<FillScan, Error> {
        let source = if self.start.selects_by_time { self.counting_source() } else { self.source("") };
        FillScan::read(session, &self.summary(&source)).await
    }

    /// Returns the query for the summary, followed by the rows in order. Each starts with its time and its statement
    /// number.
    pub(super) fn query(&self) -> String {
        let mut values = String::new();
        let mut cells = String::new();
        for (index, published) in self.table.columns.iter().enumerate() {
            values += &format!(", {} AS cell_{index}", column(&published.name));
            cells += &format!(", cell_{index}");
        }
        let (time, order) = match (&self.table.time, self.sequence) {
            (Time::Commit, _) => ("committed", BY_COMMIT),
            (_, Sequence::Commit) => ("written", BY_COMMIT),
            (_, Sequence::Serial) => ("written", BY_SERIAL),
            (_, Sequence::Time) => ("written", BY_COLUMN),
        };
        let corrected = match order.starts_with(time) || self.columns.key.is_none() {
            true => time.to_owned(),
            false => format!("max({time}) OVER (PARTITION BY key ORDER BY {order} ROWS UNBOUNDED PRECEDING)"),
        };
        format!(
            "{}{} UNION ALL
             (SELECT greatest({corrected}, {EARLIEST}), statement::text AS statement_text{cells} FROM selected
              WHERE is_{time}_in_gap AND (is_dropped OR is_erased) IS NOT TRUE ORDER BY 1, {order})",
            self.summary(&self.source(&values)),
            ", NULL".repeat(self.table.columns.len()),
        )
    }

    /// Returns a condition that only selected rows meet. It leaves out those that are selected for their key.
    pub(crate) fn selects_at_least(&self) -> String {
        let time = if self.table.time == Time::Commit { self.commit_time().to_owned() } else { self.column_time() };
        let FillStart { since, selects_by_time, .. } = self.start;
        format!("{} OR {selects_by_time} AND {} >= {}", self.is_unsettled(), micros(&time), since.postgres_micros())
    }

    /// Returns the end of the select list of `found`, and its FROM and WHERE clauses.
    fn source(&self, values: &str) -> String {
        let source = self.table.source_where([self.is_candidate(self.commit_time())]);
        format!("0 AS total, 0 AS total_committed, 0 AS total_written{values} {source}")
    }

    /// Like [`Self::source`], with running totals. The table's last row is kept for its totals.
    fn counting_source(&self) -> String {
        format!(
            "walpost_total AS total, walpost_committed AS total_committed, walpost_written AS total_written
             FROM (SELECT *, row_number() OVER running AS walpost_total,
                          count(walpost_commit) OVER running AS walpost_committed,
                          count(*) FILTER (WHERE isfinite({})) OVER running AS walpost_written,
                          lead(false, 1, true) OVER running AS walpost_is_last
                   FROM (SELECT o.*, o.xmin, o.cmin, o.tableoid, o.ctid, {} AS walpost_commit {} OFFSET 0) AS o
                   WINDOW running AS (ROWS UNBOUNDED PRECEDING)) AS o
             WHERE walpost_is_last OR {}",
            self.column_time(),
            self.commit_time(),
            self.table.source_clause(),
            self.is_candidate("walpost_commit")
        )
    }

    /// Returns a cheap condition that every selected row meets.
    fn is_candidate(&self, commit_time: &str) -> String {
        let column_time = self.column_time();
        let mut conditions = vec![self.is_unsettled()];
        if self.start.selects_by_time {
            conditions.extend([&column_time, commit_time].map(|time| is_about_since(time, self.start.since)));
        }
        if let Some(EarlierKeys { since, hashes }) = &self.earlier_keys {
            conditions.push(format!(
                "{} AND (hashtext({}::text) & {HASH_MASK}) = ANY ({})",
                is_about_since(&column_time, Timestamp::from_postgres_micros(*since)),
                self.key(),
                quote_literal(hashes)
            ));
        }
        conditions.join(" OR ")
    }

    fn key(&self) -> String {
        self.columns.key.as_ref().map_or_else(|| optional(None), |path| expression("o.", path))
    }

    /// Returns the query for one row with a [`FillScan`].
    fn summary(&self, source: &str) -> String {
        let FillStart { since, horizon, selects_by_time, tracks_commits } = self.start;
        let columns = &self.columns;
        let key = self.key();
        let [id, serial, clock, reference] =
            [&columns.id, &columns.serial, &columns.clock, &columns.reference].map(Option::as_ref).map(optional);
        let is_dropped = columns.is_dropped.as_deref().unwrap_or("false");
        let is_erased = columns.is_erased.as_deref().unwrap_or("false");
        let is_backfilled = columns.is_backfilled.as_deref().unwrap_or("true");
        let mut members = String::new();
        if tracks_commits {
            members += &format!("'by_commit', ({}),", self.counts("committed", BY_COMMIT));
        }
        if columns.time.is_some() {
            members += &format!("'by_column', ({}),", self.counts("written", BY_COLUMN));
        }
        // The server builds the object of the first times once. It would repeat a correlated subquery for every row.
        format!(
            "WITH found AS MATERIALIZED (
                 SELECT {id}::text AS id, {key}::text AS key, {serial} AS serial, {clock} AS clock,
                        {reference} AS reference, {xid} AS xid, {committed} AS committed, {written} AS written,
                        o.cmin::text::int8 AS statement, o.tableoid AS leaf, o.ctid AS place,
                        {is_unsettled} AS is_unsettled, {is_dropped} AS is_dropped, {is_erased} AS is_erased,
                        ({is_backfilled}\n) AS is_backfilled, {source}
             ), earlier_keys AS (
                 SELECT key, min(written) AS first_time FROM found
                 WHERE (is_unsettled OR {lacks_horizon} AND committed >= {since} AND {is_wrapped})
                   AND written < {since} AND key IS NOT NULL
                 GROUP BY key
             ), selected AS NOT MATERIALIZED (
                 SELECT *, is_unsettled OR {lacks_horizon} AS may_be_unpublished,
                        is_unsettled OR {selects_by_time} AND committed >= {since} AS is_committed_in_gap,
                        is_unsettled OR {selects_by_time} AND written >= {since}
                            OR {lacks_horizon} AND committed >= {since}
                            OR written >= ((SELECT jsonb_object_agg(key, first_time) FROM earlier_keys) ->> key)::int8
                            AS is_written_in_gap
                 FROM found
             )
             SELECT 0::int8, json_build_object({members} 'earlier_keys', (
                 SELECT json_build_object('since', min(first_time),
                                          'hashes', array_agg(DISTINCT hashtext(key) & {HASH_MASK})::text)
                 FROM earlier_keys HAVING count(*) > 0))::text",
            xid = xid::of_row(),
            committed = micros(self.commit_time()),
            written = micros(&self.column_time()),
            is_unsettled = self.is_unsettled(),
            since = since.postgres_micros(),
            lacks_horizon = horizon.is_none(),
            is_wrapped = is_wrapped(),
        )
    }

    /// Returns the query for the [`Counts`] of one source of times.
    fn counts(&self, time: &str, order: &str) -> String {
        format!(
            "WITH gap AS MATERIALIZED (
                 SELECT id, key, xid, committed, written, statement, serial, clock, leaf, place, is_dropped,
                        may_be_unpublished AND is_backfilled IS NOT TRUE AS is_outside_backfill,
                        split_part(place::text, ',', 1) AS page,
                        written < lag(written) OVER (PARTITION BY key, xid ORDER BY statement, written) AS is_backdated,
                        reference < lag(reference) OVER (PARTITION BY key ORDER BY {compared}) AS is_contradicted
                 FROM selected WHERE is_{time}_in_gap
             )
             SELECT to_json(counts) FROM (SELECT
                 count({time}) AS rows,
                 count(*) - count({time}) AS without_time,
                 count(*) FILTER (WHERE {time} < {since}) AS earlier,
                 greatest((SELECT max(total_{time}) FROM found) - count({time}), 0) AS older,
                 greatest((SELECT max(total - total_{time}) FROM found), count(*) - count({time})) AS unknown,
                 count(key) FILTER (WHERE is_contradicted) AS contradicted,
                 (SELECT count(key) FROM (SELECT key FROM gap GROUP BY key HAVING count(*) > 1) AS keys) AS shared_keys,
                 (SELECT count(DISTINCT key) FROM (
                     SELECT key FROM gap GROUP BY key, written HAVING min(xid) < max(xid) OR min(page) < max(page)
                     UNION ALL
                     SELECT key FROM gap GROUP BY key HAVING bool_or(is_backdated) OR count(*) > 1 AND min(xid) <= (
                         SELECT {default_xid} FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
                         WHERE adrelid = {table_id} AND attname = {time_column} AND NOT EXISTS (
                             -- pg_upgrade creates the table and its default again, and keeps the older rows.
                             SELECT FROM pg_attribute AS created
                             WHERE created.attrelid = adrelid AND created.attnum = -1 AND created.xmin = pg_attrdef.xmin
                               AND {created_xid} > (SELECT min(xid) FROM gap)))
                 ) AS keys) AS tied_keys,
                 (SELECT count(DISTINCT key) FROM (
                     SELECT key FROM gap GROUP BY key, committed, statement, clock HAVING min(page) < max(page)
                 ) AS keys) AS split_keys,
                 count(*) FILTER (WHERE {is_wrapped}) AS wrapped,
                 {is_past_wraparound} AS is_past_wraparound,
                 count(*) FILTER (WHERE is_dropped) AS dropped,
                 count(*) FILTER (WHERE is_outside_backfill) AS outside_backfill,
                 min(xid) AS oldest_xid,
                 {tracks_commits} AND count(committed) = count(*) AND (min(xid) <= {last_rewrite}) IS NOT TRUE
                     AND bool_or({is_wrapped}) IS NOT TRUE AS has_commit_times,
                 CASE WHEN count({time}) > 0 THEN ARRAY[min({time}), max({time})] END AS span,
                 ARRAY[(SELECT id FROM gap ORDER BY {order} LIMIT 1),
                       (SELECT id FROM gap ORDER BY {time} IS NULL, ROW({order}) DESC LIMIT 1)] AS ids
             FROM gap) AS counts",
            compared = if self.start.tracks_commits { BY_COMMIT } else { order },
            since = self.start.since.postgres_micros(),
            tracks_commits = self.start.tracks_commits,
            is_wrapped = is_wrapped(),
            is_past_wraparound = is_past_wraparound(),
            default_xid = xid::widened("pg_attrdef.xmin"),
            created_xid = xid::widened("created.xmin"),
            table_id = self.table.id,
            time_column = quote_literal(self.columns.time.as_deref().unwrap_or_default()),
            last_rewrite = last_rewrite(&self.table),
        )
    }

    fn is_unsettled(&self) -> String {
        self.start.horizon.map_or("false".to_owned(), xid::is_row_since)
    }

    fn commit_time(&self) -> &'static str {
        if self.start.tracks_commits { "pg_xact_commit_timestamp(o.xmin)" } else { "NULL::timestamptz" }
    }

    fn column_time(&self) -> String {
        match (&self.columns.time, &self.columns.zone) {
            (Some(name), Some(zone)) => format!("({} AT TIME ZONE {})", column(name), quote_literal(zone)),
            (Some(name), None) => column(name),
            (None, _) => "NULL::timestamptz".to_owned(),
        }
    }
}

/// Returns the condition that a row of `found` may have the commit time of a much later transaction with the same ID.
fn is_wrapped() -> String {
    format!("({} AND written < committed - {LONGEST_TRANSACTION})", is_past_wraparound())
}

fn is_past_wraparound() -> String {
    format!("{} >= {}", xid::NEXT, xid::EPOCH)
}

/// Returns the condition that a time is not before the second in which `since` falls.
fn is_about_since(time: &str, since: Timestamp) -> String {
    format!("{time} >= to_timestamp({})", since.unix_micros().div_euclid(1_000_000))
}

fn optional(name: Option<&String>) -> String {
    name.map_or("NULL::int".to_owned(), |name| column(name))
}

fn column(name: &str) -> String {
    format!("o.{}", crate::client::identifier::quote_identifier(name))
}

#[cfg(test)]
mod tests {
    use walpost_core::table::TableName;

    use super::super::TableColumn;
    use super::*;

    #[test]
    fn query_quotes_names_and_applies_row_filter() {
        let column = |name: &str| TableColumn { name: name.to_owned(), type_id: 25, type_modifier: -1 };
        let table = Table {
            name: TableName { schema: "My Schema".to_owned(), table: "a\"b".to_owned() },
            id: 1,
            is_partitioned: false,
            columns: vec![column("id"), column("O'x")],
            filter: None,
            time: Time::Column("made".to_owned()),
        };
        let mut gap = FillTable::new(table, Timestamp::from_postgres_micros(7));
        let query = gap.query();
        assert!(query.contains(r#"o."O'x" AS cell_1 FROM ONLY "My Schema"."a""b" AS o WHERE ("#), "{query}");
        gap.table.filter = Some("(kind = 1) OR (kind = 2)".to_owned());
        gap.table.is_partitioned = true;
        let query = gap.query();
        assert!(query.contains(r#"FROM "My Schema"."a""b" AS o WHERE ((kind = 1) OR (kind = 2)) AND ("#), "{query}");
    }
}
