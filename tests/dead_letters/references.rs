//! Dead letters that store only a reference to their row. The payload is never copied to the DLQ, and a replay does not
//! send a row that is missing or has changed.

use serde_json::Value;
use walpost_testkit::checker::Repeats;
use walpost_testkit::consumer::Consumer;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::shared_kafka;

use super::topic::small_topics_rig;
use crate::support::dlq::{insert_large, open, wait_for_open};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_until_ready;
use crate::support::wording;

/// The text that pads large payloads.
const PADDING: &str = "0123456789";

/// Where the dead letters are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Store {
    Table,
    Topic,
    TransactionalTopic,
}

fn rig_with_references(label: &str, store: Store) -> Rig {
    let mut rig = small_topics_rig(shared_kafka(), label);
    let checkpoints = format!("\"checkpoint-{}\"", rig.database.name());
    rig.configure(|config| {
        let config = config.set("dead_letter", "keep", r#""reference""#);
        match store {
            Store::Table => config.set("dead_letter", "store", r#""postgres""#),
            Store::Topic => config,
            Store::TransactionalTopic => {
                config.set("checkpoint", "store", r#""kafka""#).set("checkpoint", "topic", &checkpoints)
            }
        }
    });
    rig.init();
    rig.call(&["check"]).assert_said(0, &[wording::CHECK_PASSED]);
    rig
}

/// Returns the sequence numbers of a key's delivered events.
fn delivered(rig: &Rig, key: &str) -> Vec<i64> {
    let mut consumer = rig.consumer();
    let records = consumer.read_to_end(LIMIT).unwrap().iter().filter(|record| record.key_text() == key);
    records
        .map(|record| serde_json::from_str::<Value>(&record.value_text()).unwrap()["seq"].as_i64().unwrap())
        .collect()
}

/// Returns the id of the dead letter for the event with this sequence number.
fn entry_id(rig: &Rig, seq: i64) -> String {
    let id = rig.value(&format!("SELECT id FROM outbox WHERE seq = {seq}"));
    let entries = open(rig, &["--state", "waiting,replay,drop"]);
    entries.iter().find(|entry| entry["event_id"] == id.as_str()).unwrap()["id"].to_string()
}

/// Whether the dead letter is waiting with a reason that matches the pattern.
fn is_waiting_with(rig: &Rig, entry: &str, reason: &str) -> bool {
    let entries = open(rig, &["--id", entry, "--state", "waiting"]);
    entries.iter().any(|entry| entry["reason"].as_str().is_some_and(|stored| stored.says(reason)))
}

fn assert_references_work(label: &str, store: Store) {
    let rig = rig_with_references(label, store);
    let relay = rig.start_streaming();
    rig.insert("a", 0, 1);
    insert_large(&rig, "a", 1, 9_000);
    insert_large(&rig, "a", 2, 9_000);
    rig.insert("a", 3, 1);
    insert_large(&rig, "c", 10, 9_000);
    rig.insert("b", 20, 5);
    wait_for_open(&rig, 4);
    match store {
        Store::Table => {
            let without_payload =
                "SELECT count(*) FROM walpost.dead_letter WHERE octet_length(insert_message) < 200 AND payload IS NULL";
            assert_eq!(rig.value(without_payload), "4");
        }
        Store::Topic | Store::TransactionalTopic => {
            let topic = format!("letters-{}", rig.database.name());
            let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&topic]).unwrap();
            let records = consumer.read_to_end(LIMIT).unwrap();
            assert!(records.len() >= 4 && records.iter().all(|record| !record.value_text().contains(PADDING)));
        }
    }

    let [first, second, changed] = [1, 2, 10].map(|seq| entry_id(&rig, seq));
    let shown = rig.call(&["dlq", "show", &first]);
    shown.assert_said(0, &["header:     id", "payload:    not kept", "kept:       a reference", "--fetch"]);
    assert!(!shown.output.contains(PADDING), "{}", shown.output);
    let json: Value = serde_json::from_str(&rig.call(&["dlq", "show", &first, "--json"]).output).unwrap();
    assert_eq!((&json["keeps"], json["row"].as_array().unwrap().len()), (&"reference".into(), 1), "{json}");
    rig.call(&["dlq", "show", &first, "--payload"]).assert_said(2, &["[dlq_entry_is_reference]", "--payload --fetch"]);
    let payload = rig.call(&["dlq", "show", &first, "--payload", "--fetch"]).output;
    assert_eq!(payload, rig.value("SELECT payload FROM outbox WHERE seq = 1"));
    let fetched = rig.call(&["dlq", "show", &first, "--fetch"]);
    fetched.assert_said(0, &["aggregateid: a"]);
    assert!(fetched.output.contains(PADDING), "{}", fetched.output);

    // Change the primary key of one row and the payload of another. Updates are not published.
    let id = rig.value("SELECT id FROM outbox WHERE seq = 2");
    rig.sql("UPDATE outbox SET id = gen_random_uuid() WHERE seq = 2");
    rig.sql("UPDATE outbox SET payload = jsonb_build_object('seq', 10, 'changed', true) WHERE seq = 10");
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(0, &[&wording::marked(4)]);
    eventually("the replay of the missing row to fail", || {
        is_waiting_with(&rig, &second, "[dlq_source_row_missing] … public.outbox")
    });
    eventually("the replay of the changed row to fail", || is_waiting_with(&rig, &changed, "[dlq_source_row_changed]"));
    rig.call(&["dlq", "show", &second, "--fetch"])
        .assert_said(2, &["[dlq_entry_unsendable]", "[dlq_source_row_missing] … public.outbox"]);
    rig.call(&["dlq", "show", &changed, "--fetch"]).assert_said(0, &["--changed", "changed\": true"]);
    wait_until_ready(&relay);
    assert!(relay.log().says("[dlq_replay_failed]"), "{}", relay.log());
    wait_for_open(&rig, 3);
    assert_eq!((delivered(&rig, "a"), delivered(&rig, "c")), (vec![0, 1], vec![]));

    // A restarted relay handles the entries in the same way.
    stop(relay);
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--id", &changed, "--changed", "--yes"]).assert_said(0, &[&wording::marked(1)]);
    eventually("the changed row", || delivered(&rig, "c") == [10]);
    rig.sql(&format!("UPDATE outbox SET id = '{id}' WHERE seq = 2"));
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_success();
    eventually("all events of the key", || delivered(&rig, "a") == [0, 1, 2, 3]);
    wait_for_open(&rig, 0);
    rig.assert_delivered(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn table_store_keeps_references() {
    assert_references_work("reftable", Store::Table);
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn topic_store_keeps_references() {
    assert_references_work("reftopic", Store::Topic);
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn transactional_topic_store_keeps_references() {
    assert_references_work("refgroup", Store::TransactionalTopic);
}

#[test]
fn references_require_a_replica_identity_key() {
    let mut rig = rig_with_references("refusedkey", Store::Table);
    rig.sql("ALTER TABLE outbox REPLICA IDENTITY FULL");
    let words = ["[outbox_key_missing]", "REPLICA IDENTITY DEFAULT", "keep = \"row\""];
    rig.call(&["check"]).assert_said(5, &words);
    rig.start().wait(LIMIT).unwrap().assert_said(4, &words);
    rig.configure(|config| config.unset("dead_letter", "keep"));
    stop(rig.start_streaming());
}

#[test]
fn fetched_values_of_every_type_match_the_wal() {
    let mut rig = Rig::empty("refkinds");
    rig.sql(
        "CREATE TYPE mood AS ENUM ('sad', 'it''s \\ fine'); CREATE DOMAIN short AS char(5);
         CREATE TABLE kinds (id int, part mood, aggregatetype text, aggregateid text, payload bytea, b boolean, c char(10), s short, f float8, r real,
             i interval, t timestamptz, d date, n numeric, a text[], m money, j json, x text, PRIMARY KEY (part, id))",
    );
    rig.configure(|config| {
        config
            .outbox(
                "public.kinds",
                &[("route.topic.regex", "(order)"), ("route.topic.replacement", "no such topic $1")],
            )
            .set("dead_letter", "keep", r#""reference""#)
    });
    rig.init();
    let relay = rig.start_streaming();
    rig.sql(
        r#"INSERT INTO kinds VALUES (1, 'it''s \ fine', 'order', 'k', '\xff00', true, 'ab', 'c', 0.1::float8 + 0.2, 1e-30, '1 mon -2 days 3:04:05.6',
              '2024-02-29 12:00:00.123456+02', '0044-03-15 BC', 1.50, ARRAY['a,b', NULL, E'tab\t\\'], 12.5, '{ "x" : 1 }', E'line\nbreak\r\t\\N'),
          (2, 'sad', NULL, 'k2', NULL, NULL, NULL, NULL, 'NaN', '-Infinity', NULL, 'infinity', NULL, 'NaN', '{}', NULL, NULL, '')"#,
    );
    eventually("both rows to be dead-lettered", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "2");
    assert_eq!(rig.value("SELECT bool_and(row_sha256 IS NOT NULL) FROM walpost.dead_letter"), "t");
    for id in ["1", "2"] {
        let shown = rig.call(&["dlq", "show", id, "--fetch"]);
        shown.assert_success();
        // Neither row is reported as changed.
        assert!(!shown.output.contains("--changed") && shown.output.contains("  x: "), "{}", shown.output);
    }
    stop(relay);
}
