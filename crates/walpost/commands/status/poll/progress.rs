//! Reports the due rows of a polled table that are not moving.

use std::time::Duration;

use walpost_core::delivery::throttle::RateLimit;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::poll::BUCKETS;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::poll::internal::stuck_row;
use walpost_postgres::poll::{PolledTable, Summary};

use crate::commands::counted;
use crate::commands::hint::command;
use crate::operations::polled::Polled;

/// How long a batch may take from its read to its mark.
const BATCH_TIME: Duration = Duration::from_secs(5);

pub(super) async fn problems(
    sql: &sql::Session,
    polled: Polled<'_>,
    table: &PolledTable,
    summary: &Summary,
) -> Result<Vec<Finding>, PostgresError> {
    let subject = format!("outbox {}", polled.outbox.table);
    let list = format!("to see why, run: {}", command("dlq list"));
    let mut problems = Vec::new();
    if summary.retrying > 0 {
        let message = format!("[poll_rows_retrying] the relay cannot publish {} yet", counted(summary.retrying, "row"));
        problems.push(Finding::error(&subject, message, &list));
    }
    if summary.parked > 0 {
        let rows = counted(summary.parked, "row");
        let message = format!("[poll_keys_blocked] dead or retrying rows hold up {rows} with the same keys");
        problems.push(Finding::error(&subject, message, &list));
    }
    let settings = &polled.options.settings;
    let patience = settings.idle_interval + BATCH_TIME + round_time(settings.rate_limit);
    if !summary.instances.is_empty()
        && let Some(id) = stuck_row(sql, table, patience).await?
    {
        let message = format!("[poll_rows_stuck] row {id} is due, but has not moved for {} s", patience.as_secs());
        let remedy = match settings.rate_limit.bytes {
            Some(_) => {
                "check the relays' logs, whether a transaction locks it, and whether the byte rate limit is too low"
            }
            None => "check the relays' logs, and whether a transaction locks it",
        };
        problems.push(Finding::error(&subject, message, remedy));
    }
    Ok(problems)
}

/// Returns how long the rate limit needs for one row of each bucket.
fn round_time(limit: RateLimit) -> Duration {
    limit.events.map_or(Duration::ZERO, |rate| Duration::from_secs(u64::from(BUCKETS) / rate))
}
