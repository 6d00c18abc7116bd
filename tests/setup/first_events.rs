//! The events that a service writes before the slot exists.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};

use super::routines::says;
use super::short_migration::{UP, assert_published, call, empty, migrate, write};
use crate::support::rig::{LIMIT, eventually};

const GAP: &str = "[outbox_rows_skipped]";
const CHOICES: [&str; 3] = ["[rows_before_slot]", "--older-rows send", "--older-rows leave"];

fn migrated() -> Ordinary {
    let shop = empty(Mode::Wal);
    migrate(&shop, &UP).unwrap();
    shop
}

fn create_slot(shop: &Ordinary, name: &str) {
    shop.sql(Role::Administrator, &format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")).unwrap();
}

/// Asserts that the event 1 is a gap, which the manual's command closes.
#[track_caller]
fn assert_gap_is_closed_by_replay(shop: &Ordinary) {
    let relay = shop.start_instance().unwrap();
    call(shop, "status").assert_said(10, &[GAP, "walpost replay … --gap --yes"]);
    assert_published(shop, []);
    call(shop, "replay --gap --yes").assert_success();
    call(shop, "wait --timeout 100s").assert_success();
    call(shop, "status").assert_success();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_published(shop, [1]);
}

/// Asserts that a command asks for a decision, and leaves no slot.
#[track_caller]
fn assert_asks_first(shop: &Ordinary, command: &str) {
    call(shop, command).assert_said(4, &CHOICES);
    assert_eq!(shop.value("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'walpost'").unwrap(), "0");
}

/// Asserts that the relay publishes the event 1 on request, and before a later one.
#[track_caller]
fn assert_sent_first_on_request(shop: &Ordinary) {
    write(shop, 2);
    assert_published(shop, []);
    call(shop, "init --older-rows send").assert_success();
    call(shop, "run --drain").assert_success();
    assert_published(shop, [1, 2]);
    let checked = call(shop, "check");
    assert!(checked.code() == Some(0) && !says(&checked, "[outbox_rows_"), "{checked:?}");

    // The decision is used up.
    call(shop, "init --older-rows send").assert_success();
    shop.sql(Role::Relay, "DELETE FROM walpost.backfill").unwrap();
    call(shop, "run --drain").assert_success();
    assert_published(shop, [1, 2]);
}

#[test]
fn they_need_a_decision_however_busy_the_server_is() {
    let shop = migrated();
    for _ in 0..150 {
        shop.sql(Role::Owner, "SELECT pg_current_xact_id()").unwrap();
    }
    shop.sql(Role::Owner, "ALTER PUBLICATION walpost DROP TABLE outbox; ALTER PUBLICATION walpost ADD TABLE outbox")
        .unwrap();
    write(&shop, 1);
    assert_asks_first(&shop, "init");
    assert_sent_first_on_request(&shop);
}

#[test]
fn they_need_a_decision_if_an_administrator_has_created_the_slot_beside_an_older_one() {
    let shop = empty(Mode::Wal);
    create_slot(&shop, "other");
    migrate(&shop, &UP).unwrap();
    write(&shop, 1);
    create_slot(&shop, "walpost");
    // The update makes the row look newer than the slot.
    shop.sql(Role::Owner, "UPDATE outbox SET type = type").unwrap();
    call(&shop, "init").assert_said(4, &CHOICES);
    call(&shop, "run --drain").assert_said(4, &CHOICES);
    call(&shop, "check").assert_said(5, &CHOICES);
    call(&shop, "status").assert_said(10, &CHOICES);
    assert_sent_first_on_request(&shop);
}

#[test]
#[ignore = "slow: starts a server"]
fn they_need_a_decision_if_the_relay_creates_the_slot() {
    let mut shop = migrated();
    write(&shop, 1);
    shop.configure(|config| config.set("source", "create", "true")).unwrap();
    assert_asks_first(&shop, "run");
    assert_sent_first_on_request(&shop);
}

#[test]
fn they_stay_unsent_on_request_and_a_new_slot_asks_again() {
    let shop = migrated();
    write(&shop, 1);
    call(&shop, "init --older-rows leave").assert_success();
    write(&shop, 2);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [2]);

    call(&shop, "checkpoint forget").assert_success();
    eventually("the drop", || shop.sql(Role::Administrator, "SELECT pg_drop_replication_slot('walpost')").is_ok());
    assert_asks_first(&shop, "init");
}

#[test]
fn a_slot_that_was_streamed_without_an_answer_needs_no_decision() {
    let shop = migrated();
    write(&shop, 1);
    call(&shop, "init --older-rows leave").assert_success();
    call(&shop, "run --drain").assert_success();
    shop.sql(Role::Relay, "DELETE FROM walpost.destination WHERE sink = ''").unwrap();
    shop.sql(Role::Administrator, "SELECT pg_stat_reset_replication_slot('walpost')").unwrap();
    write(&shop, 2);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [2]);
}

#[test]
fn the_notes_of_format_1_apply() {
    let shop = migrated();
    write(&shop, 1);
    call(&shop, "init --older-rows send").assert_success();
    let store = |notes: &str| {
        shop.sql(Role::Relay, &format!("UPDATE walpost.destination SET place = '{notes}' WHERE sink = ''")).unwrap();
    };
    store(r#"{"older_rows_1": {"public.outbox": "undecided"}, "confirmed_1": ["mode-00000000"]}"#);
    call(&shop, "run --drain").assert_said(4, &CHOICES);
    store(r#"{"older_rows_1": {"public.outbox": "decided"}, "backfills_1": {"public.outbox": "created_at"}}"#);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [1]);
}

#[test]
#[ignore = "slow: starts a server"]
fn a_slot_that_is_older_than_the_publication_loses_none_in_silence() {
    let shop = empty(Mode::Wal);
    create_slot(&shop, "walpost");
    migrate(&shop, &UP).unwrap();
    write(&shop, 1);
    call(&shop, "init").assert_success();
    // From PostgreSQL 18, such a slot can be read.
    if call(&shop, "run --drain").code() == Some(0) {
        return assert_published(&shop, [1]);
    }
    call(&shop, "repair --recreate-slot --accept-loss --yes").assert_success();
    assert_gap_is_closed_by_replay(&shop);
}

#[test]
fn a_first_start_that_missed_nothing_has_no_warning_beside_another_slot() {
    let shop = empty(Mode::Wal);
    create_slot(&shop, "other");
    migrate(&shop, &UP).unwrap();
    create_slot(&shop, "walpost");
    write(&shop, 1);
    for command in ["init", "check", "run --drain", "check"] {
        let ended = call(&shop, command);
        ended.assert_success();
        assert!(!says(&ended, "[outbox_rows_") && !says(&ended, "[rows_before_slot]"), "{ended:?}");
    }
    assert_published(&shop, [1]);
}

#[test]
#[ignore = "slow: starts a server"]
fn the_migration_lets_the_relay_use_a_closed_schema() {
    let shop = empty(Mode::Wal);
    shop.sql(Role::Administrator, "REVOKE ALL ON SCHEMA public FROM PUBLIC").unwrap();
    shop.sql(Role::Administrator, "ALTER SCHEMA public OWNER TO shop_owner; GRANT USAGE ON SCHEMA public TO shop_app")
        .unwrap();
    migrate(&shop, &UP).unwrap();
    write(&shop, 1);
    assert_asks_first(&shop, "init");
    assert_sent_first_on_request(&shop);

    shop.sql(Role::Administrator, "REVOKE ALL ON SCHEMA public FROM walpost").unwrap();
    let checked = call(&shop, "check");
    assert!(says(&checked, "[outbox_select_denied]") && !says(&checked, "[outbox_rows_"), "{checked:?}");
}

#[test]
#[ignore = "slow: starts a server"]
fn instances_that_create_the_slot_together_do_not_race() {
    let mut shop = migrated();
    shop.configure(|config| config.set("source", "create", "true")).unwrap();
    let instances = [(); 3].map(|()| shop.walpost.start().unwrap());
    for instance in &instances {
        eventually("a start", || ["streaming", "standing_by"].iter().any(|code| instance.log().contains(code)));
    }
    write(&shop, 1);
    call(&shop, "wait --timeout 100s").assert_success();
    for instance in instances {
        let ended = instance.stop(LIMIT).unwrap();
        assert!(!says(&ended, "unexpected") && !says(&ended, GAP), "{ended:?}");
    }
    assert_published(&shop, [1]);
}
