//! Finds out from the table alone whether its rows are moving. Each query reads only the start of the partial indexes.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::poll::BUCKETS;

use super::sql::{Sql, buckets, with_partitions};
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::planner::{NO_SORT, highest};
use crate::client::sql::Session;

const INTERVAL: Duration = Duration::from_millis(100);

/// The rows that were committed and due at one moment. It may include some that committed later.
#[derive(Debug, Clone)]
pub struct Committed {
    last_id: i64,
    /// That moment, as SQL.
    clock: String,
}

impl Committed {
    /// Describes the rows of this moment.
    pub async fn now(session: &Session, table: &PolledTable) -> Result<Self, Error> {
        let Sql { table, columns: Columns { id, .. }, .. } = &table.sql;
        let last_id = highest(table, id);
        let query = format!("{NO_SORT}; SELECT coalesce({last_id}, 0) AS last_id, clock_timestamp() AS clock");
        let row = session.text_row(&query).await?;
        let clock = format!("timestamptz {}", quote_literal(&row.string("clock")?));
        Ok(Self { last_id: row.parse("last_id")?, clock })
    }

    /// Returns the IDs of the first rows that a relay has yet to settle, in ascending order. A row that waits behind a
    /// dead one is settled.
    pub async fn first_unsettled(&self, session: &Session, polled: &PolledTable) -> Result<Vec<i64>, Error> {
        let sql @ Sql { table, bucket, key, is_timed, is_new, is_dead, may_block, columns, .. } = &polled.sql;
        let Columns { id, next_attempt_at, .. } = columns;
        let is_included = format!("{id} <= {}", self.last_id);
        let last_claim = sql.next_attempt_at.after(polled.options.settings.lease);
        let is_due_or_claimed = format!(
            "{is_timed} AND {next_attempt_at} <= {last_claim} AND ({} OR NOT {is_new})",
            sql.is_due(&self.clock)
        );
        // A window function, because the planner needs memory for each partition whenever a query names the table.
        let has_dead_row = format!("{key} IS NOT NULL AND bool_or({is_dead}) OVER (PARTITION BY {key})");
        let is_blocked = format!("{is_dead} OR ({} AND {has_dead_row})", sql.is_parked);
        let query = format!(
            "SELECT {id} FROM {}, LATERAL (
                 (SELECT {id} {} LIMIT 1) UNION ALL
                 (SELECT {id} FROM {table} WHERE {is_due_or_claimed} AND {bucket} = walpost_bucket AND {is_included}
                  ORDER BY {next_attempt_at} LIMIT 1)) AS first
             WHERE {is_included}
             UNION
             (SELECT {id} FROM (
                  SELECT {id}, {is_blocked} AS walpost_is_blocked FROM {table} WHERE {may_block} ORDER BY {key}, {id}
              ) AS waiting
              WHERE walpost_is_blocked IS NOT TRUE AND {is_included} LIMIT 1)
             ORDER BY 1",
            buckets(0..BUCKETS),
            sql.ready_rows()
        );
        session.text_rows(&query).await?.iter().map(|row| row.number(0)).collect()
    }

    /// Returns whether any of these rows is sent, dead or gone by now.
    pub async fn has_settled_any(session: &Session, polled: &PolledTable, ids: &[i64]) -> Result<bool, Error> {
        let Sql { table, is_open, columns: Columns { id, .. }, .. } = &polled.sql;
        let list = Vec::from_iter(ids.iter().map(i64::to_string)).join(",");
        let query = format!("SELECT count(*) FROM {table} WHERE {id} = ANY ('{{{list}}}'::int8[]) AND {is_open}");
        Ok(session.text_row(&query).await?.number::<usize>(0)? < ids.len())
    }
}

/// A row that should have moved.
#[derive(Debug, Clone, Copy)]
pub struct StuckRow {
    /// Its ID.
    pub id: i64,
    /// The process that has locked it. The catalog does not show that for a lock that several transactions share.
    pub locker: Option<i32>,
}

/// The first ready row or the first due row of a bucket.
#[derive(Debug, Clone, Copy)]
struct FirstRow {
    id: i64,
    version: i64,
    /// The last transaction that locked the row or tried to change it, or 0.
    xmax: i64,
}

/// Watches the first ready and the first due row of each bucket. Returns one that is still there, unchanged, after
/// `patience`. That is normal while the relay is still working through the other rows that were waiting, unless a
/// transaction has locked the row, or has failed to update it.
pub async fn stuck_row(session: &Session, table: &PolledTable, patience: Duration) -> Result<Option<StuckRow>, Error> {
    let deadline = Instant::now() + patience;
    let committed = Committed::now(session, table).await?;
    let mut watched = first_rows(session, table).await?;
    let initial_ids: Vec<i64> = watched.iter().map(|row| row.id).collect();
    let mut is_backlog_moving = false;
    while !watched.is_empty() && Instant::now() < deadline {
        sleep(INTERVAL).await;
        let mut current = first_rows(session, table).await?;
        is_backlog_moving = current.iter().any(|row| row.id <= committed.last_id && !initial_ids.contains(&row.id));
        current.retain(|row| watched.iter().any(|before| before.id == row.id && before.version == row.version));
        watched = current;
    }
    if is_backlog_moving {
        watched.retain(|row| row.xmax != 0);
    }
    let Some(row) = watched.iter().min_by_key(|row| row.id) else { return Ok(None) };
    Ok(Some(StuckRow { id: row.id, locker: locker(session, table, row.xmax).await? }))
}

async fn first_rows(session: &Session, table: &PolledTable) -> Result<Vec<FirstRow>, Error> {
    let sql @ Sql { version, columns: Columns { id, .. }, .. } = &table.sql;
    let query = format!(
        "SELECT first.* FROM {}, LATERAL (
             (SELECT {id}, {version}, xmax {} LIMIT 1) UNION ALL (SELECT {id}, {version}, xmax {} LIMIT 1)
         ) AS first (id, version, locker)",
        buckets(0..BUCKETS),
        sql.ready_rows(),
        sql.due_rows()
    );
    let mut rows = Vec::new();
    for row in session.text_rows(&query).await? {
        rows.push(FirstRow { id: row.parse("id")?, version: row.parse("version")?, xmax: row.parse("locker")? });
    }
    Ok(rows)
}

/// Returns the process that runs this transaction. It must also use the table, because `xmax` may be a multixact ID.
async fn locker(session: &Session, table: &PolledTable, xmax: i64) -> Result<Option<i32>, Error> {
    let query = format!(
        "SELECT pid FROM pg_locks
         WHERE transactionid = '{xmax}'::xid AND mode = 'ExclusiveLock'
           AND pid IN (SELECT pid FROM pg_locks WHERE relation IN ({}))",
        with_partitions(&table.outbox.table)
    );
    session.text_rows(&query).await?.first().map(|row| row.number(0)).transpose()
}
