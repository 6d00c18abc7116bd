//! Failover to a standby. A failover slot survives it where PostgreSQL supports one, and a fill closes the gap
//! otherwise.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, postgres_of, shared_kafka};

use crate::support::lost_slot::publish_and_stop;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::standby::{assert_complete_on, lose_primary, with_a_standby};
use crate::support::telemetry::{assert_reported, value, wait_until_ready};
use crate::support::wording;

#[track_caller]
fn assert_failover_slot_survives(version: u32, waits: bool) {
    let (mut primary, standby, rig, relay) = with_a_standby(Some(version), "carried", |_| {});
    let name = rig.database.name().to_owned();
    rig.call(&["check"]).assert_said(0, &["synchronized_standby_slots", "[standbys_not_synchronized]"]);
    rig.sql("ALTER SYSTEM SET synchronized_standby_slots = 'standby'");
    rig.sql("SELECT pg_reload_conf()");
    eventually("check to stop warning", || !rig.call(&["check"]).output.contains("synchronized_standby_slots"));
    let mut seq = 10;
    eventually("the slot to be on the standby", || {
        rig.insert("key", seq, 1);
        seq += 1;
        let synced = format!(
            "SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{name}' AND synced AND NOT temporary AND \
             invalidation_reason IS NULL"
        );
        standby.endpoint().value("postgres", &synced).unwrap() == "1"
    });
    rig.call(&["check"]).assert_said(0, &["[failover_keeps_slot]"]);
    rig.assert_delivered(Repeats::Forbidden);
    let waiting = lose_primary(&rig, relay, &mut primary, &standby, waits);
    let relay = waiting.unwrap_or_else(|| {
        rig.call(&["repair"]).assert_said(0, &["resume-promoted"]);
        rig.start()
    });
    relay.wait_for_log("[server_promoted] … 1 … 2", LIMIT).unwrap();
    wait_until_ready(&relay);
    if waits {
        assert!(value(&relay, "walpost_reconnects_total", &[("cause", "no_primary")]) >= 1.0);
    }
    assert_complete_on(&rig, relay, &standby);
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn waiting_relay_resumes_from_failover_slot_on_17() {
    assert_failover_slot_survives(17, true);
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn restarted_relay_resumes_from_failover_slot_on_18() {
    assert_failover_slot_survives(18, false);
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn fills_gap_on_standby_promoted_without_slot() {
    let (mut primary, standby, rig, relay) = with_a_standby(None, "without", |_| {});
    eventually("the checkpoint to reach the standby", || {
        let settled = "SELECT count(*) FROM walpost.checkpoint WHERE commit_time IS NOT NULL";
        standby.endpoint().value(rig.database.name(), settled).unwrap() == "1"
    });
    let relay = lose_primary(&rig, relay, &mut primary, &standby, true);
    relay.expect("the relay should still be running").wait(LIMIT).unwrap().assert_said(21, &["walpost repair"]);
    rig.call(&["repair"]).assert_said(21, &["state: … slot_missing", "20 rows … public.outbox"]);
    // A promotion resets the statistics, which alone never refuses a fill.
    rig.call(&["repair", "--fill", "--yes"]).assert_said(0, &[&wording::published(20)]);
    assert_complete_on(&rig, rig.start(), &standby);
}

/// Starts a server whose `synchronized_standby_slots` names a slot that does not advance.
fn lagging(label: &str) -> (Postgres, Rig) {
    let postgres = Postgres::builder()
        .programs(&postgres_of(17).unwrap())
        .setting("synchronized_standby_slots", "standby")
        .start()
        .unwrap();
    postgres.psql("postgres", "SELECT pg_create_physical_replication_slot('standby', true)").unwrap();
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    rig.configure(|config| config.set("source", "failover", "true").set("http", "stalled_after_ms", "2000"));
    rig.init();
    (postgres, rig)
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn dead_lettered_row_is_confirmed_only_after_standbys_have_its_entry() {
    let (_postgres, rig) = lagging("letter_lags");
    let catch_up =
        || rig.value("SELECT end_lsn FROM pg_replication_slot_advance('standby', pg_current_wal_flush_lsn())");
    let row = "INSERT INTO outbox SELECT gen_random_uuid(), 'no topic', 'key', 'Made', '{}', 0";
    let before_commit =
        rig.value(&format!("WITH made AS ({row} RETURNING 1) SELECT pg_current_wal_insert_lsn() FROM made"));
    let is_confirmed = || rig.slot(&format!("confirmed_flush_lsn > '{before_commit}'")) == "t";
    catch_up();
    let relay = rig.start_streaming();
    assert_reported(&rig, &relay, "holding", "[standby_lagging]");
    assert!(!is_confirmed());
    // Catch up only once, so that the standby lags behind all later writes.
    catch_up();
    eventually("the row to be confirmed", is_confirmed);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter"), "1");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn lagging_synchronized_standby_makes_relay_unready() {
    let (_postgres, rig) = lagging("lagging");
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    assert_reported(&rig, &relay, "streaming", "synchronized_standby_slots");
    assert!(value(&relay, "walpost_behind_seconds", &[]) >= 2.0);
    rig.sql("SELECT pg_drop_replication_slot('standby')");
    rig.call(&["check"]).assert_said(0, &["warning: [standby_lagging] … does not exist"]);
    // Stop waiting for the standby.
    rig.sql("ALTER SYSTEM SET synchronized_standby_slots = ''");
    rig.sql("SELECT pg_reload_conf()");
    rig.assert_delivered(Repeats::Forbidden);
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn init_and_check_report_unavailable_failover_slot() {
    let mut rig = Rig::ready("no_failover", &["public.outbox"]);
    rig.configure(|config| config.set("source", "failover", "true"));
    let version: i32 = rig.value("SHOW server_version_num").parse().unwrap();
    if version < 170_000 {
        let patterns = ["[failover_slots_unsupported]", "source.failover = false", "walpost repair"];
        rig.call(&["init"]).assert_said(4, &patterns);
        rig.call(&["check"]).assert_said(5, &patterns);
    } else {
        rig.call(&["check"]).assert_said(5, &["[slot_failover_off]", "walpost init"]);
    }
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn init_turns_existing_slot_into_failover_slot() {
    let postgres = Postgres::builder().programs(&postgres_of(17).unwrap()).start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "altered", &["public.outbox"]);
    assert_eq!(rig.slot("failover"), "f");
    rig.configure(|config| config.set("source", "failover", "true"));
    rig.call(&["check"]).assert_said(5, &["[slot_failover_off]", "walpost init"]);
    let relay = rig.start_streaming();
    rig.call(&["init"]).assert_said(4, &["[slot_failover_off]", &format!("process {}", rig.walsender().unwrap())]);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["init", "--dry-run"]).assert_said(0, &["replication=database", "ALTER_REPLICATION_SLOT"]);
    assert_eq!(rig.slot("failover"), "f");
    rig.init();
    assert_eq!(rig.slot("failover"), "t");
    rig.call(&["init"]).assert_said(0, &[wording::INIT_NOTHING_TO_DO]);
    publish_and_stop(&rig, rig.start_streaming(), 0);
}

#[test]
#[ignore = "slow: needs another PostgreSQL version"]
fn status_without_the_endpoint_fails_while_the_stream_waits_for_a_standby() {
    let (_postgres, rig) = lagging("unseen_wait");
    let _relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    let stalled = "[standby_lagging] … has no database replica connected … [delivery_stalled]";
    eventually("a failing status", || {
        let status = rig.call(&["status"]);
        status.code() == Some(10) && status.output.says(stalled)
    });
}
