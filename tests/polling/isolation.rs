//! Trouble with one row, topic or instance delays nothing else.

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::shared_kafka;

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, PARTITIONS, eventually, while_locked};

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn locked_row_is_published_once_and_a_locked_bad_row_holds_only_its_key() {
    let rig = Polling::ready("poll_lock");
    rig.write(1, 12, 3);
    rig.sql("UPDATE outbox SET headers = '1' WHERE id = 2");
    let mut relay = None;
    while_locked(&rig.database, "SELECT FROM outbox WHERE id IN (1, 2) FOR UPDATE", || {
        let relay = relay.insert(rig.start_polling());
        rig.wait_for_count("status = 'sent'", 7);
        rig.write(13, 24, 3);
        rig.wait_for_count("status = 'sent'", 15);
        assert!(relay.log().says("[poll_row_locked]"));
        let locker = rig.value("SELECT pid FROM pg_stat_activity, outbox WHERE id = 1 AND backend_xid = outbox.xmax");
        let hint = format!("pg_terminate_backend({locker})");
        rig.status_of(relay, &[]).assert_said(10, &["[poll_rows_stuck] … row 1", &hint]);
    });
    rig.wait_for_count("status = 'sent'", 16);
    rig.wait_for_count("status = 'dead' OR next_attempt_at = 'infinity'", 8);
    assert_eq!(rig.assert_in_order((1..=24).filter(|number| number % 3 != 2)), 0);
    rig.status_of(&relay.unwrap(), &[]).assert_said(10, &["[poll_keys_blocked] … 7 events are parked"]);
}

#[test]
fn trigger_finds_unqualified_names_and_its_error_for_one_row_stops_no_other() {
    let mut rig = Polling::ready("poll_trigger");
    rig.set("poll", "order_at_commit", "false");
    rig.sql(
        "CREATE TABLE audit (id bigint CONSTRAINT not_seven CHECK (id <> 7));
         CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (NEW.id); RETURN NEW; END';
         CREATE TRIGGER audit AFTER UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION audit()",
    );
    rig.write(1, 50, 3);
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 49);
    eventually("the failure to show", || relay.get("/readyz", LIMIT).unwrap().body.contains("not_seven"));
    rig.sql("ALTER TABLE audit DROP CONSTRAINT not_seven");
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=50), 0);
}

#[test]
fn instance_that_cannot_write_gives_up_its_leases_and_row_security_is_an_error() {
    let mut rig = Polling::ready("poll_denied");
    let role = rig.database.name().to_owned();
    rig.sql(&format!("CREATE ROLE {role} LOGIN"));
    rig.call(&["init", "--grant-to", &role]).assert_success();
    let owner_url = toml_string(&rig.database.url());
    let url = toml_string(&rig.database.endpoint().url_for(&role, None, &role));
    rig.set("source", "url", &url);
    rig.set("poll", "lease_ms", "2000");
    let denied = rig.start_polling();
    rig.sql("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY");
    eventually("the failure to show", || denied.get("/readyz", LIMIT).unwrap().body.contains("row-level security"));
    rig.sql(&format!("ALTER TABLE outbox DISABLE ROW LEVEL SECURITY; REVOKE UPDATE ON outbox FROM {role}"));
    rig.write(1, 100, 40);
    rig.set("source", "url", &owner_url);
    let _healthy = rig.start_polling();
    rig.wait_until_all_sent();
    rig.assert_in_order(1..=100);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn missing_topic_holds_its_rows_until_it_exists_without_delaying_others() {
    let mut rig = Polling::ready("poll_hold");
    // A row that was sent to the missing topic would hold its batch for this long.
    rig.set("sink.kafka", "topic.metadata.propagation.max.ms", "600000");
    rig.write(1, 40, 4);
    rig.sql("UPDATE outbox SET aggregate_type = 'invoice', attempt_count = 50 WHERE id <= 20");
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 20);
    eventually("several attempts", || rig.value("SELECT max(attempt_count) > 53 FROM outbox") == "t");
    rig.wait_for_count("status = 'dead'", 0);
    rig.status_of(&relay, &[]).assert_said(10, &["[poll_rows_retrying]"]);
    shared_kafka().create_topic(&rig.topic("invoice"), PARTITIONS).unwrap();
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=40), 0);
}

#[test]
fn flood_limit_counts_new_failures_of_each_topic_and_the_rest_waits() {
    let mut rig = Polling::ready("poll_flood");
    rig.set("dead_letter", "flood_limit", "3");
    rig.write(1, 40, 40);
    rig.sql(
        "UPDATE outbox SET status = 'dead' WHERE id <= 10;
         UPDATE outbox SET aggregate_type = 'not valid' WHERE id BETWEEN 11 AND 30;
         UPDATE outbox SET headers = '1' WHERE id = 31",
    );
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 9);
    rig.wait_for_count("status = 'pending' AND last_error LIKE '%flood_limit'", 17);
    rig.wait_for_count("status = 'dead'", 10 + 3 + 1);
    rig.status_of(&relay, &[]).assert_said(10, &["[poll_rows_retrying]"]);
    rig.sql("UPDATE outbox SET aggregate_type = 'order' WHERE status = 'pending'");
    rig.wait_for_count("status = 'sent'", 26);
}

#[test]
fn frozen_instance_holds_no_lock_on_the_rows_that_it_claims() {
    let mut rig = Polling::ready("poll_frozen");
    rig.set("poll", "ordering", r#""none""#);
    rig.sql(
        "CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
         CREATE TRIGGER gate BEFORE UPDATE OF claim_token ON outbox FOR EACH ROW EXECUTE FUNCTION gate();
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
         SELECT 'order', n, 'E', to_jsonb(repeat('x', 900000)) FROM generate_series(1, 40) AS n",
    );
    let relay = while_locked(&rig.database, "SELECT pg_advisory_xact_lock(1)", || {
        let relay = rig.start_polling();
        let waiting = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
        eventually("the claim to start", || {
            relay.sigstop().unwrap();
            // The claim gives up its wait every second.
            let is_waiting = rig.value(waiting) == "1";
            if !is_waiting {
                relay.sigcont().unwrap();
            }
            is_waiting
        });
        relay
    });
    let is_free = "SELECT count(*) FROM (SELECT FROM outbox FOR UPDATE SKIP LOCKED) AS free";
    eventually("all rows to be free", || rig.value(is_free) == "40");
    relay.sigcont().unwrap();
}

#[test]
fn published_table_without_a_replica_identity_is_refused() {
    let rig = Polling::ready("poll_identity");
    rig.sql("ALTER TABLE outbox REPLICA IDENTITY NOTHING; CREATE PUBLICATION everything FOR ALL TABLES");
    rig.call(&["check"]).assert_said(5, &["[poll_replica_identity] … everything … REPLICA IDENTITY FULL"]);
    rig.sql("ALTER PUBLICATION everything SET (publish = 'insert')");
    rig.call(&["check"]).assert_success();
}

#[test]
#[ignore = "slow: waits for a backlog to age"]
fn status_distinguishes_a_stuck_row_from_a_rate_limit() {
    let mut rig = Polling::ready("poll_limited");
    rig.set("limits", "events_per_second", "16");
    rig.write(1, 20_000, 100);
    let relay = while_locked(&rig.database, "SELECT FROM outbox WHERE id = 1 FOR UPDATE", || {
        let relay = rig.start_polling();
        relay.wait_for_log("[poll_row_locked]", LIMIT).unwrap();
        rig.status_of(&relay, &[]).assert_said(10, &["[poll_rows_stuck] … row 1 "]);
        relay
    });
    eventually("a healthy status", || rig.status_of(&relay, &[]).code() == Some(0));
}

#[test]
fn status_fails_if_every_row_dies_although_sent_rows_are_deleted() {
    let mut rig = Polling::ready("poll_all_dead");
    rig.set("poll", "after_publish", r#""delete""#);
    rig.write(1, 3, 3);
    rig.sql("UPDATE outbox SET headers = '1'");
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'dead'", 3);
    rig.status_of(&relay, &[]).assert_said(10, &["[poll_newest_rows_dead]"]);
}

#[test]
fn rows_that_exceed_the_limit_on_bytes_go_out_with_all_others() {
    for (label, ordering) in [("poll_large_keys", "'key'"), ("poll_large_claims", "'none'")] {
        let mut rig = Polling::ready(label);
        rig.set("poll", "ordering", ordering);
        // No claim expires during the test.
        rig.set("poll", "lease_ms", "600000");
        rig.set("limits", "in_flight_bytes", "65536");
        rig.write(1, 300, 40);
        rig.sql("UPDATE outbox SET headers = jsonb_build_object('padding', repeat('x', 100000)) WHERE id % 7 = 0");
        let _relay = rig.start_polling();
        rig.wait_until_all_sent();
        let mut numbers = rig.numbers();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(1..=300), "{ordering}");
    }
}
