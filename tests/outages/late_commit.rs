//! A request to commit a Kafka transaction reaches the broker late, while the next one has events but no checkpoint.

use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::proxy::LateCommit;
use walpost_testkit::relay::{Ended, Says as _};
use walpost_testkit::servers::shared_postgres;

use super::start_ready_with;
use crate::support::exactly_once::{self, assert_exactly_once};
use crate::support::rig::{BreakableKafka, LIMIT, Rig, breakable_kafka, eventually};

/// The code of a broker that has accepted a request.
const NO_ERROR: i16 = 0;

/// What happened in a run with one late request.
struct Run {
    rig: Rig,
    relay: Ended,
    /// The broker's error code for the late request.
    answer: i16,
}

fn run_with(kafka: &BreakableKafka, kind: LateCommit) -> Run {
    let network = kafka.network();
    network.listen_to_kafka();
    let mut rig = exactly_once::rig(kafka.endpoint(), "late_commit");
    rig.connect_through_proxy(kafka);
    let relay = start_ready_with(&mut rig, "100000");
    rig.insert("key", 0, 1);
    rig.call(&["wait"]).assert_success();

    network.delay_next_commit(kind, &format!("checkpoint-{}", rig.database.name()));
    let mut events = 1;
    eventually("the late request", || {
        rig.insert("key", events, 1);
        events += 1;
        rig.call(&["wait"]).assert_success();
        network.late_commit_answer().is_some()
    });
    let relay = relay.stop(LIMIT).unwrap();
    relay.assert_success();
    Run { rig, relay, answer: network.late_commit_answer().unwrap() }
}

#[test]
fn late_request_to_commit_causes_no_duplicate() {
    let kafka = breakable_kafka();
    let Run { rig, relay, answer } = run_with(&kafka, LateCommit::AfterLostConnection);
    assert_exactly_once(&rig, kafka.endpoint());
    assert_ne!(answer, NO_ERROR);
    assert!(relay.log.says("[transaction_commit_repeated]"), "{}", relay.log);
    for code in ["[reconnecting]", "[record_retried]", "[slot_held_by_own_connection]", "[transaction_ended_early]"] {
        assert!(!relay.log.says(code), "{code}: {}", relay.log);
    }
}

#[test]
#[ignore = "slow: extends late_request_to_commit_causes_no_duplicate"]
fn request_to_commit_that_a_proxy_copies_is_reported() {
    let kafka = breakable_kafka();
    let Run { rig, relay, answer } = run_with(&kafka, LateCommit::Copied);
    assert_eq!(answer, NO_ERROR);
    assert!(relay.log.says("[transaction_ended_early]"), "{}", relay.log);
    rig.assert_delivered(Repeats::Allowed);
}

#[test]
#[ignore = "slow: extends late_request_to_commit_causes_no_duplicate"]
fn late_requests_to_commit_cause_no_duplicate_at_the_start_or_in_a_backfill() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    network.listen_to_kafka();
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka.endpoint(), "late_backfill", &["public.outbox"]);
    rig.keep_all_in_kafka();
    rig.configure(|config| {
        let config = config.set("checkpoint", "group_events", "100").set("limits", "events_per_second", "500");
        config.set("limits", "in_flight_records", "100").outbox_key("backfill", r#"{ order_by = "seq" }"#)
    });
    for transaction in 0..10 {
        rig.insert("key", 1_000 * transaction, 1_000);
    }
    rig.init();
    rig.connect_through_proxy(&kafka);
    let checkpoints = format!("checkpoint-{}", rig.database.name());

    // The first commit claims the checkpoint.
    network.delay_next_commit(LateCommit::AfterLostConnection, &checkpoints);
    let relay = rig.start();
    eventually("the late claim", || network.late_commit_answer().is_some());
    rig.consumer().read_count(1, LIMIT).unwrap();
    network.delay_next_commit(LateCommit::AfterLostConnection, &checkpoints);
    eventually("the late request", || network.late_commit_answer().is_some());
    relay.wait_for_log("[backfill_finished]", LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, kafka.endpoint());
}

#[test]
#[ignore = "slow: restarts a broker"]
fn restart_of_the_broker_is_not_reported_as_an_early_commit() {
    let mut kafka = breakable_kafka();
    let mut rig = exactly_once::rig(kafka.endpoint(), "late_restart");
    let relay = start_ready_with(&mut rig, "100000");
    let writers = rig.workload().pause(Duration::from_millis(20)).start();
    for _ in 0..2 {
        writers.wait_for_more_rows(200, LIMIT).unwrap();
        kafka.stop(LIMIT).unwrap();
        kafka.start_again().unwrap();
        rig.call(&["wait"]).assert_success();
    }
    let _ = writers.stop();
    rig.call(&["wait"]).assert_success();
    let ended = relay.stop(LIMIT).unwrap();
    assert!(!ended.log.says("[transaction_ended_early]"), "{}", ended.log);
    assert_exactly_once(&rig, kafka.endpoint());
}
