//! Checkpoint and DLQ topics that have grown large. The tests measure the network traffic and memory of a start and a
//! takeover, and check that log compaction loses nothing.

use walpost_testkit::proxy::Direction;

use super::*;
use crate::memory::{assert_peak_within, base_bytes, stated, use_release_binary};
use crate::support::dlq::{insert_large, stop, wait_for_open};
use crate::support::telemetry::wait_for_value;
use crate::support::wording;

/// The size of each record from another relay.
const OTHER_RECORD_BYTES: u64 = 1_000;

/// Writes records to the checkpoint topic, as other relays would.
fn write_other_records(fixture: &Fixture, settings: &Settings, records: u64) {
    let value = Some(Bytes::from(vec![b'x'; usize::try_from(OTHER_RECORD_BYTES).unwrap()]));
    let record = Record { topic: fixture.checkpoints.as_str().into(), value, ..fixture.record(0) };
    fixture.runtime.block_on(async {
        let (mut producer, mut done) = (walpost_kafka::Producer::new(settings.clone()).unwrap(), Vec::new());
        for number in 0..records {
            while let Err(refusal) = producer.publish(Ticket(number), &record) {
                assert_eq!(refusal, Refusal::Full);
                producer.next_deliveries(&mut done).await;
            }
        }
        done.extend(producer.close(LIMIT).await);
        assert_eq!(done.iter().filter(|delivery| delivery.outcome.is_ok()).count() as u64, records);
    });
}

#[test]
#[ignore = "slow: fills topics with many megabytes"]
fn finds_the_latest_checkpoint_at_any_depth_without_reading_earlier_records() {
    const OTHER_RECORDS: u64 = 10_000;
    let (kafka, fixture) = (breakable_kafka(), Fixture::new("aged"));
    let address = kafka.network().address().to_string();
    let given = [("bootstrap.servers", address.as_str()), ("compression.type", "none")];
    let settings = Settings::from_properties(given, Limits { records: 10_000, bytes: 16 << 20 }).unwrap();
    let store = || CheckpointTopic::new(settings.clone(), &fixture.relay, &fixture.checkpoints);
    let position = || {
        fixture.runtime.block_on(store().await_open_transactions(LIMIT)).unwrap();
        fixture.runtime.block_on(store().load()).unwrap().map(|checkpoint| checkpoint.position.get())
    };
    fixture.runtime.block_on(store().create()).unwrap();
    fixture.runtime.block_on(store().replace(&fixture.checkpoint(5))).unwrap();
    write_other_records(&fixture, &settings, OTHER_RECORDS);
    assert_eq!(position(), Some(5));
    fixture.runtime.block_on(store().replace(&fixture.checkpoint(7))).unwrap();
    let before = kafka.network().bytes(Direction::ToClient);
    assert_eq!(position(), Some(7));
    let read = kafka.network().bytes(Direction::ToClient) - before;
    assert!(read < OTHER_RECORDS * OTHER_RECORD_BYTES / 4, "{read} bytes");
    assert!(fixture.runtime.block_on(store().forget()).unwrap());
    write_other_records(&fixture, &settings, 1_000);
    assert_eq!(position(), None, "an older checkpoint must not replace a deleted one");
}

#[test]
#[ignore = "slow: needs the release binary"]
fn standby_reads_the_dlq_once_in_bounded_memory() {
    const ENTRIES: u32 = 2_000;
    const PAYLOAD: u64 = 20_000;
    // A dead letter holds the payload twice: in its record and in its row.
    let bytes = 2 * PAYLOAD * u64::from(ENTRIES);
    let kafka = breakable_kafka();
    let read = || kafka.network().bytes(Direction::ToClient);
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka.endpoint(), "along", &["public.outbox"]);
    use_release_binary(&mut rig);
    rig.keep_all_in_kafka();
    rig.init();
    rig.configure(|config| config.set("sink.kafka", "compression.type", r#""none""#));
    let first = rig.start_streaming();
    insert_large(&rig, "a", 0, 2_000_000);
    rig.sql(&format!(
        "INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'a', 'Made', to_jsonb(repeat('x', {PAYLOAD})), n \
         FROM generate_series(1, {ENTRIES}) AS n"
    ));
    rig.insert("b", 0, 1);
    let mut consumer = rig.consumer();
    consumer.read_count(1, LIMIT).unwrap();
    rig.connect_through_proxy(&kafka);
    let before = read();
    let second = rig.start();
    eventually("the dead letters to be read", || read() - before > bytes);
    first.kill9().unwrap();
    wait_for_value(&second, "walpost_dead_letters_open", &[], f64::from(ENTRIES + 1));
    assert!(read() - before < 2 * bytes, "{} bytes", read() - before);
    let entry_bytes = stated("Each open entry needs about {} kB") * 1000;
    assert_peak_within(&second, base_bytes() + u64::from(ENTRIES) * entry_bytes);
    stop(second);
}

/// Returns the offsets of the records that a later record with the same key supersedes.
fn superseded(topic: &str) -> Vec<i64> {
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[topic]).unwrap();
    let mut last = std::collections::BTreeMap::new();
    consumer.read_to_end(LIMIT).unwrap().iter().filter_map(|record| last.insert(&record.key, record.offset)).collect()
}

#[test]
#[ignore = "slow: fills topics with many megabytes"]
fn checkpoint_and_dlq_survive_compaction_and_a_kill() {
    let mut rig = Rig::with_tables("cleaned", &["public.outbox"]);
    rig.keep_all_in_kafka();
    // This limit splits each dead letter into several parts.
    rig.configure(|config| config.set("sink.kafka", "message.max.bytes", r#""20000""#));
    rig.call(&["init"]).assert_said(0, &[wording::INIT_DLQ_TOPIC_CREATED]);
    let relay = rig.start_streaming();
    insert_large(&rig, "kept", 0, 50_000);
    insert_large(&rig, "dropped", 0, 50_000);
    rig.insert("dropped", 1, 3);
    wait_for_open(&rig, 5);
    eventually("both replays to fail twice", || {
        rig.call(&["dlq", "replay", "--cause", "row", "--yes"]).assert_success();
        crate::support::telemetry::value(&relay, "walpost_dead_letters_ended_total", &[("outcome", "returned")]) >= 4.0
    });
    let drop = ["dlq", "drop", "--key", "dropped", "--cause", "row", "--state", "waiting,replay", "--yes"];
    rig.call(&drop).assert_success();
    wait_for_open(&rig, 1);
    let eager = [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0")];
    let topics = ["checkpoint", "letters"].map(|name| format!("{name}-{}", rig.database.name())).map(|topic| {
        let last = superseded(&topic).into_iter().max().expect("the topic has superseded records");
        shared_kafka().configure_topic(&topic, &eager).unwrap();
        (topic, last)
    });
    let mut parked = 0;
    eventually("the topics to be compacted", || {
        // The log cleaner skips the active segment, and only a new record rolls it.
        parked += 1;
        rig.insert("kept", parked, 1);
        topics.iter().all(|(topic, last)| superseded(topic).iter().all(|offset| offset > last))
    });
    relay.kill9().unwrap();
    rig.configure(|config| config.unset("sink.kafka", "message.max.bytes"));
    let relay = rig.start_streaming();
    wait_for_open(&rig, usize::try_from(parked).unwrap() + 1);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    rig.sql("DELETE FROM outbox WHERE aggregateid = 'dropped' AND seq = 0");
    rig.assert_delivered(Repeats::Forbidden);
    stop(relay);
}
