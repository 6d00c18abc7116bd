//! The events of a paused, closed, hanging or limited topic wait as one queue, and delay no other topic.

use walpost_testkit::destinations::{Reply, Server as _, Webhook};
use walpost_testkit::relay::Says as _;

use super::Team;
use super::webhook::{LATE, await_open, expect_late, open, write_late};
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{Shop, TOPIC};

const QUEUED: &str = "SELECT count(*) FROM walpost.dead_letter WHERE attempts = 0 AND ended_at IS NULL";
const COUNTED: &str = "SELECT coalesce(sum(rows), 0) FROM walpost.deferred_topic";

/// Writes events to the other topic. `key` is an SQL expression, in which `n` counts them.
fn write_bulk(shop: &Shop, count: u32, key: &str) {
    shop.rig.sql(&format!(
        "SELECT count(walpost.enqueue('late', 'bulk' || {key}, 'E', to_jsonb(n))) FROM generate_series(1, {count}) AS n"
    ));
}

#[track_caller]
fn await_queued(shop: &Shop, count: u32) {
    eventually(&format!("{count} queued events"), || shop.rig.value(QUEUED) == count.to_string());
    assert_eq!(shop.rig.value(COUNTED), count.to_string());
}

#[track_caller]
fn take_bulk(receiver: &Webhook, count: usize) {
    let mut arrived = 0;
    eventually("the bulk", || {
        arrived += receiver.take(LATE).unwrap().len();
        arrived >= count
    });
    assert_eq!(arrived, count);
}

#[test]
fn paused_topic_parks_no_key_and_catches_up_in_order() {
    let (mut shop, receiver) = open();
    receiver.create_topic(LATE).unwrap();
    let relay = shop.rig.start_streaming();
    shop.call(&format!("pause --topic {TOPIC}")).assert_said(0, &["all topics stop if … 4.00 GiB on disk"]);
    shop.write(1500, "n % 300");
    write_late(&shop, "k", &["1"]);
    expect_late(&receiver, &["1"]);
    await_queued(&shop, 1500);
    shop.call("status").assert_said(0, &["1500 events waiting (deferred)"]);
    shop.call("explain --key 7").assert_said(0, &["deferred … (paused)"]);

    shop.call(&format!("resume --topic {TOPIC}")).assert_success();
    for _ in 0..10 {
        shop.write(50, "n");
    }
    shop.expect(&receiver, 2000);
    await_open(&shop, 0);
    relay.stop(LIMIT).unwrap().assert_success();
    assert_eq!(shop.arrived.duplicates, 0);
    assert_eq!(shop.rig.value("SELECT count(*) FROM walpost.dead_letter"), "0");
    assert_eq!(shop.rig.value("SELECT count(*) FROM walpost.deferred_topic"), "0");
}

#[test]
#[ignore = "slow: defers 70,000 events"]
fn waiting_topic_has_no_limit_on_keys() {
    let (mut shop, receiver) = open();
    let _relay = shop.rig.start_streaming();
    write_bulk(&shop, 70_000, "n");
    shop.write(1, "1");
    shop.expect(&receiver, 1);
    await_queued(&shop, 70_000);
    shop.call("status").assert_said(10, &["[rows_deferred] … 70000 events"]);
}

#[test]
#[ignore = "slow: defers 24,000 events"]
fn long_queue_goes_out_in_order_whether_or_not_the_server_allows_a_second_connection() {
    const EVENTS: u32 = 12_000;
    for allows_connections in [true, false] {
        let mut team = Team::prepare();
        team.0.start_instances().unwrap();
        team.write("outbox", "late", 1..=EVENTS, 500);
        team.await_open(EVENTS);
        let limit = if allows_connections { -1 } else { 0 };
        team.0.value(&format!("ALTER ROLE walpost CONNECTION LIMIT {limit}; SELECT 1")).unwrap();
        team.0.create_topic("late").unwrap();
        team.expect("late", EVENTS as usize);
        team.await_open(0);
    }
}

#[test]
fn corrected_topic_name_takes_its_queue_along() {
    let (mut shop, receiver) = open();
    write_late(&shop, "k", &["1", "2"]);
    shop.catch_up().assert_success();
    await_queued(&shop, 2);
    receiver.create_topic("corrected").unwrap();
    shop.rig.configure(|config| config.outbox_key("topic", "'outbox.event.{route}'"));
    shop.rig.configure(|config| config.outbox_key("topics", "{ late = 'corrected' }"));
    write_late(&shop, "k", &["3"]);
    shop.call("run --drain").assert_success();
    let payloads = Vec::from_iter(receiver.take("corrected").unwrap().iter().map(|record| record.value_text()));
    assert_eq!(payloads, ["1", "2", "3"]);
    await_queued(&shop, 0);
}

#[test]
fn rejected_and_dropped_rows_leave_their_queue() {
    let (shop, receiver) = open();
    receiver.fail_keys(&[("bad", Reply::Status(404))]);
    write_late(&shop, "bad", &["1", "2"]);
    write_late(&shop, "unwanted", &["3"]);
    write_late(&shop, "good", &["4", "5"]);
    let _relay = shop.rig.start_streaming();
    await_queued(&shop, 5);
    shop.call("dlq drop --key unwanted --yes").assert_success();
    await_queued(&shop, 4);

    receiver.fail_keys(&[("bad", Reply::Status(413))]);
    receiver.create_topic(LATE).unwrap();
    expect_late(&receiver, &["4", "5"]);
    await_queued(&shop, 0);
    let causes = "SELECT string_agg(cause, ' ' ORDER BY id) FROM walpost.dead_letter WHERE key = 'bad'";
    assert_eq!(shop.rig.value(causes), "row parked");
    receiver.fail_keys(&[]);
    shop.call("dlq replay --key bad --yes").assert_success();
    expect_late(&receiver, &["1", "2"]);
}

#[test]
fn keys_that_a_topic_refuses_do_not_close_it_for_the_others() {
    let (mut shop, receiver) = open();
    let refused = Vec::from_iter((1..=20).map(|key| key.to_string()));
    receiver.fail_keys(&Vec::from_iter(refused.iter().map(|key| (key.as_str(), Reply::Status(404)))));
    let _relay = shop.rig.start_streaming();
    shop.write(20, "n");
    await_open(&shop, 20);
    shop.write(100, "100 + n");
    shop.expect(&receiver, 100);
    await_queued(&shop, 0);
    receiver.fail_keys(&[]);
    shop.expect(&receiver, 120);
}

#[test]
fn urgent_event_passes_a_limited_bulk() {
    let (mut shop, receiver) = open();
    receiver.create_topic(LATE).unwrap();
    shop.set("limits", "topics", &format!("{{ '{LATE}' = 2 }}"));
    let relay = shop.rig.start_streaming();
    write_bulk(&shop, 1000, "n");
    shop.write(1, "1");
    shop.expect(&receiver, 1);
    eventually("the queue", || shop.rig.value(QUEUED).parse::<u32>().unwrap() > 500);
    shop.call("status").assert_said(0, &["healthy"]);
    shop.call("check").assert_said(0, &["[topic_rate_limited]"]);
    let ended = relay.stop(LIMIT).unwrap();
    let is_about_topic = |line: &str| line.contains(" WARN ") && line.contains(LATE);
    assert!(!ended.log.lines().any(is_about_topic), "{}", ended.log);

    shop.set("limits", "topics", &format!("{{ '{LATE}' = 1000 }}"));
    shop.call("run --drain").assert_success();
    take_bulk(&receiver, 1000);
}

#[test]
fn limit_of_a_topic_is_refused_where_it_would_hold_the_others() {
    let (mut shop, _receiver) = open();
    let valid = shop.rig.config.clone().set("limits", "topics", "{ 'outbox.event.*' = 5 }");
    for (config, words) in [
        (valid.clone().set("source", "mode", "'poll'"), "[config_conflict] … WAL mode"),
        (valid.clone().set("dead_letter", "on_closed_route", "'hold'"), "[config_conflict] … \"defer\""),
        (valid.clone().outbox_key("order_across_topics", "true"), "[config_conflict] … order_across_topics"),
        (valid.clone().set("limits", "topics", "{ bulk = 5 }"), "no such topic"),
        (valid.clone().set("limits", "topics", "{ '*' = 0 }"), "at least 1"),
        (valid.clone().set("limits", "topics", "{ 'a*b' = 1 }"), "no topic can have this name"),
    ] {
        shop.rig.configure(|_| config);
        shop.call("config check").assert_said(3, &[words]);
    }
}

#[test]
fn hanging_topic_that_fills_the_relay_delays_no_other() {
    for mode in ["wal", "poll"] {
        let receiver = Webhook::start().unwrap();
        let mut shop = Shop::open(mode, &receiver, receiver.port());
        receiver.create_topic(LATE).unwrap();
        let hanging = Vec::from_iter((0..200).map(|key| format!("bulk{key}")));
        receiver.fail_keys(&Vec::from_iter(hanging.iter().map(|key| (key.as_str(), Reply::Never))));
        shop.set("limits", "in_flight_records", "320");
        // No request ends within the test.
        shop.set("sink.webhook", "timeout_ms", "300000");
        let relay = shop.rig.start();
        shop.write(1, "1");
        shop.expect(&receiver, 1);
        write_bulk(&shop, 2000, "n % 200");
        shop.write(20, "n");
        shop.expect(&receiver, 21);
        relay.kill9().unwrap();
    }
}

#[test]
fn waiting_events_warn_at_half_of_their_limit() {
    let (mut shop, _receiver) = open();
    shop.set("dead_letter", "parked_bytes", "'100KiB'");
    write_bulk(&shop, 10, "n");
    shop.catch_up().assert_success();
    assert!(!shop.call("status").output.says("dlq_parked_limit"));
    shop.rig.sql("SELECT walpost.enqueue('late', 'k', 'E', to_jsonb(repeat('x', 60000)))");
    shop.catch_up().assert_success();
    shop.call("status").assert_said(10, &["[dlq_parked_limit] … all topics stop at 100.00 KiB"]);
}

#[test]
fn relay_defers_by_key_until_init_has_added_the_table() {
    let (shop, receiver) = open();
    shop.rig.sql("DROP TABLE walpost.deferred_topic; DROP INDEX walpost.dead_letter_by_topic");
    write_late(&shop, "k", &["1", "2"]);
    shop.catch_up().assert_success();
    await_open(&shop, 2);
    assert_eq!(shop.rig.value(QUEUED), "0");

    shop.rig.init();
    shop.call(&format!("pause --topic {LATE}")).assert_success();
    write_late(&shop, "other", &["4"]);
    write_late(&shop, "k", &["3"]);
    shop.catch_up().assert_success();
    await_queued(&shop, 2);
    receiver.create_topic(LATE).unwrap();
    shop.call(&format!("resume --topic {LATE}")).assert_success();
    shop.call("run --drain").assert_success();
    let mut payloads = Vec::from_iter(receiver.take(LATE).unwrap().iter().map(|record| record.value_text()));
    payloads.retain(|payload| payload != "4");
    assert_eq!(payloads, ["1", "2", "3"]);
}
