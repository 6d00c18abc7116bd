//! Large inputs: wide tables, long names, and rows above the in-flight limit.

use walpost_testkit::checker::Repeats;

use crate::support::rig::{LIMIT, Rig};

#[test]
#[ignore = "slow: describes a thousand columns"]
fn publishes_a_table_of_a_thousand_columns() {
    let mut rig = Rig::empty("wide");
    let columns: Vec<String> = (0..995).map(|column| format!("c{column} text DEFAULT 'v{column}'")).collect();
    rig.sql(&format!(
        "CREATE TABLE wide (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, \
         type text, payload jsonb, {})",
        columns.join(", ")
    ));
    let placement = ("table.fields.additional.placement", "type:header,c994:header:last");
    rig.add_table("public.wide", "wide", &[placement]);
    rig.init();
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO wide (aggregatetype, aggregateid, type, payload) \
         SELECT 'order', 'key', 'Changed', '{}' FROM generate_series(1, 200)",
    );
    let mut consumer = rig.consumer();
    let records = consumer.read_count(200, LIMIT).unwrap();
    assert!(records.iter().all(|record| record.header("last") == Some("v994")), "{:?}", records[0]);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn supports_multibyte_names_of_63_bytes() {
    // 31 two-byte characters plus one ASCII character make 63 bytes, PostgreSQL's limit for an identifier.
    let name = |last: char| format!("{}{last}", "ü".repeat(31));
    let (schema, table, publication, key) = (name('s'), name('t'), name('p'), name('k'));
    let mut rig = Rig::empty("long_names");
    rig.sql(&format!(
        "CREATE SCHEMA \"{schema}\"; CREATE TABLE \"{schema}\".\"{table}\" (id uuid PRIMARY KEY DEFAULT \
         gen_random_uuid(), aggregatetype text, \"{key}\" text, type text, payload jsonb)"
    ));
    let quoted = format!("\"{schema}\".\"{table}\"");
    rig.add_table(&quoted, "long", &[("table.field.event.key", &key)]);
    rig.configure(|config| config.set("source", "publication", &format!("{publication:?}")));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql(&format!(
        "INSERT INTO {quoted} (aggregatetype, \"{key}\", type, payload) VALUES ('a', 'schlüssel', 'b', '{{}}')"
    ));
    let mut consumer = rig.consumer();
    let records = consumer.read_count(1, LIMIT).unwrap();
    assert_eq!(records[0].key.as_deref(), Some("schlüssel".as_bytes()));
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["check"]).assert_said(0, &["[kafka_reachable]"]);
}

#[test]
fn row_larger_than_the_in_flight_limit_is_delivered() {
    let mut rig = Rig::ready("huge", &["public.outbox"]);
    rig.configure(|config| config.set("limits", "in_flight_bytes", r#""64KiB""#));
    let relay = rig.start_streaming();
    rig.workload().payload_bytes(900_000).keys(2, 2).transactions(20).run(LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
