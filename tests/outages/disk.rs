//! The broker's disk is full.

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{Kafka, SmallDisk, shared_postgres};

use super::broker::UNACKNOWLEDGED;
use super::{assert_recovered, assert_reported, start_ready};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::value;

/// Enough for a broker with a few topics.
const MEGABYTES: u32 = 64;

#[test]
#[ignore = "slow: starts its own broker, and needs root to mount a file system"]
fn broker_receives_every_record_once_after_its_disk_was_full() {
    let disk = SmallDisk::mount(MEGABYTES).unwrap().expect("cannot mount a tmpfs; run this test as root");
    let mut kafka = Kafka::builder().start_on(&disk).unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "broker_disk", &["public.outbox"]);
    let relay = start_ready(&mut rig);
    let running = rig.workload().payload_bytes(20_000).pause(std::time::Duration::from_millis(10)).start();
    running.wait_for_more_rows(100, LIMIT).unwrap();
    let broker = kafka.identity().unwrap();
    disk.fill().unwrap();
    eventually("the broker to exit", || !broker.is_alive());
    assert!(kafka.log().contains("No space left on device"), "{}", kafka.log());
    assert_reported(&rig, &relay, &UNACKNOWLEDGED);
    relay.wait_for_log("[kafka_unreachable]", LIMIT).unwrap();
    running.wait_for_more_rows(20, LIMIT).unwrap();
    disk.empty().unwrap();
    kafka.start_again().unwrap();
    running.wait_for_more_rows(20, LIMIT).unwrap();
    let _ = running.stop();
    assert_recovered(&rig, &relay);
    relay.wait_for_log("[kafka_recovered]", LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    assert_eq!(value(&relay, "walpost_dead_letters_total", &[("cause", "own")]), 0.0);
    relay.stop(LIMIT).unwrap().assert_success();
}
