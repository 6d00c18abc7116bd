//! `init` or a migration replaces a release's order trigger under writers. No commit fails, and none is reordered.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde::Deserialize;
use walpost_testkit::relay::Says as _;
use walpost_testkit::workload::connection::{block_on, connect};

use super::fixtures;
use super::polling::empty_rig;
use crate::support::rig::{Rig, eventually};

const WRITERS: usize = 4;

/// Inserts an event before it waits for the aggregate's lock, and then notes the event's place among the commits.
const WRITE: &str = "
BEGIN;
INSERT INTO outbox (aggregate_type, aggregate_id, event_type, causation_id)
VALUES ('order', 'busy', 'Changed', pg_current_xact_id());
SELECT pg_sleep(random() / 100);
UPDATE aggregate SET version = version + 1;
INSERT INTO commits SELECT version, pg_current_xact_id() FROM aggregate;
COMMIT";

const OUT_OF_ORDER: &str = "
SELECT count(*) FROM (
    SELECT version, row_number() OVER (ORDER BY id) AS place FROM outbox JOIN commits ON causation_id = writer) AS events
WHERE version <> place";

#[derive(Deserialize)]
struct Fixture {
    database: Vec<String>,
}

/// Stops the writers, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn await_commits(rig: &Rig) {
    let version = || rig.value("SELECT version FROM aggregate").parse::<u32>().unwrap();
    let wanted = version() + 50;
    eventually("more commits", || version() >= wanted);
}

fn replace(rig: &Rig, command: &[&str]) {
    let ended = rig.call(command);
    ended.assert_success();
    if command[0] == "config" {
        // A migration gives up after half a second, so that the writers do not wait longer.
        let migration = format!("BEGIN;\n{}\nCOMMIT", ended.output);
        eventually("the migration", || rig.database.psql(&migration).is_ok());
    }
}

#[test]
fn the_released_trigger_is_replaced_under_writers() {
    let mut fixtures: Vec<Fixture> = fixtures("polling.json");
    fixtures.retain(|fixture| fixture.database.iter().any(|line| line.contains("TRIGGER walpost_order")));
    assert!(!fixtures.is_empty());
    for fixture in &fixtures {
        for command in [&["init"][..], &["config", "sql", "--with-outbox"]] {
            let rig = empty_rig();
            rig.sql(&fixture.database.join("\n"));
            rig.sql("CREATE TABLE aggregate AS SELECT 0 AS version; CREATE TABLE commits (version int, writer text)");
            assert!(rig.call(&["check"]).output.says("[poll_triggers_omitted] … walpost_order"));

            let url = rig.database.url();
            let is_stopping = AtomicBool::new(false);
            let write = async || {
                let writer = connect(&url).await.unwrap();
                while !is_stopping.load(Ordering::Relaxed) {
                    writer.batch_execute(WRITE).await.unwrap();
                }
            };
            thread::scope(|scope| {
                let _stop = Stop(&is_stopping);
                for _ in 0..WRITERS {
                    scope.spawn(|| block_on(write()));
                }
                await_commits(&rig);
                replace(&rig, command);
                await_commits(&rig);
            });
            assert_eq!(rig.value(OUT_OF_ORDER), "0");
            let checked = rig.call(&["check"]).output;
            assert!(!checked.says("[poll_triggers_omitted]") && !checked.says("[poll_id_order]"), "{checked}");
        }
    }
}
