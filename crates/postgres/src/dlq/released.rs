//! A released query that only `compat` exports. walpost itself gets these rows from `admin::tally`.

use std::time::Duration;

use tokio_postgres::Row;
use walpost_core::dlq::deferral::SEPARATOR;

use super::deferred::WaitingRows;
use super::statements::{HAS_FAILED, IS_DEFERRED, IS_OPEN};
use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// Returns the rows that leave the DLQ without an operator, by route, oldest first.
pub async fn waiting_rows(session: &Session, relay: &str) -> Result<Vec<WaitingRows>, Error> {
    let query = format!(
        "WITH queues AS (
             SELECT min(reason) FILTER (WHERE {IS_DEFERRED}) AS reason,
                    min(id) FILTER (WHERE state = 'replay' AND cause = 'parked') = min(id) AS is_leaving,
                    count(*) FILTER (WHERE NOT {HAS_FAILED}) AS entries,
                    min(first_at) AS first_at
             FROM walpost.dead_letter WHERE relay = $1 AND {IS_OPEN}
             GROUP BY coalesce(queue, int8send(id))
         )
         SELECT min(reason) AS reason, sum(entries)::bigint AS entries,
                extract(epoch FROM now() - min(first_at))::float8 AS age
         FROM queues WHERE reason IS NOT NULL OR is_leaving
         GROUP BY split_part(reason, '{SEPARATOR}', 1) ORDER BY age DESC"
    );
    session.query(&query, &[&relay]).await?.iter().map(read).collect()
}

fn read(row: &Row) -> Result<WaitingRows, Error> {
    Ok(WaitingRows {
        reason: field(row, "reason")?,
        rows: field::<i64>(row, "entries")?.unsigned_abs(),
        age: Duration::try_from_secs_f64(field(row, "age")?).unwrap_or_default(),
    })
}
