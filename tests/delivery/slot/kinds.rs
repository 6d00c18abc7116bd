//! A slot has the configured name but the wrong type, plugin or database, or is still being created. Each case has its
//! own exit code and hint.

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{Postgres, shared_kafka, shared_postgres};

use super::assert_refused;
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};
use crate::support::telemetry::{wait_until_ready, wait_until_unready};

/// Asserts that the relay refuses to start, and that `walpost status` reports the same problem.
#[track_caller]
fn assert_reported(rig: &Rig, code: i32, patterns: &[&str]) {
    assert_refused(rig, code, patterns);
    rig.call(&["status"]).assert_said(10, patterns);
}

#[test]
fn refuses_slot_of_wrong_type_plugin_or_database() {
    let rig = Rig::ready("kind", &["public.outbox"]);
    let name = rig.database.name();
    let drop = format!("SELECT pg_drop_replication_slot('{name}')");
    let slot_key = "source.slot";
    rig.sql(&format!("{drop}; SELECT pg_create_logical_replication_slot('{name}', 'test_decoding')"));
    assert_reported(
        &rig,
        28,
        &[name, "[slot_wrong_plugin] … test_decoding … pgoutput", slot_key, &drop, "walpost init"],
    );
    rig.sql(&format!("{drop}; SELECT pg_create_physical_replication_slot('{name}')"));
    assert_reported(&rig, 26, &[name, "[slot_physical]", slot_key, &drop, "walpost init"]);
    rig.sql(&drop);
    let temporary = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput', true)");
    while_locked(&rig.database, &temporary, || {
        assert_reported(&rig, 27, &[name, "[slot_temporary]", slot_key, "walpost init"]);
    });
    let create = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')");
    let elsewhere = rig.database.endpoint().fresh_database("elsewhere").unwrap();
    elsewhere.psql(&create).unwrap();
    let correct = ["source.url", slot_key];
    assert_reported(&rig, 29, &[&[name, "[slot_wrong_database]", elsewhere.name()], &correct[..]].concat());
}

#[test]
fn init_names_the_database_that_has_the_slot() {
    let rig = Rig::with_tables_on(shared_postgres(), shared_kafka(), "slot_taken", &["public.outbox"]);
    let elsewhere = rig.database.endpoint().fresh_database("elsewhere").unwrap();
    let slot = rig.database.name();
    elsewhere.psql(&format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')")).unwrap();
    rig.call(&["init"]).assert_said(4, &["[slot_wrong_database]", elsewhere.name(), "source.slot"]);
    let check = rig.call(&["check"]);
    assert!(check.output.contains("[publication_missing]"), "{}", check.output);
    assert!(!check.output.contains("walpost repair"), "{}", check.output);
    elsewhere.psql(&format!("SELECT pg_drop_replication_slot('{slot}')")).unwrap();
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn waits_for_slot_that_is_being_created() {
    // Use a dedicated server, because creating any slot waits for all open transactions.
    let postgres = Postgres::start().unwrap();
    let rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "unborn", &["public.outbox"]);
    let name = rig.database.name();
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}')"));
    // The relay would refuse the checkpoint of the previous slot.
    rig.call(&["checkpoint", "forget"]).assert_success();
    let create = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')");
    let relay = std::thread::scope(|scope| {
        while_locked(&rig.database, "CREATE TABLE older ()", || {
            scope.spawn(|| rig.sql(&create));
            let being_created = format!(
                "SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{name}' AND active AND confirmed_flush_lsn IS NULL"
            );
            eventually("the slot's creation to start", || rig.value(&being_created) == "1");
            let relay = rig.start();
            let patterns = ["[slot_being_created]"];
            relay.wait_for_log(patterns[0], LIMIT).unwrap();
            wait_until_unready(&relay, "standing_by", patterns[0]);
            rig.call(&["status"]).assert_said(10, &patterns);
            rig.call(&["repair"]).assert_said(22, &patterns);
            rig.call(&["repair", "--recreate", "--accept-gap", "--yes"]).assert_said(22, &patterns);
            assert!(relay.is_running());
            relay
        })
    });
    wait_until_ready(&relay);
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
