//! Outboxes other than one plain table: a headers column, logical messages, a table pattern, and topic settings.

use walpost_testkit::checker::Repeats;
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{Kafka, shared_kafka, shared_postgres};

use crate::support::events::{events_rig, ids, insert, records, stop};
use crate::support::rig::{LIMIT, Rig, eventually};

#[test]
fn headers_column_becomes_headers_and_other_values_become_dead_letters() {
    let (mut rig, _) = events_rig("headers");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    rig.sql(
        r#"INSERT INTO events (aggregateid, headers)
           VALUES ('a', '{"s": "x\"y", "n": 1.50, "o": {"a": [1]}, "z": null, "id": "forged"}'), ('b', NULL), ('c', '"text"')"#,
    );
    rig.catch_up();
    let records = records(&rig);
    assert_eq!(ids(&records), ["1", "2"]);
    let values = ["s", "n", "o", "z"].map(|name| records[0].header(name));
    assert_eq!(values, [Some("x\"y"), Some("1.50"), Some(r#"{"a": [1]}"#), None]);
    assert_eq!((records[0].headers.len(), records[1].headers.len()), (5, 1));
    rig.call(&["dlq", "list"]).assert_said(0, &["headers_invalid"]);
}

fn emit(is_transactional: bool, prefix: &str, content: &str) -> String {
    format!("SELECT pg_logical_emit_message({is_transactional}, '{prefix}', '{content}');")
}

fn event(id: u32) -> String {
    format!(r#"{{"id": "{id}", "aggregateid": "a", "payload": {{"n": {id}}}}}"#)
}

#[test]
fn messages_are_published_in_order_with_the_rows_of_their_transaction() {
    let (mut rig, topic) = events_rig("messages");
    rig.configure(|config| {
        config.outbox("", &[("route.topic.replacement", &topic)]).outbox_key("message_prefix", r#""outbox""#)
    });
    rig.init();
    let row = "INSERT INTO events (aggregateid) VALUES ('a');";
    rig.sql(
        &["BEGIN;", &emit(true, "outbox", &event(101)), row, &emit(true, "outbox", &event(102)), "COMMIT;"].concat(),
    );
    rig.sql(&["BEGIN;", &emit(true, "outbox", &event(103)), "ROLLBACK;"].concat());
    rig.sql(&[emit(true, "other", &event(105)), emit(true, "outbox", "{")].concat());
    rig.sql(&emit(true, "outbox", &event(106)));
    rig.catch_up();
    rig.catch_up();
    let records = rig.consumer().read_to_end(LIMIT).unwrap().to_vec();
    assert_eq!(ids(&records), ["101", "1", "102", "106"]);
    assert_eq!((records[0].key_text(), records[0].value_text()), ("a".to_owned(), r#"{"n": 101}"#.to_owned()));
    rig.call(&["dlq", "list"]).assert_said(0, &["message_invalid"]);
}

#[test]
fn messages_need_no_table() {
    let mut rig = Rig::empty("messages_only");
    rig.add_table("", "events", &[]);
    rig.configure(|config| config.outbox_key("message_prefix", r#""outbox""#));
    rig.keep_all_in_kafka();
    rig.init();
    rig.call(&["check"]).assert_success();
    rig.sql(&emit(true, "outbox", &event(1)));
    rig.catch_up();
    assert_eq!(ids(&records(&rig)), ["1"]);
}

fn add_tenant(rig: &Rig, schema: &str, kind: &str) {
    rig.sql(&format!(
        "BEGIN; CREATE SCHEMA {schema}; CREATE {kind} TABLE {schema}.outbox (id text, aggregateid text, payload text); \
         INSERT INTO {schema}.outbox VALUES ('{schema}', 'a', 'x'); COMMIT"
    ));
}

fn tenants_rig(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    let route = rig.topic("${schema}");
    rig.configure(|config| {
        let config =
            config.outbox("", &[("route.topic.replacement", &route)]).outbox_key("schema_header", r#""tenant""#);
        config.outbox_key("table_pattern", r#""tenant_*.outbox""#).set("sink.topic_creation", "default.partitions", "2")
    });
    rig
}

#[test]
fn pattern_publishes_the_first_row_of_a_new_tenant_without_a_restart() {
    let rig = tenants_rig("tenants");
    rig.init();
    let relay = rig.start_streaming();
    for schema in ["tenant_a", "other", "tenant_b"] {
        add_tenant(&rig, schema, "");
    }
    let mut records = rig.consumer().read_count(2, LIMIT).unwrap().to_vec();
    records.sort_by(|a, b| a.topic.cmp(&b.topic));
    let seen = |record: &Received| (record.topic.clone(), record.header("tenant").unwrap().to_owned());
    let expected = ["tenant_a", "tenant_b"].map(|schema| (rig.topic(schema), schema.to_owned()));
    assert_eq!(records.iter().map(seen).collect::<Vec<_>>(), expected);
    rig.call(&["check"]).assert_success();
    add_tenant(&rig, "tenant_c", "UNLOGGED");
    rig.call(&["check"]).assert_said(5, &["[pattern_table_skipped] … tenant_c.outbox", "1 error"]);
    stop(relay);
}

#[test]
fn pattern_requires_a_publication_for_all_tables() {
    let rig = tenants_rig("tenants_listed");
    add_tenant(&rig, "tenant_a", "");
    rig.sql(&format!("CREATE PUBLICATION {} FOR TABLE tenant_a.outbox", rig.database.name()));
    rig.call(&["init"]).assert_said(4, &["[pattern_not_published]"]);
}

#[test]
fn publication_for_all_tables_works_with_a_warning_and_lets_an_idle_relay_rest() {
    let mut rig = Rig::with_tables("all_tables", &["public.outbox"]);
    rig.configure(|config| config.set("checkpoint", "interval_ms", "50"));
    rig.sql(&format!(
        "CREATE PUBLICATION {} FOR ALL TABLES; CREATE TABLE orders (id int PRIMARY KEY)",
        rig.database.name()
    ));
    rig.call(&["init"]).assert_said(0, &["[publication_all_tables]"]);
    rig.call(&["check"]).assert_said(0, &["warning: [publication_all_tables]"]);
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO orders VALUES (1); UPDATE orders SET id = 2; DELETE FROM orders; TRUNCATE orders");
    rig.insert("a", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // The stream carries the relay's own checkpoint writes, which must not cause further ones.
    let mut versions = std::collections::BTreeSet::new();
    for _ in 0..15 {
        versions.insert(rig.value("SELECT xmin FROM walpost.checkpoint"));
        crate::support::rig::sleep_for(std::time::Duration::from_millis(100));
    }
    assert!(versions.len() < 5, "{versions:?}");
    stop(relay);
}

#[test]
fn renamed_topic_is_created_with_the_settings_of_its_group() {
    let (mut rig, topic) = events_rig("topic_creation");
    let renamed = format!("{topic}-v2");
    rig.configure(|config| {
        let options =
            [("default.partitions", "1"), ("groups", "wide"), ("wide.include", ".*-v2"), ("wide.partitions", "7")];
        let set = |config: walpost_testkit::relay::Config, (name, value)| {
            config.set("sink.topic_creation", name, &toml_string(value))
        };
        options.into_iter().fold(config, set).outbox_key("regex_router", r#"{ regex = "(.*)", replacement = "$1-v2" }"#)
    });
    rig.init();
    rig.call(&["check"]).assert_success();
    assert!(!shared_kafka().topics().unwrap().contains(&renamed));
    (0..30).for_each(|key| insert(&rig, &key.to_string(), 1, "0"));
    rig.catch_up().assert_said(0, &["[topic_created]"]);
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&renamed]).unwrap();
    assert_eq!(consumer.read_count(30, LIMIT).unwrap().iter().map(|record| record.partition).max(), Some(6));
}

#[test]
fn check_and_status_name_a_replication_factor_that_the_brokers_refuse() {
    let (mut rig, _) = events_rig("too_few_brokers");
    rig.configure(|config| {
        let config = config.set("sink.topic_creation", "default.replication.factor", "3");
        config.outbox_key("regex_router", r#"{ regex = "(.*)", replacement = "$1-v2" }"#)
    });
    rig.init();
    rig.call(&["check"]).assert_said(0, &["warning: [topic_create_failed] … 3 brokers"]);
    let _relay = rig.start_streaming();
    insert(&rig, "1", 1, "0");
    eventually("the hint of status", || rig.call(&["status"]).output.contains("topic_create_failed"));
}

#[test]
#[ignore = "slow: starts three brokers"]
fn created_topic_with_three_replicas_needs_two_in_sync() {
    // The brokers keep Kafka's default of one replica.
    let broker = Kafka::builder;
    let first = broker().start().unwrap();
    let _others = ["2", "3"].map(|id| broker().property("node.id", id).beside(&first).start().unwrap());
    let mut rig = Rig::empty_on(shared_postgres(), first.endpoint(), "min_in_sync");
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| {
        let mut config = config.outbox("public.outbox", &[("route.topic.replacement", route.as_str())]);
        for (name, value) in [("groups", "'named'"), ("named.include", "'.*named'"), ("named.replication.factor", "3")]
        {
            config = config.set("sink.topic_creation", name, value);
        }
        config.outbox_key("layout", "'walpost'")
    });
    rig.keep_all_in_kafka();
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.sql(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) \
             VALUES ('named', 'k', 'E', '1'), ('by_default', 'k', 'E', '1')",
    );
    rig.catch_up().assert_said(0, &["[topic_created]"]);
    let checked = rig.call(&["check"]);
    checked.assert_success();
    assert!(!checked.output.contains("[topic_"), "{}", checked.output);

    first.endpoint().configure_topic(&rig.topic("named"), &[("min.insync.replicas", "1")]).unwrap();
    eventually("the warning", || rig.call(&["check"]).output.contains("[topic_min_insync_one]"));
}
