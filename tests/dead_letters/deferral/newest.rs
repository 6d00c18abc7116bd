//! Each key ends on its newest event, and a deferred row leaves little behind.

use walpost_testkit::destinations::{Reply, Server as _, Webhook};

use super::webhook::{DEFER_BY_KEY, LATE, await_open, expect_late, open, write_late};
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{Shop, TOPIC};

const CLOSED: [(&str, Reply); 1] = [("1", Reply::Status(404))];

fn await_free_slot(shop: &Shop) {
    eventually("a free slot", || shop.rig.slot("active") == "f");
}

fn run_until_open(shop: &Shop, count: u32) {
    let relay = shop.rig.start();
    await_open(shop, count);
    relay.kill9().unwrap();
    await_free_slot(shop);
}

fn fill(shop: &Shop) {
    shop.rig.drop_slot();
    shop.call("repair --fill --rows-are-kept --yes").assert_success();
}

/// Keeps the relay's position, and returns the function that goes back to it, as a crash before a checkpoint does.
fn save_position(shop: &Shop) -> impl Fn(&Shop) + use<> {
    let slot = shop.rig.slot("slot_name");
    shop.rig.sql(&format!("SELECT pg_copy_logical_replication_slot('{slot}', '{slot}_copy')"));
    shop.rig.sql("CREATE TABLE saved AS TABLE walpost.checkpoint");
    move |shop| {
        let is_active = format!("SELECT active FROM pg_replication_slots WHERE slot_name = '{slot}'");
        eventually("a free slot", || shop.rig.value(&is_active) == "f");
        shop.rig.sql(&format!("SELECT pg_drop_replication_slot('{slot}')"));
        shop.rig.sql(&format!("SELECT pg_copy_logical_replication_slot('{slot}_copy', '{slot}')"));
        shop.rig.sql(&format!("SELECT pg_drop_replication_slot('{slot}_copy')"));
        shop.rig.sql("DELETE FROM walpost.checkpoint; INSERT INTO walpost.checkpoint TABLE saved");
    }
}

/// Publishes the first event of a key, and defers the second.
fn defer_second_event(shop: &Shop, receiver: &Webhook) {
    shop.write(1, "1");
    shop.catch_up().assert_success();
    receiver.fail_keys(&CLOSED);
    shop.write(1, "1");
    shop.catch_up().assert_success();
    await_open(shop, 1);
}

#[track_caller]
fn assert_ends_on(shop: &mut Shop, receiver: &Webhook, newest: u64) {
    receiver.fail_keys(&[]);
    shop.call("run --drain").assert_success();
    shop.arrived.add(&receiver.take(TOPIC).unwrap()).unwrap();
    assert_eq!(shop.arrived.last["1"], newest);
    assert!(shop.arrived.stale.is_empty(), "{:?}", shop.arrived);
}

#[test]
fn fill_beside_a_deferred_row() {
    for is_open_at_the_fill in [false, true] {
        let (mut shop, receiver) = open();
        defer_second_event(&shop, &receiver);
        await_free_slot(&shop);
        if is_open_at_the_fill {
            receiver.fail_keys(&[]);
        }
        fill(&shop);
        assert_ends_on(&mut shop, &receiver, 2);
    }
}

#[test]
fn restart_before_a_deferred_row() {
    for is_sent_before_the_restart in [false, true] {
        let (mut shop, receiver) = open();
        let go_back = save_position(&shop);
        defer_second_event(&shop, &receiver);
        if is_sent_before_the_restart {
            assert_ends_on(&mut shop, &receiver, 2);
            receiver.fail_keys(&CLOSED);
        }
        go_back(&shop);
        shop.catch_up().assert_success();
        assert_ends_on(&mut shop, &receiver, 2);
    }
}

#[test]
fn restart_with_another_key_column_skips_no_row() {
    let (mut shop, receiver) = open();
    shop.rig.sql(DEFER_BY_KEY);
    let go_back = save_position(&shop);
    receiver.fail_keys(&[("other", Reply::Status(404)), ("1", Reply::Status(404))]);
    shop.write_typed("other", "1");
    shop.write_typed("1", "2");
    shop.catch_up().assert_success();
    // The first row was never settled.
    shop.rig.sql("DELETE FROM walpost.dead_letter WHERE key = 'other'");
    go_back(&shop);
    shop.rig.configure(|config| config.outbox_key("key_column", "'event_type'"));
    receiver.fail_keys(&[]);
    shop.call("run --drain").assert_success();
    let keys = Vec::from_iter(receiver.take(TOPIC).unwrap().iter().map(|record| record.key_text()));
    assert!(keys.contains(&"1".to_owned()), "{keys:?}");
}

#[test]
#[ignore = "slow: two fills"]
fn two_fills_around_a_release_lose_nothing_and_skip_a_dropped_row() {
    let (mut shop, receiver) = open();
    shop.catch_up().assert_success();
    await_free_slot(&shop);
    receiver.fail_keys(&CLOSED);
    write_late(&shop, "k", &["1"]);
    shop.write(2, "1");
    fill(&shop);
    await_open(&shop, 3);
    shop.call("dlq drop --key k --yes").assert_success();
    assert_ends_on(&mut shop, &receiver, 2);

    await_free_slot(&shop);
    receiver.fail_keys(&CLOSED);
    shop.write(1, "1");
    fill(&shop);
    await_open(&shop, 3);
    receiver.create_topic(LATE).unwrap();
    assert_ends_on(&mut shop, &receiver, 3);
    assert_eq!(receiver.take(LATE).unwrap().len(), 0);
}

#[test]
fn only_deferred_rows_and_their_followers_lose_their_content_when_sent() {
    let (shop, receiver) = open();
    shop.rig.sql(DEFER_BY_KEY);
    receiver.fail_keys(&[("bad", Reply::Status(422))]);
    shop.write(2, "'bad'");
    write_late(&shop, "k", &["1", "2"]);
    run_until_open(&shop, 4);
    receiver.fail_keys(&[]);
    receiver.create_topic(LATE).unwrap();
    shop.call("dlq replay --key bad --cause row --yes").assert_success();
    shop.call("run --drain").assert_success();
    expect_late(&receiver, &["1", "2"]);
    let content =
        "SELECT string_agg(concat_ws(' ', key, state, insert_message = '' AND payload IS NULL), ', ' ORDER BY key)
                   FROM walpost.dead_letter";
    assert_eq!(shop.rig.value(content), "bad sent f, bad sent f, k sent t, k sent t");
    let id = shop.rig.value("SELECT min(id) FROM walpost.dead_letter WHERE key = 'k'");
    shop.call(&format!("dlq show {id}")).assert_said(0, &["payload: … not kept", "removed when it was sent"]);
    shop.call(&format!("dlq show {id} --payload")).assert_said(2, &["[dlq_entry_cleared]"]);
    shop.call("dlq erase --key k --yes").assert_said(0, &["erased 2"]);
}

#[test]
fn filter_ends_the_wait_for_a_route_that_nobody_needs() {
    let (mut shop, _receiver) = open();
    write_late(&shop, "k", &["1", "2"]);
    run_until_open(&shop, 2);
    shop.rig.configure(|config| config.outbox_key("exclude_routes", "['late']"));
    shop.rig.confirm(&shop.rig.call(&["run"]).log).assert_success();
    let relay = shop.rig.start();
    await_open(&shop, 0);
    relay.wait_for_log("[dlq_rows_filtered]", LIMIT).unwrap();
}

#[test]
fn large_row_is_named_before_it_is_stored() {
    let (shop, _receiver) = open();
    shop.rig.sql(
        "SET walpost.max_event_bytes = 20000000; SELECT walpost.enqueue('late', 'k', 'E', to_jsonb(repeat('x', \
         17000000)))",
    );
    let id = shop.rig.value("SELECT message_id FROM outbox");
    shop.catch_up().assert_said(0, &[&format!("[dlq_row_large] … {id} … public.outbox")]);
}
