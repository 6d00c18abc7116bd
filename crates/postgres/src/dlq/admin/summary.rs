//! Computes totals over the open entries of a DLQ.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use tokio_postgres::Row;
use walpost_core::dlq::counts::DlqCounts;
use walpost_core::dlq::deferral::{Deferred, SEPARATOR};
use walpost_core::dlq::topic_queue::QueueSize;
use walpost_core::rows::Name;

use super::super::deferred::WaitingRows;
use super::super::row::field;
use super::super::statements::{HAS_FAILED, IS_DEFERRED, IS_OPEN, IS_ORDINARY};
use super::super::store::topics;
use super::Error;
use crate::client::sql::Session;
use crate::objects::RelayTable;

/// Totals over a relay's open dead letters, which are those that have not been sent or dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of open entries.
    pub entries: i64,
    /// The entries that failed, as opposed to being parked or deferred. `dead_letter.flood_limit` limits this number.
    pub roots: i64,
    /// The number of distinct keys, apart from those in topic queues.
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
    /// Some topics that are not waiting themselves, and their parked rows, if any row is deferred by key.
    pub following_topics: Vec<(String, u64)>,
    /// The size of the topic queues.
    pub queued: QueueSize,
}

/// Like [`summary`], with the other counts of the same moment.
pub async fn tally(session: &Session, relay: &str) -> Result<Tally, Error> {
    // An observer need not see the payloads, and then cannot measure them. Nor need it see which rows are queued.
    for sight in [Sight::Rows, Sight::Queues] {
        match count(session, relay, sight).await {
            Err(_) if session.is_observer() => {}
            counted => return counted,
        }
    }
    count(session, relay, Sight::States).await
}

/// The columns that a role may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sight {
    Rows,
    Queues,
    States,
}

async fn count(session: &Session, relay: &str, sight: Sight) -> Result<Tally, Error> {
    let row_bytes = if sight == Sight::Rows { "octet_length(insert_message)" } else { "0" };
    let is_counted = if sight == Sight::States { IS_OPEN } else { IS_ORDINARY };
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
             FROM walpost.dead_letter WHERE relay = $1 AND {is_counted}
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
    if sight == Sight::States {
        return Ok(tally);
    }
    if tally.routes.iter().any(|route| route.reason.is_some()) {
        tally.following_topics = following_topics(session, relay).await?;
    }
    let has_counts = RelayTable::DeferredTopic.is_readable(session).await?;
    let mut queues = Vec::new();
    for row in session.query(&topics::summary(has_counts), &[&relay]).await? {
        queues.push(tally.add_topic_queue(&row)?);
    }
    tally.routes = merge_routes(tally.routes, queues);
    tally.routes.sort_by_key(|route| Reverse(route.age));
    Ok(tally)
}

/// Returns the topics with rows that are parked behind a deferred row of another topic.
async fn following_topics(session: &Session, relay: &str) -> Result<Vec<(String, u64)>, Error> {
    let query = format!(
        "SELECT topic, count(*) AS rows
         FROM (SELECT topic, cause, min(topic) FILTER (WHERE {IS_DEFERRED}) OVER (PARTITION BY queue) AS awaited
               FROM walpost.dead_letter WHERE relay = $1 AND {IS_ORDINARY} AND queue IS NOT NULL) AS entries
         WHERE cause = 'parked' AND topic <> awaited GROUP BY topic ORDER BY count(*) DESC LIMIT 20"
    );
    let rows = session.query(&query, &[&relay]).await?;
    rows.iter().map(|row| Ok((field(row, "topic")?, field::<i64>(row, "rows")?.unsigned_abs()))).collect()
}

/// Gives the rows that are deferred by key the reason of their topic's queue, if it has one.
fn merge_routes(by_key: Vec<WaitingRows>, queues: Vec<WaitingRows>) -> Vec<WaitingRows> {
    let route_of = |rows: &WaitingRows| Some(Deferred::from_stored(rows.reason.as_deref()?)?.route().to_owned());
    let mut merged: Vec<WaitingRows> = Vec::new();
    let mut indexes = HashMap::new();
    for rows in by_key {
        indexes.entry(route_of(&rows)).or_insert(merged.len());
        merged.push(rows);
    }
    for queue in queues {
        match indexes.remove(&route_of(&queue)) {
            Some(index) => {
                let rows = &mut merged[index];
                *rows = WaitingRows { rows: rows.rows + queue.rows, age: rows.age.max(queue.age), ..queue };
            }
            None if queue.rows > 0 => merged.push(queue),
            None => {}
        }
    }
    merged
}

impl Tally {
    /// Adds the queue of one topic to the totals, and returns its rows.
    fn add_topic_queue(&mut self, row: &Row) -> Result<WaitingRows, Error> {
        let dropping: i64 = field(row, "dropping")?;
        let entries = field::<i64>(row, "rows")?.max(dropping).max(1);
        let bytes = field::<i64>(row, "bytes")?.max(0);
        let age = Duration::try_from_secs_f64(field(row, "age")?).unwrap_or_default();
        let rows = (entries - dropping).unsigned_abs();
        self.counts.add(Name::Deferred, rows);
        self.counts.add(Name::Dropping, dropping.unsigned_abs());
        self.queued.rows += entries.unsigned_abs();
        self.queued.bytes += bytes.unsigned_abs();
        self.summary.entries += entries;
        self.summary.marked += dropping;
        self.summary.parked_bytes += bytes;
        self.summary.oldest = self.summary.oldest.max(Some(age));
        Ok(WaitingRows { reason: Some(field(row, "reason")?), rows, age })
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(topic: &str, is_limited: bool, rows: u64, seconds: u64) -> WaitingRows {
        let reason = Deferred::behind(topic, is_limited).problem().to_stored();
        WaitingRows { reason: Some(reason), rows, age: Duration::from_secs(seconds) }
    }

    #[test]
    fn rows_deferred_by_key_join_the_queue_of_their_topic() {
        let by_key = vec![waiting("a", false, 1, 50), waiting("b", false, 2, 20)];
        let queues = vec![waiting("c", true, 10, 5), waiting("a", true, 30, 7), waiting("dropped", true, 0, 9)];
        let expected = [waiting("a", true, 31, 50), waiting("b", false, 2, 20), waiting("c", true, 10, 5)];
        assert_eq!(merge_routes(by_key, queues), expected);
    }
}
