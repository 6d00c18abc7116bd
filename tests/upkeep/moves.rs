//! What another server or database has recorded proves nothing here.

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::shared_postgres;

use crate::support::dlq::wait_for_open;
use crate::support::events::{call, events_rig, ids, insert, keys, prune_published, records, stop};
use crate::support::rig::{LIMIT, Rig, eventually};

#[test]
fn copied_progress_neither_shortens_a_fill_nor_lets_a_prune_delete() {
    let (rig, _) = events_rig("moves_copied");
    rig.init();
    insert(&rig, "published", 1, "0");
    rig.catch_up();
    rig.drop_slot();
    insert(&rig, "in_gap", 1, "0");
    insert(&rig, "backdated", 1, "1 day");
    // This is what a subscription writes: the same values with a new xmin, from a server whose counter is ahead.
    rig.sql(
        "UPDATE walpost.horizon SET settled_xid = settled_xid + 5000, released_xid = released_xid + 5000; \
         UPDATE walpost.origin SET settled_xid = settled_xid + 5000; \
         UPDATE walpost.checkpoint SET system_identifier = 1",
    );
    call(&rig, "repair --fill --by created_at")
        .assert_said(4, &["[fill_since_needed] … no later than the checkpoint's"]);
    let fill = call(&rig, "repair --fill --by created_at --since 0s --yes");
    fill.assert_said(0, &["[fill_older_rows]", "LOSES any unpublished rows among the 1 row", "2 rows published"]);
    insert(&rig, "later", 1, "0");
    rig.catch_up();
    prune_published(&rig).assert_success();
    assert!(keys(&rig).contains("backdated"));
    call(&rig, "explain --key backdated").assert_said(0, &["3  unproven"]);
}

#[test]
fn a_dump_in_the_same_cluster_gets_no_promise_for_older_rows() {
    let (rig, _) = events_rig("moves_same_cluster");
    rig.init();
    insert(&rig, "published", 1, "0");
    rig.catch_up();
    rig.drop_slot();
    insert(&rig, "backdated", 1, "1 day");
    let fill = "repair --fill --by created_at --since 0s";
    call(&rig, fill).assert_said(0, &["loses no row"]);
    // Loading a dump gives the record a new xmin, and leaves the checkpoint in the cluster's history.
    rig.sql("UPDATE walpost.origin SET settled_xid = settled_xid");
    call(&rig, fill).assert_said(0, &["LOSES any unpublished rows among the 1 row"]);
    call(&rig, "repair --fill --by created_at --since 2d --yes").assert_said(0, &["loses no row", "2 rows published"]);
}

#[test]
fn a_sequence_that_is_behind_is_advanced_before_a_row_is_parked() {
    let (mut rig, _) = events_rig("moves_sequence");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    rig.sql("ALTER TABLE walpost.dead_letter ALTER id RESTART 50; INSERT INTO events (aggregateid, headers) VALUES ('k', '1')");
    rig.catch_up();
    rig.sql("ALTER TABLE walpost.dead_letter ALTER id RESTART 1");
    insert(&rig, "k", 1, "0");
    rig.catch_up();
    assert_eq!(rig.sql("SELECT event_id FROM walpost.dead_letter ORDER BY id").concat(), ["1", "2"]);
}

#[test]
fn no_command_in_a_copy_changes_the_slot_of_the_original() {
    let (original, _) = events_rig("moves_original");
    original.init();
    let position = original.slot("confirmed_flush_lsn");
    let (mut copy, _) = events_rig("moves_copy");
    copy.init();
    copy.drop_slot();
    let slot = original.database.name();
    copy.sql(&format!("UPDATE walpost.checkpoint SET database = '{slot}'"));
    copy.configure(|config| config.set("source", "slot", &toml_string(slot)));
    for line in [
        "repair --fill --since 1h --by created_at --rows-are-kept --yes",
        "repair --recreate --accept-gap --yes",
        "repair --adopt-slot --yes",
    ] {
        let ended = call(&copy, line);
        assert!(ended.code() != Some(0) && ended.log.contains(slot), "{ended:?}");
    }
    assert_eq!([original.slot("database"), original.slot("confirmed_flush_lsn")], [slot.to_owned(), position]);
}

fn end_sessions(rig: &Rig, setting: &str) {
    let name = rig.database.name();
    let script = format!(
        "ALTER DATABASE {name} {setting}; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
    );
    shared_postgres().psql("postgres", &script).unwrap();
}

#[test]
#[ignore = "slow: waits for reconnections"]
fn relay_waits_while_its_primary_is_fenced() {
    let (mut rig, _) = events_rig("moves_fenced");
    let url = format!("{}?target_session_attrs=read-write", rig.database.url());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
    rig.init();
    let relay = rig.start_streaming();
    end_sessions(&rig, "SET default_transaction_read_only = on");
    relay.wait_for_log("default_transaction_read_only", LIMIT).unwrap();
    assert_ne!(relay.get("/readyz", LIMIT).unwrap().status, 200);
    end_sessions(&rig, "RESET default_transaction_read_only");
    eventually("readiness", || relay.get("/readyz", LIMIT).unwrap().status == 200);
    stop(relay);
}

#[test]
#[ignore = "slow: waits for reconnections"]
fn relay_waits_at_a_reader_that_rejects_the_functions_of_a_standby() {
    let (rig, _) = events_rig("moves_aurora");
    // These changes apply only to this database.
    rig.sql(
        "CREATE TABLE role AS SELECT false AS is_reader;
         ALTER FUNCTION pg_is_in_recovery() RENAME TO original_is_in_recovery;
         ALTER FUNCTION pg_last_wal_replay_lsn() RENAME TO original_replay_lsn;
         CREATE FUNCTION pg_catalog.aurora_version() RETURNS text LANGUAGE sql AS 'SELECT ''16.4''';
         CREATE FUNCTION pg_catalog.pg_is_in_recovery() RETURNS bool LANGUAGE sql AS 'TABLE public.role';
         CREATE FUNCTION pg_catalog.pg_last_wal_replay_lsn() RETURNS pg_lsn LANGUAGE plpgsql
             AS $$BEGIN RAISE feature_not_supported; END$$",
    );
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("UPDATE role SET is_reader = true");
    end_sessions(&rig, "RESET ALL");
    relay.wait_for_log("recovery", LIMIT).unwrap();
    rig.sql("UPDATE role SET is_reader = false");
    insert(&rig, "key", 1, "0");
    eventually("the event", || ids(&records(&rig)) == ["1"]);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_stop_with_open_dead_letters_says_so() {
    let (mut rig, _) = events_rig("moves_stop");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    assert!(!rig.catch_up().log.says("[stopped_with_dead_letters]"));
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('k', '1')");
    wait_for_open(&rig, 1);
    relay.stop(LIMIT).unwrap().assert_said(0, &["[stopped_with_dead_letters]"]);
}
