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
//! | [`broker`] | simulates the sink |
//! | [`dlq_store`] | simulates the DLQ store and its operator, and checks each dead letter |
//! | [`oracle`] | checks what consumers read against what was committed |
//! | [`model`], [`bisection`] | check the invariants of one session |
//! | [`scenario`] | chooses a run's settings and fault rates, and counts what the run covered |
//! | [`idle`] | runs a relay for days without outbox events |
//!
//! `WALPOST_SEEDS=n` sets the number of runs, and `WALPOST_SEED=n` replays one run.

mod broker;
mod facts;
mod groups;
mod idle;
mod letters;
mod random;
pub(super) mod server;
mod suspicion;
mod watch;
mod weather;
pub(super) mod world;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use broker::{Faults, LANES};
use server::Bad;
use weather::{Tally, Weather};
use world::{World, note};

use crate::dlq::OnBadRow;
use crate::protocol::lsn::Lsn;

const STEPS: u64 = 250;
const SEEDS: u64 = 3000;
const DAY: Duration = Duration::from_secs(86_400);
/// The number of transactions that a busy writer commits at a time.
const BUSY_COMMITS: u64 = 4;
/// The maximum number of marked dead letters that one poll returns after the faults have stopped.
const MARKED_AT_ONCE: usize = 100;
/// The number of trace lines to show for a failed run.
const SHOWN: usize = 60;

impl World {
    fn run(&mut self) {
        self.perform();
        for _ in 0..STEPS {
            self.step();
        }
        self.clear_up();
        self.until_busily("busy keys are unparked", |world| {
            world.letters.is_empty() && world.session.parked_keys() == 0
        });
        self.until("everything is delivered and confirmed", |world| {
            let end = world.server.log.last().map_or(0, |transaction| transaction.commit_end);
            world.session.received() >= Lsn::new(end)
                && world.session.pending().records == 0
                && world.letters.is_empty()
                && world.server.confirmed >= end
        });
        self.facts.check_nothing_is_missing();
        self.until("the session counts no parked key and no dead letter", |world| {
            world.session.parked_keys() == 0 && world.session.open_dead_letters() == 0
        });

        self.server.write_others(2 << 20);
        note!(self, "other clients wrote WAL up to {:X}", self.server.insert);
        self.until("the slot advances without outbox events", |world| world.server.confirmed == world.server.insert);

        self.stop();
        let sessions = self.tally.sessions;
        self.until("the session ends", |world| world.tally.sessions > sessions);
        assert_eq!(Lsn::new(self.server.confirmed), self.store.position, "the last checkpoint was not confirmed");
        self.tally.repeats = self.facts.repeats;
    }

    fn step(&mut self) {
        match self.random.below(20) {
            0..6 => {
                let count = self.random.between(1, 12);
                self.receive(count);
            }
            6..11 => {
                for _ in 0..self.random.between(1, 6) {
                    self.broker.work(&mut self.facts, &mut self.random);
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
        self.look_after_letters();
        if self.random.one_in(self.weather.describe) {
            self.finish_describing();
        }
        if self.random.one_in(30) {
            self.describe_unasked();
        }
        self.suffer();
        if !self.random.one_in(4) {
            self.perform();
        }
    }

    fn look_after_letters(&mut self) {
        if self.random.one_in(4) {
            self.finish_letters();
        }
        if self.random.one_in(4) {
            let limit = self.random.index(4) + 1;
            self.look_for_marked(limit);
        }
        if self.random.one_in(self.weather.operator)
            && let Some(what) = self.letters.look_after(&mut self.facts, &mut self.random)
        {
            note!(self, "{what}");
        }
        if self.random.one_in(400) {
            self.is_mended = true;
            note!(self, "the configuration is fixed");
        }
    }

    fn write(&mut self) {
        if self.random.one_in(4) {
            let bytes = self.random.pick(&[8, 8192, 2 << 20]);
            self.server.write_others(bytes);
        } else {
            let Weather { bad_record: record_in, bad_row: row_in, .. } = self.weather;
            let is_hopeless_too = self.settings.poison.on_bad_row != OnBadRow::Stop;
            let bad = Bad { record_in, row_in, is_hopeless_too };
            self.server.commit(&mut self.random, &mut self.facts, bad);
        }
    }

    /// Commits more good rows whenever the relay has caught up, so that it never becomes idle.
    fn write_busily(&mut self) {
        let has_read_all = self.stream.as_ref().is_some_and(|stream| stream.has_read_all(&self.server));
        for _ in 0..if has_read_all { BUSY_COMMITS } else { 0 } {
            self.server.commit(&mut self.random, &mut self.facts, Bad::NONE);
        }
    }

    fn take_reports(&mut self) {
        for delivery in self.broker.take_reports(&mut self.random) {
            self.old_reports.push((self.tally.sessions, delivery.clone()));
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
    fn pass_time(&mut self, most: Duration) {
        self.perform();
        self.receive(1);
        self.perform();
        let wait = self.session.deadline(self.now).since(self.now).min(most);
        let wait = if self.random.one_in(2) { wait } else { wait.mul_f64(0.01 * self.random.between(1, 99) as f64) };
        self.now = self.now.after(wait);
        self.perform();
    }

    /// Injects random faults into the relay process, its connection and the clocks.
    fn suffer(&mut self) {
        let Weather { kill, source_lost, mute, server_crash, stop, jump, clock, .. } = self.weather;
        if self.random.one_in(kill) {
            self.kill();
        }
        if self.random.one_in(source_lost) {
            self.lose_source();
        }
        if self.random.one_in(mute)
            && let Some(stream) = &mut self.stream
        {
            stream.is_mute = true;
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
            self.tally.clock_back += u64::from(is_back);
            self.tally.clock_forth += u64::from(!is_back);
            note!(self, "the server's clock changed, backwards: {is_back}");
        }
        self.change_weather();
    }

    /// Advances the clock without polling the session, as if its host were suspended.
    fn jump(&mut self) {
        let span = self.random.jump();
        self.now = self.now.after(span);
        self.watch.jumped(span, &self.settings);
        self.tally.jumps += 1;
        self.tally.jumps_of_days += u64::from(span >= DAY);
        note!(self, "suspended for {span:?}");
    }

    /// Starts or ends an outage of each component at random.
    fn change_weather(&mut self) {
        let Weather { sink_away, lane_hangs, route_closed, store_away, catalogue_away, .. } = self.weather;
        if self.random.one_in(if self.broker.is_away { 15 } else { sink_away }) {
            self.broker.is_away = !self.broker.is_away;
            note!(self, "the sink is down: {}", self.broker.is_away);
        }
        if self.random.one_in(if self.broker.hanging.is_some() { 25 } else { lane_hangs }) {
            let lane = self.random.index(LANES);
            self.broker.hanging = self.broker.hanging.is_none().then_some(lane);
            note!(self, "hanging partition: {:?}", self.broker.hanging);
        }
        let topic = self.random.index(self.broker.closed.len());
        if self.random.one_in(if self.broker.closed[topic] { 15 } else { route_closed }) {
            self.broker.closed[topic] = !self.broker.closed[topic];
            self.facts.were_closed[topic] = true;
            note!(self, "topic {topic} is closed: {}", self.broker.closed[topic]);
        }
        if self.random.one_in(if self.store.is_away { 15 } else { store_away }) {
            self.store.is_away = !self.store.is_away;
            note!(self, "the checkpoint store is down: {}", self.store.is_away);
        }
        if self.random.one_in(if self.letters.is_away { 15 } else { self.weather.letters_away }) {
            self.letters.is_away = !self.letters.is_away;
            note!(self, "the DLQ store is down: {}", self.letters.is_away);
        }
        if self.random.one_in(if self.catalogue.is_away { 15 } else { catalogue_away }) {
            self.catalogue.is_away = !self.catalogue.is_away;
            note!(self, "the catalog is down: {}", self.catalogue.is_away);
        }
    }

    /// Stops all faults. If the policy dead-letters bad rows, also fixes every bad row that can be fixed.
    fn clear_up(&mut self) {
        note!(self, "the faults stop");
        self.weather = Weather { chatty: 4, describe: 1, ..Weather::default() };
        self.broker.faults = Faults::default();
        self.broker.is_away = false;
        self.broker.hanging = None;
        self.broker.closed = Default::default();
        self.store.is_away = false;
        self.catalogue.is_away = false;
        self.letters.is_away = false;
        if self.settings.poison.on_bad_row != OnBadRow::Stop {
            self.facts.events.iter_mut().for_each(|event| event.is_bad = false);
            self.is_mended = true;
            self.lose_source();
        }
    }

    /// Runs the simulation until the condition holds.
    fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.until_while(what, Duration::MAX, |_| {}, condition);
    }

    /// Like [`until`](Self::until), but keeps committing events and advances the clock only in small steps.
    fn until_busily(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.until_while(what, Duration::from_millis(100), Self::write_busily, condition);
    }

    fn until_while(
        &mut self,
        what: &str,
        most: Duration,
        mut happens: impl FnMut(&mut Self),
        condition: impl Fn(&Self) -> bool,
    ) {
        for _ in 0..3000 {
            if condition(self) {
                return;
            }
            happens(self);
            self.receive(30);
            for _ in 0..8 {
                self.broker.work(&mut self.facts, &mut self.random);
            }
            self.take_reports();
            self.finish_saving();
            self.finish_reset();
            self.finish_describing();
            for _ in 0..8 {
                self.finish_letters();
            }
            self.letters.clear_up(&mut self.facts);
            self.look_for_marked(MARKED_AT_ONCE);
            self.perform();
            if condition(self) {
                return;
            }
            let is_idle = self.stream.as_ref().is_none_or(|stream| stream.has_read_all(&self.server) || stream.is_mute);
            if is_idle || !self.session.wants_frames() {
                self.pass_time(most);
            }
        }
        panic!("gave up waiting until {what}");
    }
}

/// The panic message and the trace of a failed run.
#[derive(Debug)]
struct Broken {
    promise: String,
    journal: Vec<String>,
}

impl Broken {
    fn of(panic: &(dyn Any + Send), journal: Option<Vec<String>>) -> Self {
        let text = panic.downcast_ref::<String>().cloned();
        let promise = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Self { promise: promise.unwrap_or_default(), journal: journal.unwrap_or_default() }
    }
}

fn run(seed: u64, journal: Option<Vec<String>>) -> Result<Tally, Broken> {
    let mut world = World::new(seed, journal);
    match catch_unwind(AssertUnwindSafe(|| world.run())) {
        Ok(()) => Ok(world.tally),
        Err(panic) => Err(Broken::of(&*panic, world.journal)),
    }
}

#[allow(clippy::disallowed_methods, reason = "a developer selects the seeds with environment variables")]
fn number_from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn invariants_hold_for_every_seed() {
    let seeds = match number_from_environment("WALPOST_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number_from_environment("WALPOST_SEEDS").unwrap_or(SEEDS),
    };
    let mut total = Tally::default();
    let runs = seeds.end - seeds.start;
    for seed in seeds {
        // Runs are deterministic, so only a failed seed is run again with tracing.
        match run(seed, None).or_else(|_| run(seed, Some(Vec::new()))) {
            Ok(tally) => total.add(tally),
            Err(Broken { promise, journal }) => {
                let shown = journal[journal.len().saturating_sub(SHOWN)..].join("\n");
                panic!("{shown}\n\nseed {seed}: {promise}\nreplay it with WALPOST_SEED={seed}");
            }
        }
    }
    println!("{total:?}");
    assert!(runs < 500 || total.has_seen_all(), "the simulation no longer covers every case: {total:?}");
}
