//! Rows that cannot be converted to a valid record, and rows whose topic is unavailable.

use walpost_testkit::relay::Says;
use walpost_testkit::servers::shared_kafka;

use super::{stop, wait_for_open};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{value, wait_for_value, wait_until_ready, wait_until_unready};
use crate::support::wording;

/// Returns a rig with four outboxes. `routed` gets invalid topics, `keyed` unconvertible keys, `placed` missing
/// partitions, and `plain` valid rows.
fn four_outboxes(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    let route = rig.topic("${routedByValue}");
    shared_kafka().create_topic(&rig.topic("order"), 3).unwrap();
    let route = [("route.topic.replacement", route.as_str())];
    for (table, options) in [
        ("routed", &[][..]),
        ("keyed", &[("table.field.event.key", "amount")]),
        ("placed", &[("table.fields.additional.placement", "part:partition")]),
        ("plain", &[]),
    ] {
        rig.sql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text, \
             amount numeric(10, 2) NOT NULL DEFAULT 1, part int NOT NULL DEFAULT 0)"
        ));
        rig.configure(|config| config.outbox(&format!("public.{table}"), &[&route, options].concat()));
        if table == "keyed" {
            // The converter cannot represent NaN, and without a default it has no substitute.
            rig.sql("ALTER TABLE keyed ALTER amount DROP DEFAULT");
            let converter = [("key.converter", "JsonConverter"), ("key.converter.schemas.enable", "false")];
            rig.configure(|config| config.connect(&converter));
        }
    }
    rig.init();
    rig
}

fn delivered(rig: &Rig) -> Vec<i32> {
    let mut consumer = rig.consumer();
    let records = consumer.read_to_end(LIMIT).unwrap().iter();
    let mut ids: Vec<i32> = records.filter_map(|record| record.id()?.parse().ok()).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn invalid_row_is_dead_lettered_with_its_reason_and_parks_only_its_key() {
    let rig = four_outboxes("invalid");
    let relay = rig.start_streaming();
    // Each outbox gets a bad row, a later row with the same key and route, and an unrelated row. The first bad row
    // arrives before the client has the topic's metadata.
    rig.sql(
        "INSERT INTO placed VALUES (21, 'order', 'k', 'p', 1, 99), (22, 'order', 'k', 'p', 1, 0), (23, 'order', 'l', 'p', 1, 1);
         INSERT INTO routed VALUES (1, 'no topic', 'k', 'p'), (2, 'no topic', 'k', 'p'), (4, NULL, 'l', 'p');
         INSERT INTO keyed VALUES (11, 'order', 'k', 'p', 'NaN'), (12, 'order', 'k', 'p', 'NaN'), (13, 'order', 'k', 'p', 2);
         INSERT INTO plain VALUES (31, 'order', 'k', 'p'), (32, 'order', 'NaN', 'p')",
    );
    eventually("the valid rows", || delivered(&rig) == [13, 23, 31, 32]);
    wait_for_open(&rig, 7);
    let found = rig.sql(
        "SELECT event_id, outbox_table, cause, coalesce(route, '-'), key, coalesce(topic, '-'), coalesce(reason, '-') \
         FROM walpost.dead_letter ORDER BY event_id::int",
    );
    let expected = [
        ["1", "routed", "row", "no topic", "k", "-", "[topic_name_invalid]"],
        ["2", "routed", "parked", "no topic", "k", "-", "-"],
        ["4", "routed", "row", "-", "l", "-", "aggregatetype"],
        ["11", "keyed", "row", "order", "NaN", "-", "[value_unreadable]"],
        ["12", "keyed", "parked", "order", "NaN", "-", "-"],
        ["21", "placed", "row", "order", "k", &rig.topic("order"), "[record_partition_missing] … 99"],
        ["22", "placed", "parked", "order", "k", &rig.topic("order"), "-"],
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    for (found, expected) in found.iter().zip(expected) {
        assert_eq!(found[..6], expected[..6], "{found:?}");
        assert!(found[6].says(expected[6]), "{found:?}");
    }
    wait_until_ready(&relay);
    wait_for_value(&relay, "walpost_parked_keys", &[], 4.0);
    // The replay of an invalid row fails. Dropping it releases the rows parked behind it.
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    eventually("the replays of the invalid rows to fail", || {
        rig.value("SELECT count(*) FROM walpost.dead_letter WHERE state = 'waiting' AND attempts = 2") == "4"
    });
    rig.call(&["dlq", "drop", "--outbox", "public.placed", "--cause", "row", "--yes"]).assert_success();
    eventually("the parked row", || delivered(&rig) == [13, 22, 23, 31, 32]);
    // The other parked entries are still marked.
    rig.call(&["dlq", "drop", "--state", "waiting,replay", "--yes"]).assert_said(0, &[&wording::marked(5)]);
    wait_for_open(&rig, 0);
    eventually("no key to be parked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    stop(relay);
}

#[test]
fn rejected_timestamp_dead_letters_the_row_but_null_does_not() {
    let mut rig = Rig::empty("dated");
    let route = rig.topic("${routedByValue}");
    rig.sql(
        "CREATE TABLE dated (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text, at timestamptz)",
    );
    rig.configure(|config| {
        let options = [
            ("route.topic.replacement", &*route),
            ("table.field.event.timestamp", "at"),
            ("table.field.event.key", "id"),
        ];
        config.outbox("public.dated", &options).set("sink", "keep_timestamps", "true")
    });
    let topic = rig.topic("order");
    shared_kafka().create_topic_with(&topic, 1, &[("message.timestamp.before.max.ms", "3600000")]).unwrap();
    rig.init();
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO dated VALUES (1, 'order', 'k', 'p', now()), (2, 'order', 'k', 'p', '2001-01-01'), (3, 'order', 'k', 'p', NULL), \
         (4, 'order', 'k', 'p', now())",
    );
    eventually("the valid rows", || delivered(&rig) == [1, 3, 4]);
    wait_for_open(&rig, 1);
    let found = rig.sql("SELECT event_id, cause, reason FROM walpost.dead_letter");
    assert_eq!((&*found[0][0], &*found[0][1]), ("2", "row"), "{found:?}");
    for words in ["2001-01-01T", "[record_timestamp_refused]", "message.timestamp.before.max.ms"] {
        assert!(found[0][2].says(words), "{words} in {found:?}");
    }
    wait_until_ready(&relay);
    let any = [("message.timestamp.before.max.ms", "9223372036854775807")];
    shared_kafka().configure_topic(&topic, &any).unwrap();
    eventually("the dead letter to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        delivered(&rig) == [1, 2, 3, 4]
    });
    stop(relay);
}

#[test]
fn bad_row_with_a_null_key_parks_nothing() {
    let rig = four_outboxes("keyless");
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO placed VALUES (1, 'order', NULL, 'p', 1, 99), (2, 'order', NULL, 'p', 1, 0), (3, 'order', NULL, 'p', 1, 99), \
         (4, 'order', NULL, 'p', 1, 1)",
    );
    eventually("the valid rows", || delivered(&rig) == [2, 4]);
    wait_for_open(&rig, 2);
    let found = rig.sql("SELECT event_id, cause, queue IS NULL FROM walpost.dead_letter ORDER BY id");
    assert_eq!(found, [["1", "row", "t"], ["3", "row", "t"]]);
    wait_for_value(&relay, "walpost_parked_keys", &[], 0.0);
    wait_until_ready(&relay);
    stop(relay);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn missing_topic_holds_delivery_unless_configured_to_dead_letter() {
    for is_hold in [true, false] {
        let mut rig = four_outboxes("closed");
        rig.hold_at_closed_topics();
        rig.configure(|config| config.set("stop", "timeout_ms", "1000"));
        if !is_hold {
            rig.configure(|config| config.set("dead_letter", "on_closed_route", r#""dead_letter""#));
        }
        let missing = rig.topic("missing");
        let relay = rig.start_streaming();
        rig.sql("INSERT INTO plain VALUES (1, 'missing', 'k', 'p'), (2, 'missing', 'k', 'p'), (3, 'order', 'k', 'p')");
        if is_hold {
            wait_until_unready(&relay, "holding", &missing);
            // Row 3 may have been delivered, if it was already in flight.
            assert!(delivered(&rig).iter().all(|id| *id == 3));
            assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter"), "0");
            // The relay exits in time and reports the unsent rows.
            let words = ["[stop_incomplete]"];
            relay.stop(LIMIT).unwrap().assert_said(9, &words);
            continue;
        }
        eventually("the row of the other topic", || delivered(&rig) == [3]);
        wait_for_open(&rig, 2);
        let found = rig.sql("SELECT event_id, cause, topic, coalesce(reason, '') FROM walpost.dead_letter ORDER BY id");
        assert_eq!((&*found[0][1], &*found[0][2], &*found[1][1]), ("route", &*missing, "parked"), "{found:?}");
        assert!(found[0][3].contains("kafka-topics.sh") && found[0][3].contains(&missing), "{found:?}");
        wait_until_ready(&relay);
        shared_kafka().create_topic(&missing, 1).unwrap();
        eventually("the dead letters to be sent", || {
            rig.call(&["dlq", "replay", "--topic", &missing, "--yes"]).assert_success();
            delivered(&rig) == [1, 2, 3]
        });
        wait_for_open(&rig, 0);
        stop(relay);
    }
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn replay_uses_the_corrected_router() {
    let mut rig = four_outboxes("corrected");
    rig.configure(|config| config.set("dead_letter", "on_closed_route", r#""dead_letter""#));
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO plain VALUES (1, 'missing', 'k', 'p'), (2, 'missing', 'k', 'p'), (3, 'order', 'k', 'p')");
    eventually("the row of the other topic", || delivered(&rig) == [3]);
    wait_for_open(&rig, 2);
    stop(relay);
    let topic = rig.topic("order");
    rig.configure(|config| config.outbox("public.plain", &[("route.topic.replacement", &topic)]));
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(0, &[&wording::marked(2)]);
    eventually("the dead letters to be sent", || delivered(&rig) == [1, 2, 3]);
    wait_for_open(&rig, 0);
    stop(relay);
}
