//! What Kafka's administrators do under a running relay: they recreate topics, and set quotas.

use std::collections::BTreeSet;
use std::time::Duration;

use walpost_testkit::consumer::Received;
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{Kafka, KafkaEndpoint, kafka_tool, shared_kafka, shared_postgres};

use crate::support::rig::{LIMIT, Rig, sleep_for};

const MODES: [&str; 3] = ["wal", "poll", "exactly_once"];

fn open(kafka: &KafkaEndpoint, mode: &str) -> Rig {
    let mut rig = Rig::empty_on(shared_postgres(), kafka, mode);
    let topic = rig.topic("order");
    rig.configure(|config| {
        config.outbox("public.outbox", &[("route.topic.replacement", &topic)]).outbox_key("layout", "'walpost'")
    });
    match mode {
        "exactly_once" => rig.keep_all_in_kafka(),
        _ => rig.configure(|config| config.set("source", "mode", &toml_string(mode))),
    }
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    rig
}

/// Commits 20 events of 10 kB, and returns their IDs.
fn write(rig: &Rig) -> BTreeSet<String> {
    let events = "SELECT walpost.enqueue('order', n::text, 'E', to_jsonb(repeat('x', 10000))) \
                  FROM generate_series(1, 20) AS n";
    rig.sql(events).into_iter().flatten().collect()
}

/// Waits for these events, and returns all records of the topic.
#[track_caller]
fn receive(rig: &Rig, ids: &BTreeSet<String>) -> Vec<Received> {
    let mut consumer = rig.consumer();
    consumer.read_ids(ids, LIMIT).unwrap();
    consumer.read_to_end(LIMIT).unwrap().to_vec()
}

#[test]
#[ignore = "slow: starts two brokers"]
fn recreated_topic_gets_events_and_an_absent_leader_keeps_the_client() {
    let first = Kafka::builder().start().unwrap();
    let kafka = first.endpoint();
    // The internal topics must be on the broker that stays.
    let mut rigs = MODES.map(|mode| open(kafka, mode));
    for rig in &mut rigs {
        rig.configure(|config| config.set("dead_letter", "on_closed_route", "'dead_letter'"));
    }
    let relays = rigs.each_ref().map(Rig::start);
    relays[2].wait_for_log("[streaming]", LIMIT).unwrap();
    let mut second = Kafka::builder().beside(&first).start().unwrap();
    for rig in &rigs {
        kafka.create_topic_on(&rig.topic("order"), &[2, 2, 2]).unwrap();
        receive(rig, &write(rig));
    }

    // The restart also raises the leader epochs.
    second.stop(LIMIT).unwrap();
    let written = rigs.each_ref().map(write);
    sleep_for(Duration::from_secs(15));
    second.start_again().unwrap();
    for ((rig, relay), ids) in rigs.iter().zip(&relays).zip(&written) {
        assert_eq!(receive(rig, ids).len(), 40);
        assert!(!relay.log().contains("kafka_client_stuck"), "{}", relay.log());
    }

    for leaders in [&[1, 1, 1][..], &[1], &[2, 1, 2, 1]] {
        for rig in &rigs {
            rig.call(&["wait"]).assert_success();
            kafka.delete_topic(&rig.topic("order")).unwrap();
            kafka.create_topic_on(&rig.topic("order"), leaders).unwrap();
        }
        for (rig, ids) in rigs.iter().zip(rigs.each_ref().map(write)) {
            println!("{} on {leaders:?}", rig.topic("order"));
            receive(rig, &ids);
        }
        assert_eq!(receive(&rigs[2], &BTreeSet::new()).len(), 20);
    }
    for relay in relays {
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

#[test]
#[ignore = "slow: waits for a quota"]
fn quota_is_named_and_only_slows_delivery() {
    let mut running = Vec::new();
    for mode in MODES {
        let mut rig = open(shared_kafka(), mode);
        rig.kafka.create_topic(&rig.topic("order"), 3).unwrap();
        let client = rig.database.name().to_owned();
        rig.configure(|config| {
            let config = config.set("sink.kafka", "client.id", &toml_string(&client));
            config.set("sink.kafka", "compression.type", "'none'")
        });
        let mut tool = kafka_tool("org.apache.kafka.tools.ConfigCommand").unwrap();
        tool.args(["--bootstrap-server", rig.kafka.bootstrap(), "--alter", "--client", &client]);
        assert!(tool.args(["--add-config", "producer_byte_rate=102400"]).output().unwrap().status.success());
        // The whole backlog takes longer than a Kafka transaction may.
        let backlog: Vec<_> = (0..60).map(|_| write(&rig)).collect();
        running.push((rig.start(), backlog, rig));
    }
    for (relay, backlog, rig) in &running {
        rig.consumer().read_ids(&backlog[20], LIMIT).unwrap();
        let log = relay.log();
        assert!(log.contains("kafka_throttled"), "{log}");
        for wrong in ["unreachable", "transaction_fenced", "kafka_client_stuck"] {
            assert!(!log.contains(wrong), "{wrong}: {log}");
        }
    }
}

#[test]
#[ignore = "slow: starts a broker that creates topics automatically"]
fn event_recreates_a_deleted_topic_instead_of_becoming_a_dead_letter() {
    let kafka = Kafka::builder().property("auto.create.topics.enable", "true").start().unwrap();
    for (section, key, value) in
        [("sink.kafka", "allow.auto.create.topics", "'true'"), ("sink.topic_creation", "default.partitions", "1")]
    {
        let mut rig = open(kafka.endpoint(), "poll");
        rig.configure(|config| config.set(section, key, value).set("dead_letter", "on_closed_route", "'dead_letter'"));
        let relay = rig.start();
        for idle in [0, 5, 0] {
            write(&rig);
            rig.call(&["wait"]).assert_success();
            assert_eq!(rig.consumer().read_count(20, LIMIT).unwrap().len(), 20, "{key}");
            rig.kafka.delete_topic(&rig.topic("order")).unwrap();
            sleep_for(Duration::from_secs(idle));
        }
        assert!(!relay.log().contains("topic_missing"), "{key}: {}", relay.log());
    }
}
