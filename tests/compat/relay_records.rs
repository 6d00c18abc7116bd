//! A release's drops, origin, statistics and publisher still apply, also before `walpost init`.
//!
//! Each test is built so that it would fail if walpost ignored the table in question.

use serde::{Deserialize, Serialize};
use walpost_testkit::relay::Says as _;

use super::relocation::{catch_up, dump, insert, restore, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::dlq::wait_for_open;
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, eventually};

const FILE: &str = "relay_records.json";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox, the publication and the schema `walpost`.
    database: Vec<String>,
}

impl Fixture {
    fn restore(&self) -> Rig {
        let mut rig = restore(&self.database);
        add_filter(&mut rig);
        rig
    }
}

/// Only the rows of a filtered outbox need the statistics as proof.
fn add_filter(rig: &mut Rig) {
    rig.configure(|config| config.outbox_key("exclude_routes", r#""other""#));
}

/// Makes the server count one update. The rollback leaves the row its transaction ID.
fn count_an_update(rig: &Rig) {
    let update = "BEGIN; UPDATE outbox SET payload = payload WHERE id = 1; ROLLBACK";
    // A session reports its counts when it ends.
    rig.database.endpoint().psql(rig.database.name(), update).unwrap();
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_updated('outbox'::regclass)") == "1");
}

/// Leaves these rows: 1 was published before an update, 2 after it, and 3 was dropped.
fn record() -> Fixture {
    let mut rig = rig_with_outbox();
    add_filter(&mut rig);
    rig.init();
    insert(&rig, "published", 1);
    assert_eq!(catch_up(&rig), [1]);
    count_an_update(&rig);
    let relay = rig.start_streaming();
    eventually("the noted update", || rig.value("SELECT updated <> '{}' FROM walpost.statistics") == "t");
    insert(&rig, "published", 1);
    rig.sql("INSERT INTO outbox (aggregatetype, aggregateid) VALUES ('not valid', 'dropped')");
    wait_for_open(&rig, 1);
    rig.call(&["dlq", "drop", "--key", "dropped", "--yes"]).assert_success();
    wait_for_open(&rig, 0);
    stop(relay);
    // Only `walpost.dropped` now knows of the drop.
    rig.sql("DELETE FROM walpost.dead_letter");
    Fixture { database: dump(&rig) }
}

fn assert_drop_applies(fixture: &Fixture) {
    fixture.restore().call(&["explain", "--key", "dropped"]).assert_said(0, &["3  dropped"]);
}

fn assert_statistics_apply(fixture: &Fixture) {
    let rig = fixture.restore();
    count_an_update(&rig);
    catch_up(&rig);
    rig.call(&["explain", "--key", "published"]).assert_said(0, &["1  unproven", "2  published"]);
}

fn assert_origin_applies(fixture: &Fixture) {
    let rig = fixture.restore();
    let preview = ["prune", "--older-than", "published"];
    rig.call(&preview).assert_success();
    // The row gets another transaction ID, as in a logical copy.
    rig.sql("UPDATE walpost.origin SET relay = relay");
    rig.call(&preview).assert_said(4, &["copied from another server"]);
}

/// A standby compares itself with the release's record, as in a rolling update.
fn assert_publisher_applies(fixture: &Fixture) {
    let mut rig = fixture.restore();
    rig.sql("CREATE TABLE released AS TABLE walpost.publisher");
    let _active = rig.start_streaming();
    rig.sql(
        "UPDATE released SET walsender = (SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'compat');
         BEGIN; DELETE FROM walpost.publisher; INSERT INTO walpost.publisher TABLE released; COMMIT",
    );
    let same = rig.start();
    same.wait_for_log("[slot_busy]", LIMIT).unwrap();
    rig.configure(|config| config.outbox_key("topic", r#""another""#));
    rig.start().wait_for_log("[instance_differs]", LIMIT).unwrap();
    assert!(!same.log().says("[instance_differs]"), "{}", same.log());
}

#[test]
fn a_released_drop_outlives_its_dead_letter() {
    fixtures(FILE).iter().for_each(assert_drop_applies);
}

#[test]
fn released_statistics_prove_the_rows_after_an_update() {
    fixtures(FILE).iter().for_each(assert_statistics_apply);
}

#[test]
fn a_released_origin_reveals_a_logical_copy() {
    fixtures(FILE).iter().for_each(assert_origin_applies);
}

#[test]
fn a_standby_recognizes_a_released_publisher() {
    fixtures(FILE).iter().for_each(assert_publisher_applies);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn relay_records_recorded_from_this_build_apply() {
    let fixture = record();
    save_json(FILE, &fixture);
    for check in [assert_drop_applies, assert_statistics_apply, assert_origin_applies, assert_publisher_applies] {
        check(&fixture);
    }
}
