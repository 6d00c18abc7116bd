//! A very large row needs a fixed multiple of its size.

use std::time::Duration;

use super::{assert_peak_within, base_bytes, stated, use_release_binary};
use crate::support::rig::{LIMIT, Rig, eventually};

/// The payload size of a large row, in PostgreSQL's text format.
const LARGE_ROW_BYTES: usize = 200 << 20;

/// The payload size of a row that goes to the DLQ topic.
const DEAD_LETTER_BYTES: usize = 20 << 20;

fn bound_for_large_row() -> u64 {
    base_bytes() + stated("It needs {} times its size") * LARGE_ROW_BYTES as u64
}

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
#[ignore = "slow: needs the release binary"]
fn row_of_200_mb_stays_within_the_bound() {
    let mut rig = Rig::ready("row_200_mb", &["public.outbox"]);
    use_release_binary(&mut rig);
    rig.follow_idle_wal();
    rig.use_stdout();
    rig.configure(|config| config.set("sink", "type", r#""null""#));
    let relay = rig.start_streaming();
    insert_large(&rig, "large", LARGE_ROW_BYTES);
    wait_until_confirmed(&rig, 2 * LIMIT);
    let peak = relay.peak_memory().unwrap();
    assert!(peak > LARGE_ROW_BYTES as u64, "the row never reached the relay: {peak} bytes");
    assert_peak_within(&relay, bound_for_large_row());
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: needs the release binary"]
fn oversized_row_of_200_mb_is_dead_lettered_without_blocking_others() {
    let mut rig = Rig::ready("letter_200_mb", &["public.outbox"]);
    use_release_binary(&mut rig);
    rig.follow_idle_wal();
    let relay = rig.start_streaming();
    insert_large(&rig, "large", LARGE_ROW_BYTES);
    rig.insert("small", 0, 10);
    let mut consumer = rig.consumer();
    consumer.read_count(10, 2 * LIMIT).unwrap();
    eventually("the row to be dead-lettered", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "1");
    let peak = relay.peak_memory().unwrap();
    assert!(peak > LARGE_ROW_BYTES as u64, "the row never reached the relay: {peak} bytes");
    assert_peak_within(&relay, bound_for_large_row());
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
#[ignore = "slow: needs the release binary"]
fn row_of_20_mb_goes_to_the_dlq_topic_in_bounded_memory() {
    let mut rig = Rig::with_tables("letter_20_mb", &["public.outbox"]);
    use_release_binary(&mut rig);
    rig.follow_idle_wal();
    let topic = rig.dlq_topic();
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
    let peak = relay.peak_memory().unwrap();
    assert!(peak > 2 * DEAD_LETTER_BYTES as u64, "the row was never dead-lettered: {peak} bytes");
    assert_peak_within(
        &relay,
        base_bytes() + stated("or {} times if it becomes a dead letter") * DEAD_LETTER_BYTES as u64,
    );
    relay.stop(LIMIT).unwrap().assert_success();
}
