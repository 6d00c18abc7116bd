//! Finds out from the table alone whether its due rows are moving.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::poll::BUCKETS;

use super::PolledTable;
use super::sql::{Sql, buckets};
use crate::client::error::Error;
use crate::client::sql::Session;

const INTERVAL: Duration = Duration::from_millis(100);

/// Watches the first ready and the first due row of each bucket. Returns the ID of one that is still there, unchanged,
/// after `patience`.
///
/// # Errors
/// A statement failed.
pub async fn stuck_row(session: &Session, table: &PolledTable, patience: Duration) -> Result<Option<i64>, Error> {
    let sql @ Sql { version, columns, .. } = &table.sql;
    let id = &columns.id;
    let query = format!(
        "SELECT first.* FROM {}, LATERAL (
             (SELECT {id}, {version} {} LIMIT 1) UNION ALL (SELECT {id}, {version} {} LIMIT 1)) AS first",
        buckets(0..BUCKETS),
        sql.ready_rows(),
        sql.due_rows()
    );
    let first_rows = async || -> Result<Vec<(i64, i64)>, Error> {
        session.text_rows(&query).await?.iter().map(|row| Ok((row.number(0)?, row.number(1)?))).collect()
    };
    let deadline = Instant::now() + patience;
    let mut watched = first_rows().await?;
    while !watched.is_empty() && Instant::now() < deadline {
        sleep(INTERVAL).await;
        let current = first_rows().await?;
        watched.retain(|row| current.contains(row));
    }
    Ok(watched.into_iter().map(|(id, _)| id).min())
}
