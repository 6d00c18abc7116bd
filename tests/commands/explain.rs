//! `walpost explain`.

use serde_json::Value;
use walpost_testkit::relay::Says as _;

use super::states::Staged;
use crate::support::events::{assert_no_temporary_slot, call, events_rig, insert, prune_published};
use crate::support::rig::while_locked;

fn names_the_dead_letter_that_parks_a_row(mode: &'static str) {
    let Staged { rig, .. } = Staged::new(mode);
    let json = call(&rig, "explain --key dead --json");
    let answers: Vec<Value> = json.output.lines().map(|line| line.parse().unwrap()).collect();
    let [dead, parked] = &answers[..] else { panic!("{json:?}") };
    assert_eq!([&dead["state"], &parked["state"]], ["dead", "parked"]);
    assert!(dead["dead_letter"].is_i64() && parked["blocked_by"] == dead["dead_letter"], "{json:?}");
    assert_eq!(parked["topic"], rig.topic("first"));
    assert!(!json.log.says("[explain_scans]"), "{json:?}");
    // The rolled-back rows make the table large.
    rig.sql("ALTER TABLE events SET (autovacuum_enabled = off)");
    rig.sql("BEGIN; INSERT INTO events (payload) SELECT repeat('x', 1000) FROM generate_series(1, 12000); ROLLBACK");
    assert!(call(&rig, "explain --key dead").log.says("[explain_scans]"));
    let text = call(&rig, "explain --id parked");
    text.assert_said(0, &["parked  parked:", &format!("dlq show {}", dead["dead_letter"])]);
    assert!(!text.log.says("[explain_scans]") && !json.output.contains("secret"), "{text:?}");
}

#[test]
fn names_the_dead_letter_that_parks_a_row_in_wal_mode() {
    names_the_dead_letter_that_parks_a_row("wal");
}

#[test]
#[ignore = "slow: repeats the test of WAL mode"]
fn names_the_dead_letter_that_parks_a_row_in_poll_mode() {
    names_the_dead_letter_that_parks_a_row("poll");
}

#[test]
#[ignore = "slow: runs many commands"]
fn knows_the_rows_that_are_gone() {
    let staged = Staged::new("wal");
    prune_published(&staged.rig).assert_success();
    staged.rig.sql("DELETE FROM events; DELETE FROM walpost.dead_letter WHERE state = 'dropped'");
    for state in ["dead", "dropped", "erased"] {
        assert_eq!(staged.explained(&[state])[state], state);
    }
    call(&staged.rig, "explain --id published").assert_said(0, &["unproven: no row … a prune has removed"]);
    call(&staged.rig, "explain --key dead").assert_said(0, &["dead  failed:", "no longer in public.events"]);
}

#[test]
fn says_that_an_open_transaction_only_delays_the_proof() {
    let (rig, _) = events_rig("explain_open");
    rig.init();
    while_locked(&rig.database, "SELECT pg_current_xact_id()", || {
        insert(&rig, "a", 1, "0");
        call(&rig, "explain --id 1").assert_said(0, &["pending: not confirmed", "walpost status"]);
        rig.catch_up();
        call(&rig, "explain --id 1").assert_said(0, &["pending: delivered, but an older open transaction"]);
    });
    call(&rig, "explain --id no_number").assert_said(0, &["unproven: no row"]);
    assert_no_temporary_slot(&rig);
    rig.drop_slot();
    insert(&rig, "a", 1, "0");
    call(&rig, "explain --id 2").assert_said(0, &["[explain_progress_stored]", "2  pending"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn gives_the_reason_of_a_pending_polled_row() {
    let (mut rig, _) = events_rig("explain_poll");
    rig.configure(|config| config.outbox_key("layout", r#""debezium""#).set("source", "mode", r#""poll""#));
    rig.sql("ALTER TABLE events ADD aggregatetype text");
    rig.init();
    rig.sql(
        "INSERT INTO events (aggregateid, attempt_count, next_attempt_at) \
         VALUES ('a', 0, NULL), ('b', 0, now() + '1 day'), ('c', 1, now() + '1 day')",
    );
    let reasons = ["1  pending: not published", "2  scheduled: for a later time", "3  retrying: after"];
    call(&rig, "explain --id 1 --id 2 --id 3").assert_said(0, &reasons);
}

#[test]
#[ignore = "slow: extends names_the_dead_letter_that_parks_a_row_in_wal_mode"]
fn two_outboxes_with_one_id_each_have_their_own_dead_letter() {
    let (mut rig, _) = events_rig("explain_two");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.sql("CREATE TABLE others (LIKE events)");
    rig.add_table("public.others", "others", &[]);
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    for table in ["events", "others"] {
        rig.sql(&format!("INSERT INTO {table} VALUES (7, 'key', '', '1', now())"));
    }
    rig.catch_up();
    call(&rig, "explain --id 7").assert_said(0, &["dlq show 1", "dlq show 2"]);
}
