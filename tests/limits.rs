//! Large inputs: many keys and topics, wide tables, long names, and rows of 200 MB.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use walpost_testkit::servers::{Kafka, shared_postgres};

use crate::rig::{LIMIT, Rig, eventually};

/// The payload size of a large row, in PostgreSQL's text format.
const LARGE_ROW_BYTES: usize = 200 << 20;

/// The memory allowed in addition to the row: allocator overhead, and 16 MiB in flight.
const BASE_MEMORY: u64 = 36 << 20;

/// The payload size of a row that goes to the DLQ topic.
const DEAD_LETTER_BYTES: usize = 20 << 20;
/// The memory allowed for dead-lettering that row, as a multiple of its size.
const DEAD_LETTER_COPIES: u64 = 12;

fn insert_large(rig: &Rig, key: &str, large: usize) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES \
         (gen_random_uuid(), 'order', '{key}', 'Changed', jsonb_build_object('filling', repeat('x', {large})), 0)"
    ));
}

/// Waits until all rows committed so far are settled, checkpointed and confirmed.
#[track_caller]
fn wait_until_confirmed(rig: &Rig, limit: Duration) {
    let lsn = rig.value("SELECT pg_current_wal_flush_lsn()");
    let name = rig.database.name();
    let query = format!("SELECT confirmed_flush_lsn >= '{lsn}' FROM pg_replication_slots WHERE slot_name = '{name}'");
    walpost_testkit::servers::wait_until("the slot to be confirmed", limit, || rig.value(&query) == "t").unwrap();
}

#[test]
#[ignore = "slow: rows at the size limit"]
fn row_of_200_mb_needs_at_most_three_times_its_size() {
    let mut rig = Rig::ready("row_200_mb", &["public.outbox"]);
    rig.follow_idle_wal();
    rig.use_stdout();
    rig.configure(|config| config.set("sink", "type", r#""null""#));
    let relay = rig.start_streaming();
    insert_large(&rig, "large", LARGE_ROW_BYTES);
    wait_until_confirmed(&rig, 2 * LIMIT);
    let peak = relay.peak_data_memory().unwrap();
    assert!(peak > LARGE_ROW_BYTES as u64, "the row never reached the relay: {peak} bytes");
    assert!(peak < BASE_MEMORY + 3 * LARGE_ROW_BYTES as u64, "{peak} bytes");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: rows at the size limit"]
fn oversized_row_of_200_mb_is_dead_lettered_without_blocking_others() {
    let mut rig = Rig::ready("letter_200_mb", &["public.outbox"]);
    rig.follow_idle_wal();
    let relay = rig.start_streaming();
    insert_large(&rig, "large", LARGE_ROW_BYTES);
    rig.insert("small", 0, 10);
    let mut consumer = rig.consumer();
    consumer.read_count(10, 2 * LIMIT).unwrap();
    eventually("the row to be dead-lettered", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "1");
    let peak = relay.peak_data_memory().unwrap();
    println!("a row of {LARGE_ROW_BYTES} bytes was dead-lettered with {peak} bytes of memory");
    assert!(peak > LARGE_ROW_BYTES as u64, "the row never reached the relay: {peak} bytes");
    assert!(peak < BASE_MEMORY + 3 * LARGE_ROW_BYTES as u64, "{peak} bytes");
    let entry = rig.sql("SELECT key, cause, octet_length(insert_message) > 200 << 20 FROM walpost.dead_letter");
    assert_eq!(entry, [["large", "row", "t"]]);
    let reason = rig.value("SELECT reason FROM walpost.dead_letter");
    assert!(reason.contains("message.max.bytes"), "{reason}");
    wait_until_confirmed(&rig, LIMIT);
    assert_eq!(consumer.read_to_end(LIMIT).unwrap().len(), 10);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
}

/// An entry in the DLQ topic is a JSON document that holds the row and its record as strings. While it is written,
/// memory holds the row, the record, both strings, the document and librdkafka's copy.
#[test]
#[ignore = "slow: rows at the size limit"]
fn row_of_20_mb_goes_to_the_dlq_topic_in_bounded_memory() {
    let mut rig = Rig::with_tables("letter_20_mb", &["public.outbox"]);
    rig.follow_idle_wal();
    let topic = format!("letters-{}", rig.database.name());
    rig.configure(|config| {
        config.set("dead_letter", "store", r#""kafka""#).set("dead_letter", "topic", &format!("{topic:?}"))
    });
    rig.init();
    let relay = rig.start_streaming();
    insert_large(&rig, "large", DEAD_LETTER_BYTES);
    rig.insert("small", 0, 10);
    rig.consumer().read_count(10, 2 * LIMIT).unwrap();
    wait_until_confirmed(&rig, LIMIT);
    let listed = rig.call(&["dlq", "list", "--json", "--cause", "row"]);
    assert_eq!(listed.output.lines().count(), 1, "{}", listed.output);
    let peak = relay.peak_data_memory().unwrap();
    println!("a dead letter of {DEAD_LETTER_BYTES} bytes was written with {peak} bytes of memory");
    assert!(peak > 2 * DEAD_LETTER_BYTES as u64, "the row was never dead-lettered: {peak} bytes");
    assert!(peak < BASE_MEMORY + DEAD_LETTER_COPIES * DEAD_LETTER_BYTES as u64, "{peak} bytes");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: creates 500 topics on its own broker"]
fn ten_thousand_keys_in_five_hundred_topics_keep_their_order() {
    const TOPICS: usize = 500;
    const KEYS: usize = 10_000;
    const ROUNDS: usize = 4;
    // Creating this many topics occupies a broker, and would delay other tests on the shared one.
    let kafka = Kafka::start().unwrap();
    let mut rig = Rig::empty_on(shared_postgres(), kafka.endpoint(), "many");
    rig.sql(
        "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb, \
         seq bigint)",
    );
    let topics: Vec<String> = (0..TOPICS).map(|topic| rig.topic(&format!("many.{topic}"))).collect();
    let topics: Vec<(&str, i32)> = topics.iter().map(|topic| (topic.as_str(), 1)).collect();
    kafka.endpoint().create_topics(&topics).unwrap();
    let route = rig.topic("many.${routedByValue}");
    rig.configure(|config| config.outbox("public.outbox", &[("route.topic.replacement", &route)]));
    rig.init();
    let relay = rig.start_streaming();
    for round in 0..ROUNDS {
        rig.sql(&format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
             SELECT gen_random_uuid(), (key % {TOPICS})::text, 'key-' || key, 'Changed', '{{}}', {round} \
             FROM generate_series(0, {KEYS} - 1) AS key"
        ));
    }
    let mut consumer = rig.consumer();
    let records = consumer.read_count(KEYS * ROUNDS, 2 * LIMIT).unwrap();
    let ids: BTreeSet<&str> = records.iter().filter_map(|record| record.header("id")).collect();
    assert_eq!(ids.len(), KEYS * ROUNDS, "each row must arrive once");
    let seen: BTreeSet<&str> = records.iter().map(|record| record.topic.as_str()).collect();
    assert_eq!(seen.len(), TOPICS);
    let order: BTreeMap<String, String> =
        rig.sql("SELECT id, seq FROM outbox").into_iter().map(|mut row| (row.remove(0), row.remove(0))).collect();
    let mut next: BTreeMap<&[u8], usize> = BTreeMap::new();
    for record in records {
        let position = next.entry(record.key.as_deref().unwrap()).or_default();
        assert_eq!(order[record.header("id").unwrap()], position.to_string(), "{:?}", record.key);
        *position += 1;
    }
    // Hundreds of partitions widen the window, so BASE_MEMORY does not apply.
    let peak = relay.peak_data_memory().unwrap();
    assert!(peak < 70_000_000, "{peak} bytes");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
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
