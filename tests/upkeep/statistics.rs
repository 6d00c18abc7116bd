//! The server's counters prove nothing about the time before they were reset.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, Stop, shared_kafka};

use crate::support::events::{call, events_rig, insert, keys, prune_published, stop};
use crate::support::rig::{Rig, eventually};

fn update_and_reset(rig: &Rig, update: &str) {
    rig.sql(update);
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_updated('events'::regclass)") == "1");
    rig.sql("SELECT pg_stat_reset()");
    eventually("the reset", || rig.value("SELECT pg_stat_get_tuples_updated('events'::regclass)") == "0");
}

fn filtered_rig(label: &str) -> Rig {
    let (mut rig, _) = events_rig(label);
    rig.sql("ALTER TABLE events ADD aggregatetype text DEFAULT 'order'");
    rig.configure(|config| config.outbox_key("include_routes", r#""order""#));
    rig.init();
    rig.sql("INSERT INTO events (aggregateid, aggregatetype) VALUES ('draft', 'draft')");
    rig.catch_up();
    rig
}

#[test]
fn prune_keeps_the_earlier_rows_of_a_filtered_table_and_removes_later_ones() {
    let rig = filtered_rig("reset_prune");
    update_and_reset(&rig, "UPDATE events SET aggregatetype = 'order'");
    rig.catch_up();
    insert(&rig, "later", 1, "0");
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 1 row", "keeping 1 row: not proven … were reset"]);
    assert_eq!(keys(&rig), "draft");
}

#[test]
#[ignore = "slow: waits for the statistics and for rounds of retention"]
fn retention_keeps_a_row_that_an_update_has_made_pass_the_filter() {
    let mut rig = filtered_rig("reset_retention");
    rig.configure(|config| {
        config.set("retention", "older_than", r#""published""#).set("retention", "interval_ms", "1000")
    });
    let relay = rig.start_streaming();
    rig.sql("UPDATE events SET aggregatetype = 'order'");
    relay.wait_for_log("prune_keeps_rows", crate::support::rig::LIMIT).unwrap();
    eventually("the noted update", || rig.value("SELECT updated <> '{}' FROM walpost.statistics") == "t");
    insert(&rig, "later", 1, "0");
    eventually("a round", || !keys(&rig).contains("later"));
    assert_eq!(keys(&rig), "draft");
    stop(relay);
}

#[test]
#[ignore = "slow: crashes a server of its own"]
fn after_a_crash_a_replay_keeps_the_order_and_a_fill_is_not_refused() {
    let mut server = Postgres::builder().setting("track_commit_timestamp", "on").start().unwrap();
    let mut rig = Rig::empty_on(server.endpoint(), shared_kafka(), "reset_crash");
    rig.sql("CREATE TABLE events (id bigserial, aggregateid text, payload text, created_at timestamptz DEFAULT now())");
    rig.add_table("public.events", "events", &[]);
    rig.init();
    insert(&rig, "key", 1, "0");
    insert(&rig, "key", 1, "0");
    rig.catch_up();
    let before = call(&rig, "replay --since 1h");
    assert!(before.output.contains("ordered by commit time"), "{before:?}");
    assert!(!before.log.says("[replay_order_unproven]"), "{before:?}");
    rig.sql("UPDATE events SET payload = 'corrected' WHERE id = 1");
    server.restart(Stop::Immediate).unwrap();
    rig.catch_up();
    call(&rig, "replay --since 1h").assert_said(0, &["ordered by id", "[replay_order_unproven]"]);

    rig.drop_slot();
    insert(&rig, "key", 1, "0");
    server.restart(Stop::Immediate).unwrap();
    call(&rig, "repair --fill --by created_at --yes").assert_said(0, &["[fill_deletions_unknown]", "3 rows published"]);
}

#[test]
#[ignore = "slow: waits for the statistics"]
fn prune_waits_for_a_session_that_has_not_reported_its_update() {
    let rig = filtered_rig("reset_open");
    // A session reports at most once a second, and never inside a transaction.
    let script =
        "SELECT count(*) FROM events; UPDATE events SET aggregatetype = 'order'; BEGIN; SELECT pg_sleep(15); COMMIT";
    let (endpoint, name) = (rig.database.endpoint(), rig.database.name());
    std::thread::scope(|scope| {
        scope.spawn(|| endpoint.psql(name, script).unwrap());
        eventually("the update", || rig.value("SELECT aggregatetype FROM events") == "order");
        prune_published(&rig).assert_said(0, &["waiting for the open transactions", "removed 0 rows"]);
    });
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_restored_record_of_the_statistics_covers_no_row() {
    let rig = filtered_rig("reset_restored");
    insert(&rig, "key", 1, "0");
    rig.catch_up();
    call(&rig, "explain --key key").assert_said(0, &["2  published"]);
    rig.sql("UPDATE walpost.statistics SET own_oid = 1");
    call(&rig, "explain --key key").assert_said(0, &["2  unproven"]);
}
