//! The heap stays level while connections and topics come and go.

use std::ops::Range;

use walpost_testkit::relay::Relay;

use super::{MB, release_binary};
use crate::support::rig::{LIMIT, Rig, eventually};

const ROUNDS: u32 = 1_000;

/// The rounds in which the allocator and the buffers reach their size.
const WARM_UP: u32 = 200;

/// The number of rounds whose median is compared.
const SAMPLES: usize = 21;

/// Less than 4 kB for each later round. Each destroyed Kafka client leaves 192 bytes of a queue that librdkafka created,
/// and a reconnect with exactly once destroys eight.
const GROWTH: u64 = 3 * MB;

fn rig(label: &str, is_exactly_once: bool) -> Rig {
    let mut rig = Rig::with_tables(label, &["public.outbox"]);
    // These tests mostly wait, so they reserve no CPU.
    rig.walpost.set_program(release_binary());
    rig.configure(|config| config.set("retry", "initial_ms", "10").set("retry", "max_ms", "10"));
    if is_exactly_once {
        rig.keep_all_in_kafka();
    }
    rig
}

/// Returns the resident memory without the program's own pages.
fn heap(relay: &Relay) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", relay.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

/// Runs rounds, and returns the median of the heap after the last ones. A single sample varies by a megabyte.
fn heap_after(relay: &Relay, rounds: Range<u32>, round: &mut impl FnMut(u32)) -> u64 {
    let mut samples = Vec::new();
    for number in rounds {
        round(number);
        samples.push(heap(relay));
    }
    let mut last = samples.split_off(samples.len() - SAMPLES);
    last.sort_unstable();
    last[SAMPLES / 2]
}

fn assert_level(relay: &Relay, mut round: impl FnMut(u32)) {
    let before = heap_after(relay, 0..WARM_UP, &mut round);
    let after = heap_after(relay, WARM_UP..ROUNDS, &mut round);
    println!("the heap went from {before} to {after} bytes");
    assert!(after < before + GROWTH, "the heap grew from {before} to {after} bytes");
}

fn reconnect(is_exactly_once: bool) {
    let rig = rig("reconnects", is_exactly_once);
    rig.init();
    let relay = rig.start_streaming();
    let mut consumer = rig.consumer();
    assert_level(&relay, |round| {
        let lines = relay.log_lines();
        rig.sql(&format!("SELECT pg_terminate_backend({})", rig.walsender().unwrap()));
        relay.wait_for_log_since(lines, "[streaming]", LIMIT).unwrap();
        rig.insert("key", round.into(), 1);
        consumer.read_count(round as usize + 1, LIMIT).unwrap();
    });
}

fn retire_topics(is_exactly_once: bool) {
    let mut rig = rig("retired", is_exactly_once);
    let route = rig.topic("${routedByValue}");
    rig.sql("CREATE TABLE routed (LIKE outbox)");
    rig.configure(|config| config.outbox("public.routed", &[("route.topic.replacement", &route)]));
    rig.configure(|config| config.set("checkpoint", "interval_ms", "10"));
    // The relay learns of deleted topics at a refresh, which is every five minutes by default.
    rig.configure(|config| config.set("sink.kafka", "topic.metadata.refresh.interval.ms", r#""5000""#));
    rig.init();
    let relay = rig.start_streaming();
    assert_level(&relay, |round| {
        let topic = rig.topic(&round.to_string());
        rig.kafka.create_topic(&topic, 1).unwrap();
        let start = rig.value(&format!(
            "INSERT INTO routed VALUES (gen_random_uuid(), '{round}', 'key', 'Made', '{{}}', 0)
             RETURNING pg_current_wal_insert_lsn()"
        ));
        eventually("the event to be confirmed", || rig.slot(&format!("confirmed_flush_lsn > '{start}'")) == "t");
        rig.kafka.delete_topic(&topic).unwrap();
    });
}

#[test]
#[ignore = "slow: needs the release binary"]
fn reconnects_leave_the_heap_level() {
    reconnect(false);
}

#[test]
#[ignore = "slow: needs the release binary"]
fn reconnects_leave_the_heap_level_with_exactly_once() {
    reconnect(true);
}

#[test]
#[ignore = "slow: needs the release binary"]
fn retired_topics_leave_the_heap_level() {
    retire_topics(false);
}

#[test]
#[ignore = "slow: needs the release binary"]
fn retired_topics_leave_the_heap_level_with_exactly_once() {
    retire_topics(true);
}
