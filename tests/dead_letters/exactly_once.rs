//! Exactly-once delivery to Kafka: what a `read_committed` consumer sees when producers, relays and brokers fail.

mod large_topics;
mod large_transactions;
mod topic_policy;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use walpost_kafka::checkpoint::checkpoint_topic_findings;

use bytes::Bytes;
use tokio::runtime::Runtime;
use walpost_core::codes;
use walpost_core::port::{Checkpoints, Refusal, Sink, Ticket, TransactionalSink};
use walpost_core::position::{Checkpoint, Epoch, Identity, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Headers, Record};
use walpost_kafka::{CheckpointError, CheckpointTopic, Limits, Settings, Transactional};
use walpost_testkit::checker::{Repeats, check};
use walpost_testkit::consumer::Consumer;
use walpost_testkit::relay::{Relay, Says};
use walpost_testkit::servers::{kafka_tool, shared_kafka, shared_postgres};

use crate::support::exactly_once::{assert_exactly_once, now_ms, rig, seen};
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually};
use crate::support::telemetry::{assert_reported, value, wait_until_ready, wait_until_unready};
use crate::support::wording;

/// One test's topics and relay name.
struct Fixture {
    topic: String,
    checkpoints: String,
    relay: String,
    runtime: Runtime,
    /// The number of sentinel records written so far.
    sentinels: Cell<u32>,
}

impl Fixture {
    fn new(label: &str) -> Self {
        let name = |part: &str| format!("{label}-{}-{part}", std::process::id());
        let topic = name("events");
        shared_kafka().create_topic(&topic, 1).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { topic, checkpoints: name("checkpoints"), relay: name("relay"), runtime, sentinels: Cell::new(0) }
    }

    fn settings(more: &[(&str, &str)]) -> Settings {
        let given = more.iter().copied().chain([("bootstrap.servers", shared_kafka().bootstrap())]);
        Settings::from_properties(given, Limits { records: 10_000, bytes: 16 << 20 }).unwrap()
    }

    fn store(&self) -> CheckpointTopic {
        CheckpointTopic::new(Self::settings(&[]), &self.relay, &self.checkpoints)
    }

    fn sink(&self, more: &[(&str, &str)]) -> Transactional {
        Transactional::new(&Self::settings(more), &self.relay, &self.checkpoints).unwrap()
    }

    fn load(&self) -> Option<Checkpoint> {
        self.runtime.block_on(self.store().load()).unwrap()
    }

    /// Publishes records whose values are their numbers, and waits until the broker has acknowledged them all.
    fn publish(&self, sink: &mut Transactional, numbers: std::ops::Range<u64>) {
        self.runtime.block_on(async {
            let mut deliveries = Vec::new();
            for number in numbers.clone() {
                sink.publish(Ticket(number), &self.record(number)).unwrap();
            }
            while deliveries.len() < numbers.clone().count() {
                tokio::time::timeout(LIMIT, sink.next_deliveries(&mut deliveries)).await.unwrap();
            }
            assert!(deliveries.iter().all(|delivery| delivery.outcome.is_ok()), "{deliveries:?}");
        });
    }

    fn record(&self, number: u64) -> Record {
        Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            topic: Arc::from(self.topic.as_str()),
            key: Some(Bytes::from_static(b"key")),
            value: Some(Bytes::from(number.to_string())),
            headers: Headers::new(),
            timestamp_ms: now_ms(),
            is_dated_by_row: false,
            partition: None,
        }
    }

    fn checkpoint(&self, position: u64) -> Checkpoint {
        Checkpoint {
            relay: self.relay.clone(),
            system: SystemIdentifier(7),
            timeline: Timeline(1),
            database: "app".to_owned(),
            slot: "walpost".to_owned(),
            position: Lsn::new(position),
            commit_time: None,
            settled_rows: None,
            epoch: Epoch(1),
        }
    }

    /// Writes a sentinel with another producer, and returns the values that a `read_committed` consumer sees before it.
    /// An open transaction hides the sentinel, so this waits for that transaction to end.
    fn committed(&self) -> Vec<String> {
        let producer: walpost_kafka::Producer = walpost_kafka::Producer::new(Self::settings(&[])).unwrap();
        let sentinels = self.sentinels.get() + 1;
        self.sentinels.set(sentinels);
        let sentinel = format!("mark {sentinels}");
        let record = Record { value: Some(Bytes::from(sentinel.clone())), ..self.record(0) };
        self.runtime.block_on(async {
            let mut producer = producer;
            producer.publish(Ticket(0), &record).unwrap();
            let done = producer.close(LIMIT).await;
            assert!(done.iter().all(|delivery| delivery.outcome.is_ok()), "{done:?}");
        });
        let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&self.topic]).unwrap();
        let read = consumer.read_until(&sentinel, LIMIT, |records| {
            records.last().is_some_and(|record| record.value_text() == sentinel)
        });
        let values = read.unwrap().iter().map(|record| record.value_text());
        values.filter(|value| !value.starts_with("mark")).collect()
    }
}

fn numbers(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[test]
fn checkpoint_topic_is_created_once_and_checked() {
    let fixture = Fixture::new("made");
    let Fixture { runtime, .. } = &fixture;
    let mut store = fixture.store();
    let missing = runtime.block_on(store.load()).unwrap_err();
    assert!(matches!(missing, CheckpointError::Read(walpost_kafka::ReadError::Missing { .. })), "{missing:?}");
    assert!(runtime.block_on(store.create()).unwrap());
    assert!(!runtime.block_on(store.create()).unwrap());
    let findings = runtime.block_on(checkpoint_topic_findings(&store));
    assert!(findings.iter().all(|finding| finding.code == codes::TOPIC_MIN_INSYNC_ONE), "{findings:?}");
    let plain = CheckpointTopic::new(Fixture::settings(&[]), "relay", &fixture.topic);
    let findings = runtime.block_on(checkpoint_topic_findings(&plain));
    assert!(findings[0].hint.to_string().contains("--add-config cleanup.policy=compact"), "{findings:?}");
}

/// Runs a suggested Kafka command exactly as printed.
fn run_as_typed(command: &str) {
    let mut words = command.split_whitespace();
    let class = match words.next() {
        Some("kafka-topics.sh") => "org.apache.kafka.tools.TopicCommand",
        Some("kafka-configs.sh") => "org.apache.kafka.tools.ConfigCommand",
        other => panic!("{other:?} in {command}"),
    };
    let ended = kafka_tool(class).unwrap().args(words).output().unwrap();
    assert!(ended.status.success(), "{command}: {ended:?}");
}

#[test]
fn suggested_commands_fix_a_missing_or_uncompacted_checkpoint_topic() {
    let fixture = Fixture::new("remedied");
    let store = fixture.store();
    let check = || fixture.runtime.block_on(checkpoint_topic_findings(&store));
    let missing = check();
    assert!(missing[0].code == codes::TOPIC_MISSING, "{missing:?}");
    run_as_typed(missing[0].hint.to_string().strip_prefix("run: walpost init, or: ").unwrap());
    // There is only one broker, so requiring two in-sync replicas would make the topic reject all writes.
    let assert_created = || {
        let found = check();
        let [finding] = found.as_slice() else { panic!("{found:?}") };
        assert!(finding.code == codes::TOPIC_MIN_INSYNC_ONE, "{finding}");
        assert!(finding.hint.to_string().contains("kafka-reassign-partitions.sh"), "{finding}");
    };
    assert_created();
    shared_kafka().configure_topic(&fixture.checkpoints, &[("cleanup.policy", "delete")]).unwrap();
    let deleted = check();
    assert!(deleted[0].code == codes::TOPIC_NOT_COMPACTED, "{deleted:?}");
    run_as_typed(&deleted[0].hint.to_string());
    assert_created();
}

#[test]
fn fenced_producer_cannot_commit_and_its_open_transaction_stays_invisible() {
    let fixture = Fixture::new("zombie");
    let Fixture { runtime, .. } = &fixture;
    runtime.block_on(fixture.store().create()).unwrap();
    let mut first = fixture.sink(&[]);
    runtime.block_on(first.open()).unwrap();
    runtime.block_on(first.commit(&fixture.checkpoint(5).claimed(None))).unwrap();
    fixture.publish(&mut first, 0..5);
    runtime.block_on(first.commit(&fixture.checkpoint(10))).unwrap();
    // The broker has these records, but their transaction stays open.
    fixture.publish(&mut first, 5..8);
    assert_eq!(fixture.load().unwrap().position, Lsn::new(10));

    let mut second = fixture.sink(&[]);
    runtime.block_on(second.open()).unwrap();
    let stored = fixture.load();
    assert_eq!(stored.as_ref().unwrap().position, Lsn::new(10));
    assert_eq!(fixture.committed(), numbers(0..5));
    runtime.block_on(second.commit(&fixture.checkpoint(10).claimed(stored.as_ref()))).unwrap();

    let failure = runtime.block_on(first.commit(&fixture.checkpoint(20))).unwrap_err();
    assert!(first.is_fenced(), "{failure}");
    assert!(failure.to_string().says("[transaction_fenced]"), "{failure}");
    fixture.publish(&mut second, 5..8);
    runtime.block_on(second.commit(&fixture.checkpoint(20))).unwrap();
    assert_eq!(fixture.committed(), numbers(0..8));
    assert_eq!(fixture.load().unwrap().position, Lsn::new(20));
    runtime.block_on(second.close(Duration::from_secs(2)));
}

#[test]
fn reset_aborts_immediately_so_consumers_do_not_wait() {
    let fixture = Fixture::new("reset");
    let Fixture { runtime, .. } = &fixture;
    runtime.block_on(fixture.store().create()).unwrap();
    let mut sink = fixture.sink(&[]);
    runtime.block_on(sink.open()).unwrap();
    fixture.publish(&mut sink, 0..3);
    runtime.block_on(sink.reset()).unwrap();
    assert_eq!(fixture.committed(), numbers(0..0));
    runtime.block_on(sink.open()).unwrap();
    fixture.publish(&mut sink, 0..3);
    runtime.block_on(sink.commit(&fixture.checkpoint(1))).unwrap();
    fixture.publish(&mut sink, 3..4);
    runtime.block_on(sink.close(Duration::from_secs(5)));
    assert_eq!(fixture.committed(), numbers(0..3));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn timed_out_transaction_is_aborted_and_reported_as_fencing() {
    let fixture = Fixture::new("overdue");
    let Fixture { runtime, .. } = &fixture;
    runtime.block_on(fixture.store().create()).unwrap();
    let mut sink = fixture.sink(&[("transaction.timeout.ms", "6000")]);
    runtime.block_on(sink.open()).unwrap();
    fixture.publish(&mut sink, 0..3);
    // The consumer gets past the records without seeing them, so the broker has aborted the transaction.
    assert_eq!(fixture.committed(), numbers(0..0));
    let failure = runtime.block_on(sink.commit(&fixture.checkpoint(1))).unwrap_err();
    assert!(sink.is_fenced(), "{failure}");
    assert!(failure.to_string().contains("transaction.timeout.ms = 6000"), "{failure}");
    runtime.block_on(sink.open()).unwrap();
    fixture.publish(&mut sink, 0..3);
    runtime.block_on(sink.commit(&fixture.checkpoint(1))).unwrap();
    assert_eq!(fixture.committed(), numbers(0..3));
}

/// Waits for 20 more records.
fn wait_for_new(consumer: &mut Consumer) {
    let before = consumer.records().len();
    consumer.read_count(before + 20, LIMIT).unwrap();
}

#[test]
fn delivers_exactly_once_across_relay_and_broker_kills() {
    let mut kafka = breakable_kafka();
    let endpoint = kafka.endpoint().clone();
    let rig = rig(&endpoint, "once");
    let running = rig.workload().pause(Duration::from_millis(10)).start();
    let mut consumer = rig.consumer();
    for attempt in 0..6 {
        let relay = rig.start();
        wait_for_new(&mut consumer);
        if attempt % 3 == 1 {
            kafka.kill9().unwrap();
            running.wait_for_more_rows(30, LIMIT).unwrap();
            kafka.start_again().unwrap();
            wait_for_new(&mut consumer);
        }
        relay.kill9().unwrap();
        running.wait_for_more_rows(30, LIMIT).unwrap();
    }
    assert!(running.stop().rolled_back_rows > 0);
    let relay = rig.start();
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, &endpoint);
}

#[test]
fn frozen_relay_stands_by_after_a_takeover_and_takes_over_again() {
    let mut rig = rig(shared_kafka(), "slept");
    rig.disconnect_frozen_relays();
    let running = rig.workload().pause(Duration::from_millis(10)).start();
    let mut consumer = rig.consumer();
    let first = rig.start_streaming();
    wait_for_new(&mut consumer);
    first.sigstop().unwrap();
    let second = rig.start();
    second.wait_for_log("[streaming]", LIMIT).unwrap();
    wait_for_new(&mut consumer);
    let lines = first.log_lines();
    first.sigcont().unwrap();
    first.wait_for_log_since(lines, "[standing_by]", LIMIT).unwrap();
    wait_for_new(&mut consumer);
    second.kill9().unwrap();
    first.wait_for_log_since(lines, "[streaming]", LIMIT).unwrap();
    assert!(running.stop().rolled_back_rows > 0);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    first.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, shared_kafka());
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn idle_relay_advances_the_slot_and_checkpoint_commands_work() {
    let mut rig = rig(shared_kafka(), "idle");
    rig.configure(|config| {
        config.set("checkpoint", "idle_interval_ms", "200").set("checkpoint", "idle_bytes", "\"1KiB\"")
    });
    rig.call(&["init"]).assert_said(0, &[wording::INIT_CHECKPOINT_KEPT]);
    rig.call(&["check"]).assert_success();
    let relay = rig.start_streaming();
    let before = rig.slot("confirmed_flush_lsn");
    rig.sql("CREATE TABLE elsewhere AS SELECT generate_series(1, 10000)");
    eventually("the slot to move", || rig.slot("confirmed_flush_lsn") != before);
    rig.insert("a", 1, 10);
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    // `init` uses two epochs, because it writes one checkpoint before it creates the slot. The relay uses the third.
    rig.call(&["checkpoint", "show"]).assert_said(0, &["topic checkpoint-", "epoch 3"]);
    rig.adopt_slot().assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    let file = format!("file:{}", rig.walpost.folder().join("checkpoint").display());
    rig.call(&["checkpoint", "copy", "--to", &file]).assert_said(0, &[wording::CHECKPOINT_COPIED]);
    rig.call(&["checkpoint", "forget"]).assert_said(0, &[wording::CHECKPOINT_FORGOTTEN]);
    rig.call(&["checkpoint", "forget"]).assert_said(0, &[wording::CHECKPOINT_WAS_ABSENT]);
    assert_exactly_once(&rig, shared_kafka());
}

/// Like [`rig`], with a DLQ topic in the same transactions, and event topics that accept only small records.
fn small_topics_rig(label: &str) -> Rig {
    let mut rig = Rig::with_tables_on(shared_postgres(), shared_kafka(), label, &["public.outbox"]);
    let (checkpoints, dlq_topic) =
        (format!("checkpoint-{}", rig.database.name()), format!("letters-{}", rig.database.name()));
    rig.configure(|config| {
        config
            .set("checkpoint", "store", r#""kafka""#)
            .set("checkpoint", "topic", &format!("{checkpoints:?}"))
            .set("dead_letter", "topic", &format!("{dlq_topic:?}"))
            .set("dead_letter", "flood_limit", "100000")
            .set("sink.kafka", "compression.type", r#""none""#)
    });
    rig.limit_records(5_000);
    rig.init();
    rig
}

/// Counts the dead letters in these states.
#[track_caller]
fn count_entries(rig: &Rig, states: &str) -> usize {
    let listed = rig.call(&["dlq", "list", "--json", "--limit", "100000", "--state", states]);
    listed.assert_success();
    listed.output.lines().count()
}

#[test]
fn dead_letters_and_replays_are_exactly_once_across_kills() {
    let rig = small_topics_rig("onceletters");
    let running = rig.workload().keys(20, 200).largest_payload(30_000).pause(Duration::from_millis(20)).start();
    for _ in 0..4 {
        let relay = rig.start();
        let before = count_entries(&rig, "waiting");
        eventually("more dead letters", || count_entries(&rig, "waiting") > before);
        relay.kill9().unwrap();
    }
    rig.limit_records(1_000_000);
    for _ in 0..4 {
        let relay = rig.start();
        let before = count_entries(&rig, "sent");
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        let is_done = || count_entries(&rig, "waiting,replay,drop") == 0;
        eventually("more dead letters to be sent", || count_entries(&rig, "sent") > before || is_done());
        relay.kill9().unwrap();
    }
    let relay = rig.start();
    let _ = running.stop();
    eventually("all dead letters to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]);
        count_entries(&rig, "waiting,replay,drop") == 0
    });
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, shared_kafka());
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn unreadable_dlq_topic_is_reported_while_events_flow() {
    let mut rig = small_topics_rig("onceunread");
    rig.configure(|config| config.set("http", "stalled_after_ms", "1000"));
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), \
             'order', 'a', 'Changed', jsonb_build_object('filling', string_agg(md5(random()::text), '')), 0 FROM \
             generate_series(1, 300)",
    );
    eventually("a dead letter", || count_entries(&rig, "waiting") == 1);
    wait_until_ready(&relay);
    shared_kafka().delete_topic(&format!("letters-{}", rig.database.name())).unwrap();
    wait_until_unready(&relay, "streaming", "[dlq_requests_unreadable]");
    assert_reported(&rig, &relay, "streaming", "run: walpost init");
    let before = value(&relay, "walpost_delivered_records_total", &[]);
    rig.insert("b", 0, 5);
    eventually("events", || value(&relay, "walpost_delivered_records_total", &[]) >= before + 5.0);
    relay.kill9().unwrap();
}

/// Waits for one oversized row to be dead-lettered, raises the limit, replays the row, and asserts exactly-once
/// delivery.
#[track_caller]
fn assert_replayed_once(rig: &Rig, relay: Relay) {
    eventually("the dead letter", || count_entries(rig, "waiting") == 1);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(rig, shared_kafka());
}

#[test]
#[ignore = "slow: extends rejected_dead_letter_fails_the_commit_with_the_cause"]
fn rejected_dlq_write_retries_the_transaction_without_exiting() {
    let rig = small_topics_rig("nonetaken");
    let topic = format!("letters-{}", rig.database.name());
    shared_kafka().configure_topic(&topic, &[("max.message.bytes", "1000")]).unwrap();
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), \
             'order', 'a', 'Changed', jsonb_build_object('seq', 0, 'filling', repeat('0123456789', 900)), 0",
    );
    rig.insert("b", 1, 3);
    let line = relay.wait_for_log("[dlq_write_failed]", LIMIT).unwrap();
    assert!(line.contains(&topic), "{line}");
    assert_reported(&rig, &relay, "reconnecting", "[dlq_write_failed]");
    assert!(relay.is_running(), "{}", relay.log());
    shared_kafka().configure_topic(&topic, &[("max.message.bytes", "1048588")]).unwrap();
    assert_replayed_once(&rig, relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn missing_checkpoint_topic_is_not_a_first_start_even_with_create() {
    let mut rig = rig(shared_kafka(), "topicless");
    let topic = format!("another-checkpoint-{}", rig.database.name());
    rig.configure(|config| config.set("checkpoint", "topic", &format!("{topic:?}")));
    rig.start().wait(LIMIT).unwrap().assert_said(6, &[&topic, "run: walpost init"]);
    rig.configure(|config| config.set("source", "create", "true"));
    let ended = rig.start().wait(LIMIT).unwrap();
    ended.assert_said(36, &["[checkpoint_missing]", "walpost repair --adopt-slot --yes"]);
    // This command creates the topic.
    rig.adopt_slot().assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    let relay = rig.start_streaming();
    rig.insert("a", 1, 10);
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, shared_kafka());
}

/// Asserts that a relay whose checkpoint is lost publishes nothing until an operator accepts duplicates.
#[track_caller]
fn assert_refused_until_adopted(rig: &Rig, from: i64) {
    rig.insert("a", from, 10);
    let refusal = ["[checkpoint_missing]", "run: walpost repair --adopt-slot --yes"];
    rig.start().wait(LIMIT).unwrap().assert_said(36, &refusal);
    // `init` must not write a new checkpoint either.
    rig.call(&["init"]).assert_said(36, &refusal);
    rig.call(&["check"]).assert_said(5, &["[checkpoint_missing]", "adopt-slot"]);
    rig.call(&["status"]).assert_said(10, &["[checkpoint_missing]", "adopt-slot"]);
    let option = "repair --adopt-slot --yes";
    rig.call(&["repair"]).assert_said(
        36,
        &["state: … checkpoint_missing", option, wording::REPAIR_LOSSLESS, wording::REPAIR_DUPLICATES],
    );
    rig.call(&["repair", "--adopt-slot", "--yes"]).assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    let relay = rig.start_streaming();
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn lost_checkpoint_is_not_a_first_start() {
    let rig = rig(shared_kafka(), "lostcheckpoint");
    let topic = format!("checkpoint-{}", rig.database.name());
    rig.insert("a", 0, 10);
    let relay = rig.start_streaming();
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    // This writes a tombstone.
    rig.call(&["checkpoint", "forget"]).assert_said(0, &[wording::CHECKPOINT_FORGOTTEN]);
    assert_refused_until_adopted(&rig, 10);
    shared_kafka().delete_topic(&topic).unwrap();
    rig.start().wait(LIMIT).unwrap().assert_said(6, &[&topic, "run: walpost init"]);
    shared_kafka().create_topic_with(&topic, 1, &[("cleanup.policy", "compact")]).unwrap();
    assert_refused_until_adopted(&rig, 20);
    check(&rig.truth(), &seen(&rig, shared_kafka())).assert_clean(Repeats::Allowed);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn first_start_resumes_after_an_interruption_between_slot_and_checkpoint() {
    let rig = rig(shared_kafka(), "brokenoff");
    let (topic, relay) = (format!("checkpoint-{}", rig.database.name()), rig.call(&["checkpoint", "show"]).output);
    let relay = relay.split('"').nth(1).unwrap().to_owned();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // Reproduce the state after a crash between creating the slot and storing its position.
    let interrupt = || {
        let mut store = CheckpointTopic::new(Fixture::settings(&[]), &*relay, &*topic);
        let first = runtime.block_on(store.load()).unwrap().unwrap();
        assert!(first.has_begun(), "the first checkpoint is at the slot's start position");
        runtime.block_on(store.replace(&Checkpoint { position: Lsn::INVALID, ..first })).unwrap();
    };
    rig.insert("a", 0, 10);
    interrupt();
    rig.init();
    interrupt();
    let relay = rig.start_streaming();
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, shared_kafka());
}
