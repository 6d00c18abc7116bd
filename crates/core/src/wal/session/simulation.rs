//! A deterministic simulation of the session and everything around it. One seed determines a whole run.
//!
//! A run takes a few hundred random steps: frames arrive, records are delivered, time passes, and any component may
//! fail. Then the faults stop, and the session must deliver and confirm everything.
//!
//! | module | role |
//! |---|---|
//! | [`world`] | drives the session in at-least-once mode |
//! | [`exactly_once`] | drives the session in exactly-once mode |
//! | [`server`] | simulates PostgreSQL, and checks that no confirmed position skips an unsettled event |
//! | [`streaming`] | sends some of its transactions with protocol 2, through the reassembler |
//! | [`shipped`] | adds what only walpost's own driver does: options, lookups of names, a schema registry |
//! | [`broker`] | simulates the sink |
//! | [`dlq_store`] | simulates the DLQ store and its operator, and checks each dead letter |
//! | [`topic_queues`] | adds that store's topic queues, and pauses and limits topics |
//! | [`oracle`] | checks what consumers read against what was committed |
//! | [`model`], [`bisection`] | check the invariants of one session |
//! | [`scenario`] | chooses a run's settings and fault rates, and counts what the run covered |
//! | [`idle`] | runs a relay for days without outbox events |
//!
//! `WALPOST_SEEDS=n` sets the number of runs, and `WALPOST_SEED=n` replays one run. With both, the runs start at that
//! seed.

mod bisection;
mod broker;
mod dlq_store;
mod exactly_once;
mod idle;
mod model;
mod oracle;
mod scenario;
pub(in crate::wal) mod server;
mod shipped;
mod streaming;
mod topic_queues;
pub(in crate::wal) mod world;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use broker::{Faults, PARTITIONS};
use scenario::{Coverage, Rates};
use server::BadRates;
use world::{World, note};

use crate::dlq::OnBadRow;
use crate::protocol::lsn::Lsn;

const STEPS: u64 = 250;
const SEEDS: u64 = 3000;
/// From this seed on, the sink isolates keys.
const ISOLATING_SEEDS: u64 = 1_000_000_000;
/// From this seed on, and likewise among the isolating ones, the relay defers the rows of a closed route.
const DEFERRING_SEEDS: u64 = 500_000_000;
/// From this seed on, and likewise in each of those ranges, the session is driven as walpost's own driver does.
const SHIPPED_SEEDS: u64 = 250_000_000;
/// From this offset on, templates build the topic and the key, so a dead letter parks its key in all topics.
const TEMPLATE_SEEDS: u64 = 125_000_000;
/// From this offset on, a relay that defers gives each waiting topic a queue.
const QUEUE_SEEDS: u64 = 62_500_000;
const DAY: Duration = Duration::from_secs(86_400);
/// The number of transactions that a busy writer commits at a time.
const BUSY_COMMITS: u64 = 4;
/// The maximum number of marked dead letters that one poll returns after the faults have stopped.
const MARKED_LIMIT: usize = 100;
/// The number of trace lines to show for a failed run. The replay of one seed shows all.
const TRACE_LINES: usize = 60;

impl World {
    fn run(&mut self) {
        self.perform();
        for _ in 0..STEPS {
            self.step();
        }
        self.stop_faults();
        self.until_while_busy("busy keys are unparked", |world| {
            world.dlq.is_empty() && world.session.parked_keys() == 0
        });
        self.until("everything is delivered and confirmed", |world| {
            let end = world.server.log.last().map_or(0, |transaction| transaction.commit_end);
            world.session.received() >= Lsn::new(end)
                && world.session.pending().records == 0
                && world.dlq.is_empty()
                && world.server.confirmed >= end
        });
        self.oracle.check_nothing_is_missing();
        // A topic cannot show which rows are settled, and neither can commit times after the clock was set back.
        if self.dlq.is_table && self.coverage.clock_back == 0 {
            self.oracle.check_newest_is_last();
        }
        self.until("the session counts no parked key and no dead letter", |world| {
            world.session.parked_keys() == 0 && world.session.open_dead_letters() == 0
        });

        self.server.write_unrelated(2 << 20);
        note!(self, "other clients wrote WAL up to {:X}", self.server.insert);
        self.until("the slot advances without outbox events", |world| world.server.confirmed == world.server.insert);

        self.stop();
        let sessions = self.coverage.sessions;
        self.until("the session ends", |world| world.coverage.sessions > sessions);
        assert_eq!(Lsn::new(self.server.confirmed), self.store.position, "the last checkpoint was not confirmed");
        self.coverage.duplicates = self.oracle.duplicates;
    }

    fn step(&mut self) {
        match self.random.below(20) {
            0..6 => {
                let count = self.random.between(1, 12);
                self.receive(count);
            }
            6..11 => {
                for _ in 0..self.random.between(1, 6) {
                    self.broker.work(&mut self.oracle, &mut self.random);
                }
            }
            11..15 => {
                self.take_reports();
                self.repeat_a_report();
            }
            15..17 => self.write(),
            17 => self.finish_saving(),
            18 => self.finish_reset(),
            _ => self.pass_time(Duration::MAX),
        }
        if self.random.one_in(25) {
            self.session.set_room(self.random.window());
            self.session.set_window(self.random.window());
        }
        self.step_dlq();
        if self.random.one_in(self.rates.describe) {
            self.finish_describing();
        }
        if let Some(shipped) = &mut self.shipped {
            shipped.toggle_registry();
        }
        if self.random.one_in(30) {
            self.describe_unrequested();
        }
        self.inject_faults();
        if !self.random.one_in(4) {
            self.perform();
        }
    }

    fn step_dlq(&mut self) {
        if self.random.one_in(4) {
            self.finish_dlq_commands();
        }
        if self.random.one_in(4) {
            let limit = self.random.index(4) + 1;
            self.poll_marked(limit);
        }
        if self.random.one_in(self.rates.operator)
            && let Some(what) = self.dlq.operator_step(&mut self.oracle, &mut self.random)
        {
            note!(self, "{what}");
        }
        if self.random.one_in(400) {
            self.is_config_fixed = true;
            note!(self, "the configuration is fixed");
        }
    }

    fn write(&mut self) {
        if self.random.one_in(4) {
            let bytes = self.random.pick(&[8, 8192, 2 << 20]);
            self.server.write_unrelated(bytes);
        } else {
            let Rates { bad_record: record_in, bad_row: row_in, .. } = self.rates;
            let has_unroutable = self.settings.dlq_policy.on_bad_row != OnBadRow::Stop;
            let bad = BadRates { record_in, row_in, has_unroutable };
            self.server.commit(&mut self.random, &mut self.oracle, bad);
        }
    }

    /// Commits more good rows whenever the relay has caught up, so that it never becomes idle.
    fn keep_busy(&mut self) {
        let has_read_all = self.stream.as_ref().is_some_and(|stream| stream.has_read_all(&self.server));
        // A topic's queue does not slow the stream, so it ends only if the writer is slower than the sink.
        let commits = if self.dlq.has_queued_rows() { u64::from(self.random.one_in(12)) } else { BUSY_COMMITS };
        for _ in 0..if has_read_all { commits } else { 0 } {
            self.server.commit(&mut self.random, &mut self.oracle, BadRates::NONE);
        }
    }

    fn take_reports(&mut self) {
        for delivery in self.broker.take_reports(&mut self.random) {
            self.old_reports.push((self.coverage.sessions, delivery.clone()));
            self.report(delivery);
        }
    }

    fn repeat_a_report(&mut self) {
        if self.old_reports.is_empty() || !self.random.one_in(4) {
            return;
        }
        let (session, delivery) = self.old_reports[self.random.index(self.old_reports.len())].clone();
        self.report_again(session, delivery);
    }

    /// Advances the clock to the next deadline or part of the way, but by at most `limit`. Offers the session a frame
    /// first, because the network may be slow but is not silent for the whole wait.
    fn pass_time(&mut self, limit: Duration) {
        self.perform();
        self.receive(1);
        self.perform();
        let wait = self.session.deadline(self.now).since(self.now).min(limit);
        let wait = if self.random.one_in(2) { wait } else { wait.mul_f64(0.01 * self.random.between(1, 99) as f64) };
        self.now = self.now.after(wait);
        self.perform();
    }

    /// Injects random faults into the relay process, its connection and the clocks.
    fn inject_faults(&mut self) {
        let Rates { kill, source_lost, server_silent, server_crash, stop, jump, clock, .. } = self.rates;
        if self.random.one_in(kill) {
            self.kill();
        }
        if self.random.one_in(source_lost) {
            self.lose_source();
        }
        if self.random.one_in(server_silent)
            && let Some(stream) = &mut self.stream
        {
            stream.is_silent = true;
            note!(self, "the server stops responding");
        }
        if self.random.one_in(server_crash) {
            self.server.crash();
            self.lose_source();
        }
        if self.random.one_in(stop) {
            self.stop();
        }
        if self.random.one_in(jump) {
            self.jump();
        }
        if self.random.one_in(clock) {
            let is_back = self.server.set_clock(&mut self.random);
            self.coverage.clock_back += u64::from(is_back);
            self.coverage.clock_forward += u64::from(!is_back);
            note!(self, "the server's clock changed, backwards: {is_back}");
        }
        self.toggle_outages();
    }

    /// Advances the clock without polling the session, as if its host were suspended.
    fn jump(&mut self) {
        let span = self.random.jump();
        self.now = self.now.after(span);
        self.model.jumped(span, &self.settings);
        self.coverage.jumps += 1;
        self.coverage.day_long_jumps += u64::from(span >= DAY);
        note!(self, "suspended for {span:?}");
    }

    /// Starts or ends an outage of each component at random.
    fn toggle_outages(&mut self) {
        let Rates { sink_down, partition_hangs, route_closed, store_down, catalog_down, .. } = self.rates;
        if self.random.one_in(if self.broker.is_down { 15 } else { sink_down }) {
            self.broker.is_down = !self.broker.is_down;
            note!(self, "the sink is down: {}", self.broker.is_down);
        }
        if self.random.one_in(if self.broker.hanging.is_some() { 25 } else { partition_hangs }) {
            let partition = self.random.index(PARTITIONS);
            self.broker.hanging = self.broker.hanging.is_none().then_some(partition);
            note!(self, "hanging partition: {:?}", self.broker.hanging);
        }
        let topic = self.random.index(self.broker.closed.len());
        if self.random.one_in(if self.broker.closed[topic] { 15 } else { route_closed }) {
            self.broker.closed[topic] = !self.broker.closed[topic];
            self.oracle.were_closed[topic] = true;
            note!(self, "topic {topic} is closed: {}", self.broker.closed[topic]);
        }
        if self.random.one_in(if self.store.is_down { 15 } else { store_down }) {
            self.store.is_down = !self.store.is_down;
            note!(self, "the checkpoint store is down: {}", self.store.is_down);
        }
        if self.random.one_in(if self.dlq.is_down { 15 } else { self.rates.dlq_down }) {
            self.dlq.is_down = !self.dlq.is_down;
            note!(self, "the DLQ store is down: {}", self.dlq.is_down);
        }
        if self.random.one_in(if self.catalog.is_down { 15 } else { catalog_down }) {
            self.catalog.is_down = !self.catalog.is_down;
            note!(self, "the catalog is down: {}", self.catalog.is_down);
        }
    }

    /// Stops all faults. If the policy dead-letters bad rows, also fixes every bad row that can be fixed.
    fn stop_faults(&mut self) {
        note!(self, "the faults stop");
        self.rates = Rates { keepalive_rate: 4, describe: 1, ..Rates::default() };
        self.broker.faults = Faults::default();
        self.broker.is_down = false;
        self.broker.hanging = None;
        self.broker.closed = Default::default();
        self.store.is_down = false;
        self.catalog.is_down = false;
        self.dlq.is_down = false;
        self.restricts_topics = false;
        if let Some(shipped) = &mut self.shipped {
            shipped.stop_faults();
            // A session with a last position would never read the rest.
            if self.session.settings.stop_at.is_some() {
                self.kill();
            }
        }
        if self.settings.dlq_policy.on_bad_row != OnBadRow::Stop {
            self.oracle.events.iter_mut().for_each(|event| event.is_bad = false);
            self.is_config_fixed = true;
            self.lose_source();
        }
    }

    /// Runs the simulation until the condition holds.
    fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.until_while(what, Duration::MAX, |_| {}, condition);
    }

    /// Like [`until`](Self::until), but keeps committing events and advances the clock only in small steps.
    fn until_while_busy(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.until_while(what, Duration::from_millis(100), Self::keep_busy, condition);
    }

    fn until_while(
        &mut self,
        what: &str,
        limit: Duration,
        mut each_round: impl FnMut(&mut Self),
        condition: impl Fn(&Self) -> bool,
    ) {
        for _ in 0..3000 {
            if condition(self) {
                return;
            }
            each_round(self);
            self.receive(30);
            for _ in 0..8 {
                self.broker.work(&mut self.oracle, &mut self.random);
            }
            self.take_reports();
            self.finish_saving();
            self.finish_reset();
            self.finish_describing();
            for _ in 0..8 {
                self.finish_dlq_commands();
            }
            self.dlq.resolve_all(&mut self.oracle);
            self.poll_marked(MARKED_LIMIT);
            self.perform();
            if condition(self) {
                return;
            }
            let is_idle =
                self.stream.as_ref().is_none_or(|stream| stream.has_read_all(&self.server) || stream.is_silent);
            if is_idle || !self.session.wants_frames() {
                self.pass_time(limit);
            }
        }
        panic!("gave up waiting until {what}");
    }
}

/// The panic message and the trace of a failed run.
#[derive(Debug)]
struct Violation {
    message: String,
    trace: Vec<String>,
}

impl Violation {
    fn of(panic: &(dyn Any + Send), trace: Option<Vec<String>>) -> Self {
        let text = panic.downcast_ref::<String>().cloned();
        let message = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Self { message: message.unwrap_or_default(), trace: trace.unwrap_or_default() }
    }
}

/// The cases that only the runs with [`shipped`] reach.
#[derive(Debug, Default, Clone, Copy)]
struct ShippedCoverage {
    shared: shipped::Coverage,
    unparked: u64,
    queues: topic_queues::Coverage,
}

fn run(seed: u64, trace: Option<Vec<String>>) -> Result<(Coverage, ShippedCoverage), Violation> {
    let mut world = World::new(seed, trace);
    match catch_unwind(AssertUnwindSafe(|| world.run())) {
        Ok(()) => {
            let shared = world.shipped.map(|shipped| shipped.coverage).unwrap_or_default();
            Ok((world.coverage, ShippedCoverage { shared, unparked: world.unparked, queues: world.dlq.queue_coverage }))
        }
        Err(panic) => Err(Violation::of(&*panic, world.trace)),
    }
}

#[allow(clippy::disallowed_methods, reason = "a developer selects the seeds with environment variables")]
fn number_from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// In this run, a row fails after a later row of its key was queued for the DLQ. None of the default seeds has that.
#[test]
fn invariants_hold_when_rows_fail_out_of_order() {
    let violation = run(7405, None).err().map(|violation| violation.message);
    assert!(violation.is_none(), "{violation:?}");
}

#[test]
fn invariants_hold_for_every_seed() {
    let count = number_from_environment("WALPOST_SEEDS").unwrap_or(SEEDS);
    let seeds: Vec<u64> = match number_from_environment("WALPOST_SEED") {
        Some(seed) => Vec::from_iter(seed..seed + number_from_environment("WALPOST_SEEDS").unwrap_or(1)),
        None => {
            let others = [ISOLATING_SEEDS, DEFERRING_SEEDS, ISOLATING_SEEDS + DEFERRING_SEEDS];
            let mut seeds = Vec::from_iter(0..count);
            for first in others {
                seeds.extend(first..first + count / 2);
            }
            for first in [0].into_iter().chain(others) {
                seeds.extend(first + SHIPPED_SEEDS..first + SHIPPED_SEEDS + count / 4);
                seeds.extend(first + TEMPLATE_SEEDS..first + TEMPLATE_SEEDS + count / 8);
            }
            for first in [DEFERRING_SEEDS, ISOLATING_SEEDS + DEFERRING_SEEDS].map(|first| first + QUEUE_SEEDS) {
                seeds.extend(first..first + count / 2);
                seeds.extend(first + SHIPPED_SEEDS..first + SHIPPED_SEEDS + count / 8);
                seeds.extend(first + TEMPLATE_SEEDS..first + TEMPLATE_SEEDS + count / 8);
            }
            seeds
        }
    };
    let mut total = Coverage::default();
    let mut shipped = ShippedCoverage::default();
    let runs = seeds.len();
    for seed in seeds {
        // Runs are deterministic, so only a failed seed is run again with tracing.
        match run(seed, None).or_else(|_| run(seed, Some(Vec::new()))) {
            Ok((coverage, of_shipped)) => {
                total.add(coverage);
                shipped.shared.add(of_shipped.shared);
                shipped.unparked += of_shipped.unparked;
                shipped.queues.add(of_shipped.queues);
            }
            Err(Violation { message, trace }) => {
                let hidden = if runs == 1 { 0 } else { trace.len().saturating_sub(TRACE_LINES) };
                let shown = trace[hidden..].join("\n");
                panic!("{shown}\n\nseed {seed}: {message}\nreplay it with WALPOST_SEED={seed}");
            }
        }
    }
    println!("{total:?} {shipped:?}");
    let is_complete =
        total.is_complete() && shipped.shared.is_complete() && shipped.unparked > 0 && shipped.queues.is_complete();
    let is_one_range = number_from_environment("WALPOST_SEED").is_some();
    assert!(
        runs < 500 || is_one_range || is_complete,
        "the simulation no longer covers every case: {total:?} {shipped:?}"
    );
}
