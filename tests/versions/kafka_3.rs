//! The main job against Kafka 3.5.2.

use std::sync::LazyLock;
use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::delay::Delay;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Kafka, shared_postgres};

use crate::support::rig::{LIMIT, Rig, eventually};

static KAFKA: LazyLock<Kafka> = LazyLock::new(|| Kafka::builder().kafka_3().start().unwrap());

fn ready(label: &str) -> Rig {
    Rig::ready_on(shared_postgres(), KAFKA.endpoint(), label, &["public.outbox"])
}

#[test]
#[ignore = "slow: starts another Kafka"]
fn events_arrive_in_order_through_a_crash_a_bad_row_and_a_missing_topic() {
    let mut rig = ready("kafka_3");
    rig.configure(|config| config.set("dead_letter", "on_closed_route", "'defer'"));
    rig.insert("key", 0, 500);
    rig.call(&["check"]).assert_success();
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Forbidden);
    rig.insert("key", 500, 500);
    relay.kill9().unwrap();
    let relay = rig.start_streaming();
    rig.insert("other", 0, 100);
    rig.assert_delivered(Repeats::Allowed);

    rig.sql("INSERT INTO outbox VALUES (gen_random_uuid(), 'refund', 'key', 'Changed', '{}', 0)");
    rig.sql("INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'big', 'E', to_jsonb(repeat('x', 2000000)), 0)");
    let states =
        "SELECT coalesce(string_agg(cause || ' ' || state, ', ' ORDER BY cause), 'none') FROM walpost.dead_letter";
    eventually("two entries", || rig.value(states) == "route waiting, row waiting");
    KAFKA.endpoint().create_topic(&rig.topic("0.refund"), 1).unwrap();
    eventually("the deferred event", || rig.value(states) == "route sent, row waiting");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts another Kafka"]
fn check_refuses_what_this_release_cannot_do() {
    let mut rig = ready("kafka_3_check");
    rig.insert("key", 0, 1);
    rig.kafka.configure_topic(&rig.topic("0.order"), &[("min.insync.replicas", "2")]).unwrap();
    eventually("the finding", || rig.call(&["check"]).output.says("error: [topic_too_few_replicas]"));
    let relay = rig.start();
    relay.wait_for_log("[topic_too_few_replicas]", LIMIT).unwrap();
    assert!(!relay.log().says("[kafka_client_stuck]"), "{}", relay.log());
    drop(relay);
    rig.keep_all_in_kafka();
    rig.call(&["check"]).assert_said(5, &["error: [kafka_too_old]"]);
}

/// With a static quorum, one broker can reach the controller through a slow link.
#[test]
#[ignore = "slow: starts two more brokers"]
fn init_waits_for_a_broker_that_learns_late_of_its_topics() {
    let first = Kafka::builder().kafka_3().start().unwrap();
    let link = Delay::start().unwrap();
    link.set_upstream(first.controller_port());
    let voters = format!("1@{}", link.address());
    let second = Kafka::builder().kafka_3().beside(&first).property("controller.quorum.voters", &voters);
    let _second = second.start().unwrap();
    link.set_round_trip(Duration::from_secs(1));
    // A client asks a random broker.
    for _ in 0..5 {
        let mut rig = Rig::with_tables_on(shared_postgres(), first.endpoint(), "kafka_3_late", &["public.outbox"]);
        rig.keep_all_in_kafka();
        rig.call(&["init"]).assert_success();
        rig.call(&["dlq", "list"]).assert_success();
    }
}
