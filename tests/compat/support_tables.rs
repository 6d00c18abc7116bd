//! A release's horizon, coverage ranges, destination, erasures and history still apply.
//!
//! Each test is built so that it would fail if walpost ignored the table in question.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::relocation::{catch_up, drop_slot, dump, ids_of, insert, prune, rig_with_outbox};
use super::stored::assert_includes;
use super::{add_missing_tables, fixtures, relocation, save_json};
use crate::support::dlq::wait_for_open;
use crate::support::events::stop;
use crate::support::rig::{Rig, eventually};

/// The number of rows in the interrupted replay, which sends five a second.
const REPLAYED_ROWS: u32 = 100;

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox, the publication and the schema `walpost`.
    database: Vec<String>,
    /// The output of `walpost history --json`.
    history: Vec<Value>,
}

impl Fixture {
    fn of(rig: &Rig) -> Self {
        Self { history: history(rig), database: dump(rig) }
    }
}

fn restore(dump: &[String]) -> Rig {
    let rig = relocation::restore(dump);
    add_missing_tables(&rig);
    rig
}

fn history(rig: &Rig) -> Vec<Value> {
    let listed = rig.call(&["history", "--json"]);
    listed.assert_success();
    listed.output.lines().map(|line| line.parse().unwrap()).collect()
}

/// Leaves these rows: 1 is older than the slot, 2 was published before a repair, 3 fell into its gap, 4 and 5 were
/// erased from the DLQ, and 6 was published.
fn record_repair_and_erasure() -> Fixture {
    let rig = rig_with_outbox();
    insert(&rig, "before_slot", 1);
    rig.init();
    insert(&rig, "before_repair", 1);
    assert_eq!(catch_up(&rig), [2]);
    drop_slot(&rig);
    insert(&rig, "lost", 1);
    rig.call(&["repair", "--recreate", "--accept-gap", "--yes"]).assert_success();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO outbox (aggregatetype, aggregateid) VALUES ('not valid', 'erased'), ('not valid', 'erased')");
    wait_for_open(&rig, 2);
    rig.call(&["dlq", "erase", "--key", "erased", "--note", "request 7", "--yes"]).assert_success();
    stop(relay);
    // Only the erasure now keeps these rows from being published.
    rig.sql("UPDATE outbox SET aggregatetype = 'order' WHERE aggregateid = 'erased'");
    insert(&rig, "after_repair", 1);
    assert_eq!(catch_up(&rig), [6]);
    // The horizon may lag behind the last event, which a fill would then send again.
    let has_passed = "SELECT settled_xid > (SELECT max(xmin::text::int8) FROM outbox) FROM walpost.horizon";
    eventually("the horizon", || catch_up(&rig).is_empty() && rig.value(has_passed) == "t");
    Fixture::of(&rig)
}

fn assert_ranges_apply(fixture: &Fixture) {
    let rig = restore(&fixture.database);
    insert(&rig, "after_upgrade", 1);
    assert_eq!(catch_up(&rig), [7]);
    insert(&rig, "unconfirmed", 1);
    assert_eq!(prune(&rig), ["before_slot", "lost", "unconfirmed"]);
}

/// The rows of the gap are backdated, so only the horizon can show that they are unpublished.
fn assert_horizon_applies(fixture: &Fixture) {
    let rig = restore(&fixture.database);
    drop_slot(&rig);
    rig.sql("INSERT INTO outbox (aggregateid, created_at) VALUES ('in_gap', '2020-01-01'), ('in_gap', '2020-01-02')");
    let fill = ["repair", "--fill", "--by", "created_at", "--margin", "0s", "--rows-are-kept", "--yes"];
    assert_eq!(ids_of(&rig.call(&fill)), [7, 8]);
}

fn assert_erasures_apply(fixture: &Fixture) {
    let mut rig = restore(&fixture.database);
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    assert_eq!(catch_up(&rig), [1, 2, 3, 6]);
}

fn assert_destination_applies(fixture: &Fixture) {
    let mut rig = restore(&fixture.database);
    // These tables name the sink too.
    rig.sql("DELETE FROM walpost.coverage; DELETE FROM walpost.coverage_range");
    rig.configure(|config| config.sink("null"));
    rig.call(&["run", "--drain"]).assert_said(0, &["[sink_recorded] … null … stdout"]);
}

fn assert_same_history(rig: &Rig, fixture: &Fixture) {
    let listed = history(rig);
    assert!(!listed.is_empty());
    assert_eq!(listed.len(), fixture.history.len());
    for (actual, expected) in listed.iter().zip(&fixture.history) {
        assert_includes(actual, expected, &["subject"]);
    }
}

fn record_interrupted_replay() -> Fixture {
    let mut rig = rig_with_outbox();
    rig.init();
    insert(&rig, "replayed", REPLAYED_ROWS);
    catch_up(&rig);
    rig.configure(|config| config.set("limits", "events_per_second", "5"));
    let replay = rig.walpost.begin(&["replay", "--since", "1h", "--note", "wrong totals", "--yes"]).unwrap();
    eventually("stored progress", || rig.value("SELECT count(*) FROM walpost.history WHERE events > 0") == "1");
    replay.kill9().unwrap();
    Fixture::of(&rig)
}

fn assert_replay_resumes(fixture: &Fixture) {
    let rig = restore(&fixture.database);
    assert_same_history(&rig, fixture);
    let entry = &fixture.history[0];
    let sent = u32::try_from(entry["events"].as_u64().unwrap()).unwrap();
    assert!(entry["finished_at"].is_null() && (1..REPLAYED_ROWS).contains(&sent), "{entry}");
    let resumed = rig.call(&["replay", "--resume", &entry["id"].to_string(), "--yes"]);
    assert_eq!(ids_of(&resumed), Vec::from_iter(sent + 1..=REPLAYED_ROWS));
}

fn for_each_release(check: fn(&Fixture)) {
    for fixture in fixtures("support_tables.json") {
        check(&fixture);
    }
}

#[test]
fn released_ranges_prove_the_rows_on_both_sides_of_a_repair() {
    for_each_release(assert_ranges_apply);
}

#[test]
fn a_released_horizon_starts_a_fill() {
    for_each_release(assert_horizon_applies);
}

#[test]
fn released_erasures_apply_to_a_backfill() {
    for_each_release(assert_erasures_apply);
}

#[test]
fn a_released_destination_reveals_a_changed_sink() {
    for_each_release(assert_destination_applies);
}

#[test]
fn a_released_history_is_listed() {
    for_each_release(|fixture| assert_same_history(&restore(&fixture.database), fixture));
}

#[test]
fn a_released_replay_resumes() {
    for fixture in fixtures("interrupted_replay.json") {
        assert_replay_resumes(&fixture);
    }
}

#[test]
#[ignore = "slow: records two fixtures; run it with WALPOST_RECORD set to keep them"]
fn support_tables_recorded_from_this_build_apply() {
    let fixture = record_repair_and_erasure();
    save_json("support_tables.json", &fixture);
    for check in [assert_ranges_apply, assert_horizon_applies, assert_erasures_apply, assert_destination_applies] {
        check(&fixture);
    }
    let fixture = record_interrupted_replay();
    save_json("interrupted_replay.json", &fixture);
    assert_replay_resumes(&fixture);
}
