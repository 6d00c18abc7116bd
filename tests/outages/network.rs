//! Network faults between the relay and the broker: connections that are cut, stalled, slow, half-open or refused, or
//! that lose traffic in one direction.

use std::time::{Duration, Instant};

use walpost_testkit::checker::Repeats;
use walpost_testkit::proxy::{Cut, Direction, Proxy};
use walpost_testkit::servers::shared_postgres;

use super::{Symptom, assert_recovered, assert_reported, start_ready, start_ready_with};
use crate::support::exactly_once;
use crate::support::rig::{BreakableKafka, LIMIT, Rig, breakable_kafka, eventually};
use crate::support::telemetry::{readiness, value};

/// The symptom of records in flight that get no response.
const UNACKNOWLEDGED: Symptom<'_> = Symptom {
    state: "streaming",
    reason: "[sink_stalled]",
    metric: ("walpost_unacknowledged_seconds", &[]),
    at_least: 1.0,
};

/// Returns a rig that connects to the broker through its proxy, with a short request timeout.
fn proxied_rig(kafka: &BreakableKafka, label: &str) -> Rig {
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), label, &["public.outbox"]);
    rig.connect_through_proxy(kafka);
    rig.configure(|config| config.set("sink.kafka", "socket.timeout.ms", "\"2000\""));
    rig
}

/// A fault's name, and the function that injects it.
type Fault = (&'static str, fn(&Proxy));

const FAULTS: [Fault; 4] = [
    ("stalled", Proxy::stall),
    ("half-open", Proxy::half_open),
    ("refused", |network| {
        network.refuse();
        network.cut(Cut::Reset);
    }),
    ("acknowledgements lost", Proxy::mute),
];

#[test]
fn network_faults_are_detected_and_cause_no_loss_or_duplicates() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    let mut rig = proxied_rig(&kafka, "network");
    let relay = start_ready(&mut rig);
    for (key, fail) in FAULTS {
        let lines = relay.log_lines();
        fail(network);
        rig.insert(key, 0, 20);
        assert_reported(&rig, &relay, &UNACKNOWLEDGED);
        // The client closes a connection when a request times out.
        relay.wait_for_log_since(lines, "[kafka_unreachable]", LIMIT).unwrap();
        // Discard everything that the proxy holds, including acknowledgements.
        network.cut(Cut::Reset);
        network.pass();
        assert_recovered(&rig, &relay);
        relay.wait_for_log_since(lines, "[kafka_recovered]", LIMIT).unwrap();
    }
    // The producer is idempotent, so the broker deduplicates retries from the same process.
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn exactly_once_reports_and_survives_network_and_broker_faults() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    let mut rig = exactly_once::rig(kafka.endpoint(), "groupnetwork");
    rig.connect_through_proxy(&kafka);
    rig.configure(|config| config.set("sink.kafka", "socket.timeout.ms", "\"2000\""));
    let relay = start_ready(&mut rig);
    network.mute();
    rig.insert("muted", 0, 20);
    assert_reported(&rig, &relay, &UNACKNOWLEDGED);
    network.cut(Cut::Reset);
    network.pass();
    assert_recovered(&rig, &relay);
    kafka.sigstop().unwrap();
    rig.insert("frozen", 0, 20);
    assert_reported(&rig, &relay, &UNACKNOWLEDGED);
    kafka.sigcont().unwrap();
    assert_recovered(&rig, &relay);
    relay.stop(LIMIT).unwrap().assert_success();
    exactly_once::assert_exactly_once(&rig, kafka.endpoint());
}

#[test]
fn broker_connection_cut_at_any_byte_causes_no_loss_or_duplicates() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    let mut rig = proxied_rig(&kafka, "cut_broker");
    let relay = start_ready(&mut rig);
    let running = rig.workload().payload_bytes(20_000).pause(Duration::from_millis(2)).start();
    let directions = [Direction::ToServer, Direction::ToClient].into_iter().cycle();
    let cuts = [Cut::Reset, Cut::Reset, Cut::Close, Cut::Close].into_iter().cycle();
    for (bytes, (direction, cut)) in [1, 7, 40, 301, 2_003, 20_011, 200_003, 65].into_iter().zip(directions.zip(cuts)) {
        network.cut_after(direction, bytes, cut);
        eventually("the cut", || !network.is_cut_pending());
        running.wait_for_more_rows(20, LIMIT).unwrap();
    }
    let _ = running.stop();
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: throttles the network"]
fn slow_network_only_causes_lag() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    let mut rig = proxied_rig(&kafka, "slow_broker");
    // Use the default request timeout, because a slow request would never finish within the short one.
    rig.configure(|config| {
        config.unset("sink.kafka", "socket.timeout.ms").set("sink.kafka", "compression.type", r#""none""#)
    });
    let relay = start_ready(&mut rig);
    network.slow(200_000);
    let since = Instant::now();
    rig.workload().keys(1, 0).payload_bytes(100_000).transactions(10).run(LIMIT).unwrap();
    eventually("the lag to reach one second", || value(&relay, "walpost_behind_seconds", &[]) >= 1.0);
    rig.assert_delivered(Repeats::Forbidden);
    assert!(since.elapsed() > Duration::from_secs(2), "the network was not slow: {:?}", since.elapsed());
    network.pass();
    assert_recovered(&rig, &relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn closed_idle_connections_are_not_an_outage() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    let mut rig = proxied_rig(&kafka, "reaped");
    // `walpost_sink_away_seconds` shows an outage whatever this limit is.
    let relay = start_ready_with(&mut rig, "120000");
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // Close the connections as a broker does after `connections.max.idle.ms`. The relay probes the broker at most every
    // two seconds, each time on a new connection.
    for _ in 0..3 {
        let accepted = network.accepted();
        network.cut(Cut::Close);
        eventually("another connection", || {
            assert_eq!(
                (readiness(&relay), value(&relay, "walpost_sink_away_seconds", &[])),
                ((true, "streaming".to_owned(), String::new()), 0.0)
            );
            network.accepted() > accepted
        });
    }
    assert_recovered(&rig, &relay);
    relay.stop(LIMIT).unwrap().assert_success();
}
