//! A relay whose name, store or policy was changed knows nothing of the letters that it set aside before, and must not send what comes behind them.

use walpost_testkit::relay::Says;

use super::busy::narrow_of_topic;
use super::{LARGE, insert_large, narrow, stop, wait_for_delivered};
use crate::rig::{LIMIT, Rig, eventually};
use crate::wording;

/// The code of a checkpoint or of letters that do not fit.
const REFUSED: i32 = 11;

fn call_it(rig: &mut Rig, name: &str) {
    rig.configure(|config| config.set("", "name", &format!("{name:?}")));
}

/// Leaves two open letters of `former`, and calls the relay `later`.
fn rename_over_letters(rig: &mut Rig) {
    call_it(rig, "former");
    rig.call(&["init"]).assert_success();
    let relay = rig.start_streaming();
    insert_large(rig, "a", 0);
    rig.insert("a", 1, 1);
    rig.insert("b", 0, 1);
    wait_for_delivered(rig, "b", &[0]);
    eventually("the letters", || rig.call(&["dlq", "list"]).output.contains(&wording::dead_letters(2)));
    relay.stop(LIMIT).unwrap().assert_success();
    rig.insert("a", 2, 1);
    call_it(rig, "later");
    let words = ["[dlq_orphaned_name] … \"former\"", "[dlq_orphaned_name] … 2", "name = \"former\""];
    rig.call(&["run"]).assert_said(REFUSED, &words);
    rig.call(&["check"]).assert_said(5, &words);
    assert_eq!(super::delivered(rig, "a"), Vec::<i64>::new());
}

#[test]
fn a_relay_that_was_renamed_refuses_to_overtake_its_letters_in_the_table_until_it_takes_them_over() {
    let mut rig = narrow("renamed");
    rename_over_letters(&mut rig);
    // As its sentence says it.
    let told = rig.call(&["run"]);
    let statement = told.log[told.log.find("UPDATE walpost.dead_letter").unwrap()..].lines().next().unwrap();
    let statement = statement.split_inclusive('\'').take(4).collect::<String>();
    assert_eq!(statement, "UPDATE walpost.dead_letter SET relay = 'later' WHERE relay = 'former'");
    rig.sql(&statement);
    let relay = rig.start_streaming();
    eventually("the row behind them to wait too", || {
        rig.call(&["dlq", "list"]).output.contains(&wording::dead_letters(3))
    });
    rig.limit_records(LARGE);
    super::wait_until_all_are_sent(&rig);
    wait_for_delivered(&rig, "a", &[0, 1, 2]);
    stop(relay);
}

#[test]
fn a_relay_that_was_renamed_refuses_to_overtake_its_letters_in_a_topic_until_they_are_sent_under_its_former_name() {
    let mut rig = narrow_of_topic("renamedtopic", |_, _| {});
    rename_over_letters(&mut rig);
    call_it(&mut rig, "former");
    let relay = rig.start_streaming();
    rig.limit_records(LARGE);
    eventually("all letters to be sent", || {
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        rig.call(&["dlq", "list", "--state", "waiting,replay"]).output.says(wording::DLQ_NO_MATCH)
    });
    wait_for_delivered(&rig, "a", &[0, 1, 2]);
    stop(relay);
    call_it(&mut rig, "later");
    let relay = rig.start_streaming();
    rig.insert("a", 3, 1);
    eventually("the row behind all", || super::delivered(&rig, "a").last() == Some(&3));
    stop(relay);
}

#[test]
fn a_relay_that_would_no_longer_look_where_its_letters_lie_refuses_to_overtake_them() {
    let into_a_topic = |rig: &mut Rig| rig.configure(|config| config.set("dead_letter", "store", r#""kafka""#));
    for (mut rig, change, place) in [
        (narrow("stops_now"), Rig::stop_at_bad_rows as fn(&mut Rig), "walpost.dead_letter"),
        (narrow("moved_now"), into_a_topic, "walpost.dead_letter"),
        (narrow_of_topic("stops_topic", |_, _| {}), Rig::stop_at_bad_rows, "topic"),
    ] {
        let relay = rig.start_streaming();
        insert_large(&rig, "a", 0);
        crate::dead_letters::wait_for_open(&rig, 1);
        stop(relay);
        change(&mut rig);
        rig.call(&["run"]).assert_said(REFUSED, &[&format!("1 … {place}"), "[dlq_orphaned_store]"]);
    }
}
