//! A large transaction must eventually commit, even if some of its rows time out or are rejected.

use super::*;

/// The sink's `transaction.timeout.ms`. Sending thousands of rows one at a time would exceed it.
const TIMEOUT: &str = "10000";

/// Configures full batches that the topic accepts unless they contain an oversized row from [`insert`].
fn use_large_batches(rig: &mut Rig) {
    rig.configure(|config| {
        config.set("sink.kafka", "transaction.timeout.ms", TIMEOUT).set("sink.kafka", "batch.num.messages", "2000").set(
            "sink.kafka",
            "compression.type",
            r#""none""#,
        )
    });
    rig.limit_records(TOPIC_LIMIT);
}

const TOPIC_LIMIT: u32 = 700_000;

/// Inserts `rows` rows with distinct keys, followed by `too_large` oversized rows, in one transaction.
fn insert(rig: &Rig, rows: u32, too_large: u32) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', 'key-' || n, 'Changed', jsonb_build_object('seq', 0, 'filling', \
         CASE WHEN n > {rows} THEN repeat('x', 800000) ELSE '' END), 0 FROM generate_series(1, {rows} + {too_large}) AS n"
    ));
}

#[test]
#[ignore = "slow: very large transactions"]
fn large_transaction_commits_after_timing_out_in_a_broker_outage() {
    let kafka = breakable_kafka();
    let endpoint = kafka.endpoint().clone();
    let mut rig = rig(&endpoint, "largeoutage");
    rig.configure(|config| config.set("sink.kafka", "transaction.timeout.ms", TIMEOUT));
    let relay = rig.start_streaming();
    insert(&rig, 1, 0);
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    kafka.sigstop().unwrap();
    insert(&rig, 25_000, 0);
    // The warning comes before the timeout.
    let warning = relay.wait_for_log("[transaction_old]", LIMIT).unwrap();
    assert!(warning.contains("WARN") && warning.contains(&format!("timeout_ms={TIMEOUT}")), "{warning}");
    let timed_out = "Local: Message timed out";
    relay.wait_for_log(timed_out, LIMIT).unwrap();
    let log = relay.log();
    assert!(log.find(&warning).unwrap() < log.find(timed_out).unwrap(), "{log}");
    kafka.sigcont().unwrap();
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, &endpoint);
}

#[test]
#[ignore = "slow: very large transactions"]
fn oversized_last_row_is_dead_lettered_and_the_rest_commits() {
    let mut rig = small_topics_rig("largebad");
    use_large_batches(&mut rig);
    let relay = rig.start_streaming();
    insert(&rig, 25_000, 1);
    assert_replayed_once(&rig, relay);
}

#[test]
#[ignore = "slow: very large transactions"]
fn many_oversized_rows_are_dead_lettered_without_growing_backoff() {
    let mut rig = small_topics_rig("manybad");
    use_large_batches(&mut rig);
    // Each oversized row aborts its Kafka transaction. If the backoff doubled ten times, the test would time out.
    rig.configure(|config| config.set("retry", "max_ms", "60000"));
    let relay = rig.start_streaming();
    insert(&rig, 10, 10);
    eventually("the dead letters", || count_entries(&rig, "waiting") == 10);
    relay.stop(LIMIT).unwrap().assert_success();
}
