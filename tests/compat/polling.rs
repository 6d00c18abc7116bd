//! A release's polled table and leases open without `walpost init`, with rows in every state. Its
//! instance and a new one can compare their settings.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use walpost_testkit::relay::Says as _;

use super::{dump, fixtures, save_json};
use crate::support::rig::{LIMIT, Rig, eventually};

/// Row 1 is sent, row 2 has invalid headers, row 3 is parked behind it, and row 4 is scheduled.
const ROWS: &str = "
INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, headers, next_attempt_at)
VALUES ('order', 'a', 'Changed', '1', NULL, NULL),
       ('order', 'b', 'Changed', '2', '1', NULL),
       ('order', 'b', 'Changed', '3', NULL, NULL),
       ('order', 'c', 'Changed', '4', NULL, '2200-01-01')";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox and of the schema `walpost`, after the relay was killed with its leases.
    database: Vec<String>,
    /// The output of `walpost dlq list --json`.
    dead_letters: Vec<Value>,
}

pub(super) fn empty_rig() -> Rig {
    let mut rig = Rig::empty("compat_polling");
    rig.configure(|config| {
        config.stdout().set("", "name", r#""compat""#).set("source", "mode", r#""poll""#).outbox("public.outbox", &[])
    });
    rig
}

fn enqueue(rig: &Rig, payload: u32) {
    rig.sql(&format!("SELECT walpost.enqueue('order', 'a', 'Changed', '{payload}'::jsonb)"));
}

pub(super) fn dead_letters(rig: &Rig) -> Vec<Value> {
    let list = rig.call(&["dlq", "list", "--json"]);
    list.assert_success();
    list.output.lines().map(|line| line.parse().unwrap()).collect()
}

#[track_caller]
fn wait_for_statuses(rig: &Rig, statuses: &str) {
    eventually(statuses, || rig.value("SELECT string_agg(status, ' ' ORDER BY id) FROM outbox") == statuses);
}

/// Makes a test independent of how long ago its fixture was recorded.
pub(super) fn expire_leases(rig: &Rig) {
    rig.sql("UPDATE walpost.lease SET expires_at = now(); UPDATE walpost.poller SET expires_at = now()");
}

fn tokens(rig: &Rig) -> Vec<i64> {
    let tokens = rig.sql("SELECT token FROM walpost.lease ORDER BY bucket").concat();
    tokens.iter().map(|token| token.parse().unwrap()).collect()
}

fn record() -> Fixture {
    let rig = empty_rig();
    rig.call(&["init", "--with-outbox"]).assert_success();
    let relay = rig.start();
    rig.sql(ROWS);
    wait_for_statuses(&rig, "sent dead pending pending");
    eventually("a parked row", || dead_letters(&rig).len() == 2);
    relay.kill9().unwrap();
    enqueue(&rig, 5);
    Fixture { database: dump(&rig, &[]), dead_letters: dead_letters(&rig) }
}

fn assert_opens(fixture: &Fixture) {
    let rig = empty_rig();
    rig.sql(&fixture.database.join("\n"));
    expire_leases(&rig);
    let released_tokens = tokens(&rig);
    let listed = dead_letters(&rig);
    assert_eq!(listed.len(), 2);
    for (actual, expected) in listed.iter().zip(&fixture.dead_letters) {
        super::stored::assert_includes(actual, expected, &[]);
    }

    super::add_missing_tables(&rig);
    let relay = rig.start();
    enqueue(&rig, 6);
    wait_for_statuses(&rig, "sent dead pending pending sent sent");
    rig.init();
    rig.sql("UPDATE outbox SET headers = NULL WHERE id = 2");
    rig.call(&["dlq", "replay", "2", "--yes"]).assert_success();
    wait_for_statuses(&rig, "sent sent sent pending sent sent");
    let new_tokens = tokens(&rig);
    assert_eq!(new_tokens.len(), 16);
    assert!(new_tokens.iter().zip(&released_tokens).all(|(new, old)| new > old), "{new_tokens:?}");
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    let payloads: Vec<String> = ended.records().unwrap().iter().map(|record| record.value_text()).collect();
    assert_eq!(payloads, ["5", "6", "2", "3"]);

    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    assert_eq!(rig.sql("SELECT id FROM outbox"), [["4"]]);
}

#[test]
fn a_released_polled_table_and_its_leases_open() {
    for fixture in fixtures("polling.json") {
        assert_opens(&fixture);
    }
}

/// This is the state during a rolling upgrade.
#[test]
fn settings_of_a_released_instance_are_compared() {
    let mut fixtures: Vec<Fixture> = fixtures("polling.json");
    // The instances of cb965a6 recorded no settings.
    fixtures.retain(|fixture| fixture.database.iter().any(|line| line.contains("table_oid")));
    assert!(!fixtures.is_empty());
    for fixture in fixtures {
        let mut rig = empty_rig();
        rig.sql(&fixture.database.join("\n"));
        expire_leases(&rig);
        super::add_missing_tables(&rig);
        rig.sql(
            "UPDATE walpost.poller SET expires_at = 'infinity', \
             settings = settings || jsonb_build_object('table_oid', 'outbox'::regclass::int8)",
        );
        let checked = rig.call(&["check"]);
        checked.assert_success();
        assert!(!checked.output.says("[poll_settings_"), "{}", checked.output);
        rig.configure(|config| config.set("poll", "ordering", r#""none""#));
        assert!(rig.call(&["check"]).output.says("[poll_settings_differ] … poll.ordering"));
    }
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn a_polled_table_recorded_from_this_build_opens() {
    let fixture = record();
    save_json("polling.json", &fixture);
    assert_opens(&fixture);
}
