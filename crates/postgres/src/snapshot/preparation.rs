//! Queries that precede a table read: converting its start time, and estimating its size.

use walpost_core::time::Timestamp;

use super::{Selection, Table};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};

/// Returns what the clocks in a time zone show at this time, as if that were UTC. Sessions read a `timestamp` without a
/// zone in the same way.
///
/// # Errors
/// The session has ended, or the server does not know the zone.
pub async fn wall_time(session: &Session, time: Timestamp, zone: Option<&str>) -> Result<Timestamp, Error> {
    let Some(zone) = zone else { return Ok(time) };
    let query =
        format!("SELECT timestamptz '{}' AT TIME ZONE {} AT TIME ZONE 'UTC'", time.to_rfc3339(), quote_literal(zone));
    Ok(field::<ServerTime>(&session.query_one(&query, &[]).await?, 0)?.0)
}

/// Returns the planner's estimate of the number of selected rows.
///
/// # Errors
/// The table cannot be read.
pub async fn estimated_rows(session: &Session, table: &Table, selection: &Selection) -> Result<Option<u64>, Error> {
    let explain = format!("EXPLAIN SELECT {}", table.source_where(selection.condition.clone()));
    let plan = session.query(&explain, &[]).await?;
    let Some(top) = plan.first() else { return Ok(None) };
    let estimate = field::<&str>(top, 0)?.rsplit_once(" rows=").and_then(|(_, rest)| rest.split_once(' '));
    Ok(estimate.and_then(|(rows, _)| rows.parse().ok()))
}
