//! Subjects that are missing or unusable, schema references, and comparing encoded records with the table.

use serde_json::json;
use walpost_testkit::servers::{Schema, StubRegistry};

use crate::support::dlq::wait_for_open;
use crate::support::events::stop;
use crate::support::registry::{BY_TYPE, Events, Mode, framed, numbered, wait_until_held, wait_until_ready};

#[test]
fn references_are_resolved_in_each_format_and_reconcile_agrees() {
    let (mut events, registry) = (Events::new("registry_refs", Mode::Wal), StubRegistry::start().unwrap());
    events.use_registry(&registry.url(), BY_TYPE);
    registry.register("avro-inner", &numbered());
    registry.register("proto-inner", &Schema::protobuf(r#"syntax = "proto3"; message Inner { int32 n = 1; }"#));
    registry.register("json-inner", &Schema::json(r#"{"type": "object", "required": ["n"]}"#));
    // A reference names a version, so a newer one must have no effect.
    registry.register("avro-inner", &Schema::avro(r#"{"type": "fixed", "name": "Event", "size": 1}"#));
    let avro = Schema::avro(r#"{"type": "record", "name": "Outer", "fields": [{"name": "in", "type": "Event"}]}"#);
    let protobuf = Schema::protobuf(r#"syntax = "proto3"; import "inner.proto"; message Outer { Inner in = 1; }"#);
    let json = Schema::json(r#"{"properties": {"in": {"$ref": "inner.json"}}}"#);
    let mut expected = Vec::new();
    for (kind, schema, data) in [
        ("Avro", avro.referring_to("Event", "avro-inner"), &[14][..]),
        ("Protobuf", protobuf.referring_to("inner.proto", "proto-inner"), &[0, 0x0a, 2, 0x08, 7]),
        ("Json", json.referring_to("inner.json", "json-inner"), br#"{"in": {"n": 7}}"#),
    ] {
        expected.push(Some(framed(registry.register(kind, &schema), data)));
        events.insert(kind, &json!({ "in": { "n": 7 } }));
    }
    events.insert_sql("Unregistered", "NULL");
    expected.push(None);
    let relay = events.start();
    assert_eq!(events.records(4).into_iter().map(|record| record.value).collect::<Vec<_>>(), expected);
    events.insert("Json", &json!({ "in": {} }));
    events.wait_for_dead_letter("[schema_mismatch]");
    stop(relay);
    events.assert_reconciled(4);
    events.sql(r#"UPDATE outbox SET payload = '{"in": {"n": 8}}' WHERE type IN ('Avro', 'Protobuf')"#);
    events.call(&["reconcile", "--since", "1h", "--json"]).assert_said(5, &[r#""altered": 2"#]);
}

#[test]
#[ignore = "slow: waits for two holds"]
fn missing_or_unusable_schema_holds_until_a_good_one_is_registered() {
    let (mut events, registry) = (Events::new("registry_hold", Mode::Wal), StubRegistry::start().unwrap());
    let subject = format!("{}-value", events.topic);
    events.use_registry(&registry.url(), "");
    events.insert_number("Placed", 1);
    events.insert_number("Placed", 2);
    let relay = events.start();
    assert!(wait_until_held(&relay, "schema_not_registered").contains(&subject));
    registry.register(&subject, &Schema::avro(r#"{"type": "Undefined"}"#));
    wait_until_held(&relay, "schema_unusable");
    let id = registry.register(&subject, &numbered());
    events.assert_numbers(&[(id, 1), (id, 2)]);
    wait_until_ready(&relay);
    assert!(events.dead_letters().is_empty());
    stop(relay);
}

#[test]
#[ignore = "slow: waits for a replay"]
fn missing_subject_can_become_a_dead_letter() {
    let (mut events, registry) = (Events::new("registry_missing", Mode::Wal), StubRegistry::start().unwrap());
    events.use_registry(&registry.url(), &format!(r#"{BY_TYPE}, on_missing_schema = "dead_letter""#));
    let known = registry.register("Known", &numbered());
    events.insert_number("Unknown", 1);
    events.insert_number("Known", 2);
    let relay = events.start();
    events.wait_for_dead_letter("[schema_not_registered]");
    wait_for_open(&events, 2);
    let unknown = registry.register("Unknown", &numbered());
    events.replay();
    events.assert_numbers(&[(unknown, 1), (known, 2)]);
    stop(relay);
}

#[test]
#[ignore = "slow: one more relay for a rare configuration"]
fn envelope_is_encoded_when_json_converter_writes_it() {
    let (mut events, registry) = (Events::new("registry_envelope", Mode::Wal), StubRegistry::start().unwrap());
    let topic = events.topic.clone();
    let router = [
        ("route.topic.replacement", topic.as_str()),
        ("table.fields.additional.placement", "type:envelope"),
        ("table.expand.json.payload", "true"),
    ];
    let connect = [("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "false")];
    events.configure(|config| config.outbox("public.outbox", &router).connect(&connect));
    events.use_registry(&registry.url(), BY_TYPE);
    registry.register("inner", &numbered());
    let fields = json!([{ "name": "payload", "type": "Event" }, { "name": "type", "type": "string" }]);
    let envelope = Schema::avro(&json!({ "type": "record", "name": "Value", "fields": fields }).to_string());
    let id = registry.register("A", &envelope.referring_to("Event", "inner"));
    events.insert_number("A", 1);
    let relay = events.start();
    assert_eq!(events.records(1)[0].value, Some(framed(id, &[2, 2, b'A'])));
    stop(relay);
}

#[test]
#[ignore = "slow: waits for a hold with each ordering, and for a claim to expire"]
fn deleting_the_held_row_resumes_polling() {
    for ordering in ["key", "none"] {
        let (mut events, registry) = (Events::new("registry_delete", Mode::Poll), StubRegistry::start().unwrap());
        events.use_registry(&registry.url(), BY_TYPE);
        events.configure(|config| {
            config.set("poll", "ordering", &format!("{ordering:?}")).set("poll", "lease_ms", "5000")
        });
        events.call(&["init"]).assert_success();
        let id = registry.register("Known", &numbered());
        events.insert_number("Mistyped", 1);
        events.insert_number("Known", 2);
        let relay = events.start();
        wait_until_held(&relay, "schema_not_registered");
        events.sql("SET walpost.delete_unsent = on; DELETE FROM outbox WHERE event_type = 'Mistyped'");
        events.assert_numbers(&[(id, 2)]);
        wait_until_ready(&relay);
        stop(relay);
    }
}
