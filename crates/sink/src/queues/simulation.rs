//! Runs the queues between a model of their caller and a scripted or random server.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::message::tests::record;

const TICK: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(3);

/// In place of a key, this stands for a record without one.
const NO_KEY: u64 = u64::MAX;

/// With several topics, each has this many keys.
const KEYS_PER_TOPIC: u64 = 100_000;

mod topics;

struct World {
    queues: Queues,
    now: Moment,
    /// The key of each record. A record's index is its ticket.
    keys: Vec<u64>,
    unreported: BTreeSet<u64>,
    unsettled: BTreeSet<u64>,
    open: Vec<u64>,
    /// The requests that `serve` has not answered, with the times of their answers and their timeouts.
    pending: Vec<(u64, Moment, Moment)>,
    max_run: usize,
    /// The latest run that each record has started.
    runs: BTreeMap<u64, Vec<u64>>,
    stored: BTreeSet<u64>,
    rejected: Vec<u64>,
    /// The records that the queues have given back. The caller keeps them, and the later ones of their topics.
    given_back: BTreeSet<u64>,
    /// Whether the caller publishes those again at once.
    republishes: bool,
    attempts: u64,
}

impl World {
    fn new(concurrency: usize) -> Self {
        Self::with(concurrency, None)
    }

    fn adaptive(concurrency: usize) -> Self {
        Self::with(concurrency, Some(Requests { timeout: TIMEOUT, messages: 1 }))
    }

    fn with(concurrency: usize, requests: Option<Requests>) -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2), 1);
        Self {
            queues: Queues::new(concurrency, requests, Retries { backoff, ambiguous_attempts: 5 }),
            now: Moment::since_origin(Duration::ZERO),
            keys: Vec::new(),
            unreported: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            open: Vec::new(),
            pending: Vec::new(),
            max_run: 1,
            runs: BTreeMap::new(),
            stored: BTreeSet::new(),
            rejected: Vec::new(),
            given_back: BTreeSet::new(),
            republishes: true,
            attempts: 0,
        }
    }

    fn key(&self, number: u64) -> u64 {
        self.keys[usize::try_from(number).unwrap()]
    }

    fn write(&mut self, keys: impl IntoIterator<Item = u64>) {
        for key in keys {
            self.unsettled.insert(self.keys.len() as u64);
            self.keys.push(key);
        }
    }

    /// Takes the reports, publishes what is unsettled, and checks each record that starts.
    fn turn(&mut self) {
        self.now = self.now.after(TICK);
        for Delivery { ticket: Ticket(number), outcome } in std::mem::take(&mut self.queues.reports) {
            assert!(self.unreported.remove(&number), "{number} was reported twice");
            if outcome.as_ref().is_err_and(|failure| failure.is_untried) {
                self.given_back.insert(number);
            }
            let class = outcome.err().map(|failure| failure.class);
            let may_be_late = class.is_some() && !self.given_back.is_empty();
            assert!(class.is_none() == self.stored.contains(&number) || may_be_late, "{number} has the wrong outcome");
            let has_successor = self.unreported.range(number..).any(|later| self.key(*later) == self.key(number));
            let may_leave_one = self.key(number) == NO_KEY || matches!(class, None | Some(Class::Withdrawn));
            assert!(!has_successor || may_leave_one, "{number} left a successor");
            self.rejected.extend((class == Some(Class::Row)).then_some(number));
            if matches!(class, None | Some(Class::Row)) {
                self.unsettled.remove(&number);
            }
        }
        let waiting = BTreeSet::from_iter(self.given_back.iter().map(|number| self.key(*number) / KEYS_PER_TOPIC));
        for number in &self.unsettled - &self.unreported {
            let topic = self.key(number) / KEYS_PER_TOPIC;
            if !self.republishes && waiting.contains(&topic) {
                continue;
            }
            let mut record = record(number, &self.key(number).to_string());
            if self.queues.has_several_topics && !self.queues.orders_across_topics {
                record.topic = format!("topic{topic}").into();
            }
            if self.queues.orders_across_topics && number % 3 == 0 {
                record.topic = "other".into();
            }
            if self.key(number) == NO_KEY {
                record.key = None;
            }
            self.queues.push(Ticket(number), record.into(), self.now);
            self.unreported.insert(number);
        }
        while let Some(Run { ticket: Ticket(number), first, later }) = self.queues.start(self.now, |_| self.max_run) {
            assert!(later.iter().all(|record| record.key == first.key && record.topic == first.topic));
            let run: Vec<u64> = [first].iter().chain(&later).map(|record| record.identity.ordinal).collect();
            // A record that was given back may have been delivered before its report.
            let is_unsent = |other: &&u64| !self.stored.contains(other) || self.given_back.is_empty();
            let of_key = self.unsettled.iter().filter(|other| self.key(**other) == self.key(number)).filter(is_unsent);
            let is_in_order = self.key(number) == NO_KEY || of_key.take(run.len()).eq(&run);
            assert!(is_in_order && run.len() <= self.max_run, "a record overtook an earlier one of its key");
            self.runs.insert(number, run);
            assert!(!self.open.contains(&number) && self.open.len() < self.queues.concurrency);
            self.open.push(number);
            self.attempts += 1;
        }
        assert!(self.queues.next_start(self.now).is_none_or(|at| at > self.now), "the sink would spin");
        assert!(self.queues.shed(self.now).is_none_or(|at| at > self.now), "the sink would spin");
    }

    fn answer(&mut self, number: u64, error: Option<ErrorKind>) {
        let run = &self.runs[&number];
        let later = usize::try_from(self.attempts).unwrap() % run.len();
        if error.is_none() {
            self.stored.extend(&run[..=later]);
        }
        let outcome = error.map_or(Ok(later), |kind| Err(SendError::new(kind, "failed")));
        self.queues.finish(Ticket(number), outcome, self.now);
    }

    /// Runs against a server that gives each new request the time of its answer, until `is_done`.
    fn serve(&mut self, mut answer_at: impl FnMut(u64, Moment) -> Moment, is_done: impl Fn(&Self) -> bool) {
        let mut pending = std::mem::take(&mut self.pending);
        while !is_done(self) {
            assert!(self.now.elapsed() < Duration::from_hours(1), "the records are never delivered");
            self.turn();
            for number in std::mem::take(&mut self.open) {
                pending.push((number, answer_at(self.key(number), self.now), self.now.after(TIMEOUT)));
            }
            let now = self.now;
            for (number, at, deadline) in pending.extract_if(.., |(_, at, deadline)| now >= *at.min(deadline)) {
                self.answer(number, (at > deadline).then_some(ErrorKind::TimedOut));
            }
        }
        self.pending = pending;
    }

    /// Runs for some ticks against a server that answers at once, by key.
    fn run(&mut self, ticks: u32, server: impl Fn(u64) -> Option<ErrorKind>) {
        for _ in 0..ticks {
            self.turn();
            for number in std::mem::take(&mut self.open) {
                self.answer(number, server(self.key(number)));
            }
        }
    }
}

#[test]
fn every_record_is_reported_once_and_in_the_order_of_its_key() {
    use ErrorKind::*;
    let errors = [Rejected, RouteClosed, Ambiguous, Temporary, TimedOut, Throttled(TICK * 9), Unreachable, Denied];
    let steps = prop::collection::vec((0..20_u8, 0..60_u8, 0..16_usize), 300);
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(Config::with_cases(200), random);
    let outcome = runner.run(&(1..9_usize, 1..5_usize, 1..60_u8, steps), |(concurrency, max_run, keys, steps)| {
        let mut world = World { max_run, ..World::adaptive(concurrency) };
        world.queues.orders_across_topics = keys % 2 == 0;
        world.queues.batches_keyless_records = keys % 3 != 0;
        world.queues.has_several_topics = keys % 4 != 0;
        world.queues.pauses_by_topic = keys % 5 != 0;
        let room = Window { records: 10, bytes: usize::MAX };
        world.queues.shedding = (keys % 2 == 1).then_some(Shedding { room, patience: TICK, harmless_records: 1 });
        for (action, choice, error) in steps {
            let is_reset = action == 0;
            if is_reset {
                world.queues.withdraw_waiting();
            }
            if action > 14 && choice > 45 {
                world.write([NO_KEY; 3]);
            } else if action > 14 {
                let key = u64::from(choice % keys);
                world.write([key + key % 3 * KEYS_PER_TOPIC]);
            } else if !world.open.is_empty() {
                let number = world.open.swap_remove(usize::from(choice) % world.open.len());
                world.answer(number, errors.get(error).copied());
            }
            if is_reset {
                world.queues.withdraw_open();
                world.open.clear();
                assert_eq!(world.queues.reports.len(), world.unreported.len(), "the reset left a record behind");
            }
            if choice == 0 {
                world.now = world.now.after(TIMEOUT);
            }
            world.turn();
        }
        world.run(400, |_| None);
        prop_assert!(world.unsettled.is_empty() && world.queues.successors.is_empty() && world.queues.held == 0);
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn outage_rejects_nothing_and_gets_four_retries_a_second() {
    for keys in [1, 300] {
        let mut world = World::new(8);
        world.write(0..keys);
        world.run(3000, |_| Some(ErrorKind::Ambiguous));
        assert!(world.attempts <= keys + 4 * 30, "{}", world.attempts);
        world.run(300, |_| None);
        assert!(world.unsettled.is_empty() && world.rejected.is_empty());
    }
}

#[test]
fn records_without_a_key_share_requests_also_during_an_outage() {
    let mut world = World { max_run: 100, ..World::new(8) };
    world.queues.batches_keyless_records = true;
    world.write([NO_KEY; 500]);
    world.run(1000, |_| Some(ErrorKind::Temporary));
    assert!(world.attempts <= 5 + 4 * 10, "{}", world.attempts);
    world.run(300, |_| None);
    assert!(world.unsettled.is_empty() && world.rejected.is_empty());
    assert!(world.attempts < 250, "{}", world.attempts);
}

#[test]
fn only_an_ambiguous_failure_among_successes_becomes_a_rejection() {
    let mut world = World::new(2);
    world.write([0, 1]);
    for _ in 0..100 {
        world.write([2]);
        world.run(5, |key| [ErrorKind::Ambiguous, ErrorKind::Temporary].get(usize::try_from(key).unwrap()).copied());
        assert_eq!(world.unsettled.last(), Some(&1), "the third key was delayed");
    }
    assert_eq!(world.rejected, [0]);
}

#[test]
fn run_of_bad_records_does_not_hide_a_good_one() {
    let mut world = World::new(8);
    world.write(0..=500);
    world.run(40, |key| (key != 250).then_some(ErrorKind::Temporary));
    assert!(!world.unsettled.contains(&250));
}

#[test]
fn partial_outage_that_becomes_a_full_one_rejects_nothing() {
    let mut world = World::new(2);
    world.write([0]);
    for _ in 0..10 {
        world.write([1]);
        world.run(5, |key| (key == 0).then_some(ErrorKind::Ambiguous));
    }
    world.write([1]);
    world.run(3000, |_| Some(ErrorKind::Ambiguous));
    assert!(world.rejected.is_empty());
}

#[test]
fn throttling_pauses_all_keys_for_a_bounded_time() {
    let mut world = World::new(1);
    world.write([0, 1]);
    world.run(100, |_| Some(ErrorKind::Throttled(Duration::MAX)));
    assert_eq!(world.attempts, 1);
    world.now = world.now.after(MAX_PAUSE);
    world.run(3, |_| None);
    assert!(world.unsettled.is_empty());
}

#[test]
fn single_worker_gets_few_duplicates_and_stays_busy() {
    // Duplicates take more of its time if it suddenly becomes slow, or if only one request fits into the timeout.
    for (work, is_limit_at_max, percent) in
        [(10, false, 95), (30, false, 95), (100, false, 95), (200, false, 80), (10, true, 85), (100, true, 80)]
    {
        let work = TICK * work;
        let mut world = World::adaptive(64);
        if is_limit_at_max {
            world.write(0..500);
            world.serve(|_, now| now, |world| world.unsettled.is_empty());
        }
        let attempts_before = world.attempts;
        let mut idle_at = world.now;
        let started_at = world.now;
        world.write(0..500);
        let worker = |_, now: Moment| {
            idle_at = idle_at.max(now).after(work);
            idle_at
        };
        world.serve(worker, |world| world.unsettled.is_empty());
        let attempts = world.attempts - attempts_before;
        let time = world.now.since(started_at);
        assert!(attempts <= 650 && time * percent <= work * 500 * 100, "{work:?}: {attempts} attempts in {time:?}");
    }
}

#[test]
fn slow_server_with_many_workers_gets_all_requests() {
    let mut world = World::adaptive(32);
    world.write(0..1000);
    world.serve(|_, now| now.after(TIMEOUT / 2), |world| world.unsettled.is_empty());
    assert_eq!((world.queues.limit.current(), world.attempts), (32, 1000));
}

#[test]
fn keys_that_hang_do_not_starve_the_others() {
    let mut world = World::adaptive(64);
    world.write(0..12);
    world.write((0..2000).map(|number| 12 + number % 100));
    let server = |key, now: Moment| if key < 12 { now.after(2 * TIMEOUT) } else { now.after(10 * TICK) };
    world.serve(server, |world| world.unsettled.len() == 12);
    assert!(world.now.elapsed() < 4 * TIMEOUT, "{:?}", world.now);
    assert_eq!(world.queues.limit.current(), 64);
}

#[test]
fn throttling_lowers_the_limit_and_success_raises_it() {
    let mut world = World::adaptive(16);
    world.write(0..600);
    world.run(10, |_| Some(ErrorKind::Throttled(Duration::ZERO)));
    assert_eq!(world.queues.limit.current(), 1);
    world.run(200, |_| None);
    assert_eq!(world.queues.limit.current(), 16);
}

#[test]
fn burst_of_hanging_keys_delays_a_new_one_by_at_most_two_timeouts() {
    let mut world = World::adaptive(64);
    world.write(0..200);
    let server = |key, now: Moment| if key < 200 { now.after(2 * TIMEOUT) } else { now };
    let written_at = 10 * TIMEOUT;
    world.serve(server, |world| world.now.elapsed() >= written_at);
    assert_eq!(world.queues.limit.current(), 1);
    world.write([200]);
    world.serve(server, |world| world.stored.contains(&200));
    assert!(world.now.elapsed() <= written_at + 2 * TIMEOUT, "{:?}", world.now);
}

#[test]
fn backlog_of_retries_raises_the_limit() {
    let mut world = World::adaptive(64);
    world.write(0..600);
    world.run(100, |_| Some(ErrorKind::Temporary));
    world.serve(|_, now| now.after(20 * TICK), |world| world.unsettled.is_empty());
    assert!(world.queues.limit.current() > 32);
}

/// Returns the delivered and the throttled requests of 300 round trips. `is_throttled` gets each request's place in its
/// round trip.
fn throttle(mut is_throttled: impl FnMut(usize) -> bool) -> (usize, usize) {
    let mut world = World::adaptive(64);
    let mut throttled = 0;
    for _ in 0..300 {
        world.write((world.keys.len() as u64..).take(100 - world.unsettled.len()));
        world.turn();
        world.now = world.now.after(20 * TICK);
        for (place, number) in std::mem::take(&mut world.open).into_iter().enumerate() {
            let error = is_throttled(place).then_some(ErrorKind::Throttled(Duration::ZERO));
            throttled += usize::from(error.is_some());
            world.answer(number, error);
        }
    }
    (world.stored.len(), throttled)
}

#[test]
fn stray_throttling_keeps_most_of_the_rate() {
    let mut runner = TestRunner::deterministic();
    let (unthrottled, _) = throttle(|_| false);
    for percent in [1, 5, 10] {
        let (delivered, _) = throttle(|_| runner.rng().next_u32() % 100 < percent);
        assert!(2 * delivered > unthrottled, "{percent}%: {delivered} of {unthrottled}");
    }
}

#[test]
fn server_at_its_capacity_has_to_throttle_few_requests() {
    for capacity in [4, 16, 40] {
        let (delivered, throttled) = throttle(|place| place >= capacity);
        assert!(delivered > 150 * capacity && 5 * throttled < delivered, "{capacity}: {throttled} of {delivered}");
    }
}
