//! Measures slot lag as a duration: the age of the oldest WAL that the slot has not confirmed.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::Result;
use walpost_testkit::workload::connection::{block_on, connect};

use crate::setup::Setup;

/// The polling interval, which is also the resolution of the metric.
const INTERVAL: Duration = Duration::from_millis(100);

/// The unconfirmed WAL end positions, each with the time at which it was seen.
#[derive(Default)]
struct Unconfirmed(VecDeque<(Instant, i64)>);

/// Returns the maximum lag of the turn's slot between now and the end of the turn.
pub(super) fn max_lag(setup: &Setup<'_>, is_over: impl Fn() -> bool) -> Result<Duration> {
    let query =
        format!("SELECT (pg_current_wal_lsn() - '0/0')::int8, (confirmed_flush_lsn - '0/0')::int8 {}", setup.slots());
    block_on(async {
        let client = connect(&setup.outbox.database.url()).await?;
        let query = client.prepare(&query).await?;
        let (mut unconfirmed, mut highest) = (Unconfirmed::default(), Duration::ZERO);
        while !is_over() {
            let row = client.query_one(&query, &[]).await?;
            highest = highest.max(unconfirmed.record(Instant::now(), row.try_get(0)?, row.try_get(1)?));
            // PostgreSQL sends no notification when a slot advances.
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(highest)
    })
}

impl Unconfirmed {
    /// Records a sample and returns the current lag.
    fn record(&mut self, now: Instant, wal_end: i64, confirmed: i64) -> Duration {
        self.0.push_back((now, wal_end));
        self.0.retain(|(_, end)| *end > confirmed);
        self.0.front().map_or(Duration::ZERO, |(seen, _)| now - *seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_age_of_oldest_unconfirmed_wal() {
        let (start, mut unconfirmed) = (Instant::now(), Unconfirmed::default());
        for (second, end, confirmed, lag) in
            [(0, 10, 0, 0), (1, 20, 0, 1), (2, 30, 5, 2), (3, 40, 20, 1), (4, 40, 40, 0)]
        {
            assert_eq!(unconfirmed.record(start + Duration::from_secs(second), end, confirmed).as_secs(), lag);
        }
    }
}
