//! `walpost check` says what a failover would do, and the relay watches whether the standbys have the slot.

use walpost_testkit::servers::{Stop, shared_kafka};

use crate::support::lost_slot::tracking;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::standby::with_a_standby;
use crate::support::telemetry::metrics;

/// Adding the column with its final default would rewrite the table.
pub(super) const ADD_INSERT_TIME: &str =
    "ALTER TABLE outbox ADD created_at timestamptz DEFAULT now(), ALTER created_at SET DEFAULT clock_timestamp()";

#[test]
fn names_the_causes_of_lost_and_reordered_events_without_failing() {
    let mut rig = Rig::ready("forecast", &["public.outbox"]);
    rig.configure(|config| config.outbox("messages", &[]).outbox_key("message_prefix", r#""outbox""#));
    let patterns = [
        "note: [failover_unsafe] … lose events and need an operator",
        "logical messages … track_commit_timestamp is off",
        "ready to run",
    ];
    rig.call(&["check", "--verbose"]).assert_said(0, &patterns);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn says_that_a_fill_recovers_the_events_unless_rows_are_deleted() {
    let postgres = tracking().start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "forecast_fill", &["public.outbox"]);
    rig.call(&["check", "--verbose"]).assert_said(0, &["[failover_unsafe] … reorder events"]);
    rig.sql(ADD_INSERT_TIME);
    rig.call(&["check", "--verbose"]).assert_said(0, &["[failover_needs_fill] … walpost repair --fill"]);
    rig.insert("key", 0, 1);
    rig.sql("DELETE FROM outbox");
    eventually("the deletes to be reported", || {
        rig.call(&["check", "--verbose"]).output.contains("rows are deleted from public.outbox")
    });
    rig.configure(|config| config.set("guard", "rows_are_kept", "true"));
    rig.call(&["check", "--verbose"]).assert_said(0, &["[failover_unsafe] … lose events … no recorded prune"]);
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn measures_how_long_a_standby_has_lacked_the_slot() {
    let (_primary, mut standby, rig, relay) =
        with_a_standby(Some(17), "forecast_lacks", |rig| drop(rig.sql(ADD_INSERT_TIME)));
    standby.psql("postgres", "ALTER SYSTEM SET sync_replication_slots = off").unwrap();
    standby.stop(Stop::Fast, LIMIT).unwrap();
    rig.call(&["check", "--verbose"]).assert_said(0, &["[failover_unknown]"]);
    let slot = standby.data().join("pg_replslot").join(rig.database.name());
    if slot.exists() {
        std::fs::remove_dir_all(slot).unwrap();
    }
    standby.start_again().unwrap();
    rig.call(&["check", "--verbose"]).assert_said(0, &["[failover_needs_fill]"]);

    relay.stop(LIMIT).unwrap().assert_success();
    let relay = rig.start_streaming();
    let host = format!("127.0.0.1:{}", standby.endpoint().port());
    let time = || metrics(&relay).value("walpost_standby_without_slot_seconds", &[("host", &host)]);
    eventually("the second check", || time().is_some_and(|seconds| seconds >= 60.0));
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: waits for three of the relay's checks"]
fn warns_of_an_old_slot_on_a_standby() {
    let (primary, mut standby, rig, relay) = with_a_standby(None, "forecast_old", |_| {});
    relay.stop(LIMIT).unwrap().assert_success();
    // A former primary has such a slot.
    let slot = format!("pg_replslot/{}", rig.database.name());
    standby.stop(Stop::Fast, LIMIT).unwrap();
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-a").arg(primary.data().join(&slot)).arg(standby.data().join(&slot)).status().unwrap().success());
    standby.start_again().unwrap();
    rig.insert("key", 10, 1);
    rig.catch_up();

    let relay = rig.start_streaming();
    relay.wait_for_log("[standby_retains_wal]", 3 * LIMIT).unwrap();
    let warning = format!("[standby_retains_wal] … :{}", standby.endpoint().port());
    rig.status_of(&relay, &[]).assert_said(0, &[&warning, "pg_drop_replication_slot"]);
}
