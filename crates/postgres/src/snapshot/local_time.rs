//! Converts times for comparisons with a `timestamp` column that holds local time.
//!
//! Each result is what the clocks show, as if that were UTC, because sessions read such a column in the same way.
//! Without a zone, the time is unchanged. When clocks are set back, a later row can have an earlier local time.

use walpost_core::time::Timestamp;

use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};

/// Clocks are set back on a full minute, and by at most three hours.
const STEPS: &str = "generate_series(1, 180) AS minutes, make_interval(mins => minutes) AS step";

const ARE_SET_BACK: &str = "
SELECT FROM generate_series($1::timestamptz - interval '1 hour', $2::timestamptz + '1 hour', '24 hours') AS start,
    least(start + '24 hours', $2 + '1 hour') AS finish
WHERE timezone($3::text, finish) - timezone($3, start) < finish - start LIMIT 1";

/// Returns the earliest local time that a row from this time or later can have.
///
/// # Errors
/// The session has ended, or the server does not know the zone.
pub async fn earliest_from(session: &Session, time: Timestamp, zone: Option<&str>) -> Result<Timestamp, Error> {
    let later = format!("SELECT min(timezone(zone, date_trunc('minute', moment) + step)) FROM {STEPS}");
    convert(session, &format!("least(timezone(zone, moment), ({later}))"), time, zone).await
}

/// Returns the first local time that no row from before this time has reached.
pub(crate) async fn latest_until(session: &Session, time: Timestamp, zone: Option<&str>) -> Result<Timestamp, Error> {
    let earlier = format!("SELECT max(timezone(zone, date_trunc('minute', moment) - step)) + '1 min' FROM {STEPS}");
    convert(session, &format!("greatest(timezone(zone, moment), ({earlier}))"), time, zone).await
}

/// Returns whether a period touches an hour that the clocks showed twice.
///
/// # Errors
/// The session has ended, or the server does not know the zone.
pub async fn has_repeated_hour(
    session: &Session,
    since: Timestamp,
    until: Timestamp,
    zone: &str,
) -> Result<bool, Error> {
    Ok(!session.query(ARE_SET_BACK, &[&ServerTime(since), &ServerTime(until), &zone]).await?.is_empty())
}

/// Evaluates an expression of `moment` and `zone`.
async fn convert(session: &Session, local: &str, time: Timestamp, zone: Option<&str>) -> Result<Timestamp, Error> {
    let Some(zone) = zone else { return Ok(time) };
    let query =
        format!("SELECT timezone('UTC', {local}) FROM (VALUES ($1::timestamptz, $2::text)) AS _ (moment, zone)");
    Ok(field::<ServerTime>(&session.query_one(&query, &[&ServerTime(time), &zone]).await?, 0)?.0)
}
