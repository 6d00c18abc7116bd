//! The relay's warning about expired rows lasts as long as they do, and not until the next round.

use walpost_testkit::relay::Relay;

use crate::support::events::{call, events_rig, insert};
use crate::support::polling::metric;
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};

/// Returns a rig with `[retention]`, whose table `events` has an expired row that is not proven to be published.
fn with_an_unproven_row(label: &str) -> Rig {
    let (mut rig, _) = events_rig(label);
    insert(&rig, "before the slot", 1, "9 days");
    rig.configure(|config| config.set("retention", "older_than", "'7d'").set("http", "listen", "'127.0.0.1:0'"));
    rig
}

fn warns(relay: &Relay) -> bool {
    metric(relay, "walpost_findings", &[("code", "prune_keeps_rows")]) > Some(0.0)
}

fn prune_the_unproven_row(rig: &Rig) {
    eventually("the removal", || {
        call(rig, "prune --outbox public.events --older-than 7d --include-unproven --yes").assert_success();
        rig.value("SELECT count(*) FROM events") == "0"
    });
}

#[test]
fn the_warning_ends_after_a_prune() {
    let rig = with_an_unproven_row("kept_pruned");
    rig.init();
    let relay = rig.start_streaming();
    eventually("the warning", || warns(&relay));
    prune_the_unproven_row(&rig);
    eventually("the end of the warning", || !warns(&relay));
}

#[test]
fn the_warning_ends_after_a_prune_during_the_round_that_counted_the_rows() {
    let mut rig = with_an_unproven_row("kept_during");
    rig.sql("CREATE TABLE later (LIKE events INCLUDING ALL)");
    rig.add_table("public.later", "later", &[]);
    rig.init();
    // The round counts the rows of the first outbox, and then waits for the prune lock of the second.
    let lock = "SELECT pg_advisory_lock(hashtextextended('walpost prune of ' || 'later'::regclass::oid, 0))";
    let relay = while_locked(&rig.database, lock, || {
        let relay = rig.start_streaming();
        relay.wait_for_log("[prune_keeps_rows] … public.events", LIMIT).unwrap();
        prune_the_unproven_row(&rig);
        relay
    });
    eventually("the warning", || warns(&relay));
    eventually("the end of the warning", || !warns(&relay));
}

#[test]
fn the_warning_ends_after_an_operation_that_started_before_the_last_finished_one() {
    let rig = with_an_unproven_row("kept_overtaken");
    rig.init();
    rig.sql(
        "INSERT INTO walpost.history (format_version, relay, operator, operation, subject, finished_at)
         VALUES (1, '', '', 'prune', 'public.events, slow', NULL), (1, '', '', 'dlq drop', '', now())",
    );
    let relay = rig.start_streaming();
    eventually("the warning", || warns(&relay));
    rig.sql("DELETE FROM events; UPDATE walpost.history SET events = 1, finished_at = now() WHERE operation = 'prune'");
    eventually("the end of the warning", || !warns(&relay));
}

#[test]
fn a_round_that_a_reconnect_interrupts_keeps_the_warning_and_is_repeated() {
    let rig = with_an_unproven_row("kept_interrupted");
    rig.init();
    let relay = rig.start_streaming();
    relay.wait_for_log("[prune_keeps_rows]", LIMIT).unwrap();
    let rounds = || relay.log().matches("retention is waiting for the checkpoint").count();
    let earlier_rounds = rounds();
    // The finished operation starts a round, which has to wait because the lock holds back the checkpoint.
    while_locked(&rig.database, "LOCK TABLE walpost.checkpoint", || {
        insert(&rig, "new", 1, "0");
        rig.sql(
            "INSERT INTO walpost.history (format_version, relay, operator, operation, subject, finished_at)
             VALUES (1, '', '', 'dlq drop', '', now())",
        );
        eventually("another round", || rounds() > earlier_rounds);
        rig.sql(
            "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE database = current_database()",
        );
        relay.wait_for_log("retention will repeat its round", LIMIT).unwrap();
        assert!(warns(&relay));
    });
    eventually("the repeated round", || rounds() > earlier_rounds + 1);
    assert!(warns(&relay));
}
