//! By default, a closed route or an outbox that a file lacks delays only its own events.

mod added_outbox;
mod newest;
mod queues;
mod shared_topic;
mod topics;
mod webhook;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::{Ended, Says as _};

use crate::support::rig::{LIMIT, WALPOST, eventually};

const COUNT_OPEN: &str = "SELECT count(*) FROM walpost.dead_letter WHERE ended_at IS NULL";

/// The ordinary set-up, with events whose payloads are ascending numbers.
struct Team(Ordinary);

impl Team {
    fn prepare() -> Self {
        Self(Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap())
    }

    fn start() -> Self {
        Self(Ordinary::start(&*WALPOST, Mode::Wal).unwrap())
    }

    fn set(&mut self, section: &str, key: &str, value: &str) {
        self.0.configure(|config| config.set(section, key, value)).unwrap();
    }

    fn call(&self, line: &str) -> Ended {
        self.0.call(&line.split(' ').collect::<Vec<_>>()).unwrap()
    }

    fn write(&self, table: &str, route: &str, numbers: RangeInclusive<u32>, keys: u32) {
        self.0.sql(Role::Application, &insert(table, route, &numbers, keys)).unwrap();
    }

    fn stop(&mut self) {
        for instance in self.0.instances.drain(..).rev() {
            instance.stop(LIMIT).unwrap().assert_success();
        }
        eventually("a free slot", || self.0.value("SELECT bool_or(active) FROM pg_replication_slots").unwrap() == "f");
    }

    fn lose_slot(&self) {
        self.0.value("SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots").unwrap();
    }

    #[track_caller]
    fn await_open(&self, count: u32) {
        eventually(&format!("{count} open dead letters"), || self.0.value(COUNT_OPEN).unwrap() == count.to_string());
    }

    #[track_caller]
    fn await_problem(&self, problem: &str) -> Ended {
        eventually(problem, || self.call("status").output.says(problem));
        let status = self.call("status");
        status.assert_said(10, &[problem]);
        status
    }

    #[track_caller]
    fn await_health(&self) {
        self.call("wait --timeout 50s").assert_success();
        // The relay reconnects when it notices a migration, and the slot is inactive meanwhile.
        eventually("a connected relay", || {
            let status = self.call("status");
            let is_connected = !status.output.says("[slot_inactive]");
            if is_connected {
                status.assert_success();
            }
            is_connected
        });
    }

    /// Waits for this many distinct events, and checks the order of each key's first deliveries.
    #[track_caller]
    fn expect(&self, route: &str, count: usize) {
        let mut consumer = self.0.consumer(route).unwrap();
        let mut seen = BTreeSet::new();
        let mut last = BTreeMap::new();
        eventually(&format!("{count} events of {route}"), || {
            for record in consumer.read_to_end(LIMIT).unwrap().iter() {
                let number: u32 = record.value_text().parse().unwrap();
                if seen.insert(number) {
                    let previous = last.insert(record.key_text(), number);
                    assert!(previous < Some(number), "{number} came after {previous:?}");
                }
            }
            seen.len() >= count
        });
        assert_eq!(seen.len(), count);
    }
}

fn insert(table: &str, route: &str, numbers: &RangeInclusive<u32>, keys: u32) -> String {
    format!(
        "INSERT INTO {table} (aggregatetype, aggregateid, type, payload, created_at)
         SELECT '{route}', n % {keys}, 'Changed', to_jsonb(n), now() + n * interval '1 microsecond'
         FROM generate_series({}, {}) AS n",
        numbers.start(),
        numbers.end()
    )
}
