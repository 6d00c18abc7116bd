//! After a change of name, DLQ store or policy, the relay cannot see its earlier dead letters. It must not publish the
//! rows that would overtake them.

use walpost_testkit::relay::Says;

use super::busy::kafka_dlq_rig;
use super::{LARGE, insert_large, small_topics_rig, stop, wait_for_delivered};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::wording;

/// The exit code for an unusable checkpoint or DLQ.
const REFUSED: i32 = 11;

fn set_name(rig: &mut Rig, name: &str) {
    rig.configure(|config| config.set("", "name", &format!("{name:?}")));
}

/// Leaves two open dead letters under the name `former`, renames the relay to `later`, and asserts that it refuses to
/// start.
fn rename_with_open_entries(rig: &mut Rig) {
    set_name(rig, "former");
    rig.call(&["init"]).assert_success();
    let relay = rig.start_streaming();
    insert_large(rig, "a", 0);
    rig.insert("a", 1, 1);
    rig.insert("b", 0, 1);
    wait_for_delivered(rig, "b", &[0]);
    eventually("the dead letters", || rig.call(&["dlq", "list"]).output.contains(&wording::dead_letters(2)));
    relay.stop(LIMIT).unwrap().assert_success();
    rig.insert("a", 2, 1);
    set_name(rig, "later");
    let words = ["[dlq_orphaned_name] … \"former\"", "[dlq_orphaned_name] … 2", "name = \"former\""];
    rig.call(&["run"]).assert_said(REFUSED, &words);
    rig.call(&["check"]).assert_said(5, &words);
    assert_eq!(super::delivered(rig, "a"), Vec::<i64>::new());
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn renamed_relay_refuses_to_start_until_it_takes_over_the_table_entries() {
    let mut rig = small_topics_rig("renamed");
    rename_with_open_entries(&mut rig);
    // Run the statement that the error suggests.
    let refused = rig.call(&["run"]);
    let statement = refused.log[refused.log.find("UPDATE walpost.dead_letter").unwrap()..].lines().next().unwrap();
    let statement = statement.split_inclusive('\'').take(4).collect::<String>();
    assert_eq!(statement, "UPDATE walpost.dead_letter SET relay = 'later' WHERE relay = 'former'");
    rig.sql(&statement);
    let relay = rig.start_streaming();
    eventually("the next row to be parked", || rig.call(&["dlq", "list"]).output.contains(&wording::dead_letters(3)));
    rig.limit_records(LARGE);
    super::wait_until_all_are_sent(&rig);
    wait_for_delivered(&rig, "a", &[0, 1, 2]);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn renamed_relay_refuses_to_start_until_the_topic_entries_are_sent() {
    let mut rig = kafka_dlq_rig("renamedtopic", |_, _| {});
    rename_with_open_entries(&mut rig);
    set_name(&mut rig, "former");
    let relay = rig.start_streaming();
    rig.limit_records(LARGE);
    eventually("all dead letters to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        rig.call(&["dlq", "list", "--state", "waiting,replay"]).output.says(wording::DLQ_NO_MATCH)
    });
    wait_for_delivered(&rig, "a", &[0, 1, 2]);
    stop(relay);
    set_name(&mut rig, "later");
    let relay = rig.start_streaming();
    rig.insert("a", 3, 1);
    eventually("the last row", || super::delivered(&rig, "a").last() == Some(&3));
    stop(relay);
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn relay_refuses_to_start_with_open_entries_in_a_store_it_no_longer_uses() {
    let into_a_topic = |rig: &mut Rig| rig.configure(|config| config.set("dead_letter", "store", r#""kafka""#));
    for (mut rig, change, place) in [
        (small_topics_rig("stops_now"), Rig::stop_at_bad_rows as fn(&mut Rig), "walpost.dead_letter"),
        (small_topics_rig("moved_now"), into_a_topic, "walpost.dead_letter"),
        (kafka_dlq_rig("stops_topic", |_, _| {}), Rig::stop_at_bad_rows, "topic"),
    ] {
        let relay = rig.start_streaming();
        insert_large(&rig, "a", 0);
        crate::support::dlq::wait_for_open(&rig, 1);
        stop(relay);
        change(&mut rig);
        rig.call(&["run"]).assert_said(REFUSED, &[&format!("1 … {place}"), "[dlq_orphaned_store]"]);
    }
}
