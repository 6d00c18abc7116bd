//! What `walpost status` says about delivery if it cannot reach the relay.

use std::time::{Duration, Instant};

use serde_json::Value;
use walpost_testkit::checker::Repeats;
use walpost_testkit::destinations::{HttpServer, Reply};
use walpost_testkit::servers::{Postgres, shared_kafka};

use super::{shop_and_receiver, start};
use crate::support::rig::{Rig, eventually, sleep_for};
use crate::support::shop::Shop;
use crate::support::wording::STATUS_HEALTHY;

/// Longer than the age at which an event counts as old.
const OLD: Duration = Duration::from_secs(31);

#[track_caller]
fn delivery(shop: &Shop) -> (Option<i32>, Value) {
    let ended = shop.call("status --json");
    (ended.code(), serde_json::from_str::<Value>(&ended.output).unwrap()["delivery"]["state"].clone())
}

#[test]
fn fails_for_an_old_event_that_does_not_move() {
    let (shop, receiver) = shop_and_receiver("wal");
    assert_eq!(delivery(&shop), (Some(10), "stopped".into()));
    let relay = start(&shop);
    assert_eq!(delivery(&shop), (Some(0), "idle".into()));
    shop.write(300, "'down'");
    assert_eq!(delivery(&shop), (Some(0), "flowing".into()));
    sleep_for(OLD);
    // Other keys do not hide it.
    shop.write(5, "n");
    shop.call("status").assert_said(10, &["delivery: … stalled", "[delivery_stalled] the oldest pending event"]);
    // Without a fresh report, a copy of the slot shows the same.
    relay.sigstop().unwrap();
    sleep_for(Duration::from_secs(6));
    shop.call("status").assert_said(10, &["[delivery_stalled]"]);
    // An earlier release records no progress within a transaction.
    shop.rig.sql("DELETE FROM walpost.publisher");
    let ended = shop.call("status");
    ended.assert_said(0, &["delivery: unknown", "large transaction"]);
    assert!(!ended.output.contains("healthy"), "{}", ended.output);
    relay.sigcont().unwrap();
    receiver.fail_keys(&[]);
    shop.call("wait --timeout 100s").assert_success();
    shop.call("status").assert_said(0, &["delivery: … idle", STATUS_HEALTHY]);
}

#[test]
#[ignore = "slow: waits for events to become old"]
fn old_events_that_move_or_are_filtered_are_no_failure() {
    std::thread::scope(|scope| {
        for case in ["one transaction", "many transactions", "filtered", "backfill"] {
            scope.spawn(move || {
                let (mut shop, _receiver) = shop_and_receiver("wal");
                shop.set("limits", "events_per_second", "5");
                match case {
                    "many transactions" => (0..40).for_each(|_| shop.write(10, "n")),
                    _ => shop.write(400, "n"),
                }
                if case == "filtered" {
                    shop.rig.configure(|config| config.outbox_key("exclude_types", r#""Changed""#));
                } else if case == "backfill" {
                    shop.rig.configure(|config| config.outbox_key("backfill", "{ order_by = 'id' }"));
                    shop.rig.init();
                }
                let _relay = shop.rig.start();
                eventually("the relay to connect", || shop.rig.walsender().is_some());
                sleep_for(OLD);
                let state = if case == "filtered" { "idle" } else { "flowing" };
                assert_eq!(delivery(&shop), (Some(0), state.into()), "{case}");
            });
        }
    });
}

#[test]
#[ignore = "slow: starts its own server"]
fn needs_a_free_slot_only_for_a_frozen_relay() {
    let postgres = Postgres::builder().setting("max_replication_slots", "1").start().unwrap();
    let rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "no_slot", &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.sql("CREATE TABLE other AS SELECT 1");
    rig.call(&["wait"]).assert_success();
    rig.call(&["status"]).assert_said(0, &["delivery: … idle"]);
    relay.sigstop().unwrap();
    rig.sql("INSERT INTO other VALUES (2)");
    sleep_for(Duration::from_secs(6));
    rig.call(&["status"]).assert_said(0, &["delivery: … unknown … temporary copy of the slot"]);
    relay.sigcont().unwrap();
    super::stop(relay);
    rig.insert("key", 0, 1);
    rig.call(&["run", "--drain"]).assert_success();
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
#[ignore = "slow: watches for five seconds"]
fn a_replay_that_does_not_move_is_not_idle() {
    let (shop, receiver) = shop_and_receiver("wal");
    let _relay = start(&shop);
    shop.write(1, "'bad'");
    shop.call("wait").assert_said(5, &[]);
    receiver.fail_keys(&[("bad", Reply::Status(503))]);
    shop.call("dlq replay --all --yes").assert_success();
    shop.call("status").assert_said(0, &["delivery: … unknown … marked to be replayed"]);
}

#[test]
#[ignore = "slow: watches a backlog"]
fn a_polled_backlog_that_moves_is_not_stuck() {
    let (mut shop, _receiver) = shop_and_receiver("poll");
    let slow = HttpServer::start(|_| Reply::At(Instant::now() + Duration::from_millis(500))).unwrap();
    shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}'", slow.port()));
    shop.write(15_000, "n");
    let _relay = start(&shop);
    eventually("the full rate", || shop.rig.value("SELECT count(*) > 1000 FROM outbox WHERE status = 'sent'") == "t");
    for _ in 0..2 {
        shop.call("status").assert_success();
    }
}
