//! A release's records of unsent rows that were removed are still reported, and so is what its triggers record later.

use serde::{Deserialize, Serialize};
use walpost_testkit::relay::Says as _;

use super::polling::empty_rig;
use super::{dump, fixtures, save_json};

const FILE: &str = "removed_rows.json";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the polled table with its triggers, and of the schema `walpost`.
    database: Vec<String>,
}

/// Removes three unsent rows before the first poll, and leaves two.
fn record() -> Fixture {
    let rig = empty_rig();
    rig.call(&["init", "--with-outbox"]).assert_success();
    let write = |rows| format!("SELECT walpost.enqueue('order', 'a', 'E', '1') FROM generate_series(1, {rows})");
    rig.sql(&write(3));
    rig.sql("TRUNCATE outbox");
    rig.sql(&write(2));
    Fixture { database: dump(&rig, &[]) }
}

fn assert_removals_are_reported(fixture: &Fixture) {
    let rig = empty_rig();
    rig.sql(&fixture.database.join("\n"));
    rig.call(&["status"]).assert_said(10, &["[poll_rows_deleted] … (3)"]);
    rig.sql("TRUNCATE outbox");
    rig.call(&["status"]).assert_said(10, &["[poll_rows_deleted] … (5)"]);
}

#[test]
fn released_records_of_removed_rows_fail_status() {
    fixtures(FILE).iter().for_each(assert_removals_are_reported);
}

#[test]
fn init_or_a_new_migration_replaces_the_released_triggers() {
    for fixture in fixtures::<Fixture>(FILE) {
        for command in [&["init"][..], &["config", "sql", "--with-outbox"]] {
            let rig = empty_rig();
            rig.sql(&fixture.database.join("\n"));
            let ended = rig.call(command);
            ended.assert_success();
            if command[0] == "config" {
                rig.sql(&format!("BEGIN;\n{}\nCOMMIT", ended.output));
            }
            let checked = rig.call(&["check"]).output;
            assert!(checked.says("[poll_rows_deleted] … (3)") && !checked.says("[poll_triggers_omitted]"), "{checked}");
            let refusal = rig.database.psql("DELETE FROM outbox").unwrap_err().to_string();
            assert!(refusal.contains("[poll_delete_refused]"), "{refusal}");
            assert_eq!(rig.value("SELECT to_regproc('walpost.record_removed_rows') IS NULL"), "t");
        }
    }
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn removed_rows_recorded_from_this_build_fail_status() {
    let fixture = record();
    save_json(FILE, &fixture);
    assert_removals_are_reported(&fixture);
}
