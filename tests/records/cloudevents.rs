//! CloudEvents in both modes, as the official Python SDK reads them.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use walpost_testkit::consumer::Received;
use walpost_testkit::servers::{Schema, StubRegistry, Tool, shared_kafka};

use crate::support::events::stop;
use crate::support::registry::{Events, Mode, read_with};
use crate::support::rig::WALPOST;

const SOURCE: &str = "/shop/orders";

fn events_with(label: &str, relay: Mode, mode: &str) -> Events {
    let mut events = Events::new(label, relay);
    events.configure(|config| config.outbox_key("cloudevents", &format!("{{ mode = {mode:?}, source = {SOURCE:?} }}")));
    events
}

fn read(records: &[Received]) -> Vec<Value> {
    read_with(Tool::CLOUDEVENTS_PYTHON, include_str!("../fixtures/cloudevents/reader.py"), &[], records)
}

/// Returns the event that the SDK must read from a record of the type `Placed`.
fn expected(record: &Received, content_type: &str, data: &Value) -> Value {
    json!({
        "specversion": "1.0", "id": record.id().unwrap(), "source": SOURCE, "type": "Placed",
        "time": record.timestamp_ms, "datacontenttype": content_type, "data": data,
    })
}

#[test]
#[ignore = "slow: installs the CloudEvents SDK from PyPI"]
fn sdk_reads_json_text_and_bytes_in_both_modes_and_reconcile_agrees() {
    for mode in ["binary", "structured"] {
        for (column, payload, content_type, data) in [
            ("jsonb", r#"'{"a": ["ü\"", null, 1.5]}'"#, "application/json", json!({ "a": ["ü\"", null, 1.5] })),
            ("text", r#"E'say "ü"\n'"#, "text/plain", json!("say \"ü\"\n")),
            ("bytea", r"'\xff00fe'", "application/octet-stream", json!([255, 0, 254])),
        ] {
            let events = events_with("cloudevents", Mode::Wal, mode);
            events.retype_payload(column);
            events.insert_sql("Placed", payload);
            events.insert_sql("Deleted", "NULL");
            let relay = events.start();
            let [event, tombstone] = &events.records(2)[..] else { panic!("there are more than two records") };
            stop(relay);
            assert_eq!((event.key_text().as_str(), &tombstone.value), ("k", &None));
            if mode == "binary" {
                let read = read(&[event.clone(), tombstone.clone()]);
                assert_eq!(read[0], expected(event, content_type, &data));
                assert_eq!((&read[1]["type"], &read[1]["data"]), (&json!("Deleted"), &Value::Null));
            } else {
                assert!(event.header("content-type").unwrap().starts_with("application/cloudevents+json"));
                assert_eq!(read(std::slice::from_ref(event)), [expected(event, content_type, &data)]);
                assert_eq!(tombstone.headers.len(), 1, "{tombstone:?}");
            }
            events.assert_reconciled(2);
        }
    }
}

#[test]
#[ignore = "slow: installs the CloudEvents SDK from PyPI"]
fn sdk_reads_an_avro_event_from_poll_mode() {
    let (mut events, registry) =
        (events_with("cloudevents_avro", Mode::Poll, "binary"), StubRegistry::start().unwrap());
    let keys = format!(r#"{{ url = {:?}, subject = "record" }}"#, registry.url());
    events.configure(|config| config.outbox_key("registry", &keys));
    registry.register("Placed", &Schema::avro(r#""long""#));
    // The SDK returns text for bytes that are valid UTF-8, and those of this number are not.
    events.insert("Placed", &json!(-128));
    let relay = events.start();
    let records = events.records(1);
    let value = records[0].value.as_ref().unwrap();
    assert_eq!(value[5..], [0xff, 1]);
    assert_eq!(read(&records), [expected(&records[0], "application/avro", &json!(value))]);
    stop(relay);
}

#[test]
fn imported_converter_publishes_the_attributes_of_debezium() {
    let events = Events::new("cloudevents_import", Mode::Wal);
    events.sql("ALTER TABLE outbox ALTER type DROP NOT NULL; ALTER TABLE outbox RENAME type TO kind");
    let connector = json!({
        "connector.class": "PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "shop",
        "database.hostname": "127.0.0.1", "database.port": events.value("SHOW port"), "database.user": "postgres",
        "database.dbname": events.database.name(), "slot.name": events.database.name(),
        "publication.name": events.database.name(), "table.include.list": "public.outbox",
        "producer.override.bootstrap.servers": shared_kafka().bootstrap(),
        "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
        "transforms.outbox.route.topic.replacement": events.topic("events"),
        "transforms.outbox.table.expand.json.payload": true,
        "transforms.outbox.table.fields.additional.placement": "kind:header:type",
        "header.converter": "org.apache.kafka.connect.json.JsonConverter", "header.converter.schemas.enable": true,
        "value.converter": "io.debezium.converters.CloudEventsConverter",
        "value.converter.metadata.source": "header", "value.converter.json.schemas.enable": false,
    });
    let file = events.walpost.folder().join("connector.json");
    fs::write(&file, connector.to_string()).unwrap();
    let imported = Command::new(&*WALPOST).args(["import", "debezium"]).arg(file).output().unwrap();
    events.walpost.configure_as(&String::from_utf8(imported.stdout).unwrap()).unwrap();
    events.sql(
        "INSERT INTO outbox (aggregatetype, aggregateid, kind, payload) \
         VALUES ('order', 'a', 'Placed', '{\"n\": null}'), ('order', 'b', NULL, '{}')",
    );
    let relay = events.start_streaming();
    let mut event: Value = events.records(1)[0].value_text().parse().unwrap();
    assert!(event.as_object_mut().unwrap().remove("time").is_some());
    let attributes = json!({
        "specversion": "1.0", "id": events.value("SELECT id FROM outbox WHERE aggregateid = 'a'"),
        "source": "/debezium/postgresql/shop", "type": "Placed", "datacontenttype": "application/json",
        "data": { "n": null },
    });
    assert_eq!(event, attributes);
    events.wait_for_dead_letter("[event_attribute_missing]");
    stop(relay);
}
