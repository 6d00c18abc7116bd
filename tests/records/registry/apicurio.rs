//! The real Apicurio Registry has the schemas, and Confluent's Python deserializers read the records.

use std::sync::LazyLock;

use serde_json::{Value, json};
use walpost_testkit::servers::{Apicurio, Schema, Tool};

use crate::support::dlq::wait_for_open;
use crate::support::events::stop;
use crate::support::registry::{BY_TYPE, Events, Mode, framed, numbered, read_with};

/// Tests share the registry, so each uses its own subjects.
static REGISTRY: LazyLock<Apicurio> = LazyLock::new(|| Apicurio::start().unwrap());

const PROTOBUF: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/timestamp.proto";
    message Line { string sku = 1; }
    message Shipped {
      enum Carrier { UNKNOWN = 0; POST = 1; }
      message Label { string text = 1; }
      int64 order_id = 1;
      repeated Line lines = 2;
      Carrier carrier = 3;
      google.protobuf.Timestamp at = 4;
      map<string, int32> counts = 5;
    }"#;

fn events_with(label: &str, keys: &str) -> Events {
    let mut events = Events::new(label, Mode::Wal);
    events.use_registry(&REGISTRY.url(), keys);
    events
}

#[track_caller]
fn register(subject: &str, schema: &Schema) -> u64 {
    REGISTRY.register(subject, schema).unwrap()
}

fn record(name: &str, fields: &Value) -> Value {
    json!({ "type": "record", "name": name, "fields": fields })
}

/// Returns [`numbered`] with a second field that has a default.
fn noted() -> Schema {
    let fields = json!([{ "name": "n", "type": "long" }, { "name": "note", "type": "string", "default": "none" }]);
    Schema::avro(&record("Event", &fields).to_string())
}

/// Asserts that the deserializers read exactly these values, each with its schema's ID.
#[track_caller]
fn assert_read(events: &Events, expected: &[(u64, Value)]) {
    let records = events.records(expected.len());
    let read = read_with(
        Tool::CONFLUENT_PYTHON,
        include_str!("../../fixtures/registry/reader.py"),
        &[&REGISTRY.url()],
        &records,
    );
    assert_eq!(read, expected.iter().map(|(id, value)| json!({ "id": id, "value": value })).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow: starts Apicurio Registry, and installs Confluent's Python client"]
fn avro_has_unions_defaults_logical_types_and_references() {
    let events = events_with("apicurio_avro", "");
    let decimal = json!({ "type": "bytes", "logicalType": "decimal", "precision": 24, "scale": 2 });
    let money = record("shop.Money", &json!([{ "name": "amount", "type": decimal }]));
    register("money", &Schema::avro(&money.to_string()));
    let [card, bank] =
        ["shop.Card", "shop.Bank"].map(|name| record(name, &json!([{ "name": name[5..], "type": "int" }])));
    let fields = json!([
        { "name": "total", "type": "shop.Money" },
        { "name": "at", "type": { "type": "long", "logicalType": "timestamp-micros" } },
        { "name": "due", "type": ["null", { "type": "int", "logicalType": "date" }] },
        { "name": "code", "type": ["null", "long", "string"], "default": null },
        { "name": "payment", "type": [card, bank] },
        { "name": "state", "type": { "type": "enum", "name": "State", "symbols": ["NEW", "PAID"] }, "default": "PAID" },
        { "name": "tags", "type": { "type": "map", "values": { "type": "array", "items": "double" } }, "default": {} },
    ]);
    let order = Schema::avro(&record("shop.Order", &fields).to_string()).referring_to("shop.Money", "money");
    let id = register(&format!("{}-value", events.topic), &order);
    events.insert_sql(
        "Placed",
        "jsonb_build_object('total', jsonb_build_object('amount', -1234567890123456789012.5), 'code', 'ü', \
         'at', timestamptz '2026-01-02 03:04:05.678901+02', 'due', date '2026-02-28', 'state', 'NEW', \
         'payment', '{\"Bank\": 7}'::jsonb, 'tags', '{\"a\": [1, 2.5]}'::jsonb)",
    );
    let named = json!({ "shop.Card": { "Card": -1 } });
    events.insert(
        "Placed",
        &json!({ "total": { "amount": "0.07" }, "at": 1_000_001, "code": 1_i64 << 60, "payment": named }),
    );
    let relay = events.start();
    let first = json!({
        "total": { "amount": "-1234567890123456789012.50" }, "at": "2026-01-02 01:04:05.678901+00:00",
        "due": "2026-02-28", "code": "ü", "payment": { "Bank": 7 }, "state": "NEW", "tags": { "a": [1.0, 2.5] },
    });
    let second = json!({
        "total": { "amount": "0.07" }, "at": "1970-01-01 00:00:01.000001+00:00",
        "due": null, "code": 1_i64 << 60, "payment": { "Card": -1 }, "state": "PAID", "tags": {},
    });
    assert_read(&events, &[(id, first), (id, second)]);
    stop(relay);
}

#[test]
#[ignore = "slow: starts Apicurio Registry, and installs Confluent's Python client"]
fn record_name_selects_the_subject_and_the_protobuf_message() {
    let events = events_with("apicurio_formats", &format!(r#"{BY_TYPE}, record_name = "shop.{{type}}""#));
    let shipped = json!({
        "order_id": "9007199254740993", "lines": [{ "sku": "a" }, { "sku": "ü" }], "carrier": "POST",
        "at": "2026-01-02T03:04:05.678Z", "counts": { "a": 1, "b": -2 },
    });
    let mut expected = Vec::new();
    for (kind, payload) in
        [("Shipped", shipped), ("Line", json!({ "sku": "b" })), ("Shipped.Label", json!({ "text": "fragile" }))]
    {
        let name = format!("shop.{kind}");
        events.insert(kind, &payload);
        expected.push((register(&name, &Schema::protobuf(PROTOBUF)), json!({ name: payload })));
    }
    let schema = json!({ "$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "required": ["n"] });
    let payload = json!({ "n": 1, "more": ["ü", null] });
    events.insert("Paid", &payload);
    expected.push((register("shop.Paid", &Schema::json(&schema.to_string())), payload));
    // Debezium registers this schema for a payload that it does not expand.
    events.insert_number("Unexpanded", 1);
    expected.push((register("shop.Unexpanded", &Schema::avro(r#"["null", "string"]"#)), r#"{"n": 1}"#.into()));
    let relay = events.start();
    assert_read(&events, &expected);
    stop(relay);
}

#[test]
#[ignore = "slow: starts Apicurio Registry, and installs Confluent's Python client"]
fn newer_version_applies_without_a_restart_and_lets_a_dead_letter_replay() {
    let events = events_with("apicurio_versions", r#"subject = "topic_record""#);
    let [placed, paid] = ["Placed", "Paid"].map(|kind| format!("{}-{kind}", events.topic));
    let [old, _] = [&placed, &paid].map(|subject| register(subject, &numbered()));
    let relay = events.start();
    events.insert_number("Placed", 1);
    events.records(1);
    let new = register(&placed, &noted());
    events.insert("Placed", &json!({ "n": 2, "note": "new" }));
    events.insert_number("Placed", 3);
    events.records(3);
    assert!(events.dead_letters().is_empty());
    events.insert("Paid", &json!({ "n": 4, "note": "private" }));
    events.wait_for_dead_letter("[schema_mismatch] … note");
    assert!(!format!("{:?}{}", events.dead_letters(), relay.log()).contains("private"));
    let corrected = register(&paid, &noted());
    events.replay();
    wait_for_open(&events, 0);
    let event = |id, number, note| (id, json!({ "n": number, "note": note }));
    assert_read(
        &events,
        &[(old, json!({ "n": 1 })), event(new, 2, "new"), event(new, 3, "none"), event(corrected, 4, "private")],
    );
    stop(relay);
}

#[test]
#[ignore = "slow: starts Apicurio Registry, and installs Confluent's Python client"]
fn pinned_version_ignores_newer_ones_and_framed_bytes_pass_through() {
    let events = events_with("apicurio_pinned", "version = 1");
    let [pinned, latest] = [numbered(), noted()].map(|schema| register(&format!("{}-value", events.topic), &schema));
    events.retype_payload("bytea");
    let hex: String =
        framed(latest, &[2, 2, b'x']).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    events.insert_sql("Placed", &format!(r"'\x{hex}'"));
    events.insert_number("Placed", 2);
    events.insert("Placed", &json!({ "n": 3, "note": "only in version 2" }));
    let relay = events.start();
    events.wait_for_dead_letter("[schema_mismatch]");
    assert_read(&events, &[(latest, json!({ "n": 1, "note": "x" })), (pinned, json!({ "n": 2 }))]);
    stop(relay);
}
