//! Plants a marker in every redacted value, and looks for it in everything that walpost writes.

use std::io::Read as _;
use std::net::TcpListener;

use serde_json::Value;
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::relay::{Relay, toml_string};
use walpost_testkit::servers::shared_kafka;

use crate::support::dlq::{open, wait_for_open};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, eventually};

const MARKER: &str = "opal";

const RULES: &str = r#"[
    { path = "$.customer.born", action = "drop" }, { path = "$.cards[*].number", action = "mask" },
    { path = "$..email", action = "hash" }, { path = "$.address", action = "encrypt" },
    { header = "ip", action = "encrypt" }, { header = "agent", action = "mask" },
]"#;

const PAYLOAD: &str = r#"{"total": 12345678901234567890.10, "customer": {"born": "opal", "email": "opal"},
    "cards": [{"number": "opal"}], "address": {"opal": ["opal"]}}"#;

const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// Returns a rig with the table for polling, which WAL mode can read too, and two more columns.
fn rig(label: &str, change: impl FnOnce(&mut Rig)) -> (Rig, String) {
    let mut rig = Rig::empty(label);
    let topic = rig.add_table("public.outbox", "events", &[]);
    shared_kafka().configure_topic(&topic, &[("max.message.bytes", "5000")]).unwrap();
    rig.configure(|config| config.outbox_key("layout", r#""walpost""#).set("log", "level", r#""trace""#));
    for (name, byte) in [("encryption", "01"), ("hash", "02")] {
        let path = rig.walpost.folder().join(format!("{name}.key"));
        std::fs::write(&path, byte.repeat(32)).unwrap();
        rig.configure(|config| {
            config.set("redaction", &format!("{name}_key_file"), &toml_string(path.to_str().unwrap()))
        });
    }
    change(&mut rig);
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.sql(&format!("ALTER TABLE outbox ADD trace text DEFAULT '{TRACE}', ADD unpublished text DEFAULT '{MARKER}'"));
    rig.configure(|config| config.outbox_key("trace_column", r#""trace""#));
    (rig, topic)
}

fn redact(rig: &mut Rig) {
    rig.configure(|config| config.outbox_key("redact", RULES));
}

fn insert(rig: &Rig, key: &str, payload: &str) {
    rig.sql(&format!(
        r#"INSERT INTO outbox (aggregate_type, aggregate_id, event_type, headers, payload)
           VALUES ('order', '{key}', 'Placed', '{{"ip": "{MARKER}", "Agent": "{MARKER}"}}', {payload})"#
    ));
}

/// Inserts a row that Kafka rejects for its size, and one that is parked behind it.
fn insert_rejected_rows(rig: &Rig) {
    let padding = "jsonb_build_object('padding', (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 900) n))";
    insert(rig, "large", &format!("'{PAYLOAD}' || {padding}"));
    insert(rig, "large", &format!("'{PAYLOAD}'"));
}

#[track_caller]
fn assert_clean(place: &str, text: &str) {
    // The marker in hex, and in base64 at each alignment.
    for form in [MARKER, "6f70616c", "b3Bhb", "9wYWw", "vcGFs"] {
        let line = text.lines().find(|line| line.contains(form));
        assert!(line.is_none(), "{place} has the marker: {}", line.unwrap_or_default());
    }
}

fn assert_clean_records(records: &[Received]) {
    for record in records {
        let headers = record.headers.iter().map(|(name, _)| record.header(name).unwrap_or_default());
        assert_clean("a record", &(headers.collect::<String>() + &record.value_text()));
    }
}

fn assert_clean_output(rig: &Rig, relay: &Relay) {
    for path in ["/", "/status.json", "/metrics", "/readyz"] {
        assert_clean(path, &relay.get(path, LIMIT).unwrap().body);
    }
    let labels = [("outbox", "public.outbox"), ("rule", "$..email")];
    assert!(crate::support::telemetry::value(relay, "walpost_redaction_matches_total", &labels) >= 1.0);
    eventually("the status page to list dead letters", || {
        let page = relay.get("/status.json", LIMIT).unwrap().body;
        assert_clean("the status page", &page);
        page.contains("redaction_failed")
    });
    let mut commands = vec!["status".to_owned(), "dlq list".to_owned(), "dlq list --json".to_owned()];
    for (entry, flags) in
        open(rig, &[]).iter().flat_map(|entry| ["", "--json", "--payload"].map(|flags| (entry, flags)))
    {
        commands.push(format!("dlq show {} --fetch {flags}", entry["id"]));
    }
    let mut printed = String::new();
    for command in commands {
        let ended = rig.call(&Vec::from_iter(command.split_whitespace()));
        assert_clean(&command, &(ended.output.clone() + &ended.log));
        printed += &ended.output;
    }
    assert!(printed.contains(r#""total":12345678901234567890.10"#), "the rest of a payload is shown: {printed}");
}

/// `on_start` runs before the rows are written.
fn assert_nothing_leaks(mut rig: Rig, on_start: impl FnOnce(&Rig, &Relay)) -> Rig {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    rig.walpost.set_variable("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{}", collector.local_addr().unwrap()));
    rig.walpost.set_variable("OTEL_EXPORTER_OTLP_TIMEOUT", "300");
    rig.walpost.set_variable("OTEL_BSP_SCHEDULE_DELAY", "1000000");
    redact(&mut rig);
    let relay = rig.start();
    on_start(&rig, &relay);
    insert(&rig, "good", &format!("'{PAYLOAD}'"));
    insert(&rig, "shape", r#"'{"customer": [{"born": "opal"}]}'"#);
    insert(&rig, "twice", &format!("to_jsonb('{PAYLOAD}'::text)"));
    insert_rejected_rows(&rig);
    wait_for_open(&rig, 4);
    let records = rig.consumer().read_count(1, LIMIT).unwrap().to_vec();
    assert_clean_records(&records);
    let (record, text) = (&records[0], records[0].value_text());
    let payload: Value = serde_json::from_str(&text).unwrap();
    assert!(text.contains(r#""total":12345678901234567890.10"#) && payload["cards"][0]["number"] == "***", "{text}");
    assert_eq!(payload["customer"].to_string().len(), r#"{"email":""}"#.len() + 64);
    let start = format!("enc:v1:{}", record.header("walpost.salt").unwrap());
    assert!([payload["address"].as_str(), record.header("ip")].iter().all(|value| value.unwrap().starts_with(&start)));
    assert_eq!([record.header("walpost.key_id"), record.header("Agent")], [Some("encryption"), Some("***")]);
    assert_clean_output(&rig, &relay);
    let ended = relay.stop(LIMIT).unwrap();
    assert!(ended.log.contains("[redaction_failed]"), "{}", ended.log);
    assert_clean("the log", &ended.log);
    let mut spans = Vec::new();
    collector.accept().unwrap().0.read_to_end(&mut spans).unwrap();
    assert!(String::from_utf8_lossy(&spans).contains("debezium-read"));
    assert_clean("a span", &String::from_utf8_lossy(&spans));
    rig
}

#[test]
fn nothing_leaks_in_wal_mode_and_reconcile_allows_for_ciphertext() {
    let rig = assert_nothing_leaks(rig("redact_wal", |_| {}).0, |_, _| {});
    rig.call(&["reconcile", "--since", "1h", "--json"]).assert_said(0, &[r#""matching": 1"#]);
    rig.sql(r#"UPDATE outbox SET payload = payload || '{"total": 1}' WHERE aggregate_id = 'good'"#);
    rig.call(&["reconcile", "--since", "1h", "--json"]).assert_said(5, &[r#""altered": 1"#]);
}

#[test]
#[ignore = "slow: repeats a default test in poll mode"]
fn nothing_leaks_in_poll_mode() {
    let poll = |rig: &mut Rig| {
        rig.configure(|config| config.set("source", "mode", r#""poll""#).set("poll", "max_attempts", "1"));
    };
    assert_nothing_leaks(rig("redact_poll", poll).0, |_, _| {});
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn dlq_topic_gets_only_references_even_if_the_table_loses_its_key() {
    let (mut rig, _) = rig("redact_topic", Rig::keep_all_in_kafka);
    redact(&mut rig);
    rig.call(&["config", "check"]).assert_said(3, &[r#"[config_conflict] … keep = "reference""#]);
    rig.configure(|config| config.set("dead_letter", "keep", r#""reference""#));
    let rig = assert_nothing_leaks(rig, |rig, relay| {
        relay.wait_for_log("[streaming]", LIMIT).unwrap();
        rig.sql("ALTER TABLE outbox REPLICA IDENTITY FULL");
    });
    rig.sql("ALTER TABLE outbox REPLICA IDENTITY DEFAULT");
    let topic = rig.dlq_topic();
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&topic]).unwrap();
    let records = consumer.read_to_end(LIMIT).unwrap();
    assert!(records.len() >= 4);
    records.iter().for_each(|record| assert_clean("the DLQ topic", &record.value_text()));
    shared_kafka().configure_topic(&rig.topic("events"), &[("max.message.bytes", "100000")]).unwrap();
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--key", "large", "--yes"]).assert_success();
    assert_clean_records(rig.consumer().read_count(3, LIMIT).unwrap());
    stop(relay);
}

#[test]
fn rules_apply_to_dead_letters_that_are_older() {
    let (mut rig, topic) = rig("redact_older", |_| {});
    let relay = rig.start_streaming();
    insert_rejected_rows(&rig);
    wait_for_open(&rig, 2);
    stop(relay);
    let show = |rig: &Rig| rig.call(&["dlq", "show", &open(rig, &[])[1]["id"].to_string()]).output;
    assert!(show(&rig).contains(MARKER));
    redact(&mut rig);
    // An operator needs no key file to inspect dead letters.
    let [key, hidden] = ["encryption.key", "hidden"].map(|name| rig.walpost.folder().join(name));
    std::fs::rename(&key, &hidden).unwrap();
    assert!(show(&rig).contains(r#""address":"***""#));
    assert_clean("dlq show", &show(&rig));
    rig.call(&["run"]).assert_said(3, &["[config_file_unreadable]"]);
    std::fs::rename(&hidden, &key).unwrap();
    rig.call(&["dlq", "erase", "--key", "large", "--outbox", "outbx", "--yes"])
        .assert_said(2, &["[outbox_not_configured]"]);
    // After a change of the table, a relay without rules would send the stored record.
    rig.sql("ALTER TABLE outbox DROP unpublished");
    shared_kafka().configure_topic(&topic, &[("max.message.bytes", "100000")]).unwrap();
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    assert_clean_records(rig.consumer().read_count(2, LIMIT).unwrap());
    stop(relay);
}

#[test]
fn rules_apply_to_bytea_messages_and_converted_payloads() {
    let mut rig = Rig::empty("redact_forms");
    rig.sql(
        "CREATE TABLE binaries (id int PRIMARY KEY, aggregateid text, payload bytea); \
         CREATE TABLE wrapped (id int PRIMARY KEY, aggregateid text, payload jsonb)",
    );
    let rule = r#"[{ path = "$.a", action = "mask" }]"#;
    let topic = rig.add_table("public.binaries", "events", &[]);
    let route = ("route.topic.replacement", topic.as_str());
    let envelope = [route, ("table.expand.json.payload", "true"), ("table.fields.additional.placement", "id:envelope")];
    let converter = [("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "false")];
    rig.configure(|config| {
        let config = config.outbox_key("redact", rule).outbox("public.wrapped", &envelope).connect(&converter);
        let config = config.outbox_key("redact", rule).outbox("", &[route]);
        config.outbox_key("message_prefix", r#""events""#).outbox_key("redact", rule)
    });
    rig.init();
    rig.sql(
        r#"INSERT INTO binaries VALUES (1, 'k', convert_to('{"a": "opal", "b": "ä"}', 'UTF8'));
           INSERT INTO wrapped VALUES (2, 'k', '{"a": "opal"}');
           SELECT pg_logical_emit_message(true, 'events', '{"id": 3, "aggregateid": "k", "payload": {"a": "opal"}}')"#,
    );
    let relay = rig.start_streaming();
    let values = Vec::from_iter(rig.consumer().read_count(3, LIMIT).unwrap().iter().map(Received::value_text));
    assert_eq!(values, [r#"{"a":"***","b":"ä"}"#, r#"{"payload":{"a":"***"},"id":2}"#, r#"{"a":"***"}"#]);
    stop(relay);
}
