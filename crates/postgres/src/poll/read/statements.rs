//! The statements of a read.

use walpost_core::poll::Read;

use super::{NO_HIDDEN_ROWS, Reader};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::planner::NO_SORT;
use crate::client::sql::{Session, TextRow};
use crate::poll::rejected::Update;
use crate::poll::sql::{Sql, array, buckets};
use crate::poll::{Columns, PolledTable};

/// The number of due rows that one statement makes ready in a bucket.
const PROMOTED_ROWS: usize = 5000;

/// No built-in type is an enum.
const FIRST_USER_OID: u32 = 16_384;

const SERVER_SECONDS: &str = "date_part('epoch', clock_timestamp() - statement_timestamp()) AS server_seconds";

/// How a read finds out which of its rows are blocked. Each scan of the table takes memory for each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockerSearch {
    /// It looks each row's key up, if the table has any blocking row. That takes two scans.
    IfAny,
    /// It only says of every row whether the table has any blocking row. If so, the read must be repeated.
    OnlyAny,
    /// It looks each row's key up.
    EachKey,
}

impl Reader {
    /// Returns the list of the columns that the router reads. `due_time` replaces the column for due times.
    fn cells(&self, due_time: Option<&str>) -> String {
        let cell = |(index, name): (usize, &String)| match due_time {
            Some(time) if self.table.options.due_column.as_ref() == Some(name) => format!("{time} AS walpost_{index}"),
            _ => format!("{} AS walpost_{index}", quote_identifier(name)),
        };
        self.columns.iter().enumerate().map(cell).collect::<Vec<_>>().join(", ")
    }

    /// Returns the query for the rows of a claim, which all have the same token and expiry.
    pub(super) fn claimed_rows(&self, session: &Session, read: &Read, claim: &TextRow) -> Result<String, Error> {
        let Sql { table, bucket, is_timed, version, columns, .. } = &self.table.sql;
        let Columns { id, attempt_count, next_attempt_at: next, claim_token, .. } = columns;
        let token: i64 = claim.parse("token")?;
        let expiry = quote_literal(claim.named("expiry")?.unwrap_or_default());
        let wanted = array(read.buckets.iter().copied());
        let cells = self.cells(None);
        Ok(session.planned(true, [wanted, expiry, token.to_string()], |[wanted, expiry, token]| {
            format!(
            "SELECT {bucket}, false, {claim_token}, {id}, NULL, {attempt_count}, false, {version}, NULL, false, {cells}
             FROM {table}
             WHERE {is_timed} AND {bucket} = ANY ({wanted}) AND {next} = {expiry} AND {claim_token} = {token}
             ORDER BY 1, 4"
        )
        }))
    }

    /// Returns the statement for a read.
    pub(super) fn statement(&self, session: &Session, read: &Read, search: BlockerSearch) -> String {
        let mut exclusions = self.exclusions.clone();
        if !read.skipped_keys.is_empty() {
            let skipped = array(read.skipped_keys.iter().copied());
            exclusions += &format!(" AND ({} = ANY ({skipped})) IS NOT TRUE", self.table.sql.key);
        }
        session.planned(exclusions.is_empty(), arguments(read), |arguments| self.select(arguments, &exclusions, search))
    }

    fn select(&self, [wanted, count]: [String; 2], exclusions: &str, search: BlockerSearch) -> String {
        let sql @ Sql { table, key, may_block, version, columns, .. } = &self.table.sql;
        let Columns { id, attempt_count, next_attempt_at: next, .. } = columns;
        let ready = sql.ready_rows_where(exclusions);
        let due = sql.due_rows_where(exclusions);
        let cells = self.cells(sql.due_time().as_deref());
        let fields = format!(
            "{id} AS walpost_row_id, {key} AS walpost_key, {attempt_count}, {next} IS NOT NULL, {version}, \
             {}, {}, {cells}",
            sql.whole_key(),
            sql.is_unroutable()
        );
        let blocker = sql.blocking_rows(&format!("{key} BETWEEN walpost_key AND walpost_key"));
        let has_any = format!("(SELECT true FROM {table} WHERE {may_block} ORDER BY {key}, {id} LIMIT 1)");
        let follows_blocker = format!("(SELECT {id} {blocker} LIMIT 1) < walpost_row_id");
        let is_blocked = match search {
            BlockerSearch::IfAny => format!("CASE WHEN {has_any} THEN {follows_blocker} END"),
            BlockerSearch::OnlyAny => has_any,
            BlockerSearch::EachKey => follows_blocker,
        };
        format!(
            "SELECT walpost_bucket, {is_blocked}, NULL, found.*
             FROM unnest({wanted}::int8[]) AS walpost_bucket, LATERAL (
                 (SELECT {fields} {ready} LIMIT {count}) UNION ALL (SELECT {fields} {due} LIMIT {count} + 1)
                 ORDER BY walpost_row_id) AS found"
        )
    }

    /// Returns a query for a text that changes with the name, type or enum labels of any column, the table's OID, and the
    /// seconds for which the server has worked on the read.
    pub(super) fn shape_query(&self) -> String {
        format!(
            "SELECT string_agg(concat_ws(' ', attname, atttypid, atttypmod,
                        CASE WHEN atttypid < {FIRST_USER_OID} THEN 0
                             ELSE (SELECT count(*) FROM pg_enum WHERE enumtypid = atttypid) END, ''), '' ORDER BY attnum)
                     AS shape,
                    attrelid, {SERVER_SECONDS}
             FROM pg_attribute WHERE attrelid = {}::regclass AND attnum > 0 AND NOT attisdropped GROUP BY attrelid",
            quote_literal(&quote_table(&self.table.outbox.table))
        )
    }
}

/// Returns a query for whether a read may find any row, and for the seconds that it has taken.
/// The orders keep the planner from the application's own indexes.
pub(super) fn probe(session: &Session, sql: &Sql, read: &Read) -> String {
    let Sql { table, bucket, is_ready, is_timed, columns: Columns { id, next_attempt_at: next, .. }, .. } = sql;
    let is_due = sql.is_due("clock_timestamp()");
    let probe = session.planned(true, [array(read.buckets.iter().copied())], |[wanted]| {
        let any = format!("SELECT true FROM {table} WHERE {bucket} = ANY ({wanted})");
        format!(
            "SELECT coalesce(({any} AND {is_ready} ORDER BY {bucket}, {id} LIMIT 1),
                             ({any} AND {is_timed} AND {is_due} ORDER BY {bucket}, {next} LIMIT 1)) AS has_rows,
                    {SERVER_SECONDS}"
        )
    });
    format!("{NO_SORT}; {probe}")
}

/// Returns the buckets of a read, and the number of rows for each.
fn arguments(read: &Read) -> [String; 2] {
    [array(read.buckets.iter().copied()), read.limit.records.to_string()]
}

/// Returns the update that claims rows. Its result is one small row, so it commits even if the instance freezes.
pub(super) fn claim(session: &Session, polled: &PolledTable, read: &Read, exclusion: &str) -> Update {
    let sql @ Sql { table, is_open, columns, statuses, .. } = &polled.sql;
    let Columns { id, status, next_attempt_at: next, claim_token, .. } = columns;
    let processing = &statuses.processing;
    let expiry = sql.next_attempt_at.after(polled.options.settings.lease);
    let keep_due_time = sql.keep_due_time();
    let change = format!(
        "UPDATE {table} SET {status} = {processing}, {next} = {expiry},
             {claim_token} = pg_current_xact_id()::text::int8{keep_due_time}"
    );
    // A row in another partition may have the same ID.
    let is_available = format!("({is_open} AND ({next} IS NULL OR {})) IS TRUE", sql.is_due("clock_timestamp()"));
    let claim = session.planned(exclusion.is_empty(), arguments(read), |arguments| {
        let selection = claimable(sql, arguments, exclusion);
        format!(
            "WITH claimed AS (
                 {change} WHERE {is_available} AND {id} = ANY (ARRAY({selection})) RETURNING {claim_token}, {next}
             ) SELECT min({claim_token}) AS token, min({next}) AS expiry, {SERVER_SECONDS} FROM claimed"
        )
    });
    Update {
        statement: format!("{NO_HIDDEN_ROWS}; {NO_SORT}; {claim}"),
        selection: claimable(sql, arguments(read), exclusion),
        change,
    }
}

/// Returns the update that ends the claim on some rows.
pub(super) fn unclaim(sql: &Sql, token: i64, ids: Vec<i64>) -> String {
    let Sql { table, is_open, columns: Columns { id, next_attempt_at, claim_token, .. }, .. } = sql;
    let ids = array(ids);
    format!(
        "UPDATE {table} SET {next_attempt_at} = NULL
         WHERE ({is_open} AND {claim_token} = {token}) IS TRUE AND {id} = ANY ({ids})"
    )
}

fn claimable(sql: &Sql, [wanted, count]: [String; 2], exclusion: &str) -> String {
    let id = &sql.columns.id;
    let ready = sql.ready_rows_where(exclusion);
    let due = sql.due_rows_where(exclusion);
    format!(
        "SELECT walpost_row_id FROM unnest({wanted}::int8[]) AS walpost_bucket, LATERAL (
             SELECT * FROM (SELECT {id} AS walpost_row_id {due} LIMIT {count} FOR UPDATE SKIP LOCKED) AS due
             UNION ALL SELECT * FROM (SELECT {id} {ready} LIMIT {count} FOR UPDATE SKIP LOCKED) AS ready
             LIMIT {count}) AS picked"
    )
}

/// Returns the update that makes the due rows of a bucket ready.
pub(super) fn promote(sql: &Sql, bucket: u8, exclusion: &str) -> Update {
    let Sql { table, is_open, columns: Columns { id, next_attempt_at, .. }, .. } = sql;
    let selection = format!(
        "SELECT walpost_row_id FROM {}, LATERAL (
             SELECT {id} AS walpost_row_id {} LIMIT {PROMOTED_ROWS} FOR UPDATE SKIP LOCKED) AS due",
        buckets([bucket]),
        sql.due_rows_where(exclusion)
    );
    let change = format!("UPDATE {table} SET {next_attempt_at} = NULL{}", sql.keep_due_time());
    let is_due = sql.is_due("clock_timestamp()");
    let statement = format!("{change} WHERE ({is_open} AND {is_due}) IS TRUE AND {id} = ANY (ARRAY({selection}))");
    Update { statement, selection, change }
}
