//! Computes totals over the open entries of a DLQ.

use std::time::Duration;

use tokio_postgres::Row;
use walpost_core::dlq::counts::DlqCounts;
use walpost_core::dlq::deferral::SEPARATOR;
use walpost_core::rows::Name;

use super::super::deferred::WaitingRows;
use super::super::row::field;
use super::super::statements::{HAS_FAILED, IS_DEFERRED, IS_OPEN};
use super::Error;
use crate::client::sql::Session;

/// Totals over a relay's open dead letters, which are those that have not been sent or dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of open entries.
    pub entries: i64,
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
    Ok(tally(session, relay).await?.summary)
}

/// Everything that one read of the DLQ shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// The totals.
    pub summary: Summary,
    /// The entries by their names.
    pub counts: DlqCounts,
    /// The rows that leave without an operator, by route, oldest first.
    pub routes: Vec<WaitingRows>,
}

/// Like [`summary`], with the other counts of the same moment.
pub async fn tally(session: &Session, relay: &str) -> Result<Tally, Error> {
    match count(session, relay, "octet_length(insert_message)").await {
        // An observer need not see the payloads, and then cannot measure them.
        Err(_) if session.is_observer() => count(session, relay, "0").await,
        counted => counted,
    }
}

async fn count(session: &Session, relay: &str, row_bytes: &str) -> Result<Tally, Error> {
    let query = format!(
        "WITH queues AS (
             SELECT min(reason) FILTER (WHERE {IS_DEFERRED}) AS reason,
                    (min(id) FILTER (WHERE state = 'replay' AND cause = 'parked') = min(id)) IS TRUE
                        AND (bool_or({IS_DEFERRED})) IS NOT TRUE AS is_being_sent,
                    count(*) AS entries, least(count(queue), 1) AS keys, min(first_at) AS first_at,
                    count(*) FILTER (WHERE {HAS_FAILED}) AS roots,
                    count(*) FILTER (WHERE NOT {HAS_FAILED}) AS followers,
                    count(*) FILTER (WHERE {HAS_FAILED} AND state = 'waiting') AS failed,
                    count(*) FILTER (WHERE {HAS_FAILED} AND state = 'replay') AS marked_roots,
                    count(*) FILTER (WHERE NOT {HAS_FAILED} AND state = 'waiting') AS waiting_followers,
                    count(*) FILTER (WHERE NOT {HAS_FAILED} AND state = 'replay') AS marked_followers,
                    count(*) FILTER (WHERE state = 'drop') AS dropping,
                    coalesce(sum({row_bytes}) FILTER (WHERE NOT {HAS_FAILED}), 0) AS parked_bytes
             FROM walpost.dead_letter WHERE relay = $1 AND {IS_OPEN}
             GROUP BY coalesce(queue, int8send(id))
         )
         SELECT min(reason) AS reason, is_being_sent, extract(epoch FROM now() - min(first_at))::float8 AS age,
                sum(entries)::int8 AS entries, sum(keys)::int8 AS keys, sum(roots)::int8 AS roots,
                sum(followers)::int8 AS followers, sum(failed)::int8 AS failed, sum(marked_roots)::int8 AS marked_roots,
                sum(waiting_followers)::int8 AS waiting_followers, sum(marked_followers)::int8 AS marked_followers,
                sum(dropping)::int8 AS dropping, sum(parked_bytes)::int8 AS parked_bytes
         FROM queues GROUP BY split_part(reason, '{SEPARATOR}', 1), is_being_sent ORDER BY age DESC"
    );
    let mut tally = Tally::default();
    for row in session.query(&query, &[&relay]).await? {
        tally.add(&row)?;
    }
    Ok(tally)
}

impl Tally {
    /// Adds the queues that wait for one route, those that are being sent, or all others.
    fn add(&mut self, row: &Row) -> Result<(), Error> {
        let number = |column: &'static str| field::<i64>(row, column);
        let reason: Option<String> = field(row, "reason")?;
        let is_being_sent: bool = field(row, "is_being_sent")?;
        // The age is negative if the clock was set back.
        let age = Duration::try_from_secs_f64(field(row, "age")?).unwrap_or_default();
        let leaves_by_itself = reason.is_some() || is_being_sent;
        for (column, name) in [
            ("failed", Name::Failed),
            ("marked_roots", Name::Replaying),
            ("waiting_followers", if leaves_by_itself { Name::Deferred } else { Name::Parked }),
            ("marked_followers", if reason.is_some() { Name::Deferred } else { Name::Replaying }),
            ("dropping", Name::Dropping),
        ] {
            self.counts.add(name, number(column)?.unsigned_abs());
        }
        let summary = &mut self.summary;
        summary.entries += number("entries")?;
        summary.roots += number("roots")?;
        summary.keys += number("keys")?;
        summary.parked_bytes += number("parked_bytes")?;
        summary.marked += number("marked_roots")? + number("marked_followers")? + number("dropping")?;
        summary.oldest = summary.oldest.max(Some(age));
        if leaves_by_itself {
            self.routes.push(WaitingRows { reason, rows: number("followers")?.unsigned_abs(), age });
        }
        Ok(())
    }
}
