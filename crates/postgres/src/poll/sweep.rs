//! Releases parked rows, and counts the rows that block their keys.

use std::time::Duration;

use super::rejected::{RejectedRows, Update};
use super::sql::Sql;
use super::waiting::ParkedRows;
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::planner::NO_SORT;
use crate::client::sql::{Session, TextRow};

/// The number of parked rows that one sweep releases, and the most keys from which it takes them.
const RELEASED_ROWS: u64 = 5000;

/// A sweep visits every blocked key, so it releases more rows if there are more keys. Marks wait for it meanwhile.
const MAX_RELEASED_ROWS: u64 = 40_000;

/// The result of a [sweep](walpost_core::poll::Request::Sweep).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sweep {
    /// The number of released rows. Unless it is 0, the rows that block their keys were not counted.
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
    /// The parked rows by what they wait for.
    pub parked_rows: ParkedRows,
}

/// What the first blocking row of each key shows.
struct Heads {
    /// The number of keys that have one.
    count: u64,
    /// A FROM item with the key and the ID of those that are parked and follow no unroutable row, if there are any.
    parked: Option<String>,
}

impl PolledTable {
    /// Releases the parked rows of each key whose first blocking row is parked, and counts the rows that remain.
    ///
    /// This needs no lease, because a row that stays parked still blocks the released rows after it. A key whose first
    /// row is locked is skipped, because the next read would only park its other rows again.
    /// `rejected` remembers the rows that cannot be released.
    pub async fn sweep(&self, session: &Session, rejected: &mut RejectedRows) -> Result<Sweep, Error> {
        let heads = self.heads(session).await?;
        let mut released = 0;
        if let Some(parked_heads) = &heads.parked {
            let limit = heads.count.clamp(RELEASED_ROWS, MAX_RELEASED_ROWS);
            let rows =
                rejected.run(&self.sql, session, |exclusion| self.release(parked_heads, limit, exclusion)).await?;
            released = rows.first().map_or(Ok(0), |row| row.parse("released"))?;
        }
        let sweep = Sweep { released, blocked_keys: heads.count, ..Sweep::default() };
        self.with_counts(session, sweep).await
    }

    /// Skips through the index from one key to the next, so a key with many parked rows costs no more than another.
    async fn heads(&self, session: &Session) -> Result<Heads, Error> {
        let sql @ Sql { key, is_parked, columns: Columns { id, .. }, .. } = &self.sql;
        let whole_key = sql.whole_key();
        let is_unroutable = sql.is_unroutable();
        let mut heads =
            "SELECT walpost_key, walpost_first, walpost_is_parked, walpost_whole_key, walpost_is_unroutable \
                         FROM head"
                .to_owned();
        if sql.unroutable.as_ref().is_some_and(|unroutable| unroutable.lacks_key) {
            let rows = sql.blocking_rows(&format!("{key} IS NULL AND {is_unroutable}"));
            heads += &format!(" UNION ALL (SELECT NULL, {id}::int8, false, {whole_key}, true {rows})");
        }
        let query = format!(
            "WITH RECURSIVE head (
                 walpost_key, walpost_first, walpost_is_parked, walpost_whole_key, walpost_is_unroutable,
                 walpost_next_key
             ) AS (
                 SELECT NULL::int8, NULL::int8, false, NULL::int8, false, '{lowest}'::int8
                 UNION ALL
                 SELECT next.*, nullif(next.walpost_key, {highest}) + 1 FROM head, LATERAL (
                     SELECT {key} AS walpost_key, {id}::int8 AS walpost_first, {is_parked} AS walpost_is_parked,
                            {whole_key} AS walpost_whole_key, {is_unroutable} AS walpost_is_unroutable
                     {rows} LIMIT 1) AS next
             )
             SELECT count(walpost_key) AS count,
                    (array_agg(walpost_key) FILTER (WHERE is_free))[:{RELEASED_ROWS}] AS parked_keys,
                    (array_agg(walpost_first) FILTER (WHERE is_free))[:{RELEASED_ROWS}] AS parked_ids
             FROM (SELECT walpost_key, walpost_first,
                          walpost_is_parked AND bool_or(walpost_is_unroutable AND walpost_is_parked IS NOT TRUE)
                              OVER (PARTITION BY walpost_whole_key ORDER BY walpost_first) IS NOT TRUE AS is_free
                   FROM ({heads}) AS heads) AS classified",
            lowest = i64::MIN,
            highest = i64::MAX,
            rows = sql.blocking_rows(&format!("{key} >= head.walpost_next_key")),
        );
        let row = session.text_row(&format!("{NO_SORT}; {}", session.planned(true, [], |[]| query))).await?;
        let mut parked = None;
        if let (Some(keys), Some(ids)) = (row.named("parked_keys")?, row.named("parked_ids")?) {
            let arrays = format!("{}::int8[], {}::int8[]", quote_literal(keys), quote_literal(ids));
            parked = Some(format!("unnest({arrays}) AS head (walpost_key, walpost_first)"));
        }
        Ok(Heads { count: row.parse("count")?, parked })
    }

    /// If a key has got another blocking row since its head was read, the next read parks the released rows again.
    fn release(&self, parked_heads: &str, limit: u64, exclusion: &str) -> Update {
        let sql @ Sql { table, key, is_parked, columns: Columns { id, next_attempt_at, .. }, .. } = &self.sql;
        let parked =
            sql.blocking_rows(&format!("{key} BETWEEN walpost_key AND walpost_key AND {is_parked} {exclusion}"));
        let selection = format!(
            "SELECT walpost_row_id FROM {parked_heads},
                 LATERAL (SELECT {id} AS walpost_row_id {parked} LIMIT {RELEASED_ROWS} FOR UPDATE SKIP LOCKED) AS parked
             WHERE EXISTS (SELECT FROM {table} WHERE {id} = walpost_first AND ({is_parked}) IS TRUE {exclusion}
                           FOR UPDATE SKIP LOCKED)
             LIMIT {limit}"
        );
        let change = format!("UPDATE {table} SET {next_attempt_at} = NULL");
        let statement = format!(
            "{NO_SORT};
             WITH released AS ({change} WHERE ({is_parked}) IS TRUE AND {id} = ANY (ARRAY({selection})) RETURNING 1)
             SELECT count(*) AS released FROM released"
        );
        Update { statement, selection, change }
    }

    /// Adds the age of the ready rows. It counts the blocking rows only once no more are released, because each sweep
    /// of a long queue would otherwise read all of it.
    async fn with_counts(&self, session: &Session, sweep: Sweep) -> Result<Sweep, Error> {
        let sql = &self.sql;
        let is_wanted = (sweep.released == 0).to_string();
        let counts = session.planned(true, [is_wanted], |[is_wanted]| self.blocking_counts(&is_wanted.to_string()));
        let ready =
            session.planned(true, [], |[]| format!("SELECT {} AS oldest", sql.oldest_ready_age(self.time.as_ref())));
        let [counts, ready] = session.text_row_of_each(&format!("{NO_SORT}; {counts}; {ready}")).await?;
        Ok(Sweep {
            dead: counts.parse("dead")?,
            parked: counts.parse("parked")?,
            retrying: counts.parse("retrying")?,
            parked_rows: ParkedRows::read(&counts)?,
            oldest_ready: age(&ready),
            oldest_retrying: age(&counts),
            ..sweep
        })
    }
}

fn age(row: &TextRow) -> Option<Duration> {
    Duration::try_from_secs_f64(row.parse("oldest").ok()?).ok()
}
