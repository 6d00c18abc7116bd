//! The topic has fewer in-sync replicas than `min.insync.replicas`.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{Kafka, shared_postgres};

use super::broker::UNACKNOWLEDGED;
use super::{assert_recovered, assert_reported, start_ready};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, breakable_kafka};
use crate::support::telemetry::{value, wait_for_value};

#[test]
#[ignore = "slow: starts its own broker"]
fn too_few_in_sync_replicas_hold_records_without_dead_lettering() {
    let kafka = breakable_kafka();
    let mut second = Kafka::builder().beside(&kafka).start().unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "replicas", &["public.outbox"]);
    let topics = rig.outboxes[0].topics();
    for topic in &topics {
        kafka.endpoint().delete_topic(topic).unwrap();
        kafka.endpoint().create_replicated_topic(topic, PARTITIONS, 2).unwrap();
    }
    let set_min_insync = |replicas: &str| {
        for topic in &topics {
            kafka.endpoint().configure_topic(topic, &[("min.insync.replicas", replicas)]).unwrap();
        }
    };
    let relay = start_ready(&mut rig);
    rig.insert("both", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    second.stop(LIMIT).unwrap();
    rig.insert("one", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    set_min_insync("2");
    let lines = relay.log_lines();
    rig.insert("refused", 0, 10);
    assert_reported(&rig, &relay, &UNACKNOWLEDGED);
    let line = relay.wait_for_log_since(lines, UNACKNOWLEDGED.reason, LIMIT).unwrap();
    assert!(line.says("[delivery_stalled]"), "{line}");
    wait_for_value(&relay, "walpost_owed_records", &[], 10.0);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter"), "0");
    set_min_insync("1");
    assert_recovered(&rig, &relay);
    relay.wait_for_log("[delivery_resumed]", LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    assert_eq!(value(&relay, "walpost_dead_letters_total", &[("cause", "own")]), 0.0);
    relay.stop(LIMIT).unwrap().assert_success();
}
