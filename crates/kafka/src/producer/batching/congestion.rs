//! Measures whether requests wait behind each other on the connections to the brokers.
//!
//! A broker serves one request of a connection at a time, which includes the wait for replication. On an empty
//! connection, a batch takes about the shortest time that any batch has taken with that broker. If the connection
//! acknowledges an *earlier* batch even later than that, the batch has queued. Distance alone does not cause this,
//! because requests share the way to the broker and back.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::settings::MAX_CLIENTS;

/// A shorter wait is jitter, or comes from coalescing the reports.
const TOLERANCE: Duration = Duration::from_millis(2);

/// Fewer batches than this say nothing about the traffic.
const MIN_BATCHES: usize = 10;

/// The connections are congested if this share of the batches has queued.
const CONGESTED_PERCENT: usize = 5;

/// How the connections were used during an interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// One connection to each broker is enough.
    Light,
    /// The brokers had several batches at a time, but few of them queued.
    Parallel,
    /// More connections would shorten the wait.
    Congested,
}

#[derive(Debug, Default)]
pub(crate) struct Congestion {
    brokers: BTreeMap<i32, Broker>,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Broker {
    shortest_time: Option<Duration>,
    /// When the connection of each client last acknowledged a batch.
    acknowledged_at: [Option<Instant>; MAX_CLIENTS],
    /// The last two acknowledgements on any connection.
    last_at: Option<Instant>,
    second_last_at: Option<Instant>,
}

/// The numbers of acknowledged batches in the current interval.
#[derive(Debug, Default)]
struct Counts {
    all: usize,
    /// Those during which the same broker acknowledged at least two others.
    parallel: usize,
    queued: usize,
}

impl Congestion {
    /// Returns a lower bound on the time that the batch has queued.
    pub(super) fn on_acknowledged(&mut self, leader: i32, client: usize, sent_at: Instant, now: Instant) -> Duration {
        let broker = self.brokers.entry(leader).or_default();
        let time = now.saturating_duration_since(sent_at);
        let shortest_time = broker.shortest_time.map_or(time, |shortest| shortest.min(time));
        let expected_at = sent_at + shortest_time;
        let previous_at = broker.acknowledged_at[client].unwrap_or(sent_at);
        let queue_time = previous_at.saturating_duration_since(expected_at);

        self.counts.all += 1;
        if queue_time > TOLERANCE {
            self.counts.queued += 1;
        }
        if broker.second_last_at.is_some_and(|second_last| second_last > sent_at) {
            self.counts.parallel += 1;
        }

        broker.shortest_time = Some(shortest_time);
        broker.acknowledged_at[client] = Some(now);
        broker.second_last_at = broker.last_at.replace(now);
        queue_time
    }

    /// Classifies the current interval.
    pub(crate) fn traffic(&self) -> Traffic {
        let Counts { all, parallel, queued } = self.counts;
        if queued >= MIN_BATCHES && 100 * queued >= CONGESTED_PERCENT * all {
            Traffic::Congested
        } else if parallel >= MIN_BATCHES {
            Traffic::Parallel
        } else {
            Traffic::Light
        }
    }

    pub(crate) fn start_interval(&mut self) {
        self.counts = Counts::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 50 batches to one broker, over the clients in turn. All times are in milliseconds.
    fn traffic(clients: usize, spacing: u64, round_trip: u64, service: u64) -> Traffic {
        let start = Instant::now();
        let mut congestion = Congestion::default();
        let mut free_at = vec![0; clients];
        for batch in 0..50 {
            let client = batch % clients;
            let sent = spacing * batch as u64;
            free_at[client] = free_at[client].max(sent) + service;
            let acknowledged_at = start + Duration::from_millis(free_at[client] + round_trip);
            congestion.on_acknowledged(1, client, start + Duration::from_millis(sent), acknowledged_at);
        }
        congestion.traffic()
    }

    #[test]
    fn only_waiting_behind_other_requests_is_congestion() {
        assert_eq!(traffic(1, 5, 10, 15), Traffic::Congested);
        assert_eq!(traffic(4, 5, 10, 15), Traffic::Parallel, "there are enough connections");
        assert_eq!(traffic(1, 5, 100, 1), Traffic::Parallel, "the broker is only distant");
        assert_eq!(traffic(1, 50, 10, 15), Traffic::Light);
    }
}
