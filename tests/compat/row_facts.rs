//! Version 1 of the drops, the statistics, the publisher, the origin and the missing events applies.

use super::relocation::{catch_up, insert, rig_with_outbox};
use crate::support::rig::{LIMIT, Rig};

const FIXTURE: &str = include_str!("../fixtures/formats/row-facts-1.sql");

/// Replaces the content of a table with that of the fixture.
fn load(rig: &Rig, table: &str) {
    let insert = FIXTURE.lines().find(|line| line.starts_with(&format!("INSERT INTO walpost.{table} "))).unwrap();
    rig.sql(&format!("DELETE FROM walpost.{table}; {insert}"));
}

#[test]
fn version_1_applies() {
    let mut rig = rig_with_outbox();
    rig.configure(|config| config.outbox_key("exclude_routes", r#""other""#));
    rig.init();
    rig.sql("INSERT INTO outbox (aggregateid, created_at) VALUES ('key', '2026-12-29 09:00:00+00')");
    insert(&rig, "key", 1);
    catch_up(&rig);
    let explain = || rig.call(&["explain", "--key", "key"]);
    explain().assert_said(0, &["1  published", "2  published"]);
    load(&rig, "dropped");
    explain().assert_said(0, &["1  dropped", "2  published"]);
    load(&rig, "statistics");
    explain().assert_said(0, &["2  unproven … were reset"]);
    load(&rig, "publisher");
    rig.run_until_now().assert_said(4, &["[sink_change_unconfirmed] … compat.dlq … (2)"]);
    load(&rig, "origin");
    rig.sql("DELETE FROM walpost.horizon");
    rig.call(&["prune", "--older-than", "published"]).assert_said(4, &["copied from another server"]);
}

#[test]
#[ignore = "slow: waits for a scheduled reconciliation"]
fn missing_events_of_version_1_are_reported() {
    let mut rig = rig_with_outbox();
    let bootstrap = rig.kafka.bootstrap().to_owned();
    rig.configure(|config| config.kafka(&bootstrap).set("reconcile", "interval_ms", "1000"));
    rig.init();
    load(&rig, "history");
    rig.start().wait_for_log("[reconcile_differs] … 77", LIMIT).unwrap();
}

#[test]
#[ignore = "slow: extends version_1_applies"]
fn observed_partitions_of_version_1_are_compared() {
    let mut rig = rig_with_outbox();
    let bootstrap = rig.kafka.bootstrap().to_owned();
    rig.configure(|config| config.kafka(&bootstrap));
    rig.kafka.create_topic("compat.observed", 2).unwrap();
    rig.init();
    load(&rig, "publisher");
    rig.sql("UPDATE walpost.publisher SET dlq_topic = NULL");
    rig.call(&["check"]).assert_said(0, &["[topic_partitions_changed] … had 1 partitions and now has 2"]);
}
