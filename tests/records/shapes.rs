//! The records of home-made pollers, in both modes.

use serde_json::{Value, json};
use walpost_testkit::consumer::Received;
use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::relay::{Config, Says as _};
use walpost_testkit::servers::shared_kafka;

use crate::support::rig::{LIMIT, Rig, eventually};

const PAYLOAD: &str = r#"{"uid": "later", "note": null, "tags": [], "sum": 1234567890.123456789, "call": 5}"#;

/// Returns a set-up whose outbox has these keys.
fn prepare(mode: &str, keys: &[(&str, &str)]) -> Rig {
    let mut rig = Rig::empty("shapes");
    rig.sql(
        r#"CREATE TABLE outbox (
               id bigserial PRIMARY KEY, kind text, "partKey" text, payload text, made_at timestamp, rev numeric)"#,
    );
    rig.configure(|config| {
        let mut config = config.set("source", "mode", &format!("'{mode}'")).outbox("public.outbox", &[]);
        let columns = [("layout", "'debezium'"), ("route_column", "'kind'"), ("key_column", "'partKey'")];
        for (key, value) in columns.iter().chain(keys).chain(&[("time_column", "'made_at'"), ("time_zone", "'UTC'")]) {
            config = config.outbox_key(key, value);
        }
        config
    });
    rig
}

fn insert(rig: &Rig, kind: &str, payload: &str) {
    rig.sql(&format!(
        r#"INSERT INTO outbox (kind, "partKey", payload, made_at, rev)
           VALUES ('{kind}', 'a"b', '{payload}', '2025-03-09 08:15:30.1209', 1.50)"#
    ));
}

fn drain(rig: &Rig) -> Vec<Received> {
    let ended = rig.call(&["run", "--drain"]);
    ended.assert_success();
    ended.records().unwrap()
}

#[test]
fn the_stream_a_poller_and_a_replay_give_the_same_record() {
    let body = r#"{ uid = "{id|text}", key = "{partKey}", at = "{made_at}", call = "{call|optional}", \
                    none = "{none|optional}", meta = { rev = "{rev}", v = 1 }, data = "{payload}" }"#;
    let keys = [
        ("topic", "'Shop.{route|lower}'"),
        ("time_format", "'%Y-%m-%dT%H:%M:%S%.3fZ'"),
        ("json_fields", "{ call = 'payload:$.call', none = 'payload:$.none' }"),
        ("headers", "{ x-at = '{made_at}', x-rev = 1, x-none = '{none}' }"),
        ("body", &body.replace("\\\n", "")),
    ];
    let members = r#""uid":"1","key":"a\"b","at":"2025-03-09T08:15:30.120Z","call":5,"meta":{"rev":1.50,"v":1}"#;
    let expected = format!(r#"{{{members},"data":{PAYLOAD}}}"#);
    for mode in ["wal", "poll"] {
        let mut rig = prepare(mode, &keys);
        rig.configure(Config::stdout);
        rig.init();
        insert(&rig, "OrderLine", PAYLOAD);
        let mut records = drain(&rig);
        records.extend(rig.call(&["replay", "--since", "2025-01-01T00:00:00Z", "--yes"]).records().unwrap());
        records.extend(rig.call(&["tail", "--last", "1", "--no-follow"]).records().unwrap());
        assert_eq!(records.len(), 3, "{mode}");
        for record in records {
            assert_eq!((record.topic.as_str(), record.value_text()), ("Shop.orderline", expected.clone()));
            let headers = ["x-at", "x-rev", "x-none"].map(|name| record.header(name));
            assert_eq!(headers, [Some("2025-03-09T08:15:30.120Z"), Some("1"), None]);
        }
    }
}

#[test]
fn a_merged_body_is_redacted_and_a_null_payload_stays_a_tombstone() {
    let keys = [
        ("merge_payload", "true"),
        ("body", "{ uid = '{id}' }"),
        ("headers", "{ copy = '{payload}' }"),
        ("redact", "[{ path = '$.sum', action = 'mask' }]"),
    ];
    for mode in ["wal", "poll"] {
        let mut rig = prepare(mode, &keys);
        rig.configure(Config::stdout);
        rig.init();
        insert(&rig, "order", PAYLOAD);
        rig.sql("INSERT INTO outbox (kind, made_at) VALUES ('order', now())");
        rig.call(&["check"]).assert_said(0, &["note: [rows_without_key]"]);
        let mut records = drain(&rig);
        records.sort_by_key(|record| record.key.is_none());
        let merged: Value = records[0].value_text().parse().unwrap();
        assert_eq!(merged, json!({ "uid": 1, "note": null, "tags": [], "sum": "***", "call": 5 }));
        assert!(!records[0].header("copy").unwrap().contains("12345"));
        assert_eq!(records[1].value, None);
    }
}

#[test]
fn routes_that_share_a_topic_keep_their_order_behind_a_dead_letter_and_a_missing_topic() {
    for mode in ["wal", "poll"] {
        let receiver = Webhook::start().unwrap();
        let keys = [("topics", "{ a = 'shared', b = 'shared' }"), ("body", "{ n = '{payload}' }")];
        let mut rig = prepare(mode, &keys);
        rig.configure(|config| {
            let config = receiver.configure(config, &receiver.ports()).outbox_key("order_across_topics", "false");
            config.set("dead_letter", "on_closed_route", if mode == "wal" { "'defer'" } else { "'hold'" })
        });
        rig.init();
        let relay = rig.start();
        let mut received = Vec::new();
        let mut wait_for = |count: usize| {
            eventually("the records", || {
                let messages = receiver.take_messages("shared").unwrap();
                received.extend(messages.into_iter().map(|message| receiver.record_in(message).value_text()));
                received.len() >= count
            });
            received.concat()
        };
        insert(&rig, "a", "1");
        insert(&rig, "b", "2");
        eventually("the waiting events", || rig.call(&["status"]).output.says("2 events waiting"));
        receiver.create_topic("shared").unwrap();
        assert_eq!(wait_for(2), r#"{"n":1}{"n":2}"#);

        insert(&rig, "unlisted", "3");
        insert(&rig, "b", "4");
        eventually("the parked event", || rig.call(&["dlq", "list"]).output.says("parked"));
        assert!(rig.call(&["dlq", "list"]).output.says("[route_unlisted]"));
        relay.stop(LIMIT).unwrap();
        rig.configure(|config| config.outbox_key("topic", "'shared'"));
        let _relay = rig.start();
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        assert_eq!(wait_for(4), r#"{"n":1}{"n":2}{"n":3}{"n":4}"#);
    }
}

#[test]
#[ignore = "slow: extends the_stream_a_poller_and_a_replay_give_the_same_record"]
fn reconcile_and_a_fill_build_the_bytes_of_the_stream() {
    let mut rig = prepare("wal", &[("body", "{ at = '{made_at}', data = '{payload}' }")]);
    let topic = rig.topic("shaped");
    shared_kafka().create_topic(&topic, 1).unwrap();
    rig.configure(|config| config.outbox_key("topics", &format!("{{ order = '{topic}' }}")));
    rig.init();
    let write =
        || rig.sql(&format!("INSERT INTO outbox (kind, payload, made_at) VALUES ('order', '{PAYLOAD}', now())"));
    write();
    rig.catch_up();
    rig.drop_slot();
    write();
    rig.call(&["repair", "--fill", "--yes"]).assert_success();
    let compared = rig.call(&["reconcile", "--since", "1h", "--ignore", "duplicated", "--json"]);
    compared.assert_success();
    assert_eq!(compared.output.parse::<Value>().unwrap()["counts"]["matching"], 2);
}

#[test]
fn check_points_from_the_envelope_to_the_body_and_status_names_the_objects() {
    let mut rig = prepare("wal", &[]);
    rig.configure(|config| config.router(&[("table.fields.additional.placement", "id:envelope")]));
    rig.configure(Config::stdout);
    rig.init();
    rig.call(&["check"]).assert_said(0, &["[envelope_changes_payload]", "[outbox.body]"]);
    rig.call(&["config", "show"]).assert_said(0, &[r#"key_column = "partKey""#, "# default"]);
    let relay = rig.start_streaming();
    let version = format!("walpost {}", env!("CARGO_PKG_VERSION"));
    let slot = format!("slot {}", rig.database.name());
    rig.status_of(&relay, &["--verbose"]).assert_said(0, &[&version, &slot, "walpost.checkpoint"]);
}

#[test]
fn merging_the_routes_of_open_dead_letters_gets_a_warning() {
    let mut rig = prepare("wal", &[("topic", "'{route}'"), ("body", "{ n = '{payload}' }")]);
    rig.configure(|config| config.stdout().outbox_key("order_across_topics", "false"));
    rig.init();
    insert(&rig, "a", "bad");
    insert(&rig, "b", "bad");
    rig.catch_up();
    assert!(!rig.call(&["check"]).output.says("[dlq_routing_changed]"));
    rig.configure(|config| config.outbox_key("topics", "{ a = 'shared', b = 'shared' }"));
    assert!(rig.call(&["check"]).output.says("[dlq_routing_changed]"));

    rig.call(&["dlq", "drop", "--all", "--yes"]).assert_success();
    rig.call(&["run", "--drain"]);
    eventually("the drops", || crate::support::dlq::open(&rig, &[]).is_empty());
    insert(&rig, "a", "bad");
    insert(&rig, "b", "bad");
    rig.catch_up();
    assert!(!rig.call(&["check"]).output.says("[dlq_routing_changed]"));
}
