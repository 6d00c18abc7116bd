//! Records with old timestamps: a broker forgets their producer early, and a topic's retention deletes them.

use std::time::Duration;

use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{Kafka, KafkaEndpoint, Operation, Resource, shared_kafka, shared_postgres};

use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};

const WEEK: (&str, &str) = ("retention.ms", "604800000");

/// Creates a table `events` whose rows name their topics and carry their own timestamps.
fn dated_rig(kafka: &KafkaEndpoint, label: &str) -> Rig {
    let mut rig = Rig::empty_on(shared_postgres(), kafka, label);
    rig.sql(
        "CREATE TABLE events \
         (id serial PRIMARY KEY, aggregatetype text, aggregateid text, payload text, created_at timestamptz)",
    );
    let route = rig.topic("${routedByValue}");
    let router = [("route.topic.replacement", route.as_str()), ("table.field.event.timestamp", "created_at")];
    rig.configure(|config| config.outbox("public.events", &router));
    rig
}

/// Inserts one row for each size, in one transaction. The payloads do not compress.
fn insert(rig: &Rig, topic: &str, age: &str, sizes: &[u32]) {
    rig.sql(&format!(
        "INSERT INTO events (aggregatetype, aggregateid, payload, created_at) \
         SELECT '{topic}', 'key', (SELECT string_agg(md5(random()::text), '') FROM generate_series(1, size / 32)), \
         now() - interval '{age}' FROM unnest(ARRAY{sizes:?}) AS size"
    ));
}

/// Returns a relay for walpost's own table, whose layout dates each record by `occurred_at`.
fn own_layout(label: &str, mode: &str) -> Rig {
    let mut rig = Rig::empty(label);
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| {
        let config = config.outbox("public.outbox", &[("route.topic.replacement", route.as_str())]);
        config.outbox_key("layout", "'walpost'").set("source", "mode", &format!("'{mode}'"))
    });
    rig
}

fn write_aged(rig: &Rig, topic: &str, age: &str) {
    rig.sql(&format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at) \
         SELECT '{topic}', n, 'E', to_jsonb(n), now() - interval '{age}' FROM generate_series(1, 3) AS n"
    ));
}

/// Asserts that the topic has the three events, and whether they have got the time of sending.
#[track_caller]
fn assert_dated(rig: &Rig, topic: &str, is_redated: bool) {
    let millis = |time: &str| -> i64 {
        let query = format!("SELECT floor(extract(epoch FROM {time}) * 1000)::int8 FROM outbox");
        rig.value(&format!("{query} WHERE aggregate_type = '{topic}' LIMIT 1")).parse().unwrap()
    };
    let own_ms = millis("occurred_at");
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&rig.topic(topic)]).unwrap();
    let records = consumer.read_count(3, LIMIT).unwrap();
    let mut values = Vec::from_iter(records.iter().map(Received::value_text));
    values.sort();
    assert_eq!(values, ["1", "2", "3"], "{topic}");
    for record in records {
        if is_redated {
            assert_eq!(record.header("walpost-timestamp"), Some(own_ms.to_string().as_str()), "{topic}");
            assert!(record.timestamp_ms > Some(millis("now() - interval '20 minutes'")), "{record:?}");
        } else {
            assert_eq!((record.header("walpost-timestamp"), record.timestamp_ms), (None, Some(own_ms)), "{topic}");
        }
    }
}

#[test]
fn record_past_half_of_the_retention_gets_the_time_of_sending_and_reconcile_finds_it() {
    for (mode, is_exactly_once) in [("wal", false), ("wal", true), ("poll", false)] {
        let mut rig = own_layout("redated", mode);
        if is_exactly_once {
            rig.keep_all_in_kafka();
        }
        rig.call(&["init", "--with-outbox"]).assert_success();
        let topics = [
            ("expired", "30 days", WEEK, true),
            ("half", "4 days", WEEK, true),
            ("brief", "2 hours", ("retention.ms", "3600000"), true),
            // The default of Amazon MSK's Express brokers.
            ("limited", "2 days", ("message.timestamp.before.max.ms", "86400000"), true),
            ("recent", "3 days", WEEK, false),
            ("unlimited", "30 days", ("retention.ms", "-1"), false),
            ("compacted", "30 days", ("cleanup.policy", "compact"), false),
        ];
        for (topic, age, setting, _) in topics {
            shared_kafka().create_topic_with(&rig.topic(topic), 1, &[setting]).unwrap();
            write_aged(&rig, topic, age);
        }
        let drained = rig.call(&["run", "--drain"]);
        drained.assert_success();
        assert!(!drained.log.contains("records_expiring"), "{}", drained.log);
        for (topic, _, _, is_redated) in topics {
            assert_dated(&rig, topic, is_redated);
        }
        rig.call(&["reconcile", "--since", "40d"]).assert_said(0, &["matching … 21"]);
    }
}

#[test]
fn old_record_gets_the_time_of_sending_in_a_created_topic_and_in_a_replay() {
    let mut rig = own_layout("redated_new", "wal");
    rig.configure(|config| config.set("sink.topic_creation", "default.retention.ms", "86400000"));
    rig.call(&["init", "--with-outbox"]).assert_success();
    write_aged(&rig, "created", "2 days");
    rig.call(&["run", "--drain"]).assert_success();
    assert_dated(&rig, "created", true);

    let copy = rig.topic("copy");
    shared_kafka().create_topic_with(&copy, 1, &[("retention.ms", "86400000")]).unwrap();
    rig.call(&["replay", "--since", "3d", "--to", &copy, "--include-unproven", "--yes"]).assert_success();
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&copy]).unwrap();
    let records = consumer.read_count(3, LIMIT).unwrap();
    assert!(records.iter().all(|record| record.header("walpost-timestamp").is_some()), "{records:?}");
}

#[test]
fn old_record_gets_the_time_of_sending_once_its_missing_topic_exists() {
    for policy in ["defer", "hold"] {
        let mut rig = own_layout("redated_late", "wal");
        rig.configure(|config| config.set("dead_letter", "on_closed_route", &format!("'{policy}'")));
        rig.call(&["init", "--with-outbox"]).assert_success();
        write_aged(&rig, "late", "8 days");
        let relay = rig.start();
        relay.wait_for_log("topic_missing", LIMIT).unwrap();
        shared_kafka().create_topic_with(&rig.topic("late"), 1, &[WEEK]).unwrap();
        assert_dated(&rig, "late", true);
    }
}

#[test]
fn short_run_warns_once_about_each_topic_that_will_delete_its_records() {
    let mut rig = dated_rig(shared_kafka(), "expiring");
    rig.configure(|config| config.set("sink", "keep_timestamps", "true"));
    rig.init();
    let topics = [
        ("expired", "30 days", WEEK, true),
        ("nearly", "160 hours", WEEK, true),
        ("recent", "1 day", WEEK, false),
        ("unlimited", "30 days", ("retention.ms", "-1"), false),
        ("compacted", "30 days", ("cleanup.policy", "compact"), false),
        ("appended", "30 days", ("message.timestamp.type", "LogAppendTime"), false),
    ];
    for (topic, age, setting, _) in topics {
        shared_kafka().create_topic_with(&rig.topic(topic), 1, &[setting]).unwrap();
        insert(&rig, topic, age, &[32; 20]);
    }
    let log = rig.catch_up().log;
    for (topic, _, _, is_expiring) in topics {
        let warning = format!("[records_expiring] … retention.ms = 604800000 … {} … LogAppendTime", rig.topic(topic));
        assert_eq!(log.count_lines(&warning), usize::from(is_expiring), "{topic}: {log}");
    }
}

#[test]
fn exactly_once_backfill_warns_about_expired_records() {
    let mut rig = dated_rig(shared_kafka(), "expiring_backfill");
    rig.keep_all_in_kafka();
    rig.configure(|config| config.set("sink", "keep_timestamps", "true"));
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    shared_kafka().create_topic_with(&rig.topic("old"), 1, &[WEEK]).unwrap();
    insert(&rig, "old", "30 days", &[32; 20]);
    rig.init();
    rig.catch_up().assert_said(0, &[&format!("[records_expiring] … {}", rig.topic("old"))]);
}

#[test]
#[ignore = "slow: starts a broker with ACLs"]
fn a_named_timestamp_is_replaced_after_half_a_week_if_the_retention_is_unreadable() {
    let kafka = guarded_kafka();
    let mut rig = dated_rig(kafka.endpoint(), "retention_denied");
    kafka.endpoint().create_topic(&rig.topic("old"), 1).unwrap();
    rig.init();
    let name = rig.database.name().to_owned();
    let user = kafka.add_user(&name, "pearl").unwrap();
    user.allow(true, Resource::Topics(&rig.topic("")), &[Operation::Write, Operation::Describe]).unwrap();
    log_in(&mut rig, &name, "SCRAM-SHA-512", "pearl");
    insert(&rig, "old", "3 days", &[32]);
    insert(&rig, "old", "4 days", &[32]);
    rig.catch_up();
    let mut consumer = rig.consumer();
    let records = consumer.read_count(2, LIMIT).unwrap();
    assert_eq!(
        Vec::from_iter(records.iter().map(|record| record.header("walpost-timestamp").is_some())),
        [false, true]
    );
}

#[test]
#[ignore = "slow: starts its own broker"]
fn rejected_record_is_not_overtaken_after_the_broker_has_forgotten_the_producer() {
    let kafka = Kafka::builder().property("producer.id.expiration.check.interval.ms", "100").start().unwrap();
    let mut rig = dated_rig(kafka.endpoint(), "forgotten");
    kafka.endpoint().create_topic_with(&rig.topic("small"), 1, &[("max.message.bytes", "500000")]).unwrap();
    // The linger lets both large rows wait together, as they do in a backlog.
    rig.configure(|config| {
        config.set("sink.kafka", "linger.ms", r#""500""#).set("sink.kafka", "compression.type", r#""none""#)
    });
    rig.init();
    let relay = rig.start_streaming();
    let mut consumer = rig.consumer();
    // This row is older than `producer.id.expiration.ms`, so the broker's next check forgets the producer.
    insert(&rig, "small", "2 days", &[32]);
    consumer.read_count(1, LIMIT).unwrap();
    sleep_for(Duration::from_secs(1));
    insert(&rig, "small", "2 days", &[600_000, 450_000]);
    let dead_letters = || rig.sql("SELECT event_id FROM walpost.dead_letter ORDER BY id").concat();
    eventually("a dead letter", || !dead_letters().is_empty());
    relay.stop(LIMIT).unwrap().assert_success();
    assert_eq!(consumer.read_to_end(LIMIT).unwrap().len(), 1);
    assert_eq!(dead_letters(), ["2", "3"]);
}
