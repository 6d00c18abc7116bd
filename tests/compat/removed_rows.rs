//! A release's records of unsent rows that were removed are still reported, and so is what its triggers record later.

use serde::{Deserialize, Serialize};

use super::polling::empty_rig;
use super::{dump, fixtures, save_json};

const FILE: &str = "removed_rows.json";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the polled table with its triggers, and of the schema `walpost`.
    database: Vec<String>,
}

/// Deletes three of five unsent rows.
fn record() -> Fixture {
    let rig = empty_rig();
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.call(&["run", "--drain"]).assert_success();
    rig.sql("SELECT walpost.enqueue('order', 'a', 'Changed', to_jsonb(n)) FROM generate_series(1, 5) AS n");
    rig.sql("DELETE FROM outbox WHERE id <= 3");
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
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn removed_rows_recorded_from_this_build_fail_status() {
    let fixture = record();
    save_json(FILE, &fixture);
    assert_removals_are_reported(&fixture);
}
