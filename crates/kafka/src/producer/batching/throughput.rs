//! Measures how much the brokers accept, so that a Kafka transaction ends well before its timeout.
//!
//! A quota or a slow network limits the bytes. Replication limits the requests, because each partition needs its own,
//! and a broker serves them in turn. A transaction may have as much of either pending as the brokers have acknowledged
//! in one *period*, plus a minimum. So it starts small, and grows while the brokers keep up.

use std::num::NonZero;
use std::time::Duration;

use tokio::time::Instant;
use walpost_core::port::Window;

/// The period without replicated partitions. A longer one would only keep consumers waiting.
const SHORTEST_PERIOD: Duration = Duration::from_secs(2);

/// The period must cover a request for each partition in use. Otherwise the window stays too small to put several
/// records into a request, and the relay never catches up.
const PERIOD_PER_PARTITION: Duration = Duration::from_millis(20);

/// The period is at most the transaction's timeout divided by this.
const PERIODS_PER_TIMEOUT: u32 = 4;

const MIN_BYTES: usize = 256 << 10;

/// Until the brokers have proven faster, they get this much of the timeout for each request.
const SLOW_REQUEST: Duration = Duration::from_millis(100);

/// What the brokers have acknowledged in the current period and in the previous one.
#[derive(Debug)]
pub(crate) struct Throughput {
    timeout: Duration,
    since: Instant,
    current: Acknowledged,
    previous: Acknowledged,
}

#[derive(Debug, Clone, Copy, Default)]
struct Acknowledged {
    requests: usize,
    bytes: usize,
}

impl Throughput {
    /// `timeout` is the age at which the brokers abort a transaction.
    pub(super) fn new(timeout: Duration, now: Instant) -> Self {
        Self { timeout, since: now, current: Acknowledged::default(), previous: Acknowledged::default() }
    }

    pub(super) fn on_acknowledged(&mut self, bytes: usize, replicated_partitions: usize, now: Instant) {
        self.current.requests += 1;
        self.current.bytes = self.current.bytes.saturating_add(bytes);
        let periods = quotient(now.saturating_duration_since(self.since), self.period(replicated_partitions));
        if let Some(periods) = NonZero::new(periods) {
            let Acknowledged { requests, bytes } = std::mem::take(&mut self.current);
            self.previous = Acknowledged { requests: requests / periods, bytes: bytes / periods };
            self.since = now;
        }
    }

    fn period(&self, replicated_partitions: usize) -> Duration {
        let for_requests = PERIOD_PER_PARTITION.saturating_mul(replicated_partitions.try_into().unwrap_or(u32::MAX));
        SHORTEST_PERIOD.saturating_add(for_requests).min(self.timeout / PERIODS_PER_TIMEOUT)
    }

    pub(crate) fn window(&self) -> Window {
        Window { bytes: MIN_BYTES + self.current.bytes.max(self.previous.bytes), ..Window::UNLIMITED }
    }

    /// Returns the most requests that may be waiting or in flight.
    pub(super) fn max_requests(&self) -> usize {
        quotient(self.timeout, SLOW_REQUEST).max(1) + self.current.requests.max(self.previous.requests)
    }
}

fn quotient(whole: Duration, part: Duration) -> usize {
    usize::try_from(whole.as_millis() / part.as_millis().max(1)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_mins(1);

    #[test]
    fn window_follows_the_rate_of_the_brokers() {
        let mut now = Instant::now();
        let mut throughput = Throughput::new(TIMEOUT, now);
        for _ in 0..6 {
            throughput.on_acknowledged(throughput.window().bytes, 0, now);
        }
        assert_eq!(throughput.window().bytes, Window::SMALLEST.bytes);
        for _ in 0..3 {
            let bytes = throughput.window().bytes;
            now += Duration::from_secs(bytes as u64 / 20_000);
            throughput.on_acknowledged(bytes, 0, now);
            assert!(throughput.window().bytes < 20 * 20_000);
        }
    }

    /// Drains a backlog that is spread over the partitions, and returns the time and the records of each transaction.
    fn transactions(partitions: usize, request_time: Duration) -> Vec<(Duration, usize)> {
        const RECORD_BYTES: usize = 400;
        let mut now = Instant::now();
        let mut throughput = Throughput::new(TIMEOUT, now);
        let mut transactions = Vec::new();
        for _ in 0..30 {
            let began_at = now;
            let mut records = (throughput.window().bytes / RECORD_BYTES).min(18_000);
            if partitions > throughput.max_requests() {
                records = records.min(throughput.max_requests());
            }
            let requests = records.min(partitions);
            for _ in 0..requests {
                now += request_time;
                throughput.on_acknowledged(records * RECORD_BYTES / requests, partitions, now);
            }
            transactions.push((now - began_at, records));
        }
        transactions
    }

    #[test]
    fn transactions_grow_until_a_request_has_many_records() {
        for partitions in [60, 240, 1000] {
            let (_, records) = transactions(partitions, Duration::from_millis(12)).pop().unwrap();
            assert!(records >= 10 * partitions, "{partitions} partitions: {records} records");
        }
    }

    #[test]
    fn no_number_of_partitions_makes_a_transaction_time_out() {
        for partitions in [1000, 10_000, 100_000] {
            for millis in [1, 12, 60] {
                let all = transactions(partitions, Duration::from_millis(millis));
                assert!(all.iter().all(|(time, _)| *time < TIMEOUT), "{partitions} partitions, {millis} ms: {all:?}");
            }
        }
    }
}
