//! A full window and the largest pool of Kafka clients fit in the bound together.

use std::time::Duration;

use walpost_testkit::distant::DistantBrokers;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Kafka, shared_postgres};

use super::{MB, assert_peak_within, stated, use_release_binary};
use crate::support::rig::{Rig, eventually};

const MAX_WAITS: usize = 12;
const TOPICS: usize = 50;
const PARTITIONS_EACH: i32 = 10;

fn deliver(rig: &Rig, events: u32) {
    rig.sql(&format!(
        "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
         SELECT n % {TOPICS}, 'key-' || n, 'Changed', to_jsonb(repeat('x', 250)) FROM generate_series(1, {events}) AS n"
    ));
    // Beside other tests, three brokers on two CPUs can take minutes to start their partitions.
    assert!((0..MAX_WAITS).any(|_| rig.call(&["wait", "--timeout", "30s"]).status.success()));
}

#[test]
#[ignore = "slow: creates 500 partitions on its own brokers"]
fn backlog_for_five_hundred_replicated_partitions_stays_within_the_bound() {
    let kafka = DistantBrokers::start(3, &Kafka::builder()).unwrap();
    kafka.set_round_trip(Duration::from_millis(10));
    let mut rig = Rig::empty_on(shared_postgres(), kafka.endpoint(), "replicated");
    use_release_binary(&mut rig);
    let names: Vec<String> = (0..TOPICS).map(|topic| rig.topic(&topic.to_string())).collect();
    let topics: Vec<(&str, i32)> = names.iter().map(|name| (name.as_str(), PARTITIONS_EACH)).collect();
    rig.kafka.create_topics(&topics).unwrap();
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| config.outbox("public.outbox", &[("route.topic.replacement", &route)]));
    rig.call(&["init", "--with-outbox"]).assert_success();

    let relay = rig.start_streaming();
    // New partitions stall until their followers have started. A backlog would then fill `[limits]`, which has its own
    // bound.
    deliver(&rig, 5_000);
    eventually("the largest pool", || {
        deliver(&rig, 5_000);
        relay.log().says("[kafka_client_added] … clients=8")
    });
    deliver(&rig, 150_000);
    assert_peak_within(&relay, stated("| 500 Kafka partitions | {} MB") * MB);
}
