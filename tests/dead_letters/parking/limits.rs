//! Limits on the DLQ's size. At a limit, the relay holds delivery and reports it, then resumes as soon as there is
//! room.

use walpost_testkit::checker::Repeats;

use super::{
    LARGE, count, delivered, insert_large, small_topics_rig, status_of, stop, wait_for_delivered, wait_for_open,
    wait_until_all_are_sent,
};
use crate::support::rig::{LIMIT, eventually};
use crate::support::telemetry::{value, wait_until_ready, wait_until_unready};

#[test]
fn flood_limit_holds_delivery_until_an_entry_is_dropped() {
    let mut rig = small_topics_rig("flood");
    rig.configure(|config| config.set("dead_letter", "flood_limit", "3"));
    let relay = rig.start_streaming();
    for number in 0..4 {
        insert_large(&rig, &format!("bad-{number}"), number);
    }
    // Wait for the hold first, because a record that is already in flight would be delivered.
    wait_until_unready(&relay, "holding", "[dlq_flood_limit] … dead_letter.flood_limit … 3");
    rig.insert("good", 4, 1);
    status_of(&mut rig, &relay).assert_said(
        10,
        &["[dlq_flood_limit] … dead_letter.flood_limit … 3", "walpost dlq list", "failed: … 3 events"],
    );
    assert!(value(&relay, "walpost_held_seconds", &[("class", "row")]) >= 0.0);
    assert_eq!((count(&rig, "true"), delivered(&rig, "good")), (3, vec![]));
    rig.call(&["dlq", "drop", "--key", "bad-0", "--yes"]).assert_success();
    wait_for_delivered(&rig, "good", &[4]);
    wait_for_open(&rig, 3);
    wait_until_ready(&relay);
    // Parked entries do not count toward the limit.
    rig.insert("bad-1", 5, 20);
    wait_for_open(&rig, 23);
    rig.insert("good", 25, 1);
    wait_for_delivered(&rig, "good", &[4, 25]);
    // Reach the limit again, then raise the topic's size limit. The held row is sent automatically, and the dead
    // letters after a replay.
    insert_large(&rig, "bad-4", 26);
    rig.insert("good", 27, 1);
    wait_until_unready(&relay, "holding", "[dlq_flood_limit] … dead_letter.flood_limit … 3");
    rig.limit_records(LARGE);
    wait_for_delivered(&rig, "good", &[4, 25, 27]);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_until_all_are_sent(&rig);
    wait_until_ready(&relay);
    rig.sql("DELETE FROM outbox WHERE aggregateid = 'bad-0'");
    let truth = rig.truth();
    rig.fatal_error(&truth).assert_clean(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: extends flood_limit_holds_delivery_until_an_entry_is_dropped"]
fn parked_bytes_limit_holds_delivery_until_there_is_room() {
    let mut rig = small_topics_rig("parked");
    rig.configure(|config| config.set("dead_letter", "parked_bytes", "1024").set("http", "stalled_after_ms", "2000"));
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    rig.insert("a", 1, 30);
    wait_until_unready(&relay, "holding", "[dlq_parked_limit] … dead_letter.parked_bytes … 1024");
    // Any earlier, this row could reach its partition before the broker has rejected the large one.
    rig.insert("b", 0, 1);
    status_of(&mut rig, &relay).assert_said(10, &["[dlq_parked_limit] … dead_letter.parked_bytes … 1024"]);
    relay.wait_for_log("[dlq_parked_limit] … dead_letter.parked_bytes … 1024", LIMIT).unwrap();
    let parked = count(&rig, "cause = 'parked'");
    assert!((2..30).contains(&parked), "{parked}");
    assert_eq!(delivered(&rig, "b"), Vec::<i64>::new());
    rig.limit_records(LARGE);
    // The broker applies the new limit after a short delay. The parked entries follow the first one automatically.
    eventually("all rows to be sent", || {
        rig.call(&["dlq", "replay", "--key", "a", "--cause", "row", "--yes"]).assert_success();
        delivered(&rig, "b") == [0] && count(&rig, "state NOT IN ('sent', 'dropped')") == 0
    });
    wait_for_delivered(&rig, "a", &(0..31).collect::<Vec<_>>());
    wait_until_ready(&relay);
    rig.assert_delivered(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn expired_entries_are_purged_while_none_is_open() {
    let rig = small_topics_rig("tidied");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0);
    // More entries than the purge at startup deletes.
    rig.insert("a", 1, 1_100);
    wait_for_open(&rig, 1_101);
    stop(relay);
    rig.sql("UPDATE walpost.dead_letter SET state = 'dropped', ended_at = now() - interval '1 year'");
    let relay = rig.start_streaming();
    eventually("all entries to be deleted", || count(&rig, "true") == 0);
    stop(relay);
}
