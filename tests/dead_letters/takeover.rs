//! A second instance stands by and takes over: what it reports, how long the takeover takes, and what the first
//! instance does if it wakes up afterwards.
//!
//! These tests run on one machine, where the server notices a killed process immediately.

mod check;

use std::time::{Duration, Instant};

use walpost_testkit::checker::Repeats;
use walpost_testkit::consumer::Consumer;
use walpost_testkit::neighbour::OpenTransaction;
use walpost_testkit::proxy::Direction;
use walpost_testkit::relay::{Relay, Says, toml_string};
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::exactly_once;
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually};
use crate::support::telemetry::{value, wait_for_value, wait_until_ready, wait_until_unready};

/// The target takeover time on a machine that is not overloaded.
const TARGET: Duration = Duration::from_secs(5);
/// How many takeovers must meet the target, and out of how many attempts. A busy machine can spoil several attempts.
const REQUIRED_SUCCESSES: usize = 2;
const ATTEMPTS: i64 = 8;

/// Starts one instance that streams, and a second that reports that it is standing by.
#[track_caller]
fn pair(rig: &Rig) -> (Relay, Relay) {
    let first = rig.start_streaming();
    wait_until_ready(&first);
    let holder = rig.walsender().unwrap();
    let second = rig.start();
    let line = second.wait_for_log("[standing_by]", LIMIT).unwrap();
    assert!(line.says(&format!("[slot_busy] … {holder}")), "{line}");
    wait_until_unready(&second, "standing_by", &format!("process {holder}"));
    wait_for_value(&second, "walpost_state", &[("state", "standing_by")], 1.0);
    wait_for_value(&second, "walpost_ready", &[], 0.0);
    (first, second)
}

/// Measures takeovers until enough of them meet the target. Returns the last instance that took over.
#[track_caller]
fn assert_takes_over(rig: &Rig, label: &str) -> Relay {
    let mut consumer = rig.consumer();
    let mut times = Vec::new();
    for attempt in 0..ATTEMPTS {
        let (second, took) = take_over(rig, &mut consumer, attempt);
        times.push(took);
        println!("{label}: {took:?} from the kill to the first event committed after it (target: {TARGET:?})");
        if times.iter().filter(|took| **took < TARGET).count() == REQUIRED_SUCCESSES {
            return second;
        }
        second.stop(LIMIT).unwrap().assert_success();
    }
    panic!("{label}: fewer than {REQUIRED_SUCCESSES} of {times:?} meet the target of {TARGET:?}");
}

/// Returns the second instance, and the time from killing the first until a newly committed event arrives.
#[track_caller]
fn take_over(rig: &Rig, consumer: &mut Consumer, attempt: i64) -> (Relay, Duration) {
    let (first, second) = pair(rig);
    rig.insert("before", attempt * 10, 10);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    let killed = Instant::now();
    first.kill9().unwrap();
    rig.insert("after", attempt, 1);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    let took = killed.elapsed();
    wait_until_ready(&second);
    wait_for_value(&second, "walpost_state", &[("state", "streaming")], 1.0);
    (second, took)
}

#[test]
fn takes_over_with_checkpoint_table() {
    let rig = Rig::ready("over_postgres", &["public.outbox"]);
    let second = assert_takes_over(&rig, "postgres");
    rig.assert_delivered(Repeats::Allowed);
    second.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn takes_over_with_shared_checkpoint_file() {
    let mut rig = Rig::with_tables("over_file", &["public.outbox"]);
    let path = rig.walpost.folder().join("checkpoint").display().to_string();
    rig.configure(|config| {
        config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &toml_string(&path))
    });
    rig.init();
    let second = assert_takes_over(&rig, "file");
    rig.assert_delivered(Repeats::Allowed);
    second.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn takes_over_exactly_once_with_checkpoint_topic() {
    let rig = exactly_once::rig(shared_kafka(), "over_kafka");
    let second = assert_takes_over(&rig, "kafka");
    second.stop(LIMIT).unwrap().assert_success();
    exactly_once::assert_exactly_once(&rig, shared_kafka());
}

#[test]
fn instance_that_wakes_after_deadline_purges_its_queue() {
    /// The number of records in a request. Up to five requests can be in flight.
    const BATCH: usize = 10;
    const ROWS: i64 = 2_000;
    let kafka = breakable_kafka();
    let network = kafka.network();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "woken", &["public.outbox"]);
    let direct = kafka.bootstrap().to_owned();
    rig.disconnect_frozen_relays();
    rig.configure(|config| config.set("sink.kafka", "batch.num.messages", &toml_string(&BATCH.to_string())));
    rig.connect_through_proxy(&kafka);
    let first = rig.start_streaming();
    wait_until_ready(&first);
    let start = rig.value("SELECT pg_current_wal_lsn()");
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // Any instance would resend the rows that are not checkpointed.
    eventually("a checkpoint after the rows", || rig.slot(&format!("confirmed_flush_lsn > '{start}'")) == "t");
    network.stall();
    let since = rig.value("SELECT clock_timestamp()");
    rig.insert("stalled", 0, ROWS);
    rig.wait_until_sent();
    eventually("the first instance to queue the rows", || value(&first, "walpost_owed_records", &[]) >= 1_000.0);
    first.sigstop().unwrap();
    // The second instance bypasses the proxy, which still holds the first instance's requests.
    rig.configure(|config| config.kafka(&direct));
    let second = rig.start();
    second.wait_for_log("[streaming]", LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    let lines = first.log_lines();
    first.sigcont().unwrap();
    // After a freeze of ten seconds, the relay is rightly not live until its event loop has run again.
    first.wait_for_log_since(lines, "[standing_by]", LIMIT).unwrap();
    wait_until_unready(&first, "standing_by", &format!("process {}", rig.walsender().unwrap()));
    network.pass();
    let is_saved = format!("SELECT (commit_time > '{since}') IS TRUE FROM walpost.checkpoint");
    eventually("the second instance's checkpoint", || rig.value(&is_saved) == "t");
    second.kill9().unwrap();
    wait_until_ready(&first);
    rig.insert("after", 0, 10);
    let verdict = rig.assert_delivered(Repeats::Allowed);
    // Only the records that were in flight during the freeze may be duplicated.
    assert!(verdict.repeated.count() <= 5 * BATCH, "the first instance did not purge its queue: {verdict}");
    first.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn open_transaction_of_fenced_instance_stays_invisible() {
    const ROWS: i64 = 300;
    let kafka = breakable_kafka();
    let network = kafka.network();
    network.listen_to_kafka();
    let endpoint = kafka.endpoint().clone();
    let mut rig = exactly_once::rig(&endpoint, "woken_fenced");
    rig.disconnect_frozen_relays();
    // Small, uncompressed requests make the transaction last long on a slow network.
    rig.configure(|config| {
        config.set("sink.kafka", "batch.num.messages", r#""10""#).set("sink.kafka", "compression.type", r#""none""#)
    });
    rig.connect_through_proxy(&kafka);
    let first = rig.start_streaming();
    rig.insert("before", 0, 10);
    let mut consumer = rig.consumer();
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    eventually("the Kafka transaction to commit", || network.asked().to_string().contains("EndTxn"));
    let (before, sent) = (network.asked(), network.bytes(Direction::ToServer));
    network.slow(4_000);
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', 'open', 'Changed', jsonb_build_object('filling', repeat('x', 1000)), seq \
         FROM generate_series(1, {ROWS}) AS seq"
    ));
    // The broker writes some records, but its responses are withheld, so the transaction stays open.
    eventually("a Produce request to be in flight", || network.bytes(Direction::ToServer) > sent + 1_000);
    network.mute();
    eventually("records to reach the broker", || network.kept_back().to_string().contains("Produce"));
    first.sigstop().unwrap();
    let asked = network.asked().since(&before).to_string();
    assert!(!asked.contains("EndTxn"), "the transaction ended too early: {asked}");
    // The second instance bypasses the proxy.
    rig.configure(|config| config.kafka(endpoint.bootstrap()));
    let second = rig.start();
    second.wait_for_log("[streaming]", LIMIT).unwrap();
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    wait_until_ready(&second);
    let lines = first.log_lines();
    network.pass();
    first.sigcont().unwrap();
    first.wait_for_log_since(lines, "[transaction_fenced]", LIMIT).unwrap();
    // After a freeze of over ten seconds, the relay is live again only with its next heartbeat.
    eventually("the relay to be live", || first.get("/livez", LIMIT).unwrap().status == 200);
    let holder = rig.walsender().unwrap();
    wait_until_unready(&first, "standing_by", &format!("process {holder}"));
    rig.insert("after", 0, 10);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    let ended = first.stop(LIMIT).unwrap();
    // The broker may have acknowledged a few batches before its responses were withheld.
    let summary = ended.log.lines().find_map(|line| line.split_once(" unsettled="));
    let pending: i64 = summary.unwrap().1.split(' ').next().unwrap().parse().unwrap();
    assert!((ROWS / 2..=ROWS).contains(&pending), "{pending}");
    // The second instance has taken over those rows.
    ended.assert_success();
    second.stop(LIMIT).unwrap().assert_success();
    exactly_once::assert_exactly_once(&rig, &endpoint);
}

#[test]
#[ignore = "slow: extends takes_over_exactly_once_with_checkpoint_topic"]
fn relay_fenced_by_foreign_producer_counts_it_and_resumes_exactly_once() {
    let rig = exactly_once::rig(shared_kafka(), "usurped");
    let relay = rig.start_streaming();
    let id = format!("walpost-{}", rig.database.name());
    drop(OpenTransaction::begin(shared_kafka().bootstrap(), &id, &[]).unwrap());
    rig.insert("a", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    assert_eq!(value(&relay, "walpost_reconnects_total", &[("cause", "fenced")]), 1.0, "{}", relay.log());
    relay.stop(LIMIT).unwrap().assert_success();
    exactly_once::assert_exactly_once(&rig, shared_kafka());
}
