//! Schedules the reads, writes and lease requests of one instance.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use super::batch::{Batch, OrderKey};
use super::leases::{Leases, idle_renewal_age, request_interval, valid_until};
use super::pace::Pace;
use super::publisher::{Fatal, Publisher};
use super::work_time::WorkTime;
use super::{BUCKETS, Grant, Outcomes, Read, Request, Row, Rows, Settings, large_rows, slow_keys};
use crate::delivery::breaker::Breaker;
use crate::diagnostics::failure::Failure;
use crate::pause::Paused;
use crate::port::{Delivery, Refusal, Ticket, Window};
use crate::problem::Problem;
use crate::record::Record;
use crate::time::Moment;
use crate::util::backoff::Backoff;

/// The shortest time between two reads that do not fill their batches, and between two offers to a full sink.
const SHORT_WAIT: Duration = Duration::from_millis(2);

/// The shortest time between two reads of the other buckets while one has a backlog. Reading that bucket again
/// includes them anyway.
const BACKLOG_WAIT: Duration = Duration::from_millis(25);

/// The size of the first read. It doubles from there, because the size of the rows is not known yet.
const FIRST_READ_ROWS: usize = 16;

/// If a read finds more rows than this, and only those of slow keys, its bucket is read again only once a second.
const CHEAP_READ_ROWS: usize = 16;

/// A write takes no further bucket beyond this many rows, so that the first buckets can be read again meanwhile.
/// That read takes about as many rows. Half as many would save 9 MB in a drain, and cost about 8% of its rate.
const WRITE_ROWS: usize = 4000;

/// Under a rate limit, all batches together take about this long, so that every bucket keeps moving.
const RATE_LIMITED_SECONDS: usize = 2;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a sweep is at least this many times its duration, which grows with the number of parked rows.
const SWEEP_PAUSE_FACTOR: u32 = 20;

/// How long the rows that were read may still be published after a pause has changed. Withdrawing them at once would
/// duplicate those in flight.
const PAUSE_GRACE: Duration = Duration::from_secs(5);

/// The longest delay after a failed statement.
const RETRY_CEILING: Duration = Duration::from_secs(5);

/// A bucket that must not be read, because the outcomes of its last read are not stored yet.
#[derive(Debug, Default)]
struct Busy {
    token: i64,
    /// When the claim on its rows stops being valid, if the rows were claimed.
    claimed_until: Option<Moment>,
    has_more: bool,
    unblocks: bool,
    /// The keys that detached batches had when the read was requested. One may finish while the read runs, and the
    /// read would not see that key's outcomes.
    slow_keys: BTreeSet<OrderKey>,
}

/// The outstanding request of the connection that writes.
#[derive(Debug, Clone, Copy)]
enum Writing {
    /// This many outcomes from the front of the queue.
    Outcomes(usize),
    /// A sweep that started at this time.
    Sweep(Moment),
}

/// The state of a [`Poller`], for status reports and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The number of buckets that the instance holds.
    pub leases: usize,
    /// The rows that were read and have no outcome yet, and the size of their batches.
    pub pending: Window,
    /// The number of records that the sink has not reported yet.
    pub in_flight: usize,
    /// The failure that is delaying all records.
    pub outage: Option<Failure>,
    /// The state of the circuit breaker, apart from outages that have not failed a record yet.
    pub breaker: Breaker,
    /// How long records have waited for the rate limit.
    pub rate_limited: Duration,
    /// How many attempts have failed before they reached the sink, because the topic was closed.
    pub failed_unsent: u64,
}

/// The state machine of one polling instance. See the [module documentation](super).
#[derive(Debug)]
pub struct Poller {
    settings: Settings,
    leases: Leases,
    publisher: Publisher,
    busy: BTreeMap<u8, Busy>,
    /// When the outstanding read was requested, and its buckets.
    reading: Option<(Moment, Vec<u8>)>,
    read_rows: usize,
    waiting_for_room: large_rows::Queue,
    /// The buckets whose last read filled its batch.
    backlogged: BTreeSet<u8>,
    skipping: slow_keys::Skipping,
    next_read_at: Moment,
    pace: Pace,
    next_paced_read_at: Moment,
    /// When the last read ended, and when the last row was seen.
    read_at: Moment,
    active_at: Moment,
    read_backoff: Backoff,
    unwritten: VecDeque<Outcomes>,
    writing: Option<Writing>,
    next_write_at: Moment,
    next_sweep_at: Moment,
    sweep_time: WorkTime,
    write_backoff: Backoff,
    /// When the first write was requested that has not succeeded yet.
    unwritten_since: Option<Moment>,
    /// When to offer a record again that the sink had no room for.
    offer_at: Option<Moment>,
    is_sink_reachable: bool,
    is_stopping: bool,
    paused: Paused,
    /// Set until the rows that were read before the last change of the pause are finished. They are abandoned then.
    pause_due_at: Option<Moment>,
}

impl Poller {
    /// Creates a poller that holds no lease. `seed` seeds the jitter of its retries.
    #[must_use]
    pub fn new(settings: Settings, seed: u64, now: Moment) -> Self {
        let ceiling = settings.retry_ceiling.min(RETRY_CEILING);
        let backoff = Backoff::new(settings.retry_initial.min(ceiling), ceiling, seed);
        Self {
            leases: Leases::new(settings.lease, now),
            publisher: Publisher::new(settings.clone(), seed, now),
            busy: BTreeMap::new(),
            reading: None,
            read_rows: FIRST_READ_ROWS,
            waiting_for_room: large_rows::Queue::default(),
            backlogged: BTreeSet::new(),
            skipping: slow_keys::Skipping::default(),
            next_read_at: now,
            pace: Pace::default(),
            next_paced_read_at: now,
            read_at: now,
            active_at: now,
            read_backoff: backoff.clone(),
            unwritten: VecDeque::new(),
            writing: None,
            next_write_at: now,
            next_sweep_at: now,
            sweep_time: WorkTime::default(),
            write_backoff: backoff,
            unwritten_since: None,
            offer_at: None,
            is_sink_reachable: true,
            is_stopping: false,
            paused: Paused::default(),
            pause_due_at: None,
            settings,
        }
    }

    /// Offers the waiting records to `sink`, which behaves like [`Sink::publish`](crate::port::Sink::publish).
    pub fn publish(&mut self, now: Moment, sink: impl FnMut(Ticket, &Record) -> Result<(), Refusal>) {
        self.abandon_expired(now);
        let must_offer_again = self.publisher.publish(now, sink);
        self.offer_at = if must_offer_again { Some(now.after(SHORT_WAIT)) } else { None };
    }

    /// Handles a delivery report, and returns the record if it was acknowledged.
    pub fn delivered(&mut self, delivery: Delivery, now: Moment) -> Option<Record> {
        self.publisher.delivered(delivery, now)
    }

    /// Returns the row of a record that is in flight.
    #[must_use]
    pub fn row(&self, ticket: Ticket) -> Option<&Row> {
        self.publisher.row(ticket)
    }

    /// Returns whether the sink must be reset now. Answer with [`sink_reset`](Self::sink_reset).
    pub fn take_reset(&mut self, now: Moment) -> bool {
        self.abandon_expired(now);
        self.publisher.take_reset(now)
    }

    /// Handles the outcome of a reset.
    pub fn sink_reset(&mut self, outcome: Result<(), Failure>, now: Moment) {
        self.publisher.sink_reset(outcome, now);
    }

    /// Sets whether the sink is reachable. While it is not, the instance reads nothing and lets its leases expire, so
    /// that an instance with a working connection can take over.
    pub fn set_sink_reachable(&mut self, is_reachable: bool) {
        self.is_sink_reachable = is_reachable;
    }

    /// Takes what an operator has paused. Call it before the result of each lease request.
    pub fn set_pause(&mut self, paused: Paused, now: Moment) {
        if paused != self.paused {
            self.paused = paused;
            self.pause_due_at.get_or_insert(now.after(PAUSE_GRACE));
        }
    }

    /// Returns whether no paused row is being published, and none will be.
    #[must_use]
    pub fn has_applied_pause(&self) -> bool {
        self.pause_due_at.is_none()
    }

    fn apply_pause(&mut self, now: Moment) {
        if self.pause_due_at.is_some() && self.reading.is_none() && self.publisher.batches.is_empty() {
            self.pause_due_at = None;
            self.publisher.paused_topics.clone_from(&self.paused.topics);
            self.next_read_at = now;
            self.next_sweep_at = now;
        }
    }

    /// Makes the rows of a topic fail without being sent, for the next two seconds. They may become dead only
    /// if `is_confirmed`.
    pub fn close_topic(&mut self, topic: Arc<str>, problem: Problem, is_confirmed: bool, now: Moment) {
        self.publisher.close(topic, problem, is_confirmed, now);
    }

    /// Lets the rows of a closed topic be sent again.
    pub fn open_topic(&mut self, topic: &str) {
        self.publisher.open(topic);
    }

    /// Takes the table's numbers of dead and of retrying rows, and the outcomes that the driver holds because
    /// their rows cannot be changed yet.
    pub fn counted(&mut self, dead: u64, retrying: u64, held: &[Outcomes]) {
        self.publisher.failures.counted(dead, retrying);
        // A sweep and a write never overlap, so the table's count lacks only the outcomes that are not stored yet.
        let in_flight = self.publisher.batches.iter().map(|batch| &batch.outcomes);
        let mut all_dead = dead;
        for outcomes in in_flight.chain(&self.unwritten).chain(held) {
            all_dead += outcomes.failed.iter().filter(|failed| failed.retry_after.is_none()).count() as u64;
        }
        self.publisher.failures.forget_dead_beyond(all_dead);
    }

    /// Returns the next request for the database. Call it until it returns `None`.
    pub fn next_request(&mut self, now: Moment) -> Option<Request> {
        self.collect_finished(now);
        self.apply_pause(now);
        // An instance that cannot store outcomes lets its leases expire, so that another one can take over.
        let can_write = self.unwritten_since.is_none_or(|since| now.since(since) < self.settings.lease / 2);
        if (self.is_sink_reachable || self.paused.everything) && can_write {
            let is_idle = |bucket| {
                let mut open = self.publisher.batches.iter().map(|batch| &batch.outcomes).chain(&self.unwritten);
                !self.busy.contains_key(&bucket) && open.all(|outcomes| outcomes.bucket != bucket)
            };
            if let Some(released) = self.leases.request(now, is_idle) {
                return Some(self.lease_request(released, now));
            }
        }
        self.next_write(now).or_else(|| self.next_read(now))
    }

    /// An instance with work renews its leases each time, so that a stall of the database rarely costs it a batch.
    fn lease_request(&self, released: Vec<u8>, now: Moment) -> Request {
        let lease = self.settings.lease;
        let has_work = !self.publisher.batches.is_empty() || !self.unwritten.is_empty();
        if has_work || !released.is_empty() || now.since(self.active_at) < request_interval(lease) {
            return Request::Lease(released);
        }
        Request::IdleLease(idle_renewal_age(lease))
    }

    /// Handles the result of a lease request, which is `None` if it failed.
    pub fn leased(&mut self, grant: Option<Grant>) {
        self.leases.granted(grant);
    }

    /// Takes the time that the server spent on a read, before its result.
    pub fn read_took(&mut self, server_time: Duration, found: &[Rows], now: Moment) {
        self.next_paced_read_at = now.after(self.pace.pause_after(server_time, found));
    }

    /// Handles the result of a read, which is `None` if it failed.
    pub fn read(&mut self, result: Option<Vec<Rows>>, now: Moment) {
        let Some((requested_at, buckets)) = self.reading.take() else { return };
        self.read_at = now;
        let Some(result) = result else {
            self.busy.retain(|bucket, _| !buckets.contains(bucket));
            (self.read_rows, self.next_read_at) = (1, now.after(self.read_backoff.next_wait()));
            return;
        };
        self.read_backoff.reset();
        self.backlogged.retain(|bucket| !buckets.contains(bucket));
        self.backlogged.extend(result.iter().filter(|rows| rows.has_more).map(|rows| rows.bucket));
        self.resize_reads(&result);
        self.waiting_for_room.extend(&result);
        self.skipping.read_ended(requested_at, now);
        let mut empty = buckets;
        for mut found in result {
            let must_wait = self.leave_out_slow_keys(&mut found);
            let Rows { bucket, claim, rows, bytes, has_more, .. } = found;
            let is_used = must_wait || has_more || !rows.is_empty();
            if !is_used {
                continue;
            }
            let Some(busy) = self.busy.get_mut(&bucket) else { continue };
            empty.retain(|other| *other != bucket);
            if must_wait {
                if has_more {
                    self.skipping.hidden_buckets.insert(bucket);
                }
                continue;
            }
            (busy.has_more, busy.token) = (has_more, claim.unwrap_or(busy.token));
            busy.claimed_until = claim.map(|_| valid_until(requested_at, self.settings.lease));
            self.publisher.push((bucket, busy.token), rows, bytes);
            self.active_at = now;
        }
        self.busy.retain(|bucket, _| !empty.contains(bucket));
        // The longer the table has been quiet, the less often it is read.
        let shortest = if self.backlogged.is_empty() { SHORT_WAIT } else { BACKLOG_WAIT };
        let pause = (now.since(self.active_at) / 4).max(shortest).min(self.settings.idle_interval);
        self.next_read_at = self.next_read_at.min(now.after(pause));
    }

    /// Handles the result of a write: the buckets whose token was no longer valid, or `None` if it failed.
    pub fn written(&mut self, fenced: Option<&[u8]>, now: Moment) {
        let Some(Writing::Outcomes(count)) = self.writing.take() else { return };
        let Some(fenced) = fenced else {
            self.next_write_at = now.after(self.write_backoff.next_wait());
            return;
        };
        self.write_backoff.reset();
        self.unwritten_since = None;
        for Outcomes { bucket, token, .. } in self.unwritten.drain(..count).collect::<Vec<_>>() {
            if fenced.contains(&bucket) {
                self.leases.lost(bucket, token);
            }
            self.free(bucket, now);
        }
    }

    /// Handles another attempt to store held outcomes. Reads no longer leave out the rows of its fenced
    /// buckets, so those would be published again without a lease.
    pub fn retried(&mut self, outcomes: &[Outcomes], fenced: &[u8]) {
        for outcome in outcomes.iter().filter(|outcome| fenced.contains(&outcome.bucket)) {
            self.leases.lost(outcome.bucket, outcome.token);
        }
    }

    /// Handles the result of a sweep: whether it released rows, or `None` if it failed.
    pub fn swept(&mut self, has_released: Option<bool>, now: Moment) {
        let Some(Writing::Sweep(started_at)) = self.writing.take() else { return };
        let work = self.sweep_time.after_run(has_released.map(|_| now.since(started_at)).unwrap_or_default());
        if has_released == Some(true) {
            (self.active_at, self.next_read_at) = (now, now);
            self.next_sweep_at = now.after(work);
        } else {
            self.next_sweep_at = now.after(SWEEP_INTERVAL.max(work * SWEEP_PAUSE_FACTOR));
        }
    }

    /// Stops reading. The rows that were read are still published.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Returns whether the poller has stopped reading, and has stored the outcomes of all rows.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.is_stopping() && self.busy.is_empty() && self.publisher.batches.is_empty() && self.unwritten.is_empty()
    }

    /// Returns whether the poller has stopped reading, on request or because of a [fatal error](Self::fatal).
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.is_stopping || self.publisher.fatal.is_some()
    }

    /// Returns the failure that made the poller stop.
    #[must_use]
    pub fn fatal(&self) -> Option<&Fatal> {
        self.publisher.fatal.as_ref()
    }

    /// Returns the next time after `now` at which the poller may have work, even if no result arrives.
    #[must_use]
    pub fn deadline(&self, now: Moment) -> Moment {
        let timers = [self.next_read_at, self.next_paced_read_at, self.next_write_at, self.next_sweep_at];
        let optional =
            self.leases.deadlines().into_iter().chain([self.publisher.deadline(), self.offer_at, self.pause_due_at]);
        let claims = self.busy.values().map(|busy| busy.claimed_until);
        let slow_batches = self.publisher.batches.iter().filter(|_| self.detaches()).map(slow_keys::detach_at);
        let deadlines = optional.chain(claims).chain(slow_batches).flatten().chain(timers);
        deadlines.filter(|at| *at > now).fold(now.after(SWEEP_INTERVAL), Moment::min)
    }

    /// Returns the current state.
    #[must_use]
    pub fn status(&self, now: Moment) -> Status {
        let batches = &self.publisher.batches;
        let pending = Window {
            records: batches.iter().map(|batch| batch.unfinished).sum(),
            bytes: batches.iter().map(|batch| batch.bytes).sum(),
        };
        // An outage counts only while a record waits for its end.
        let outage = if pending.records > 0 { self.publisher.outage.clone() } else { None };
        let breaker = match outage {
            None => Breaker::Closed,
            Some(_) if self.publisher.is_open(now) => Breaker::HalfOpen,
            Some(_) => Breaker::Open,
        };
        let in_flight = self.publisher.in_flight;
        let rate_limited = self.publisher.throttle.waited();
        let failed_unsent = self.publisher.failed_unsent;
        Status { leases: self.leases.count(now), pending, in_flight, outage, breaker, rate_limited, failed_unsent }
    }

    fn abandon_expired(&mut self, now: Moment) {
        let is_pause_due = self.pause_due_at.is_some_and(|at| now >= at);
        let has_expired = |bucket, token| match self.busy.get(&bucket).and_then(|busy| busy.claimed_until) {
            _ if is_pause_due => true,
            Some(until) => now >= until,
            None => self.leases.token(bucket, now) != Some(token),
        };
        self.publisher.abandon(has_expired, now);
    }

    /// Returns whether slow batches are detached. Rows that are claimed and then left out would wait for their claim.
    fn detaches(&self) -> bool {
        self.settings.isolates_keys && self.settings.is_ordered
    }

    fn has_unwritten(&self, bucket: u8) -> bool {
        self.unwritten.iter().any(|outcomes| outcomes.bucket == bucket)
    }

    /// Removes the rows of slow keys from a read, and those beyond the bucket's share of the limits. Returns whether
    /// the bucket should stay busy until a detached batch frees it, because another read would be wasted too.
    fn leave_out_slow_keys(&self, found: &mut Rows) -> bool {
        let Some(busy) = self.busy.get(&found.bucket).filter(|busy| !busy.slow_keys.is_empty()) else { return false };
        let is_costly = found.has_more || found.rows.len() > CHEAP_READ_ROWS;
        let detached = slow_keys::detached(&self.publisher.batches, found.bucket);
        let slow_rows: usize = detached.map(|batch| batch.unfinished).sum();
        found.rows.retain(|row| !busy.slow_keys.contains(&OrderKey::of(row)));
        found.rows.truncate(bucket_share(self.settings.limits.records).saturating_sub(slow_rows));
        let records = found.rows.iter().filter_map(|row| row.record.as_ref()?.as_ref().ok());
        found.bytes = records.map(Record::weight).sum();
        found.rows.is_empty() && is_costly && slow_rows > 0
    }

    fn collect_finished(&mut self, now: Moment) {
        while let Some(batch) = self.publisher.take_finished() {
            let bucket = batch.outcomes.bucket;
            self.busy.entry(bucket).and_modify(|busy| busy.unblocks |= batch.unblocks);
            self.store(batch.outcomes, now);
        }
        if self.detaches() {
            for outcomes in slow_keys::detach_due(&mut self.publisher.batches, now) {
                self.store(outcomes, now);
            }
        }
    }

    fn store(&mut self, outcomes: Outcomes, now: Moment) {
        match outcomes.len() {
            0 => self.free(outcomes.bucket, now),
            _ => self.unwritten.push_back(outcomes),
        }
    }

    /// Lets a bucket be read again, unless its last read has not ended or other outcomes are still to be stored.
    fn free(&mut self, bucket: u8, now: Moment) {
        let is_being_read = self.reading.as_ref().is_some_and(|(_, buckets)| buckets.contains(&bucket));
        let is_attached = |batch: &Batch| batch.outcomes.bucket == bucket && batch.detached.is_none();
        if is_being_read || self.publisher.batches.iter().any(is_attached) || self.has_unwritten(bucket) {
            return;
        }
        let Busy { has_more, unblocks, .. } = self.busy.remove(&bucket).unwrap_or_default();
        self.active_at = now;
        if self.read_backoff.tries() == 0 {
            self.next_read_at = self.next_read_at.min(if has_more { now } else { self.read_at.after(SHORT_WAIT) });
        }
        if unblocks {
            self.next_sweep_at = now;
        }
    }

    fn next_write(&mut self, now: Moment) -> Option<Request> {
        if self.writing.is_some() {
            return None;
        }
        if now >= self.next_sweep_at && !self.is_stopping() {
            self.writing = Some(Writing::Sweep(now));
            return Some(Request::Sweep);
        }
        if now < self.next_write_at || self.unwritten.is_empty() {
            return None;
        }
        let mut rows = 0;
        // The result names the fenced buckets, so a write has only one token for each.
        let mut buckets = BTreeSet::new();
        let mut outcomes = Vec::new();
        for unwritten in &self.unwritten {
            if rows >= WRITE_ROWS || buckets.contains(&unwritten.bucket) {
                break;
            }
            rows += unwritten.len();
            buckets.insert(unwritten.bucket);
            outcomes.push(unwritten.clone());
        }
        self.writing = Some(Writing::Outcomes(outcomes.len()));
        self.unwritten_since.get_or_insert(now);
        Some(Request::Write(outcomes))
    }

    fn next_read(&mut self, now: Moment) -> Option<Request> {
        let can_publish = self.is_sink_reachable && self.publisher.is_open(now) && !self.is_stopping();
        if self.reading.is_some() || now < self.next_read_at.max(self.next_paced_read_at) || !can_publish {
            return None;
        }
        if self.paused.everything || !self.has_applied_pause() || !self.leases.is_registered(now) {
            return None;
        }
        let mut buckets: Vec<(u8, i64)> = match self.settings.is_ordered {
            true => self.leases.readable(now).collect(),
            false => (0..BUCKETS).map(|bucket| (bucket, 0)).collect(),
        };
        buckets.retain(|(bucket, _)| !self.busy.contains_key(bucket) && !self.has_unwritten(*bucket));
        let room = self.waiting_for_room.share(self.bytes_for_large_rows(), &mut buckets);
        if buckets.is_empty() {
            return None;
        }
        for &(bucket, token) in &buckets {
            let slow_keys = slow_keys::keys(&self.publisher.batches, bucket);
            self.busy.insert(bucket, Busy { token, slow_keys, ..Busy::default() });
        }
        // Every bucket that the instance still holds is busy now.
        self.backlogged.retain(|bucket| self.busy.contains_key(bucket));
        let (buckets, tokens): (Vec<u8>, Vec<i64>) = buckets.into_iter().unzip();
        self.reading = Some((now, buckets.clone()));
        self.next_read_at = now.after(Duration::from_hours(24));
        let limit = self.bucket_limit().within(Window { records: self.read_rows, bytes: usize::MAX });
        let skipped_keys = self.skipping.keys_for(&buckets, &self.publisher.batches, now);
        Some(Request::Read(Read { buckets, tokens, limit, room, skipped_keys }))
    }

    /// Returns what is left of the limit on bytes. Small rows may fill it, so one large row always has room.
    fn bytes_for_large_rows(&self) -> usize {
        let limit = self.settings.limits.bytes;
        let sizes = || self.publisher.batches.iter().map(|batch| batch.bytes);
        // A batch of small rows ends with the one that crosses its share.
        let has_large_row = sizes().any(|bytes| bytes / 2 > bucket_share(limit));
        let left = limit.saturating_sub(sizes().sum());
        if has_large_row { left } else { left.max(1) }
    }

    fn bucket_limit(&self) -> Window {
        let Settings { limits, batch_rows, batch_growth, rate_limit, .. } = self.settings;
        let growth = usize::from(BUCKETS).checked_div(self.backlogged.len()).unwrap_or(1).min(batch_growth).max(1);
        let rate_share = |rate: Option<NonZeroU64>| {
            let rate = rate.and_then(|rate| usize::try_from(rate.get()).ok());
            rate.map_or(usize::MAX, |rate| bucket_share(rate.saturating_mul(RATE_LIMITED_SECONDS * growth)))
        };
        let by_rate = Window { records: rate_share(rate_limit.events), bytes: rate_share(rate_limit.bytes) };
        let records = bucket_share(limits.records).min(batch_rows.saturating_mul(growth));
        Window { records, bytes: bucket_share(limits.bytes) }.within(by_rate)
    }

    /// Asks for as many rows next time as fit the byte limit, because the server sends the excess rows in vain.
    fn resize_reads(&mut self, result: &[Rows]) {
        let limit = self.bucket_limit();
        let row_bytes =
            |rows: &Rows| rows.bytes.checked_div(rows.rows.len()).or(rows.waiting_bytes).unwrap_or(0).max(1);
        let fitting =
            result.iter().filter(|rows| rows.has_more).map(|rows| limit.bytes.div_ceil(row_bytes(rows))).min();
        if let Some(fitting) = fitting {
            self.read_rows = fitting.min(self.read_rows * 2).min(limit.records);
        }
    }
}

fn bucket_share(limit: usize) -> usize {
    (limit / usize::from(BUCKETS)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes;
    use crate::diagnostics::label::EventLabel;
    use crate::poll::Failed;

    fn registered(settings: Settings, now: Moment) -> Poller {
        let mut poller = Poller::new(settings, 1, now);
        poller.leases.request(now, |_| true).unwrap();
        poller.leased(Some(Grant::default()));
        poller
    }

    #[test]
    fn instance_that_claims_rows_reads_none_before_it_knows_the_pause() {
        let now = Moment::since_origin(Duration::ZERO);
        let settings = Settings { is_ordered: false, ..Settings::default() };
        assert_eq!(Poller::new(settings.clone(), 1, now).next_read(now), None);
        assert!(registered(settings, now).next_read(now).is_some());
    }

    #[test]
    fn pause_is_applied_only_after_the_outstanding_read() {
        let now = Moment::since_origin(Duration::ZERO);
        let mut poller = registered(Settings { is_ordered: false, ..Settings::default() }, now);
        poller.next_read(now).unwrap();
        poller.set_pause(Paused { everything: true, ..Paused::default() }, now);
        poller.apply_pause(now);
        assert!(!poller.has_applied_pause());
        poller.read(Some(Vec::new()), now);
        poller.apply_pause(now);
        assert!(poller.has_applied_pause());
        assert_eq!(poller.next_read(now), None);
        poller.set_pause(Paused::default(), now);
        poller.apply_pause(now);
        assert!(poller.next_read(now).is_some());
    }

    /// Returns the size that the reads settle at while this many buckets fill their batches.
    fn batch_rows_with_backlog(buckets: u8, batch_growth: usize) -> usize {
        let now = Moment::since_origin(Duration::ZERO);
        let mut poller = registered(Settings { is_ordered: false, batch_growth, ..Settings::default() }, now);
        let mut rows = 0;
        for _ in 0..10 {
            let Some(Request::Read(read)) = poller.next_read(now) else { panic!("no read is due") };
            rows = read.limit.records;
            poller.read(Some((0..buckets).map(|bucket| Rows { has_more: true, ..Rows::new(bucket) }).collect()), now);
            poller.publish(now, |_, _| Ok(()));
            poller.collect_finished(now);
        }
        rows
    }

    #[test]
    fn few_backlogged_buckets_get_larger_batches() {
        assert_eq!([16, 8, 4, 1].map(|buckets| batch_rows_with_backlog(buckets, 4)), [500, 1000, 2000, 2000]);
        assert_eq!(batch_rows_with_backlog(1, 1), 500);
    }

    #[test]
    fn bucket_that_is_freed_during_a_read_still_counts_as_backlogged() {
        let now = Moment::since_origin(Duration::ZERO);
        let mut poller = registered(Settings { is_ordered: false, batch_growth: 4, ..Settings::default() }, now);
        let full = |bucket| Rows { has_more: true, ..Rows::new(bucket) };
        poller.next_read(now);
        poller.read(Some((0..BUCKETS).map(full).collect()), now);
        poller.publisher.batches.clear();
        poller.free(0, now);
        poller.next_read(now);
        (1..BUCKETS).for_each(|bucket| poller.free(bucket, now));
        poller.read(Some(vec![full(0)]), now);
        assert_eq!(poller.bucket_limit().records, 500);
    }

    #[test]
    fn dead_row_counts_toward_the_flood_limit_while_its_outcome_is_held() {
        let mut poller = Poller::new(Settings::default(), 0, Moment::since_origin(Duration::ZERO));
        let admits = |poller: &mut Poller| poller.publisher.failures.admit_dead("orders".into(), 1);
        assert!(admits(&mut poller));

        let label = EventLabel::default();
        let problem = Problem::new(codes::ROW_UNPUBLISHABLE, "it is bad");
        let dead = Failed { id: 1, attempts: 1, problem, retry_after: None, label, version: None };
        poller.counted(0, 0, &[Outcomes { failed: vec![dead], ..Outcomes::default() }]);
        assert!(!admits(&mut poller));

        // The row was stored and replayed between two sweeps.
        poller.counted(0, 0, &[]);
        assert!(admits(&mut poller));
    }

    #[test]
    fn bucket_is_not_read_after_its_held_outcomes_were_fenced() {
        let now = Moment::since_origin(Duration::ZERO);
        let mut poller = Poller::new(Settings::default(), 0, now);
        poller.leases.request(now, |_| true).unwrap();
        poller.leased(Some(Grant { leases: vec![(0, 7), (1, 7), (2, 9)], share: 3, age: Duration::ZERO }));
        // The instance has leased bucket 2 again since it read those rows.
        let held = [0, 1, 2].map(|bucket| Outcomes { bucket, token: 7, ..Outcomes::default() });
        poller.retried(&held, &[0, 2]);
        assert_eq!(Vec::from_iter(poller.leases.readable(now)), [(1, 7), (2, 9)]);
    }
}
