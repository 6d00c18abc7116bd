//! End-to-end tests of rows that cannot be delivered: dead-lettering, parking of later rows with the same key, replay
//! and drop, and what consumers receive.

mod busy;
mod changed_rows;
mod failed_replay;
mod first_record;
mod invalid_rows;
mod limits;
mod outages;
mod renamed;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, Relay, Says};

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{value, wait_for_value, wait_until_ready};
use crate::support::wording;

/// The topics' `max.message.bytes` at the start of most tests, and after it is raised.
const SMALL: u32 = 5_000;
const LARGE: u32 = 1_000_000;

/// Returns a rig with one reference outbox whose topics accept only small records.
fn small_topics_rig(label: &str) -> Rig {
    let mut rig = Rig::ready(label, &["public.outbox"]);
    rig.limit_records(SMALL);
    // The broker applies its limit to the compressed size.
    rig.configure(|config| config.set("sink.kafka", "compression.type", r#""none""#));
    rig
}

/// Runs `walpost status` against this relay, whose port the operating system chose.
fn status_of(rig: &mut Rig, relay: &Relay) -> Ended {
    let address = relay.http_address(LIMIT).unwrap();
    rig.configure(|config| config.set("http", "listen", &format!("\"{address}\"")));
    rig.call(&["status"])
}

/// Inserts one row that is larger than [`SMALL`].
#[track_caller]
fn insert_large(rig: &Rig, key: &str, seq: i64) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', '{key}', 'Changed', jsonb_build_object('seq', {seq}, 'filling', \
         string_agg(md5(random()::text), '')), {seq} FROM generate_series(1, 300)"
    ));
}

/// Counts the dead letters that match an SQL condition.
#[track_caller]
fn count(rig: &Rig, condition: &str) -> usize {
    rig.value(&format!("SELECT count(*) FROM walpost.dead_letter WHERE {condition}")).parse().unwrap()
}

/// Waits until this many dead letters are open, that is, neither sent nor dropped.
#[track_caller]
fn wait_for_open(rig: &Rig, expected: usize) {
    eventually(&format!("{expected} open dead letters"), || count(rig, "state NOT IN ('sent', 'dropped')") == expected);
}

/// Waits until no dead letter is open. Replays failed ones again, because the broker applies a new limit after a short
/// delay.
fn wait_until_all_are_sent(rig: &Rig) {
    eventually("all dead letters to be sent", || {
        let is_done = count(rig, "state NOT IN ('sent', 'dropped')") == 0;
        if !is_done && count(rig, "state = 'waiting'") > 0 {
            rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        }
        is_done
    });
}

/// Returns `key seq cause` for every dead letter, in id order.
fn dlq_summary(rig: &Rig) -> String {
    rig.value(
        "SELECT coalesce(string_agg(concat_ws(' ', key, seq, cause), ', ' ORDER BY letter.id), '') \
         FROM walpost.dead_letter AS letter JOIN outbox ON outbox.id::text = event_id",
    )
}

/// Returns the sequence numbers of a key's delivered events.
fn delivered(rig: &Rig, key: &str) -> Vec<i64> {
    let mut consumer = rig.consumer();
    let records = consumer.read_to_end(LIMIT).unwrap().iter().filter(|record| record.key_text() == key);
    let values = records.map(|record| serde_json::from_str::<serde_json::Value>(&record.value_text()).unwrap());
    values.map(|value| value["seq"].as_i64().unwrap()).collect()
}

#[track_caller]
fn wait_for_delivered(rig: &Rig, key: &str, expected: &[i64]) {
    eventually(&format!("{expected:?} of {key}"), || delivered(rig, key) == expected);
}

#[track_caller]
fn stop(relay: Relay) {
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn oversized_row_parks_its_key_and_replay_keeps_the_order() {
    let rig = small_topics_rig("fixed");
    let relay = rig.start_streaming();
    rig.insert("a", 0, 1);
    insert_large(&rig, "a", 1);
    rig.insert("a", 2, 3);
    rig.insert("b", 0, 20);
    wait_for_delivered(&rig, "b", &(0..20).collect::<Vec<_>>());
    wait_for_open(&rig, 4);
    assert_eq!(dlq_summary(&rig), "a 1 row, a 2 parked, a 3 parked, a 4 parked");
    assert_eq!(delivered(&rig, "a"), [0]);
    // Dead letters are settled: nothing is pending, the slot advances, and the relay is ready.
    eventually("nothing to be pending", || value(&relay, "walpost_owed_records", &[]) == 0.0);
    wait_until_ready(&relay);
    wait_for_value(&relay, "walpost_dead_letters_open", &[], 4.0);
    wait_for_value(&relay, "walpost_dead_letters_total", &[("cause", "own")], 1.0);
    wait_for_value(&relay, "walpost_dead_letters_total", &[("cause", "parked")], 3.0);
    wait_for_value(&relay, "walpost_parked_keys", &[], 1.0);
    let last = rig.value("SELECT max(commit_lsn) FROM walpost.dead_letter");
    eventually("the slot to pass the dead letters", || rig.slot(&format!("confirmed_flush_lsn > '{last}'")) == "t");
    rig.call(&["dlq", "list"]).assert_said(0, &[&wording::dead_letters(4), wording::DLQ_PARKED]);
    let first_id = rig.value("SELECT min(id) FROM walpost.dead_letter");
    rig.call(&["dlq", "show", &first_id])
        .assert_said(0, &[&format!("[record_too_large] … max.message.bytes = {SMALL}"), "state:      failed"]);

    // A restarted relay knows the parked key before it reads the first row.
    stop(relay);
    let relay = rig.start();
    rig.insert("a", 5, 2);
    rig.insert("b", 20, 1);
    wait_for_open(&rig, 6);
    wait_for_delivered(&rig, "b", &(0..21).collect::<Vec<_>>());
    assert_eq!(delivered(&rig, "a"), [0]);

    rig.limit_records(LARGE);
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_said(0, &[&wording::marked(6)]);
    wait_until_all_are_sent(&rig);
    eventually("the key to be unparked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    rig.insert("a", 7, 3);
    wait_for_delivered(&rig, "a", &(0..10).collect::<Vec<_>>());
    wait_for_value(&relay, "walpost_dead_letters_ended_total", &[("outcome", "sent")], 6.0);
    // Replayed records have their original bytes and commit timestamps.
    rig.assert_delivered(Repeats::Allowed);
    let times = rig.sql(
        "SELECT event_id, floor(extract(epoch FROM commit_time) * 1000)::bigint FROM walpost.dead_letter ORDER BY id",
    );
    assert_eq!(times.len(), 6);
    let mut consumer = rig.consumer();
    let records = consumer.read_to_end(LIMIT).unwrap();
    for [id, time] in times.iter().map(|row| [&row[0], &row[1]]) {
        let record = records.iter().find(|record| record.id() == Some(id)).unwrap();
        assert_eq!(record.timestamp_ms, Some(time.parse().unwrap()), "{id}");
    }
    stop(relay);
    assert_eq!(count(&rig, "state = 'sent' AND attempts >= 1"), 6);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn long_queue_is_replayed_in_order_without_waiting_for_each_entry() {
    const ENTRIES: i64 = 1500;
    let rig = small_topics_rig("longqueue");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    rig.insert("a", 1, ENTRIES - 1);
    wait_for_open(&rig, usize::try_from(ENTRIES).unwrap());
    rig.limit_records(LARGE);
    let since = std::time::Instant::now();
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_success();
    wait_until_all_are_sent(&rig);
    let took = since.elapsed();
    eprintln!("{ENTRIES} dead letters in {took:?}");
    assert!(took < LIMIT, "{took:?}: each entry waited for the previous one");
    assert_eq!(delivered(&rig, "a"), (0..ENTRIES).collect::<Vec<_>>());
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn without_parking_later_rows_overtake_a_dead_letter() {
    let mut rig = small_topics_rig("overtaken");
    rig.configure(|config| config.set("dead_letter", "on_bad_row", r#""dead_letter""#));
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    rig.insert("a", 1, 3);
    insert_large(&rig, "a", 4);
    rig.insert("a", 5, 1);
    wait_for_delivered(&rig, "a", &[1, 2, 3, 5]);
    wait_for_open(&rig, 2);
    assert_eq!(dlq_summary(&rig), "a 0 row, a 4 row");
    wait_until_ready(&relay);
    rig.limit_records(LARGE);
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_success();
    wait_until_all_are_sent(&rig);
    wait_for_delivered(&rig, "a", &[1, 2, 3, 5, 0, 4]);
    stop(relay);
}

#[test]
fn dropped_entry_is_never_sent_and_parked_entries_follow() {
    let rig = small_topics_rig("dropped");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    rig.insert("a", 1, 3);
    wait_for_open(&rig, 4);
    assert_eq!(delivered(&rig, "a"), Vec::<i64>::new());
    let first_id = rig.value("SELECT min(id) FROM walpost.dead_letter");
    let words = [&wording::marked(1), "[dlq_parked_follow] … 3", "dlq drop --state unmarked,replay"];
    rig.call(&["dlq", "drop", "--id", &first_id, "--yes"]).assert_said(0, &words);
    wait_for_delivered(&rig, "a", &[1, 2, 3]);
    wait_for_open(&rig, 0);
    wait_for_value(&relay, "walpost_dead_letters_ended_total", &[("outcome", "dropped")], 1.0);
    eventually("the key to be unparked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    rig.insert("a", 4, 1);
    wait_for_delivered(&rig, "a", &[1, 2, 3, 4]);
    stop(relay);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn failed_replay_returns_to_waiting_and_keeps_its_key_parked() {
    let rig = small_topics_rig("returned");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    rig.insert("a", 1, 1);
    insert_large(&rig, "a", 2);
    rig.insert("a", 3, 1);
    wait_for_open(&rig, 4);
    assert_eq!(dlq_summary(&rig), "a 0 row, a 1 parked, a 2 parked, a 3 parked");
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_success();
    eventually("the replay to fail", || count(&rig, "state = 'waiting' AND attempts = 2") == 1);
    rig.insert("b", 0, 5);
    wait_for_delivered(&rig, "b", &[0, 1, 2, 3, 4]);
    wait_for_value(&relay, "walpost_dead_letters_ended_total", &[("outcome", "returned")], 1.0);
    assert_eq!((delivered(&rig, "a"), count(&rig, "state = 'replay'")), (vec![], 3));
    // Drop the first entry. The third is only parked so far, and fails once it is tried.
    let first_id = rig.value("SELECT min(id) FROM walpost.dead_letter");
    rig.call(&["dlq", "drop", "--id", &first_id, "--yes"]).assert_success();
    wait_for_delivered(&rig, "a", &[1]);
    eventually("the replay of the third entry to fail", || {
        count(&rig, "state = 'waiting' AND cause = 'row' AND attempts = 2") == 1
    });
    assert!(relay.log().says("[dlq_replay_failed]"), "{}", relay.log());
    rig.limit_records(LARGE);
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_success();
    wait_until_all_are_sent(&rig);
    wait_for_delivered(&rig, "a", &[1, 2, 3]);
    wait_until_ready(&relay);
    stop(relay);
}
