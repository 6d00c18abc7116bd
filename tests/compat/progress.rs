//! A release's proof of published rows still lets `prune` remove them, and its unfinished backfill resumes.

use serde::{Deserialize, Serialize};

use super::relocation::{catch_up, dump, ids_of, insert, prune, restore, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::rig::{LIMIT, Rig};

/// The number of rows that the backfill has to publish. It stores its progress after every 500.
const OLD_ROWS: u32 = 510;

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox, the publication and the schema `walpost`.
    database: Vec<String>,
    /// The IDs of the rows that the release published.
    published: Vec<u32>,
}

fn add_backfill(rig: &mut Rig) {
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
}

fn record_coverage() -> Fixture {
    let rig = rig_with_outbox();
    insert(&rig, "before_slot", 2);
    rig.init();
    insert(&rig, "streamed", 3);
    let published = catch_up(&rig);
    Fixture { database: dump(&rig), published }
}

fn assert_coverage_opens(fixture: &Fixture) {
    assert_eq!(fixture.published, [3, 4, 5]);
    let rig = restore(&fixture.database);
    // The ranges would prove the same rows.
    rig.sql("DROP TABLE IF EXISTS walpost.coverage_range");
    rig.init();
    insert(&rig, "after_upgrade", 1);
    assert_eq!(catch_up(&rig), [6]);
    insert(&rig, "unconfirmed", 1);
    assert_eq!(prune(&rig), ["before_slot", "before_slot", "unconfirmed"]);
}

fn record_backfill() -> Fixture {
    let mut rig = rig_with_outbox();
    add_backfill(&mut rig);
    rig.configure(|config| config.set("limits", "events_per_second", "100"));
    insert(&rig, "old", OLD_ROWS);
    rig.init();
    let relay = rig.start();
    relay.wait_for_output(1, LIMIT).unwrap();
    let published = ids_of(&relay.stop(LIMIT).unwrap());
    Fixture { database: dump(&rig), published }
}

fn assert_backfill_opens(fixture: &Fixture) {
    let last = *fixture.published.last().unwrap();
    assert!(last < OLD_ROWS, "the backfill had finished");
    let mut rig = restore(&fixture.database);
    add_backfill(&mut rig);
    rig.init();
    insert(&rig, "after_upgrade", 1);
    assert_eq!(catch_up(&rig), Vec::from_iter(last + 1..=OLD_ROWS + 1));
    insert(&rig, "unconfirmed", 1);
    assert_eq!(prune(&rig), ["unconfirmed"]);
}

#[test]
fn a_released_period_proves_its_rows_and_no_others() {
    for fixture in fixtures("coverage.json") {
        assert_coverage_opens(&fixture);
    }
}

#[test]
fn a_released_backfill_resumes_and_proves_its_rows() {
    for fixture in fixtures("backfill.json") {
        assert_backfill_opens(&fixture);
    }
}

#[test]
#[ignore = "slow: records two fixtures; run it with WALPOST_RECORD set to keep them"]
fn coverage_and_backfill_are_recorded() {
    let coverage = record_coverage();
    assert_eq!(coverage.published, [3, 4, 5]);
    save_json("coverage.json", &coverage);
    let backfill = record_backfill();
    assert!(backfill.published.last().is_some_and(|last| *last < OLD_ROWS), "{:?}", backfill.published);
    save_json("backfill.json", &backfill);
}
