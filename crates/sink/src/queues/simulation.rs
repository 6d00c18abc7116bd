//! Runs the queues between a model of their caller and a scripted or random server.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::message::tests::record;

const TICK: Duration = Duration::from_millis(10);

struct World {
    queues: Queues,
    now: Moment,
    /// The key of each record. A record's index is its ticket.
    keys: Vec<u64>,
    unreported: BTreeSet<u64>,
    unsettled: BTreeSet<u64>,
    open: Vec<u64>,
    max_run: usize,
    /// The latest run that each record has started.
    runs: BTreeMap<u64, Vec<u64>>,
    stored: BTreeSet<u64>,
    rejected: Vec<u64>,
    attempts: u64,
}

impl World {
    fn new(concurrency: usize) -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2), 1);
        Self {
            queues: Queues::new(concurrency, Retries { backoff, ambiguous_attempts: 5 }),
            now: Moment::since_origin(Duration::ZERO),
            keys: Vec::new(),
            unreported: BTreeSet::new(),
            unsettled: BTreeSet::new(),
            open: Vec::new(),
            max_run: 1,
            runs: BTreeMap::new(),
            stored: BTreeSet::new(),
            rejected: Vec::new(),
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
            let class = outcome.err().map(|failure| failure.class);
            assert_eq!(class.is_none(), self.stored.contains(&number), "{number} has the wrong outcome");
            let has_successor = self.unreported.range(number..).any(|later| self.key(*later) == self.key(number));
            assert!(!has_successor || matches!(class, None | Some(Class::Withdrawn)), "{number} left a successor");
            self.rejected.extend((class == Some(Class::Row)).then_some(number));
            if matches!(class, None | Some(Class::Row)) {
                self.unsettled.remove(&number);
            }
        }
        for number in &self.unsettled - &self.unreported {
            self.queues.push(Ticket(number), record(number, &self.key(number).to_string()).into());
            self.unreported.insert(number);
        }
        while let Some(Run { ticket: Ticket(number), first, later }) = self.queues.start(self.now, |_| self.max_run) {
            let run: Vec<u64> = [first].iter().chain(&later).map(|record| record.identity.ordinal).collect();
            let of_key = self.unsettled.iter().filter(|other| self.key(**other) == self.key(number));
            assert!(of_key.take(run.len().min(self.max_run)).eq(&run), "a record overtook an earlier one of its key");
            self.runs.insert(number, run);
            assert!(!self.open.contains(&number) && self.open.len() < self.queues.concurrency);
            self.open.push(number);
            self.attempts += 1;
        }
        assert!(self.queues.next_start(self.now).is_none_or(|at| at > self.now), "the sink would spin");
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
    let errors = [Rejected, RouteClosed, Ambiguous, Temporary, Throttled(TICK * 9), Unreachable, Denied];
    let steps = prop::collection::vec((0..20_u8, 0..60_u8, 0..16_usize), 300);
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(Config::with_cases(200), random);
    let outcome = runner.run(&(1..9_usize, 1..5_usize, 1..60_u8, steps), |(concurrency, max_run, keys, steps)| {
        let mut world = World { max_run, ..World::new(concurrency) };
        for (action, choice, error) in steps {
            let is_reset = action == 0;
            if is_reset {
                world.queues.withdraw_waiting();
            }
            if action > 14 {
                world.write([u64::from(choice % keys)]);
            } else if !world.open.is_empty() {
                let number = world.open.swap_remove(usize::from(choice) % world.open.len());
                world.answer(number, errors.get(error).copied());
            }
            if is_reset {
                world.queues.withdraw_open();
                world.open.clear();
            }
            world.turn();
        }
        world.run(400, |_| None);
        prop_assert!(world.unsettled.is_empty() && world.queues.successors.is_empty());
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
