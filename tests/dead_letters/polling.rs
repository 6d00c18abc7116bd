//! Rows, topics and servers that fail.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::{Polling, metric};
use crate::support::rig::{LIMIT, PARTITIONS, breakable_kafka, eventually, while_locked};

const PARKED: &str = "next_attempt_at = 'infinity'";

#[test]
fn dead_row_blocks_only_its_key_until_it_is_replayed_or_dropped() {
    let rig = Polling::ready("poll_dead");
    shared_kafka().configure_topic(&rig.topic("order"), &[("max.message.bytes", "50000")]).unwrap();
    rig.write(1, 300, 3);
    // The router rejects row 4 of key k1, and the broker rejects row 8 of key k2 together with its batch.
    rig.sql(
        "UPDATE outbox SET headers = '\"secret\"' WHERE id = 4; UPDATE outbox SET payload = jsonb_build_array(8, \
         (SELECT string_agg(md5(n::text), 'secret') FROM generate_series(1, 9000) AS n)) WHERE id = 8",
    );
    let relay = rig.start_polling();
    rig.wait_for_count(PARKED, 98 + 97);
    rig.wait_for_count("status = 'sent'", 103);
    let dead = rig.sql("SELECT id, attempt_count, last_error FROM outbox WHERE status = 'dead' ORDER BY id");
    assert!(dead[0][..2] == ["4", "1"] && dead[0][2].says("[headers_invalid]"), "{dead:?}");
    assert!(dead[1][..2] == ["8", "1"] && dead[1][2].says("[record_too_large]"), "{dead:?}");
    assert!(!format!("{dead:?}{}", relay.log()).contains("secret"));
    eventually("the metric", || metric(&relay, "walpost_dead_letters_open", &[]) == Some(197.0));
    rig.call(&["dlq", "list"]).assert_said(0, &["[headers_invalid]", "first 100 of 197"]);
    assert_eq!(rig.call(&["dlq", "list", "--state", "failed", "--json"]).output.lines().count(), 2);
    rig.call(&["dlq", "drop", "--state", "failed"]).assert_said(0, &["would delete 2 rows"]);
    rig.call(&["dlq", "drop", "--state", "failed", "7", "--yes"]).assert_said(0, &["[dlq_no_match]"]);
    let listed = rig.call(&["dlq", "list", "--cause", "row", "--key", "k2", "--json"]).output;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!((&listed["id"], &listed["state"], &listed["route"]), (&8.into(), &"waiting".into(), &"order".into()));
    assert_eq!(rig.call(&["dlq", "show", "4", "--payload"]).output, "4");
    rig.call(&["dlq", "drop", "8", "1", "--yes"]).assert_said(2, &["[dlq_entry_not_found]"]);
    rig.call(&["dlq", "drop", "8"]).assert_said(0, &["dry run"]);
    rig.wait_for_count("true", 300);
    // A replay of the uncorrected row must keep the key blocked.
    rig.call(&["dlq", "replay", "--key", "k1", "--yes"]).assert_success();
    rig.wait_for_count(&format!("status = 'dead' OR {PARKED}"), 197);
    rig.sql("UPDATE outbox SET headers = NULL");
    rig.call(&["dlq", "replay", "--reason", "headers_invalid", "--yes"]).assert_success();
    rig.call(&["dlq", "drop", "8", "--yes"]).assert_success();
    rig.wait_until_all_sent();
    rig.assert_in_order((1..=300).filter(|number| *number != 8));
}

#[test]
fn locked_parked_row_keeps_its_successors_parked_without_rewriting_them() {
    let rig = Polling::ready("poll_locked");
    rig.write(1, 6, 2);
    rig.sql(&format!("UPDATE outbox SET {PARKED}"));
    let versions = "SELECT string_agg(xmin::text, ' ') FROM outbox WHERE id IN (3, 5)";
    let (before, mut relay) = (rig.value(versions), None);
    while_locked(&rig.database, "SELECT FROM outbox WHERE id = 1 FOR UPDATE", || {
        relay = Some(rig.start_polling());
        rig.wait_for_count("status = 'sent'", 3);
        assert_eq!(rig.value(versions), before);
    });
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=6), 0);
}

#[test]
fn other_policies_let_later_rows_overtake_or_stop_the_relay() {
    let mut rig = Polling::ready("poll_policies");
    rig.write(1, 5, 1);
    rig.sql("UPDATE outbox SET headers = '[1]' WHERE id = 3");
    rig.stop_at_bad_rows();
    rig.start().wait(LIMIT).unwrap().assert_said(7, &["[headers_invalid]", "row 3"]);
    assert_eq!(rig.value("SELECT string_agg(id::text, ',' ORDER BY id) FROM outbox WHERE status = 'pending'"), "3,4,5");
    rig.set("dead_letter", "on_bad_row", r#""dead_letter""#);
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 4);
    assert_eq!(rig.assert_in_order([1, 2, 4, 5]), 0);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn missing_topic_is_retried_until_its_rows_are_dead_and_blocks_no_other_topic() {
    let mut rig = Polling::ready("poll_topic");
    rig.set("poll", "max_attempts", "2");
    rig.set("sink.kafka", "topic.metadata.propagation.max.ms", "500");
    rig.write(1, 40, 4);
    rig.sql("UPDATE outbox SET aggregate_type = 'invoice' WHERE id <= 20");
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 20);
    rig.wait_for_count("status = 'dead' AND attempt_count >= 2 AND last_error LIKE '[topic_missing]%'", 4);
    rig.wait_for_count(&format!("{PARKED} AND attempt_count = 0"), 16);
    assert!(relay.log().says("[row_retrying]"));
    shared_kafka().create_topic(&rig.topic("invoice"), PARTITIONS).unwrap();
    eventually("the replayed rows", || {
        rig.call(&["dlq", "replay", "--cause", "route", "--state", "waiting", "--yes"]).assert_success();
        rig.value("SELECT count(*) FROM outbox WHERE status <> 'sent'") == "0"
    });
    rig.assert_in_order(1..=40);
}

#[test]
fn broker_outage_counts_against_no_row() {
    let kafka = breakable_kafka();
    let mut rig = Polling::empty_on(shared_postgres(), kafka.endpoint(), "poll_outage", &[]);
    rig.set("poll", "max_attempts", "1");
    rig.set("poll", "lease_ms", "2000");
    rig.set("http", "stalled_after_ms", "1000");
    rig.call(&["init", "--with-outbox"]).assert_success();
    let relay = rig.start_polling();
    rig.write(1, 100, 5);
    rig.wait_until_all_sent();
    kafka.sigstop().unwrap();
    rig.write(101, 3000, 5);
    eventually("the outage to show", || relay.get("/readyz", LIMIT).unwrap().body.says("[sink_unreachable]"));
    // An instance that cannot publish leaves the buckets to others.
    eventually("the leases to expire", || rig.value("SELECT max(expires_at) < now() FROM walpost.lease") == "t");
    kafka.sigcont().unwrap();
    rig.wait_until_all_sent();
    rig.wait_for_count("attempt_count > 0 OR last_error IS NOT NULL", 0);
    rig.assert_in_order(1..=3000);
}

#[test]
fn failing_mark_is_reported_and_retried_without_publishing_again() {
    let rig = Polling::ready("poll_mark");
    let relay = rig.start_polling();
    rig.sql("ALTER TABLE outbox ADD CONSTRAINT never CHECK (sent_at IS NULL)");
    rig.write(1, 10, 1);
    eventually("the failure to show", || relay.get("/readyz", LIMIT).unwrap().body.contains("never"));
    assert_eq!(relay.get("/livez", LIMIT).unwrap().status, 200);
    rig.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND \
         pid <> pg_backend_pid(); ALTER TABLE outbox DROP CONSTRAINT never",
    );
    rig.wait_until_all_sent();
    eventually("the relay to be ready", || relay.get("/readyz", LIMIT).unwrap().status == 200);
    assert!(relay.log().says("[poll_statement_failed]"));
    assert_eq!(rig.assert_in_order(1..=10), 0);
}

#[test]
fn trigger_that_skips_the_mark_causes_no_flood_of_duplicates() {
    for (label, returned, after_publish) in [("poll_old", "OLD", r#""mark""#), ("poll_skip", "NULL", r#""delete""#)] {
        let mut rig = Polling::ready(label);
        rig.set("poll", "after_publish", after_publish);
        rig.set("poll", "order_at_commit", "false");
        rig.sql(&format!(
            "CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN {returned}; END'; \
             CREATE TRIGGER skip BEFORE UPDATE OR DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION skip()"
        ));
        rig.write(1, 3, 1);
        let relay = rig.start_polling();
        eventually("the failure to show", || relay.get("/readyz", LIMIT).unwrap().body.says("[poll_mark_skipped]"));
        rig.sql("DROP TRIGGER skip ON outbox");
        rig.wait_until_all_sent();
        assert_eq!(rig.assert_in_order(1..=3), 0);
    }
}
