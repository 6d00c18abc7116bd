//! After a relay is killed or stopped at any moment, the next one resumes where it left off.

use std::collections::HashSet;
use std::time::Duration;

use walpost_testkit::checker::{Repeats, check};
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::shared_postgres;

use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{LIMIT, Rig, breakable_kafka};
use crate::support::telemetry::wait_until_unready;

/// Not every kill leaves unacknowledged events, so a test may try this many times as often.
const ATTEMPTS_PER_KILL: usize = 5;

/// The rows that have arrived.
#[derive(Default)]
struct Arrived {
    ids: HashSet<String>,
    /// The number of records that have been counted.
    counted: usize,
}

impl Arrived {
    /// Counts the records read since the last call. Returns the total number of distinct rows.
    fn count(&mut self, records: &[Received]) -> usize {
        let new = records.get(self.counted..).unwrap_or_default();
        self.ids.extend(new.iter().filter_map(Received::id).map(str::to_owned));
        self.counted = records.len();
        self.ids.len()
    }

    /// Waits until the relay has published rows that were not published before.
    fn wait_for_new(&mut self, consumer: &mut Consumer, relay: &Relay) {
        let before = self.count(consumer.read_to_end(LIMIT).unwrap());
        let waiting_for = format!("new rows from relay {}", relay.pid());
        consumer.read_until(&waiting_for, LIMIT, |records| self.count(records) >= before + 10).unwrap();
    }
}

#[test]
fn four_kills_lose_nothing_and_produce_identical_duplicates() {
    survives_kills(4);
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn twenty_kills_lose_nothing_and_produce_identical_duplicates() {
    survives_kills(20);
}

/// Kills the relay this many times while it has unacknowledged events, and checks every record.
fn survives_kills(required: usize) {
    let kafka = breakable_kafka();
    let mut rig =
        Rig::ready_on(shared_postgres(), kafka.endpoint(), "killed", &["public.outbox", "public.other_outbox"]);
    // Shorter than each relay's lifetime, so that some checkpoints are written between kills.
    rig.configure(|config| config.set("checkpoint", "interval_ms", "100"));
    let running = rig.workload().pause(Duration::from_millis(20)).start();
    let (mut consumer, mut arrived) = (rig.consumer(), Arrived::default());
    let mut kills = 0;
    for attempt in 0..required * ATTEMPTS_PER_KILL {
        if kills == required {
            break;
        }
        let relay = rig.start();
        arrived.wait_for_new(&mut consumer, &relay);
        if attempt % 2 == 0 {
            // From now on, the relay keeps receiving rows but gets no acknowledgements.
            kafka.sigstop().unwrap();
            running.wait_for_more_rows(30, LIMIT).unwrap();
            rig.wait_until_sent();
        }
        let committed = rig.committed();
        relay.kill9().unwrap();
        kafka.sigcont().unwrap();
        // A kill counts only if committed rows are still missing after the broker has processed all that it was sent.
        arrived.count(consumer.read_to_end(LIMIT).unwrap());
        kills += usize::from(committed.iter().any(|id| !arrived.ids.contains(id)));
    }
    assert_eq!(kills, required, "too few kills happened while events were unacknowledged");
    let report = running.stop();
    let relay = rig.start();
    let verdict = rig.assert_delivered(Repeats::Allowed);
    assert!(!verdict.repeated.is_empty(), "{required} kills caused no duplicate, so they prove nothing: {verdict}");
    assert!(report.rolled_back_rows > 0);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn graceful_stops_cause_no_duplicates() {
    let rig = Rig::ready("stopped", &["public.outbox"]);
    let running = rig.workload().pause(Duration::from_millis(2)).start();
    let (mut consumer, mut arrived) = (rig.consumer(), Arrived::default());
    for _ in 0..4 {
        let relay = rig.start();
        arrived.wait_for_new(&mut consumer, &relay);
        relay.stop(LIMIT).unwrap().assert_success();
    }
    let _ = running.stop();
    let relay = rig.start();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn graceful_stop_confirms_all_published_rows() {
    let rig = Rig::ready("confirmed", &["public.outbox"]);
    let relay = rig.start();
    rig.workload().transactions(50).run(LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    let end = rig.value("SELECT max(pg_current_wal_flush_lsn()) FROM outbox");
    // The confirmed position may be a keepalive's or the last commit's, because the server writes some WAL of its own.
    relay.stop(LIMIT).unwrap().assert_success();
    let unconfirmed = format!(
        "SELECT count(*) FROM pg_logical_slot_peek_binary_changes('{slot}', NULL, NULL, 'proto_version', '1', \
         'publication_names', '{slot}') WHERE get_byte(data, 0) = ascii('I')",
        slot = rig.database.name()
    );
    assert_eq!(rig.value(&unconfirmed), "0", "the slot still has inserts before {end}");
}

/// Starts a relay whose standard output is not read, and gives it more rows than a pipe can buffer.
fn stuck_relay(label: &str, stop_timeout_ms: &str) -> (Rig, Relay) {
    let mut rig = Rig::ready(label, &["public.outbox"]);
    rig.use_stdout();
    rig.configure(|config| config.set("stop", "timeout_ms", stop_timeout_ms));
    let relay = rig.start_streaming();
    relay.stall_output(true);
    rig.insert("key", 0, 5_000);
    rig.wait_until_sent();
    (rig, relay)
}

#[test]
fn second_sigterm_exits_immediately() {
    let (_rig, relay) = stuck_relay("twice", "600000");
    relay.sigterm().unwrap();
    relay.wait_for_log("[stopping]", LIMIT).unwrap();
    assert!(relay.is_running());
    relay.sigterm().unwrap();
    // The wait is much shorter than the stop timeout.
    let ended = relay.wait(LIMIT).unwrap();
    ended.assert_said(9, &["[stop_forced]"]);
}

#[test]
#[ignore = "slow: starts its own broker"]
fn second_sigterm_exits_cleanly_while_kafka_tls_clients_are_busy() {
    let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), "twicetls", &["public.outbox"]);
    rig.hold_at_closed_topics();
    log_in(&mut rig, "walpost", "SCRAM-SHA-256", "pearl-of-kafka");
    rig.configure(|config| config.set("stop", "timeout_ms", "600000").set("retry", "max_ms", "100"));
    for topic in rig.outboxes[0].topics() {
        guarded_kafka().endpoint().delete_topic(&topic).unwrap();
    }
    rig.insert("key", 0, 10);
    // The relay keeps retrying the held records, with a new client each time.
    for _ in 0..3 {
        let relay = rig.start_streaming();
        wait_until_unready(&relay, "holding", "kafka-topics.sh");
        relay.sigterm().unwrap();
        relay.wait_for_log("[stopping]", LIMIT).unwrap();
        relay.sigterm().unwrap();
        relay.wait(LIMIT).unwrap().assert_said(9, &["[stop_forced]"]);
    }
}

#[test]
fn stop_times_out_on_a_frozen_broker_and_the_next_relay_delivers_the_rest() {
    let kafka = breakable_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "frozen", &["public.outbox"]);
    rig.configure(|config| config.set("stop", "timeout_ms", "1000"));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 100);
    rig.assert_delivered(Repeats::Forbidden);
    kafka.sigstop().unwrap();
    rig.insert("key", 100, 1_000);
    rig.wait_until_sent();
    relay.sigterm().unwrap();
    let ended = relay.wait(LIMIT).unwrap();
    assert_eq!(ended.code(), Some(9), "{}", ended.log);
    kafka.sigcont().unwrap();
    let relay = rig.start();
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn stop_times_out_on_a_stuck_sink_and_the_next_relay_resends() {
    let (rig, relay) = stuck_relay("stuck", "1000");
    relay.sigterm().unwrap();
    let ended = relay.wait(LIMIT).unwrap();
    assert_eq!(ended.code(), Some(9), "{}", ended.log);
    let mut all = ended.records().unwrap();
    let relay = rig.start();
    // No part of the transaction was checkpointed, so all of it is sent again.
    all.extend(relay.wait_for_output(5_000, LIMIT).unwrap());
    relay.stop(LIMIT).unwrap().assert_success();
    let verdict = check(&rig.stdout_truth(), &all);
    verdict.assert_clean(Repeats::Allowed);
    assert!(!verdict.repeated.is_empty(), "{verdict}");
}
