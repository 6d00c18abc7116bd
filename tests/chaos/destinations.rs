//! Each destination other than Kafka survives every fault once, in both modes.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use walpost_testkit::chaos::{Schedule, destination};

use crate::support::cpus::reserve_cpu;
use crate::support::rig::WALPOST;

fn survives_chaos(sink: &str) {
    // Each run has its own writers, which do not slow down on an overloaded machine.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    reserve_cpu();
    let faults = destination::Fault::ALL;
    let steps = Schedule::of_seed(1, faults).longest(Duration::from_secs(2)).take(faults.len());
    destination::run(Path::new(&*WALPOST), sink, steps, Duration::MAX, |line| println!("{line}")).unwrap();
}

#[test]
#[ignore = "slow: injects every fault once"]
fn webhook_survives_chaos() {
    survives_chaos("webhook");
}

#[test]
#[ignore = "slow: injects every fault once"]
fn rabbitmq_survives_chaos() {
    survives_chaos("rabbitmq");
}

#[test]
#[ignore = "slow: injects every fault once"]
fn nats_survives_chaos() {
    survives_chaos("nats");
}

#[test]
#[ignore = "slow: injects every fault once"]
fn redis_survives_chaos() {
    survives_chaos("redis");
}

#[test]
#[ignore = "slow: injects every fault once"]
fn sqs_survives_chaos() {
    survives_chaos("sqs");
}

#[test]
#[ignore = "slow: injects every fault once"]
fn sns_survives_chaos() {
    survives_chaos("sns");
}

#[test]
#[ignore = "slow: injects every fault once"]
fn pubsub_survives_chaos() {
    survives_chaos("pubsub");
}
