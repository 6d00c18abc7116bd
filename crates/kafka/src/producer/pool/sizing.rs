//! Decides when the pool grows and shrinks. Does no I/O.
//!
//! Each new client costs the brokers a login and a producer ID, which they remember for a day. So a single burst adds
//! no client, and the pool shrinks only when one client has been enough for a while.
//!
//! The pool also returns to one client when a broker rejects a record, the replication stream ends, a partition
//! acknowledges nothing for five seconds, a certificate or password is renewed, or a topic's number of partitions
//! changes. It adds no client while the relay stops, or while a broker throttles it.

use std::time::Duration;

use tokio::time::Instant;

use crate::producer::batching::Traffic;

/// The time between two reviews, each of which adds at most one client. Amazon MSK limits the rate of new connections.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The pool grows when congestion recurs within this time, and shrinks when the traffic has been light for this long.
const MEMORY: Duration = Duration::from_mins(1);

/// The limit on clients times brokers. Each client has a thread for every broker, and may connect to each.
const MAX_CONNECTIONS: usize = 100;

/// The bounds of the wait after a client has failed to start. The wait doubles with each failure.
const FIRST_BACKOFF: Duration = Duration::from_secs(30);
const LONGEST_BACKOFF: Duration = Duration::from_hours(1);

/// The shortest wait after a pool has reached a limit on connections. Each new attempt may reach it again, and then
/// takes the connections that other clients need.
const BACKOFF_AT_LIMIT: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Keep,
    /// Add one client.
    Grow,
    /// Return to the first client.
    Shrink,
}

#[derive(Debug)]
pub(super) struct Sizing {
    max_clients: usize,
    /// The number of brokers, which is 0 until an extra client has counted them.
    brokers: usize,
    review_at: Instant,
    congested_at: Option<Instant>,
    /// The last review at which the traffic was not light.
    busy_at: Instant,
    failure: Option<FailedStart>,
}

/// The last client that did not start.
#[derive(Debug, Clone, Copy)]
struct FailedStart {
    working_clients: usize,
    at: Instant,
    cap: Cap,
}

/// A temporary limit on the size of the pool.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cap {
    pub(super) clients: usize,
    pub(super) duration: Duration,
}

impl Sizing {
    pub(super) fn new(max_clients: usize, now: Instant) -> Self {
        let review_at = now + REVIEW_INTERVAL;
        Self { max_clients, brokers: 0, review_at, congested_at: None, busy_at: now, failure: None }
    }

    pub(super) fn review_at(&self) -> Instant {
        self.review_at
    }

    /// Decides about a pool of this many clients, from the traffic since the last review.
    pub(super) fn review(&mut self, traffic: Traffic, clients: usize, now: Instant) -> Decision {
        self.review_at = now + REVIEW_INTERVAL;
        match traffic {
            Traffic::Light if clients > 1 && now >= self.busy_at + MEMORY => Decision::Shrink,
            Traffic::Light => Decision::Keep,
            Traffic::Parallel => {
                self.busy_at = now;
                Decision::Keep
            }
            Traffic::Congested => {
                let has_recurred = self.congested_at.is_some_and(|at| now < at + MEMORY);
                self.congested_at = Some(now);
                self.busy_at = now;
                if has_recurred && clients < self.limit(now) { Decision::Grow } else { Decision::Keep }
            }
        }
    }

    /// Notes that the pool has grown to this many clients.
    pub(super) fn on_started(&mut self, clients: usize, brokers: usize) {
        self.brokers = brokers;
        self.failure.take_if(|failure| clients > failure.working_clients);
    }

    /// Notes that a pool could not grow, and returns the time until the next attempt.
    pub(super) fn on_failed_start(&mut self, working_clients: usize, now: Instant) -> Duration {
        let cap = Cap { clients: working_clients, duration: self.next_backoff() };
        self.failure = Some(FailedStart { working_clients, at: now, cap });
        cap.duration
    }

    /// Notes that a broker accepted no further connection, and returns a limit that leaves some to other clients.
    pub(super) fn on_refused_connection(&mut self, working_clients: usize, now: Instant) -> Cap {
        let cap = match working_clients {
            1 => Cap { clients: 1, duration: self.next_backoff() },
            several => Cap { clients: several / 2, duration: self.next_backoff().max(BACKOFF_AT_LIMIT) },
        };
        self.failure = Some(FailedStart { working_clients, at: now, cap });
        cap
    }

    fn next_backoff(&self) -> Duration {
        match self.failure {
            None => FIRST_BACKOFF,
            Some(earlier) => (2 * earlier.cap.duration).min(LONGEST_BACKOFF),
        }
    }

    /// Forgets the congestion so far, which may come from the stall or the failure that retired the clients.
    pub(super) fn on_retired(&mut self) {
        self.congested_at = None;
    }

    fn limit(&self, now: Instant) -> usize {
        // The second client is always allowed, because it is the one that counts the brokers.
        let for_cluster = (MAX_CONNECTIONS / self.brokers.max(1)).max(2);
        let limit = self.max_clients.min(for_cluster);
        match self.failure {
            Some(FailedStart { at, cap, .. }) if now < at + cap.duration => limit.min(cap.clients),
            _ => limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pool whose clients start at once.
    struct Fixture {
        sizing: Sizing,
        clients: usize,
        brokers: usize,
    }

    impl Fixture {
        fn new(max_clients: usize, brokers: usize) -> Self {
            Self { sizing: Sizing::new(max_clients, Instant::now()), clients: 1, brokers }
        }

        /// Returns the number of clients after this many seconds of the traffic.
        fn after(&mut self, seconds: u64, traffic: Traffic) -> usize {
            for _ in 0..seconds {
                match self.sizing.review(traffic, self.clients, self.sizing.review_at()) {
                    Decision::Keep => {}
                    Decision::Shrink => self.clients = 1,
                    Decision::Grow => {
                        self.clients += 1;
                        self.sizing.on_started(self.clients, self.brokers);
                    }
                }
            }
            self.clients
        }

        fn fail_to_start(&mut self) -> u64 {
            self.sizing.on_failed_start(self.clients, self.sizing.review_at()).as_secs()
        }
    }

    #[test]
    fn rare_bursts_add_no_client() {
        let mut pool = Fixture::new(8, 3);
        for _ in 0..3 {
            assert_eq!(pool.after(1, Traffic::Congested), 1);
            assert_eq!(pool.after(60, Traffic::Parallel), 1);
        }
    }

    #[test]
    fn pool_grows_by_one_client_a_second_and_shrinks_after_a_quiet_minute() {
        let mut pool = Fixture::new(8, 3);
        assert_eq!(pool.after(4, Traffic::Congested), 4);
        assert_eq!(pool.after(600, Traffic::Parallel), 4);
        assert_eq!(pool.after(59, Traffic::Light), 4);
        assert_eq!(pool.after(1, Traffic::Light), 1);
    }

    #[test]
    fn setting_and_cluster_size_limit_the_pool() {
        for (max_clients, brokers, expected) in [(1, 3, 1), (8, 3, 8), (8, 30, 3), (8, 200, 2)] {
            assert_eq!(Fixture::new(max_clients, brokers).after(20, Traffic::Congested), expected);
        }
    }

    #[test]
    fn refused_connection_halves_the_pool_for_minutes() {
        let mut pool = Fixture::new(8, 3);
        assert_eq!(pool.after(5, Traffic::Congested), 5);
        let cap = pool.sizing.on_refused_connection(pool.clients, pool.sizing.review_at());
        assert_eq!((cap.clients, cap.duration), (2, BACKOFF_AT_LIMIT));
        pool.clients = 1;
        assert_eq!(pool.after(600, Traffic::Congested), 2);
        assert_eq!(pool.after(1, Traffic::Congested), 3);
    }

    #[test]
    fn failed_starts_back_off_until_the_pool_outgrows_them() {
        let mut pool = Fixture::new(8, 3);
        pool.after(3, Traffic::Congested);
        assert_eq!(pool.fail_to_start(), 30);
        pool.clients = 1;
        assert_eq!(pool.after(30, Traffic::Congested), 3);
        assert_eq!(pool.fail_to_start(), 60);
        assert_eq!(pool.after(61, Traffic::Congested), 4);
        assert_eq!(pool.fail_to_start(), 30);
    }
}
