//! Checkpoint and DLQ topics that have grown large. The tests measure the network traffic of a start, and
//! check that log compaction loses nothing.

use walpost_testkit::proxy::Direction;

use super::*;
use crate::support::dlq::{insert_large, wait_for_open};
use crate::support::events::stop;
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
