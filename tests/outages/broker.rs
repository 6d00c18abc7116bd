//! The broker is killed, frozen or restarted, or its name does not resolve.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use super::{Symptom, assert_recovered, assert_reported, start_ready};
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually};
use crate::support::telemetry::{readiness, value, wait_for_value};

/// The symptom of an unreachable broker while no records are in flight.
const UNREACHABLE: Symptom<'_> = Symptom {
    state: "streaming",
    reason: "[sink_unreachable]",
    metric: ("walpost_sink_away_seconds", &[]),
    at_least: 1.0,
};

/// The symptom of an unreachable broker while records are in flight.
pub(super) const UNACKNOWLEDGED: Symptom<'_> = Symptom {
    state: "streaming",
    reason: "[sink_stalled]",
    metric: ("walpost_unacknowledged_seconds", &[]),
    at_least: 1.0,
};

#[test]
fn detects_a_frozen_or_killed_broker_while_idle_and_recovers() {
    let mut kafka = breakable_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "away", &["public.outbox"]);
    // This relay has published nothing, so it has no topic metadata.
    let relay = start_ready(&mut rig);
    kafka.sigstop().unwrap();
    assert_reported(&rig, &relay, &UNREACHABLE);
    relay.wait_for_log("[kafka_unreachable]", LIMIT).unwrap();
    kafka.sigcont().unwrap();
    assert_recovered(&rig, &relay);
    relay.wait_for_log("[kafka_recovered]", LIMIT).unwrap();
    assert_eq!(value(&relay, "walpost_delivered_records_total", &[]), 0.0);
    rig.insert("between", 0, 10);
    eventually("ten records", || value(&relay, "walpost_delivered_records_total", &[]) >= 10.0);
    let lines = relay.log_lines();
    kafka.kill9().unwrap();
    assert_reported(&rig, &relay, &UNREACHABLE);
    relay.wait_for_log_since(lines, "[kafka_unreachable]", LIMIT).unwrap();
    rig.insert("killed", 0, 10);
    assert_reported(&rig, &relay, &UNACKNOWLEDGED);
    kafka.start_again().unwrap();
    assert_recovered(&rig, &relay);
    relay.wait_for_log_since(lines, "[kafka_recovered]", LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    wait_for_value(&relay, "walpost_delivered_records_total", &[], 20.0);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn restarted_broker_receives_every_record_once() {
    let mut kafka = breakable_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "again", &["public.outbox"]);
    let relay = start_ready(&mut rig);
    let running = rig.workload().pause(std::time::Duration::from_millis(5)).start();
    running.wait_for_more_rows(100, LIMIT).unwrap();
    kafka.stop(LIMIT).unwrap();
    assert_reported(&rig, &relay, &UNACKNOWLEDGED);
    relay.wait_for_log("[kafka_unreachable]", LIMIT).unwrap();
    kafka.start_again().unwrap();
    running.wait_for_more_rows(100, LIMIT).unwrap();
    let _ = running.stop();
    assert_recovered(&rig, &relay);
    relay.wait_for_log("[kafka_recovered]", LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn reports_an_unresolvable_broker_while_idle() {
    let mut rig = Rig::ready("nameless", &["public.outbox"]);
    // RFC 2606 reserves this name, so it never resolves.
    rig.configure(|config| config.kafka("kafka.invalid:9092"));
    let relay = rig.start();
    relay.wait_for_log("[streaming]", LIMIT).unwrap();
    relay.wait_for_log("[kafka_unreachable] … kafka.invalid:9092/bootstrap: Failed to resolve", LIMIT).unwrap();
    eventually("the relay to be unready", || {
        let (is_ready, _, reasons) = readiness(&relay);
        !is_ready && reasons.says("[sink_unreachable]") && reasons.contains("Failed to resolve")
    });
    rig.insert("key", 0, 10);
    assert_reported(&rig, &relay, &UNREACHABLE);
    relay.kill9().unwrap();
    rig.configure(|config| config.kafka(shared_kafka().bootstrap()));
    let relay = start_ready(&mut rig);
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
