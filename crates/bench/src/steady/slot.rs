//! How far a slot is behind, in time: the age of the oldest log that its reader has not confirmed.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::Result;
use walpost_testkit::workload::connection::{block_on, connect};

use crate::entry::Entry;

/// Between two looks, and so the resolution of the figure.
const INTERVAL: Duration = Duration::from_millis(100);

/// Ends of the log that are not confirmed yet, and when each was seen.
#[derive(Default)]
struct Unconfirmed(VecDeque<(Instant, i64)>);

/// The most that the slot of an entry is behind from now on, until the turn is over.
pub(super) fn most_behind(entry: &Entry<'_>, is_over: impl Fn() -> bool) -> Result<Duration> {
    let query =
        format!("SELECT (pg_current_wal_lsn() - '0/0')::int8, (confirmed_flush_lsn - '0/0')::int8 {}", entry.slots());
    block_on(async {
        let client = connect(&entry.outbox.database.url()).await?;
        let query = client.prepare(&query).await?;
        let (mut unconfirmed, mut most) = (Unconfirmed::default(), Duration::ZERO);
        while !is_over() {
            let row = client.query_one(&query, &[]).await?;
            most = most.max(unconfirmed.note(Instant::now(), row.try_get(0)?, row.try_get(1)?));
            // The server does not tell when a slot moves.
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(most)
    })
}

impl Unconfirmed {
    /// Answers how far the slot is behind now.
    fn note(&mut self, now: Instant, wal_end: i64, confirmed: i64) -> Duration {
        self.0.push_back((now, wal_end));
        self.0.retain(|(_, end)| *end > confirmed);
        self.0.front().map_or(Duration::ZERO, |(seen, _)| now - *seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_as_far_behind_as_the_oldest_log_that_it_has_not_confirmed_is_old() {
        let (start, mut unconfirmed) = (Instant::now(), Unconfirmed::default());
        for (second, end, confirmed, behind) in
            [(0, 10, 0, 0), (1, 20, 0, 1), (2, 30, 5, 2), (3, 40, 20, 1), (4, 40, 40, 0)]
        {
            assert_eq!(unconfirmed.note(start + Duration::from_secs(second), end, confirmed).as_secs(), behind);
        }
    }
}
