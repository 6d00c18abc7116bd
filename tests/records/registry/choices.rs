//! Schemas with which an event could be published wrongly.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Schema, StubRegistry};

use crate::support::events::stop;
use crate::support::registry::{BY_TYPE, Events, Mode, numbered, wait_until_held};
use crate::support::rig::LIMIT;

#[test]
fn default_message_is_logged_and_a_type_that_resembles_another_is_a_dead_letter() {
    let mut events = Events::new("registry_choice", Mode::Wal);
    let registry = StubRegistry::start().unwrap();
    events.use_registry(&registry.url(), "");
    let schema = r#"syntax = "proto3"; message OrderShipped { int32 n = 1; } message OrderCancelled { int32 n = 1; }"#;
    registry.register(&format!("{}-value", events.topic), &Schema::protobuf(schema));
    for kind in ["other", "other", "order.cancelled"] {
        events.insert_number(kind, 1);
    }
    let relay = events.start();
    events.wait_for_dead_letter("[schema_ambiguous] … OrderShipped or OrderCancelled");
    assert_eq!(events.records(2).len(), 2);
    relay.wait_for_log("[schema_record_guessed]", LIMIT).unwrap();
    assert_eq!(relay.log().matches("schema_record_guessed").count(), 1);
    stop(relay);
}

#[test]
fn schema_with_an_encryption_rule_holds_the_stream() {
    let mut events = Events::new("registry_encrypt", Mode::Wal);
    let registry = StubRegistry::start().unwrap();
    events.use_registry(&registry.url(), BY_TYPE);
    registry.register("Secret", &numbered().with_rule("ENCRYPT"));
    events.insert_number("Secret", 1);
    let relay = events.start();
    assert!(wait_until_held(&relay, "schema_unusable").says("ENCRYPT"));
    events.assert_numbers(&[]);
    let id = registry.register("Secret", &numbered().with_rule("CEL"));
    events.assert_numbers(&[(id, 1)]);

    registry.register("Part", &numbered().with_rule("ENCRYPT"));
    registry.register("Whole", &Schema::avro(r#"["Event"]"#).referring_to("Event", "Part"));
    events.insert_number("Whole", 2);
    relay.wait_for_log("Part … ENCRYPT", LIMIT).unwrap();
    events.assert_numbers(&[(id, 1)]);
    registry.register("Whole", &numbered());
    assert_eq!(events.records(2).len(), 2);
    stop(relay);
}

#[test]
fn dlq_show_hides_a_value_under_an_alias_of_a_redacted_field() {
    let mut events = Events::new("registry_alias", Mode::Wal);
    let registry = StubRegistry::start().unwrap();
    events.use_registry(&registry.url(), BY_TYPE);
    events.configure(|config| config.outbox_key("redact", r#"[{ path = "$.email", action = "mask" }]"#));
    let fields = r#"[{"name": "email", "aliases": ["contact"], "type": "string"}, {"name": "n", "type": "long"}]"#;
    registry.register("User", &Schema::avro(&format!(r#"{{"type": "record", "name": "User", "fields": {fields}}}"#)));
    events.insert_sql("User", r#"'{"contact": "opal"}'"#);
    let relay = events.start();
    events.wait_for_dead_letter("User");
    let shown = events.call(&["dlq", "show", &events.dead_letters()[0]["id"].to_string()]);
    shown.assert_said(0, &["***"]);
    assert!(!shown.output.contains("opal"), "{}", shown.output);
    stop(relay);
}
