//! When a replay fails, later rows with the same key stay parked. This holds for every store, and across restarts.

use serde_json::Value;

use super::busy::{exactly_once, kafka_dlq_rig};
use super::{LARGE, insert_large, small_topics_rig, stop, wait_for_delivered};
use crate::support::rig::{Rig, eventually};
use crate::support::wording;

/// Returns the open dead letters from `walpost dlq list`.
pub(super) fn open(rig: &Rig) -> Vec<Value> {
    let listed = rig.call(&["dlq", "list", "--json", "--state", "waiting,replay,drop"]);
    listed.assert_success();
    listed.output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Waits until this many dead letters are open and the replay of the first has failed. Returns that entry's id.
pub(super) fn wait_for_failed_replay(rig: &Rig, open_count: usize) -> String {
    let mut id = String::new();
    eventually("the replay of the first entry to fail", || {
        let open = open(rig);
        let has_failed =
            |entry: &&Value| entry["state"] == "waiting" && entry["cause"] == "row" && entry["attempts"] == 2;
        let first = open.first().filter(has_failed).filter(|_| open.len() == open_count);
        id = first.map(|entry| entry["id"].to_string()).unwrap_or_default();
        !id.is_empty()
    });
    id
}

/// Inserts a row with the parked key and one with another key, then waits until this many dead letters are open.
fn insert_both_keys(rig: &Rig, seq: i64, open_count: usize) {
    rig.insert("a", seq, 1);
    rig.insert("b", seq, 1);
    eventually(&format!("row {seq} to be parked"), || open(rig).len() == open_count);
}

fn assert_key_stays_parked(rig: &Rig) {
    let relay = rig.start_streaming();
    insert_large(rig, "a", 0);
    rig.insert("a", 1, 1);
    insert_large(rig, "a", 2);
    rig.insert("a", 3, 1);
    eventually("the dead letters", || open(rig).len() == 4);
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_said(0, &[&wording::marked(4)]);
    let first = wait_for_failed_replay(rig, 4);
    insert_both_keys(rig, 4, 5);
    wait_for_delivered(rig, "b", &[4]);
    wait_for_delivered(rig, "a", &[]);
    relay.kill9().unwrap();

    // The next relay has only the store to go by. Dropping the first entry releases the second, and then the third
    // fails.
    let relay = rig.start_streaming();
    insert_both_keys(rig, 5, 6);
    wait_for_delivered(rig, "b", &[4, 5]);
    wait_for_delivered(rig, "a", &[]);
    rig.call(&["dlq", "drop", "--id", &first, "--yes"]).assert_success();
    wait_for_delivered(rig, "a", &[1]);
    wait_for_failed_replay(rig, 4);
    stop(relay);

    let relay = rig.start_streaming();
    insert_both_keys(rig, 6, 5);
    wait_for_delivered(rig, "b", &[4, 5, 6]);
    wait_for_delivered(rig, "a", &[1]);
    rig.limit_records(LARGE);
    eventually("all dead letters to be sent", || {
        let is_done = open(rig).is_empty();
        if !is_done {
            rig.call(&["dlq", "replay", "--cause", "row", "--yes"]).assert_success();
        }
        is_done
    });
    wait_for_delivered(rig, "a", &[1, 2, 3, 4, 5, 6]);
    stop(relay);
}

#[test]
fn key_stays_parked_across_restarts_with_the_table_store() {
    assert_key_stays_parked(&small_topics_rig("cameback"));
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn key_stays_parked_across_restarts_with_the_topic_store() {
    assert_key_stays_parked(&kafka_dlq_rig("camebacktopic", |_, _| {}));
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn key_stays_parked_across_restarts_with_exactly_once() {
    assert_key_stays_parked(&kafka_dlq_rig("camebackonce", exactly_once));
}
