//! The relay or the DLQ's database fails while rows are dead-lettered and replayed. Nothing is lost, and each key keeps
//! its order.

use std::time::Duration;

use walpost_testkit::checker::Repeats;

use super::{LARGE, SMALL, count, delivered, insert_large, small_topics_rig, stop, wait_for_delivered, wait_for_open};
use crate::support::rig::{LIMIT, Rig, eventually, sleep_for, while_locked};
use crate::support::telemetry::{assert_reported, value, wait_until_ready, wait_until_unready};
use crate::support::wording;

/// The number of kills in each phase.
const KILLS: u64 = 8;

#[test]
fn kills_during_parking_and_replay_lose_nothing_and_keep_the_order() {
    let mut rig = Rig::ready("killed", &["public.outbox", "public.other_outbox"]);
    rig.limit_records(SMALL);
    rig.configure(|config| {
        config.set("sink.kafka", "compression.type", r#""none""#).set("checkpoint", "interval_ms", "100").set(
            "dead_letter",
            "flood_limit",
            "100000",
        )
    });
    let writers = || rig.workload().keys(40, 400).largest_payload(60_000).pause(Duration::from_millis(10));
    let running = writers().start();
    for kill in 0..KILLS {
        let relay = rig.start();
        let before = count(&rig, "true");
        eventually("more dead letters", || count(&rig, "true") > before);
        sleep_for(Duration::from_millis(37 * kill));
        relay.kill9().unwrap();
    }
    assert!(count(&rig, "cause = 'row'") > 0 && count(&rig, "cause = 'parked'") > 0);
    rig.limit_records(LARGE);
    for kill in 0..KILLS {
        let relay = rig.start();
        let before = count(&rig, "state = 'sent'");
        rig.call(&["dlq", "replay", "--all", "--yes"]);
        let is_open = "state NOT IN ('sent', 'dropped')";
        eventually("more dead letters to be sent", || {
            count(&rig, "state = 'sent'") > before || count(&rig, is_open) == 0
        });
        sleep_for(Duration::from_millis(23 * kill));
        relay.kill9().unwrap();
    }
    let relay = rig.start();
    let _ = running.stop();
    eventually("all dead letters to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]);
        count(&rig, "state NOT IN ('sent', 'dropped')") == 0
    });
    rig.assert_delivered(Repeats::Allowed);
    eventually("no key to be parked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    wait_until_ready(&relay);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn locked_dlq_table_keeps_the_row_pending_while_other_keys_flow() {
    let mut rig = small_topics_rig("locked");
    rig.configure(|config| config.set("http", "stalled_after_ms", "2000"));
    let relay = rig.start_streaming();
    while_locked(&rig.database, "LOCK TABLE walpost.dead_letter", || {
        insert_large(&rig, "a", 0);
        let end = rig.value("SELECT pg_current_wal_flush_lsn()");
        rig.insert("a", 1, 1);
        rig.insert("b", 0, 10);
        wait_for_delivered(&rig, "b", &(0..10).collect::<Vec<_>>());
        // The relay reports the stall although other keys are delivered.
        assert_reported(&rig, &relay, "streaming", "[dlq_writer_stalled]");
        for seq in 10..20 {
            rig.insert("b", seq, 1);
            assert_eq!(rig.slot(&format!("confirmed_flush_lsn >= '{end}'")), "f", "the row is still pending");
        }
        wait_for_delivered(&rig, "b", &(0..20).collect::<Vec<_>>());
        assert_eq!(delivered(&rig, "a"), Vec::<i64>::new());
    });
    wait_for_open(&rig, 2);
    wait_until_ready(&relay);
    eventually("nothing to be pending", || value(&relay, "walpost_owed_records", &[]) == 0.0);
    rig.limit_records(LARGE);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    rig.assert_delivered(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn terminated_dlq_sessions_lose_nothing() {
    let mut rig = small_topics_rig("severed");
    rig.configure(|config| config.set("dead_letter", "flood_limit", "100000"));
    let relay = rig.start_streaming();
    let running = rig.workload().keys(40, 400).largest_payload(60_000).pause(Duration::from_millis(10)).start();
    // Terminate only the DLQ's session, not the replication stream or its SQL session.
    let terminate = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = current_database() \
                 AND pid <> pg_backend_pid() AND (query LIKE '%walpost.dead_letter%' OR query LIKE '%outbox_schema%')";
    let end_a_session = || {
        eventually("a DLQ session to be terminated", || rig.value(terminate) != "0");
        running.wait_for_more_rows(200, LIMIT).unwrap();
    };
    // Dead-letter more rows in each round, because the relay does not need that session once all entries are sent.
    for _ in 0..3 {
        rig.limit_records(SMALL);
        end_a_session();
        rig.limit_records(LARGE);
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        end_a_session();
    }
    let _ = running.stop();
    eventually("all dead letters to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]);
        count(&rig, "state NOT IN ('sent', 'dropped')") == 0
    });
    rig.assert_delivered(Repeats::Allowed);
    assert!(count(&rig, "state = 'sent'") > 0);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn unreadable_marks_do_not_stop_delivery_and_a_damaged_entry_blocks_only_its_key() {
    let mut rig = small_topics_rig("unread");
    rig.configure(|config| config.set("http", "stalled_after_ms", "1000"));
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    rig.insert("a", 1, 1);
    insert_large(&rig, "b", 0);
    wait_for_open(&rig, 3);
    rig.sql("ALTER TABLE walpost.dead_letter RENAME TO hidden");
    assert_reported(&rig, &relay, "streaming", "[dlq_requests_unreadable]");
    wait_until_unready(&relay, "streaming", "[dlq_requests_unreadable] … [dlq_table_missing] … walpost init");
    assert!(value(&relay, "walpost_marks_unread_seconds", &[]) >= 1.0);
    rig.insert("c", 0, 5);
    wait_for_delivered(&rig, "c", &(0..5).collect::<Vec<_>>());
    // A row that must be written to the DLQ does hold delivery.
    insert_large(&rig, "d", 0);
    let reason = "[dlq_store_failed] … [dlq_table_missing] … walpost init";
    assert_reported(&rig, &relay, "holding", reason);
    rig.sql("ALTER TABLE walpost.hidden RENAME TO dead_letter");
    wait_for_open(&rig, 4);
    wait_until_ready(&relay);
    assert_eq!(value(&relay, "walpost_marks_unread_seconds", &[]), 0.0);
    rig.sql("UPDATE walpost.dead_letter SET headers = '{}' WHERE key = 'a' AND cause = 'row'");
    rig.limit_records(LARGE);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(0, &[&wording::marked(4)]);
    wait_for_delivered(&rig, "b", &[0]);
    wait_for_delivered(&rig, "d", &[0]);
    eventually("the replay of the damaged entry to fail", || {
        count(&rig, "state = 'waiting' AND reason LIKE '%column headers%'") == 1
    });
    rig.insert("a", 2, 1);
    wait_for_open(&rig, 3);
    assert_eq!(delivered(&rig, "a"), Vec::<i64>::new());
    rig.call(&["dlq", "drop", "--key", "a", "--cause", "row", "--yes"]).assert_said(0, &[&wording::marked(1)]);
    rig.call(&["dlq", "replay", "--key", "a", "--yes"]).assert_success();
    wait_for_delivered(&rig, "a", &[1, 2]);
    wait_until_ready(&relay);
    stop(relay);
}

/// Returns the id of a key's first waiting dead letter.
fn entry_id(rig: &Rig, key: &str) -> String {
    rig.value(&format!("SELECT min(id) FROM walpost.dead_letter WHERE key = '{key}' AND state = 'waiting'"))
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn damaged_key_prevents_a_start_until_the_entry_is_dropped() {
    let rig = small_topics_rig("keyless");
    let relay = rig.start_streaming();
    for key in ["a", "b"] {
        insert_large(&rig, key, 0);
    }
    wait_for_open(&rig, 2);
    stop(relay);
    let (first, second) = (entry_id(&rig, "a"), entry_id(&rig, "b"));
    rig.sql(&format!(r"UPDATE walpost.dead_letter SET key = '\q' WHERE id = {first}"));
    let drop = ["dlq", "drop", "--yes", "--id"];
    let command = format!("walpost dlq drop --id {first} --yes");
    let expected = [&format!("[dlq_key_damaged] … {first} … key"), "walpost.dead_letter", &command];
    rig.start().wait(LIMIT).unwrap().assert_said(11, &expected);
    rig.call(&[&drop as &[_], &[first.as_str()]].concat()).assert_said(0, &[&wording::marked(1)]);
    let relay = rig.start_streaming();
    wait_for_open(&rig, 1);
    rig.insert("a", 1, 2);
    wait_for_delivered(&rig, "a", &[1, 2]);
    // A running relay remembers the key of a damaged entry until the entry is dropped.
    rig.sql(&format!(r"UPDATE walpost.dead_letter SET route = '\q' WHERE id = {second}"));
    rig.insert("b", 1, 1);
    wait_for_open(&rig, 2);
    rig.call(&[&drop as &[_], &[second.as_str()]].concat()).assert_said(0, &[&wording::marked(1)]);
    // The parked entry follows automatically.
    wait_for_open(&rig, 0);
    wait_for_delivered(&rig, "b", &[1]);
    eventually("no key to be parked", || value(&relay, "walpost_parked_keys", &[]) == 0.0);
    rig.insert("b", 2, 1);
    wait_for_delivered(&rig, "b", &[1, 2]);
    wait_until_ready(&relay);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn edited_entries_are_sent_or_fail_without_stopping_the_relay() {
    let rig = small_topics_rig("oddletters");
    let relay = rig.start_streaming();
    let changes = [
        "relation_message = ''",
        r"relation_message = '\x52'",
        "insert_message = '', payload_column = NULL",
        r"insert_message = '\x49ffffffff4e7fff'",
        "commit_time = 'infinity'",
        "commit_time = '-infinity'",
        "commit_lsn = 'FFFFFFFF/FFFFFFFF'",
        "timestamp_ms = -9223372036854775808",
        "partition = -5",
        "attempts = 2147483646",
    ];
    for key in 0..changes.len() {
        insert_large(&rig, &format!("k{key}"), 0);
    }
    insert_large(&rig, "well", 0);
    wait_for_open(&rig, changes.len() + 1);
    for (key, change) in changes.iter().enumerate() {
        rig.sql(&format!("UPDATE walpost.dead_letter SET {change} WHERE key = 'k{key}'"));
    }
    rig.limit_records(LARGE);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    eventually("every replay to succeed or fail", || count(&rig, "state = 'replay'") == 0);
    wait_for_delivered(&rig, "well", &[0]);
    assert!(relay.is_running(), "{}", relay.log());
    stop(relay);
    // The entries do not prevent a start either.
    let relay = rig.start_streaming();
    rig.call(&["dlq", "drop", "--all", "--yes"]).assert_success();
    wait_for_open(&rig, 0);
    wait_until_ready(&relay);
    stop(relay);
}
