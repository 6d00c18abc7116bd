//! A release's polled table opens without `walpost init` if a boolean or a time marks its published rows.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::polling::{dead_letters, empty_rig, expire_leases};
use super::stored::assert_includes;
use super::{dump, fixtures, save_json};
use crate::support::rig::{LIMIT, Rig, eventually};

/// The type of the column `done`.
struct Kind {
    file: &'static str,
    sql_type: &'static str,
    is_set: &'static str,
}

const KINDS: [Kind; 2] = [
    Kind { file: "polling_by_boolean.json", sql_type: "boolean", is_set: "done" },
    Kind { file: "polling_by_time.json", sql_type: "timestamptz", is_set: "done IS NOT NULL" },
];

/// Row 1 is sent, row 2 has invalid headers, row 3 is parked behind it, and row 4 is scheduled.
const ROWS: &str = "
INSERT INTO outbox (aggregate_id, payload, headers, next_attempt_at)
VALUES ('a', '1', NULL, NULL), ('b', '2', '1', NULL), ('b', '3', NULL, NULL), ('c', '4', NULL, '2200-01-01')";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox and of the schema `walpost`, after the relay was killed with its leases.
    database: Vec<String>,
    /// The output of `walpost dlq list --json`.
    dead_letters: Vec<Value>,
}

fn rig() -> Rig {
    let mut rig = empty_rig();
    rig.configure(|config| config.set("poll.columns", "status", r#""done""#));
    rig
}

#[track_caller]
fn wait_for_published(rig: &Rig, kind: &Kind, ids: &[&str]) {
    let query = format!("SELECT id FROM outbox WHERE {} ORDER BY id", kind.is_set);
    eventually(&format!("the rows {ids:?}"), || rig.sql(&query).concat() == ids);
}

fn record(kind: &Kind) -> Fixture {
    let rig = rig();
    rig.sql(&format!(
        "CREATE TABLE outbox (id serial PRIMARY KEY, aggregate_type text DEFAULT 'order', aggregate_id text, \
         payload text, done {})",
        kind.sql_type
    ));
    rig.init();
    let relay = rig.start();
    rig.sql(ROWS);
    wait_for_published(&rig, kind, &["1"]);
    eventually("a parked row", || dead_letters(&rig).len() == 2);
    relay.kill9().unwrap();
    rig.sql("INSERT INTO outbox (aggregate_id, payload) VALUES ('a', '5')");
    Fixture { database: dump(&rig, &[]), dead_letters: dead_letters(&rig) }
}

fn assert_opens(kind: &Kind, fixture: &Fixture) {
    let rig = rig();
    rig.sql(&fixture.database.join("\n"));
    expire_leases(&rig);
    let listed = dead_letters(&rig);
    assert_eq!(listed.len(), 2);
    for (actual, expected) in listed.iter().zip(&fixture.dead_letters) {
        assert_includes(actual, expected, &[]);
    }

    super::add_missing_tables(&rig);
    let relay = rig.start();
    wait_for_published(&rig, kind, &["1", "5"]);
    rig.init();
    rig.sql("UPDATE outbox SET headers = NULL WHERE id = 2");
    rig.call(&["dlq", "replay", "2", "--yes"]).assert_success();
    wait_for_published(&rig, kind, &["1", "2", "3", "5"]);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    let payloads: Vec<String> = ended.records().unwrap().iter().map(|record| record.value_text()).collect();
    assert_eq!(payloads, ["5", "2", "3"]);

    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    assert_eq!(rig.sql("SELECT id FROM outbox"), [["4"]]);
}

#[test]
fn released_tables_with_a_boolean_or_a_time_open() {
    for kind in &KINDS {
        for fixture in fixtures(kind.file) {
            assert_opens(kind, &fixture);
        }
    }
}

#[test]
#[ignore = "slow: records two fixtures; run it with WALPOST_RECORD set to keep them"]
fn tables_with_a_boolean_or_a_time_recorded_from_this_build_open() {
    for kind in &KINDS {
        let fixture = record(kind);
        save_json(kind.file, &fixture);
        assert_opens(kind, &fixture);
    }
}
