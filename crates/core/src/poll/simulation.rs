//! Runs up to three pollers against a model of the table and the broker, with seeded faults. `WALPOST_SEED` repeats one
//! run.

mod broker;
mod instance;
mod table;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use broker::Broker;
use instance::Instance;
use table::{Defect, FLAKY_TOPIC, Table, TableRow};

use super::Settings;
use crate::delivery::throttle::RateLimit;
use crate::dlq::{OnBadRow, OnClosedRoute};
use crate::pause::Paused;
use crate::port::Window;
use crate::time::Moment;
use crate::util::random::Random;

const SEEDS: u64 = 650;
/// From this seed on, the sink isolates keys.
const ISOLATING_SEEDS: u64 = 400;
const FAULTY_STEPS: u32 = 1500;

/// How often each situation of interest occurred, over all runs.
type Coverage = BTreeMap<&'static str, u64>;

/// Everything outside the instances.
struct World {
    now: Moment,
    random: Random,
    settings: Settings,
    table: Table,
    broker: Broker,
    paused: Paused,
    has_faults: bool,
    coverage: Coverage,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let settings = Settings {
            is_ordered: !random.one_in(5),
            batch_rows: random.pick(&[1, 5, 40]),
            batch_growth: random.pick(&[1, 4]),
            limits: random.pick(&[Window::UNLIMITED, Window { records: 64, bytes: 4000 }]),
            rate_limit: RateLimit { events: NonZeroU64::new(random.pick(&[0, 0, 300])), bytes: None },
            lease: Duration::from_secs(random.pick(&[1, 4])),
            max_attempts: random.pick(&[2, if seed >= ISOLATING_SEEDS { u32::MAX } else { 20 }]),
            on_bad_row: random.pick(&[OnBadRow::Park, OnBadRow::Park, OnBadRow::DeadLetter]),
            on_closed_route: random.pick(&[OnClosedRoute::Hold, OnClosedRoute::Hold, OnClosedRoute::DeadLetter]),
            retry_ceiling: Duration::from_secs(2),
            retry_initial: Duration::from_millis(random.pick(&[20, 250])),
            idle_interval: Duration::from_millis(random.pick(&[20, 100, 1000])),
            flood_limit: random.pick(&[3, 1000, 1000]),
            isolates_keys: seed >= ISOLATING_SEEDS,
        };
        let (now, table) = (Moment::since_origin(Duration::ZERO), Table::new(settings.clone()));
        let (broker, paused) = (Broker::default(), Paused::default());
        Self { now, random, settings, table, broker, paused, has_faults: true, coverage: Coverage::new() }
    }

    fn note(&mut self, situation: &'static str) {
        *self.coverage.entry(situation).or_default() += 1;
    }

    fn fault(&mut self, one_in: u64) -> bool {
        self.has_faults && self.random.one_in(one_in)
    }

    fn soon(&mut self, max_ms: u64) -> Moment {
        self.now.after(Duration::from_millis(self.random.between(0, max_ms)))
    }

    /// Writes events for one key. The writer locks the key, so they commit after its earlier events.
    fn write(&mut self, keys: u64) {
        let key = self.random.below(keys).cast_signed();
        let duration_ms = self.random.pick(&[0, 0, 5, 3000]);
        let earlier = self.table.rows.iter().filter(|row| row.key == key).map(|row| row.commits_at);
        let commits_at = earlier.max().into_iter().fold(self.soon(duration_ms), Moment::max);
        for _ in 0..self.random.pick(&[1, 1, 3, 25]) {
            let defect = self.random.one_in(60).then(|| self.random.pick(&Defect::ALL));
            let scheduled = self.random.one_in(30).then(|| self.soon(6000));
            self.table.rows.push(TableRow::new(key, commits_at, defect, scheduled));
        }
    }

    /// Corrects and replays a dead row, or drops it.
    fn operate(&mut self) {
        let drops = self.random.one_in(3);
        if self.table.resolve_dead_row(drops) {
            self.note(if drops { "dropped row" } else { "replayed row" });
        }
    }

    /// Sometimes pauses the relay or the flaky topic, or resumes both.
    fn change_pause(&mut self) {
        if self.fault(1000) {
            self.paused.everything = true;
        } else if self.fault(1000) {
            self.paused.topics.insert(FLAKY_TOPIC.into());
        } else if self.random.one_in(300) {
            self.paused = Paused::default();
        }
    }

    fn check_order(&self) {
        let mut last = BTreeMap::new();
        for id in &self.broker.first_deliveries {
            let row = self.table.row(*id);
            if row.scheduled.is_none() && !row.is_dropped() {
                let before = last.insert(row.key, id);
                assert!(before.is_none_or(|before| before < id), "row {id} was delivered after row {before:?}");
            }
        }
    }
}

fn run(seed: u64) -> Coverage {
    let mut world = World::new(seed);
    let keys = world.random.pick(&[1, 4, 50]);
    let mut instances: Vec<_> = (0..world.random.between(1, 3)).map(|_| Instance::start(&mut world)).collect();
    for step in 0.. {
        world.now = world.soon(20);
        world.has_faults = step < FAULTY_STEPS;
        if world.fault(25) {
            world.write(keys);
        }
        if world.random.one_in(100) {
            world.operate();
        }
        world.change_pause();
        Broker::step(&mut world);
        instances.iter_mut().for_each(|instance| instance.step(&mut world));
        if !world.has_faults && world.table.is_drained() && world.table.is_shared_by(instances.len(), world.now) {
            break;
        }
        assert!(step < FAULTY_STEPS * 20, "the table was not drained, or the buckets were not shared");
    }
    if world.settings.is_ordered && world.settings.on_bad_row == OnBadRow::Park {
        world.check_order();
    }
    world.coverage
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the variable only selects the seed")]
fn pollers_lose_nothing_and_keep_each_key_in_order() {
    if let Ok(seed) = std::env::var("WALPOST_SEED") {
        run(seed.parse().unwrap());
        return;
    }
    let mut coverage = Coverage::new();
    for seed in 0..SEEDS {
        let result = std::panic::catch_unwind(|| run(seed));
        assert!(result.is_ok(), "the run failed; repeat it with WALPOST_SEED={seed}");
        result.into_iter().flatten().for_each(|(situation, count)| *coverage.entry(situation).or_default() += count);
    }
    let expected = [
        "closed topic",
        "crash",
        "dead row",
        "dropped row",
        "duplicate",
        "fenced retry",
        "fenced write",
        "flood limit",
        "freeze",
        "good row in bad batch",
        "graceful stop",
        "held outcome",
        "late statement",
        "parked row",
        "paused relay",
        "paused row",
        "read beside a slow key",
        "replayed row",
        "retried row",
        "unreachable sink",
    ];
    assert_eq!(coverage.keys().copied().collect::<Vec<_>>(), expected);
    assert!(coverage.values().all(|count| *count >= 20), "{coverage:?}");
}
