//! Sizes the window, and the time that a record lingers before its batch is sent.
//!
//! The window has two parts. One lets records wait until every partition in use has a useful batch, and the other holds
//! the records of one round trip. It is no larger than that, because a backlog fills it and it then sets the memory
//! use.
//!
//! A replicated partition gets more room in both parts. Its requests wait for the followers and for each other, so
//! the brokers take far fewer of them, and only larger batches can keep up the rate.
//!
//! The linger grows with the record rate and with the number of partitions. At a low rate it is zero.
//!
//! A Kafka transaction has only one client, and commits after its last request. Where requests queue, a second batch
//! for a partition therefore delays all records, and it pays to linger until the transaction has them all.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::port::Window;

use super::Options;

/// The smallest size of each part of the window.
const SMALLEST_PART: usize = Window::SMALLEST.records / 2;

/// The waiting records for each partition in use. Queues are half full on average, so a batch holds twice as many.
const RECORDS_PER_PARTITION: usize = 60;

/// The largest size of the waiting part, which keeps a relay with many partitions within the bound in `limits.md`.
const LARGEST_WAITING_PART: usize = 27_000;

/// The records in flight for each millisecond of round trip, which allows 200,000 a second. There is a cap,
/// because an overloaded broker looks like a distant one, and the bounds in `limits.md` must hold for it.
const RECORDS_PER_MILLISECOND: usize = 200;
const MAX_ROUND_TRIP_MILLIS: usize = 40;

/// A replicated partition counts this many times in the waiting part, and in the limit of the linger.
const REPLICATED_WEIGHT: usize = 3;

/// The records in flight for each replicated partition in use.
const SENT_PER_REPLICATED_PARTITION: usize = 150;

/// Replication enlarges the waiting part and the window up to these sizes, which leave room for a full pool of clients
/// within the bound in `limits.md`. With a pool, the first also replaces [`LARGEST_WAITING_PART`].
const LARGEST_REPLICATED_WAITING_PART: usize = 12_000;
const LARGEST_REPLICATED_WINDOW: usize = 18_000;

/// The round trip is unknown until this many batches were acknowledged. The first ones include connecting.
const ROUND_TRIP_SAMPLES: u32 = 10;

/// Below this many records per second, nothing lingers. Brokers easily take one request for each.
const LOW_RATE: u64 = 2_000;

/// The linger at 5,000 records per second and the smallest window. It is proportional to the rate, and to the waiting
/// part of the window without the room for replication.
const LINGER: Duration = Duration::from_millis(5);
const LINGER_RATE: u64 = 5_000;

/// The linger is at most a millisecond for each partition in use, within these bounds.
const LINGER_LIMITS: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// Lingering ends when no record has arrived for this long.
const QUIET: Duration = Duration::from_millis(10);

/// A transaction's records linger for this fraction of the time that requests have lately queued, if that time is at
/// least `MIN_QUEUE_TIME`. The same fraction of that linger replaces `QUIET`.
const QUEUE_TIME_DIVISOR: u32 = 4;
const MIN_QUEUE_TIME: Duration = Duration::from_millis(100);
const MAX_QUEUE_TIME: Duration = Duration::from_secs(1);

/// How long a queue time counts. Under load, the next transaction starts within this time.
const QUEUE_TIME_COUNTS_FOR: Duration = Duration::from_millis(500);

/// The rate is sampled at this interval, and averaged over about twice as long.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Pacing {
    options: Options,
    partitions: usize,
    /// How many of them are replicated.
    pub(super) replicated_partitions: usize,
    /// Whether there are several clients, which need memory of their own.
    pub(super) has_pool: bool,
    /// The shortest time that a batch has taken, and the number of batches.
    round_trip: Duration,
    round_trips: u32,
    /// The longest time that a recent batch has queued, and when that batch was acknowledged.
    queue_time: Duration,
    queued_at: Instant,
    /// Records per second.
    rate: u64,
    sample_start: Instant,
    sample_records: u64,
    /// Whether a record has arrived since the last tick, and the last tick at which one had.
    has_new_record: bool,
    last_record_at: Instant,
}

impl Pacing {
    pub(super) fn new(options: Options, now: Instant) -> Self {
        Self {
            options,
            partitions: 0,
            replicated_partitions: 0,
            has_pool: false,
            round_trip: Duration::MAX,
            round_trips: 0,
            queue_time: Duration::ZERO,
            queued_at: now,
            rate: 0,
            sample_start: now,
            sample_records: 0,
            has_new_record: false,
            last_record_at: now,
        }
    }

    pub(super) fn on_record(&mut self) {
        self.sample_records += 1;
        self.has_new_record = true;
    }

    pub(super) fn on_new_partition(&mut self, is_replicated: bool) {
        if is_replicated {
            self.replicated_partitions += 1;
        }
        self.partitions += 1;
    }

    pub(super) fn on_round_trip(&mut self, time: Duration) {
        self.round_trip = self.round_trip.min(time);
        self.round_trips = self.round_trips.saturating_add(1);
    }

    /// Notes how long an acknowledged batch has waited behind other requests.
    pub(super) fn on_queue_time(&mut self, time: Duration, now: Instant) {
        let time = time.min(MAX_QUEUE_TIME);
        if time >= self.queue_time || now >= self.queued_at + QUEUE_TIME_COUNTS_FOR {
            self.queue_time = time;
            self.queued_at = now;
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if std::mem::take(&mut self.has_new_record) {
            self.last_record_at = now;
        }
        let elapsed = now.saturating_duration_since(self.sample_start);
        if elapsed >= SAMPLE_INTERVAL {
            // The previous rate counts as if it had been measured over `history`.
            let history = 2 * millis(SAMPLE_INTERVAL);
            self.rate = (self.rate * history + self.sample_records * 1000) / (history + millis(elapsed));
            (self.sample_start, self.sample_records) = (now, 0);
        }
    }

    pub(super) fn window(&self) -> Window {
        Window::for_records(self.waiting_part() + self.sent_part()).within(self.options.capacity)
    }

    /// Returns how much may wait before the oldest records are due, however briefly they have lingered.
    pub(super) fn waiting_limit(&self) -> Window {
        let window = self.window();
        let waiting = self.waiting_part();
        let percent = waiting * 100 / (waiting + self.sent_part());
        let share = |limit: usize| limit.saturating_mul(percent) / 100;
        Window { records: share(window.records), bytes: share(window.bytes) }
    }

    /// Returns when a record that has waited `since` is due.
    pub(super) fn due_at(&self, since: Instant) -> Instant {
        if let Some(linger) = self.options.linger {
            return since + linger;
        }
        self.due_at_for_rate(since).max(self.due_at_for_queueing(since))
    }

    fn due_at_for_queueing(&self, since: Instant) -> Instant {
        let has_queued = self.queue_time >= MIN_QUEUE_TIME && since < self.queued_at + QUEUE_TIME_COUNTS_FOR;
        if !self.options.is_transactional || !has_queued {
            return since;
        }
        let linger = self.queue_time / QUEUE_TIME_DIVISOR;
        (since + linger).min(self.last_record_at + linger / QUEUE_TIME_DIVISOR)
    }

    fn due_at_for_rate(&self, since: Instant) -> Instant {
        if self.rate < LOW_RATE {
            return since;
        }
        let limit = Duration::from_millis(self.weighted_partitions() as u64).clamp(LINGER_LIMITS.0, LINGER_LIMITS.1);
        let factor =
            self.rate as f64 / LINGER_RATE as f64 * self.records_for_partitions() as f64 / SMALLEST_PART as f64;
        // Consumers see a transaction's records only when it commits, so sending them early gains nothing.
        let linger = if self.options.is_transactional { limit } else { LINGER.mul_f64(factor).min(limit) };
        (since + linger).min(self.last_record_at + QUIET)
    }

    fn waiting_part(&self) -> usize {
        let for_replication = (self.weighted_partitions() * RECORDS_PER_PARTITION).min(LARGEST_REPLICATED_WAITING_PART);
        self.records_for_partitions().max(for_replication)
    }

    /// Returns the waiting part without the room for replication.
    fn records_for_partitions(&self) -> usize {
        let largest = if self.has_pool { LARGEST_REPLICATED_WAITING_PART } else { LARGEST_WAITING_PART };
        (self.partitions * RECORDS_PER_PARTITION).clamp(SMALLEST_PART, largest)
    }

    fn weighted_partitions(&self) -> usize {
        self.partitions + (REPLICATED_WEIGHT - 1) * self.replicated_partitions
    }

    fn sent_part(&self) -> usize {
        self.records_for_distance().max(self.records_for_replication()).max(SMALLEST_PART)
    }

    fn records_for_replication(&self) -> usize {
        let room = LARGEST_REPLICATED_WINDOW.saturating_sub(self.waiting_part());
        (self.replicated_partitions * SENT_PER_REPLICATED_PARTITION).min(room)
    }

    fn records_for_distance(&self) -> usize {
        let round_trip = if self.round_trips >= ROUND_TRIP_SAMPLES { millis(self.round_trip) } else { 0 };
        usize::try_from(round_trip).unwrap_or(usize::MAX).min(MAX_ROUND_TRIP_MILLIS) * RECORDS_PER_MILLISECOND
    }
}

fn millis(time: Duration) -> u64 {
    u64::from(u32::try_from(time.as_millis()).unwrap_or(u32::MAX))
}
