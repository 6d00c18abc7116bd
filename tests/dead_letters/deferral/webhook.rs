//! Addresses that answer 404, and what an operator can do beside deferred rows.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use walpost_testkit::destinations::{HttpServer, Reply, Server as _, Webhook};

use super::COUNT_OPEN;
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::Shop;

pub(super) const LATE: &str = "outbox.event.late";

pub(super) fn open() -> (Shop, Webhook) {
    let receiver = Webhook::start().unwrap();
    let shop = Shop::open("wal", &receiver, receiver.port());
    (shop, receiver)
}

/// Without this table, the relay defers by key.
pub(super) const DEFER_BY_KEY: &str = "DROP TABLE walpost.deferred_topic";

pub(super) fn write_late(shop: &Shop, key: &str, payloads: &[&str]) {
    for payload in payloads {
        shop.rig.sql(&format!("SELECT walpost.enqueue('late', '{key}', 'E', '{payload}')"));
    }
}

#[track_caller]
pub(super) fn await_open(shop: &Shop, count: u32) {
    eventually(&format!("{count} open dead letters"), || shop.rig.value(COUNT_OPEN) == count.to_string());
}

#[track_caller]
pub(super) fn expect_late(receiver: &Webhook, expected: &[&str]) {
    let mut payloads = Vec::new();
    eventually("the deferred events", || {
        payloads.extend(receiver.take(LATE).unwrap().iter().map(|record| record.value_text()));
        payloads.len() >= expected.len()
    });
    assert_eq!(payloads, expected);
}

#[test]
fn deferred_row_parks_its_key_although_failed_rows_do_not() {
    let (mut shop, receiver) = open();
    shop.set("dead_letter", "on_bad_row", "'dead_letter'");
    receiver.limit_size(true).unwrap();
    let oversized = format!("\"{}\"", "x".repeat(receiver.oversized()));
    let relay = shop.rig.start();
    write_late(&shop, "k", &["1", &oversized, "2"]);
    await_open(&shop, 3);
    relay.stop(LIMIT).unwrap().assert_success();

    receiver.create_topic(LATE).unwrap();
    write_late(&shop, "k", &["3"]);
    let _relay = shop.rig.start();
    expect_late(&receiver, &["1", "2", "3"]);
    write_late(&shop, "k", &[&oversized, "4"]);
    expect_late(&receiver, &["4"]);
    await_open(&shop, 2);
    shop.call("wait").assert_said(5, &["2 dead letters"]);
}

#[test]
fn only_deferred_rows_leave_by_themselves_and_they_do_under_any_setting() {
    let (mut shop, receiver) = open();
    for (setting, count) in [("dead_letter", 1), ("defer", 2)] {
        shop.set("dead_letter", "on_closed_route", &format!("'{setting}'"));
        write_late(&shop, setting, &[&count.to_string()]);
        shop.rig.catch_up();
        await_open(&shop, count);
    }
    let relay = shop.rig.start();
    shop.call("dlq replay --all --yes").assert_success();
    eventually("the replays", || shop.rig.value(&format!("{COUNT_OPEN} AND state = 'waiting'")) == "2");
    relay.stop(LIMIT).unwrap().assert_success();

    shop.set("dead_letter", "on_closed_route", "'hold'");
    receiver.create_topic(LATE).unwrap();
    shop.call("run --drain").assert_said(0, &["[dead_letters_open]"]);
    expect_late(&receiver, &["2"]);
}

#[test]
fn deferred_rows_can_be_dropped_and_erased_while_their_route_is_closed() {
    let (shop, receiver) = open();
    let _relay = shop.rig.start();
    write_late(&shop, "k", &["1", "2", "3", "4"]);
    await_open(&shop, 4);
    write_late(&shop, "person", &["5", "6"]);
    await_open(&shop, 6);
    shop.call("dlq drop --id 3 --yes").assert_success();
    await_open(&shop, 5);
    shop.call("dlq erase --key person --yes").assert_success();
    shop.call("dlq drop --id 1 --yes").assert_success();
    await_open(&shop, 2);
    receiver.create_topic(LATE).unwrap();
    shop.call("wait").assert_success();
    expect_late(&receiver, &["2", "4"]);
}

/// These are the steps under "Cancelled requests" in `docs/dlq-details.md`.
#[test]
fn cancelled_drop_saves_the_deferred_rows_of_its_key_and_leaves_other_drops() {
    let (shop, receiver) = open();
    write_late(&shop, "k", &["1", "2", "3"]);
    write_late(&shop, "other", &["4", "5"]);
    shop.rig.catch_up();
    await_open(&shop, 5);
    shop.call("dlq drop --all --yes").assert_said(0, &["[dlq_drops_deferred]"]);
    shop.call("dlq replay --key k --state drop --cause parked --yes").assert_success();
    shop.call("dlq unmark --key k --state drop --yes").assert_success();

    receiver.create_topic(LATE).unwrap();
    let _relay = shop.rig.start();
    await_open(&shop, 0);
    expect_late(&receiver, &["1", "2", "3"]);
}

#[test]
fn new_type_in_an_address_is_a_route_of_its_own() {
    let (mut shop, receiver) = open();
    shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}/outbox.event.{{type}}'", receiver.port()));
    let _relay = shop.rig.start();
    shop.rig
        .sql("SELECT walpost.enqueue('order', 'k', 'late', '1'); SELECT walpost.enqueue('order', 'k', 'order', '2')");
    await_open(&shop, 2);
    shop.rig.sql("SELECT walpost.enqueue('order', 'other', 'order', '3', numbered => true)");
    shop.expect(&receiver, 1);
    shop.call("status").assert_said(10, &["[rows_deferred] … \"late\" … 2 events"]);
    let shown = shop.call("dlq show 1").output;
    assert!(shown.contains("[destination_route_closed]") && !shown.contains("walpost-type"), "{shown}");
    receiver.create_topic(LATE).unwrap();
    await_open(&shop, 0);
}

#[test]
fn parked_row_that_keeps_failing_delays_no_other_route() {
    static IS_OPEN: [AtomicBool; 2] = [const { AtomicBool::new(false) }; 2];
    let server = HttpServer::start(|request| match &request.body()[..] {
        b"1" if IS_OPEN[0].load(Ordering::Relaxed) => Reply::Status(200),
        b"2" => Reply::Status(502),
        b"3" if IS_OPEN[1].load(Ordering::Relaxed) => Reply::Status(200),
        _ => Reply::Status(404),
    })
    .unwrap();
    let (mut shop, _) = open();
    shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}/{{topic}}'", server.port()));
    let relay = shop.rig.start();
    write_late(&shop, "k", &["1", "2"]);
    shop.rig.sql("SELECT walpost.enqueue('later', 'other', 'E', '3')");
    await_open(&shop, 3);
    IS_OPEN[0].store(true, Ordering::Relaxed);
    relay.wait_for_log("answered 502", LIMIT).unwrap();
    IS_OPEN[1].store(true, Ordering::Relaxed);
    await_open(&shop, 1);
}

#[test]
fn poller_delays_only_the_type_or_key_that_nobody_takes() {
    let receiver = Webhook::start().unwrap();
    let mut shop = Shop::open("poll", &receiver, receiver.port());
    shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}/outbox.event.{{type}}'", receiver.port()));
    receiver.fail_keys(&[("gone", Reply::Status(404))]);
    let _relay = shop.rig.start();
    shop.write_typed("gone", "order");
    for number in 1..=30 {
        shop.write_typed(&format!("viewed {number}"), "late");
        shop.write_typed(&format!("placed {number}"), "order");
        shop.expect(&receiver, number);
    }
    assert_eq!(shop.rig.value("SELECT count(last_error) FROM outbox WHERE aggregate_id LIKE 'placed%'"), "0");
}

#[test]
#[ignore = "slow: releases thousands of rows"]
fn busy_key_does_not_starve_the_others() {
    let is_open = Arc::new(AtomicBool::new(false));
    let keys = Arc::new(Mutex::new(Vec::new()));
    let answers = Arc::clone(&is_open);
    let accepted = Arc::clone(&keys);
    let server = HttpServer::start(move |request| {
        if !answers.load(Ordering::Relaxed) {
            return Reply::Status(404);
        }
        accepted.lock().unwrap().push(request.headers()["walpost-key"].to_str().unwrap().to_owned());
        Reply::Status(200)
    })
    .unwrap();
    let (mut shop, _receiver) = open();
    shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}/'", server.port()));
    // This setting makes the relay defer by key. A topic's queue goes out in WAL order.
    shop.rig.configure(|config| config.outbox_key("order_across_topics", "true"));
    let _relay = shop.rig.start();
    shop.write(1200, "'busy'");
    shop.write(1500, "n");
    await_open(&shop, 2700);
    is_open.store(true, Ordering::Relaxed);
    await_open(&shop, 0);
    let keys = keys.lock().unwrap();
    let last_other = keys.iter().rposition(|key| key != "busy").unwrap();
    let busy_before = keys[..last_other].iter().filter(|key| *key == "busy").count();
    assert!(busy_before < 450, "{busy_before} events of the busy key went first");
}
