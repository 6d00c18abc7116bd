//! Computes totals over the open entries of a DLQ.

use std::time::Duration;

use super::super::row::field;
use super::super::statements::{HAS_FAILED, IS_OPEN};
use super::Error;
use crate::client::sql::Session;

/// Totals over a relay's open dead letters, which are those that have not been sent or dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of open entries.
    pub letters: i64,
    /// The entries that failed, as opposed to being parked or deferred. `dead_letter.flood_limit` limits this number.
    pub roots: i64,
    /// The number of distinct keys.
    pub keys: i64,
    /// The size of the parked and deferred rows. `dead_letter.parked_bytes` limits this number.
    pub parked_bytes: i64,
    /// The entries with a pending replay or drop.
    pub marked: i64,
    /// The age of the oldest entry.
    pub oldest: Option<Duration>,
}

/// Returns the totals over a relay's open dead letters.
///
/// # Errors
/// The table is missing or cannot be read, the session has ended, or the server did not answer in time.
pub async fn summary(session: &Session, relay: &str) -> Result<Summary, Error> {
    match count(session, relay, "octet_length(insert_message)").await {
        // An observer need not see the payloads, and then cannot measure them.
        Err(_) if session.is_observer() => count(session, relay, "0").await,
        counted => counted,
    }
}

async fn count(session: &Session, relay: &str, row_bytes: &str) -> Result<Summary, Error> {
    let query = format!(
        "SELECT count(*) AS entries, count(*) FILTER (WHERE {HAS_FAILED}) AS failed_entries, count(DISTINCT queue) AS keys,
                coalesce(sum({row_bytes}) FILTER (WHERE NOT {HAS_FAILED}), 0)::bigint AS parked_bytes,
                count(*) FILTER (WHERE state <> 'waiting') AS marked,
                extract(epoch FROM now() - min(first_at))::float8 AS age
         FROM walpost.dead_letter WHERE relay = $1 AND {IS_OPEN}"
    );
    let row = session.query_one(&query, &[&relay]).await?;
    let age: Option<f64> = field(&row, "age")?;
    Ok(Summary {
        letters: field(&row, "entries")?,
        roots: field(&row, "failed_entries")?,
        keys: field(&row, "keys")?,
        parked_bytes: field(&row, "parked_bytes")?,
        marked: field(&row, "marked")?,
        // The age is negative if the clock was set back.
        oldest: age.map(|age| Duration::try_from_secs_f64(age).unwrap_or_default()),
    })
}
