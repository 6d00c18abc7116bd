//! Releases parked rows, and counts the rows that block their keys.

use std::time::Duration;

use super::rejected::{RejectedRows, Update};
use super::sql::{NO_SORT, Sql};
use super::time::TimeColumn;
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::sql::Session;

/// The number of parked rows that one sweep releases.
const RELEASED_ROWS: usize = 5000;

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
    /// Releases the parked rows of each key whose first blocking row is parked, and counts the rows that remain.
    ///
    /// This needs no lease, because a row that stays parked still blocks the released rows after it. A key whose first
    /// row is locked is skipped, because the next read would only park its other rows again.
    pub async fn sweep(&self, session: &Session) -> Result<Sweep, Error> {
        self.sweep_except(session, &mut RejectedRows::default()).await
    }

    /// Unstable. Like [`sweep`](Self::sweep), but remembers the rows that cannot be released.
    #[doc(hidden)]
    pub async fn sweep_except(&self, session: &Session, rejected: &mut RejectedRows) -> Result<Sweep, Error> {
        let mut rows = rejected.run(&self.sql, session, |exclusion| self.release(session, exclusion)).await?;
        let row = rows.pop().ok_or_else(|| Error::Unexpected { what: "a row count", value: "0".to_owned() })?;
        let dead: u64 = row.parse("dead")?;
        let parked: u64 = row.parse("parked")?;
        let all: u64 = row.parse("blocking")?;
        let age = |column| row.parse(column).ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Ok(Sweep {
            released: row.parse("released")?,
            dead,
            parked,
            retrying: all - dead - parked,
            blocked_keys: row.parse("blocked_keys")?,
            oldest_ready: age("oldest_ready"),
            oldest_retrying: age("oldest_retrying"),
        })
    }

    fn release(&self, session: &Session, exclusion: &str) -> Update {
        let sql @ Sql { table, key, may_block, is_parked, is_timed, is_dead, columns, .. } = &self.sql;
        let time = self.time.as_ref().map_or("NULL::timestamptz".to_owned(), TimeColumn::instant);
        let Columns { id, next_attempt_at, .. } = columns;
        let head = |condition: &str| {
            format!(
                "SELECT {key} AS walpost_key, {id} AS walpost_first, {is_parked} AS walpost_is_parked {} LIMIT 1",
                sql.blocking_rows(condition)
            )
        };
        let first = head(&format!("{key} IS NOT NULL"));
        let next = head(&format!("{key} > head.walpost_key"));
        let heads =
            format!("WITH RECURSIVE head AS (({first}) UNION ALL SELECT next.* FROM head, LATERAL ({next}) AS next)");
        let parked =
            sql.blocking_rows(&format!("{key} BETWEEN walpost_key AND walpost_key AND {is_parked} {exclusion}"));
        let releasable = format!(
            "SELECT walpost_row_id FROM head,
                 LATERAL (SELECT {id} AS walpost_row_id {parked} LIMIT {RELEASED_ROWS} FOR UPDATE SKIP LOCKED) AS parked
             WHERE walpost_is_parked
                 AND EXISTS (SELECT FROM {table} WHERE {id} = walpost_first {exclusion} FOR UPDATE SKIP LOCKED)
             LIMIT {RELEASED_ROWS}"
        );
        let change = format!("UPDATE {table} SET {next_attempt_at} = NULL");
        let statement = format!(
            "{heads},
             released AS ({change} WHERE ({is_parked}) IS TRUE AND {id} = ANY (ARRAY({releasable})) RETURNING 1)
             SELECT (SELECT count(*) FROM released) AS released, count(*) FILTER (WHERE {is_dead}) AS dead,
                 count(*) FILTER (WHERE {is_parked}) AS parked, count(*) AS blocking,
                 (SELECT count(*) FROM head) AS blocked_keys, {} AS oldest_ready,
                 extract(epoch FROM now() - min({time}) FILTER (WHERE {is_timed} AND isfinite({time})))
                     AS oldest_retrying
             FROM {table} WHERE ({may_block}) AND NOT EXISTS (TABLE released)",
            sql.oldest_ready_age(self.time.as_ref())
        );
        let statement = format!("{NO_SORT}; {}", session.planned(exclusion.is_empty(), [], |[]| statement));
        Update { statement, selection: format!("{heads} {releasable}"), change }
    }
}
