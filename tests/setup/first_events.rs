//! The events that a service writes between the short migration and the slot.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};

use super::routines::says;
use super::short_migration::{UP, assert_published, call, empty, migrate, write};
use crate::support::rig::{LIMIT, eventually};

const GAP: &str = "[outbox_rows_skipped]";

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

#[test]
fn they_are_a_gap_also_if_an_administrator_has_created_the_slot() {
    let shop = migrated();
    write(&shop, 1);
    create_slot(&shop, "walpost");
    call(&shop, "init").assert_said(0, &[GAP]);
    assert_gap_is_closed_by_replay(&shop);
}

#[test]
#[ignore = "slow: starts a server"]
fn they_are_a_gap_if_the_relay_creates_the_slot_beside_an_older_one() {
    let mut shop = empty(Mode::Wal);
    create_slot(&shop, "other");
    migrate(&shop, &UP).unwrap();
    write(&shop, 1);
    shop.configure(|config| config.set("source", "create", "true")).unwrap();
    assert_gap_is_closed_by_replay(&shop);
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
fn the_rows_of_a_table_that_is_older_than_its_membership_are_no_gap() {
    let shop = migrated();
    shop.sql(Role::Owner, "DROP PUBLICATION walpost; DROP SCHEMA walpost").unwrap();
    write(&shop, 1);
    migrate(&shop, &["config", "sql", "--short", "--grant-to", "walpost"]).unwrap();
    let init = call(&shop, "init");
    assert!(says(&init, "[rows_before_slot]") && !says(&init, GAP), "{init:?}");
    assert!(!says(&call(&shop, "status"), GAP));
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
    call(&shop, "init").assert_said(0, &[GAP]);
    assert_gap_is_closed_by_replay(&shop);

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

#[test]
#[ignore = "slow: starts two servers"]
fn an_update_hides_no_gap_and_a_delete_that_may_be_rolled_back_is_only_a_warning() {
    let shop = migrated();
    write(&shop, 1);
    shop.sql(Role::Owner, "UPDATE outbox SET type = type").unwrap();
    call(&shop, "init").assert_said(0, &[GAP]);
    assert_gap_is_closed_by_replay(&shop);

    let shop = migrated();
    create_slot(&shop, "walpost");
    write(&shop, 1);
    shop.sql(Role::Owner, "BEGIN; DELETE FROM outbox; ROLLBACK").unwrap();
    eventually("the statistics", || {
        shop.value("SELECT pg_stat_get_tuples_deleted('outbox'::regclass)").unwrap() == "1"
    });
    let init = call(&shop, "init");
    assert!(says(&init, "[outbox_rows_maybe_skipped] … rolled back") && !says(&init, GAP), "{init:?}");
}
