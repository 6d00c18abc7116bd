//! A small outbox with numeric IDs, for the commands that read and prune it.

use std::process::Command;

use walpost_testkit::consumer::Received;
use walpost_testkit::exposition::Page;
use walpost_testkit::relay::{Ended, Relay};

use crate::support::rig::{LIMIT, Rig, WALPOST};

/// Creates a table `events` with serial IDs and a time column, whose rows go to one topic. Returns that topic too.
pub(crate) fn events_rig(label: &str) -> (Rig, String) {
    let mut rig = Rig::empty(label);
    rig.sql(
        "CREATE TABLE events (id bigserial PRIMARY KEY, aggregateid text NOT NULL, payload text, headers json, \
         created_at timestamptz NOT NULL DEFAULT now())",
    );
    let topic = rig.add_table("public.events", "events", &[]);
    (rig, topic)
}

/// Inserts rows of one key into `events`, with a time that lies `age` in the past.
#[track_caller]
pub(crate) fn insert(rig: &Rig, key: &str, count: u32, age: &str) {
    rig.sql(&format!(
        "INSERT INTO events (aggregateid, payload, created_at) \
         SELECT '{key}', 'payload ' || n, now() - interval '{age}' FROM generate_series(1, {count}) AS n"
    ));
}

/// Removes every row that is proven to be published.
#[track_caller]
pub(crate) fn prune_published(rig: &Rig) -> Ended {
    rig.call(&["prune", "--older-than", "published", "--yes"])
}

/// Returns the keys of the remaining rows.
pub(crate) fn keys(rig: &Rig) -> String {
    rig.sql("SELECT DISTINCT aggregateid FROM events ORDER BY 1").concat().join(" ")
}

#[track_caller]
pub(crate) fn stop(relay: Relay) {
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Returns all records of the test's topics, ordered by their numeric IDs.
#[track_caller]
pub(crate) fn records(rig: &Rig) -> Vec<Received> {
    let mut records = rig.consumer().read_to_end(LIMIT).unwrap().to_vec();
    records.sort_by_key(|record| record.id().and_then(|id| id.parse::<i64>().ok()));
    records
}

pub(crate) fn ids(records: &[Received]) -> Vec<&str> {
    records.iter().map(|record| record.id().unwrap()).collect()
}

/// Returns the `counts` of a JSON report that are not zero, as `name=count`.
#[track_caller]
pub(crate) fn counts(ended: &Ended) -> String {
    let report: serde_json::Value = serde_json::from_str(&ended.output).unwrap_or_else(|_| panic!("{ended:?}"));
    let counts = report["counts"].as_object().unwrap().iter().filter(|(_, count)| **count != 0);
    let mut counts: Vec<_> = counts.map(|(name, count)| format!("{name}={count}")).collect();
    counts.sort();
    counts.join(" ")
}

/// Asserts that no temporary slot remains in the test's database.
#[track_caller]
pub(crate) fn assert_no_temporary_slot(rig: &Rig) {
    let query = "SELECT count(*) FROM pg_replication_slots WHERE temporary AND database = current_database()";
    crate::support::rig::eventually("the temporary slot to disappear", || rig.value(query) == "0");
}

/// Runs a command whose arguments contain no spaces.
#[track_caller]
pub(crate) fn call(rig: &Rig, line: &str) -> Ended {
    rig.call(&line.split(' ').collect::<Vec<_>>())
}

/// Runs `walpost config new` for a URL, and returns the file and the log.
#[track_caller]
pub(crate) fn generate_config(url: &str) -> (String, String) {
    let mut command = Command::new(&*WALPOST);
    let printed = command.env_clear().args(["config", "new", "--sink", "stdout", "--url", url]).output().unwrap();
    let log = String::from_utf8(printed.stderr).unwrap();
    assert!(printed.status.success(), "{log}");
    (String::from_utf8(printed.stdout).unwrap(), log)
}

pub(crate) fn metric(relay: &Relay, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    Page::parse(&relay.get("/metrics", LIMIT).unwrap().body).unwrap().value(name, labels)
}
