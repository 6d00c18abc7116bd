//! WAL mode publishes no scheduled row before its time, and no message that may have been rolled back.

use walpost_testkit::destinations::{Server as _, Webhook};

use crate::support::dlq::{open, wait_for_open};
use crate::support::events::{call, events_rig, ids, records, stop};
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{Shop, TOPIC};

fn shop_and_receiver(mode: &str) -> (Shop, Webhook) {
    let receiver = Webhook::start().unwrap();
    (Shop::open(mode, &receiver, receiver.port()), receiver)
}

fn schedule(shop: &Shop, key: &str, delay: &str) {
    shop.rig.sql(&format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, next_attempt_at) \
         VALUES ('order', '{key}', 'E', '1', now() + interval '{delay}')"
    ));
}

fn keys(receiver: &Webhook) -> Vec<String> {
    receiver.take(TOPIC).unwrap().iter().map(|record| record.key_text()).collect()
}

#[test]
fn enqueue_rejects_a_future_time_only_in_wal_mode() {
    let enqueue =
        |delay: &str| format!("SELECT walpost.enqueue('order', 'k', 'E', '1', not_before => now() + '{delay}')");
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.rig.sql(&enqueue("50 seconds"));
    let failure = shop.rig.database.psql(&enqueue("2 minutes")).unwrap_err().to_string();
    assert!(failure.contains("WAL mode cannot delay"), "{failure}");
    shop.set("source", "mode", "'poll'");
    shop.call("init --with-enqueue").assert_success();
    shop.rig.sql(&enqueue("2 minutes"));
}

#[test]
fn scheduled_row_is_a_dead_letter_that_no_replay_sends_early() {
    let (shop, receiver) = shop_and_receiver("wal");
    schedule(&shop, "tomorrow", "1 day");
    schedule(&shop, "fast clock", "50 seconds");
    shop.rig.sql(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('a b', 'parked', 'E', '1')",
    );
    schedule(&shop, "parked", "1 day");
    let _relay = shop.rig.start();
    wait_for_open(&shop.rig, 3);
    shop.call("dlq drop --id 2 --yes").assert_success();
    shop.call("dlq replay --id 1 --yes").assert_success();
    eventually("both replays to fail", || {
        let failed = open(&shop.rig, &["--state", "failed", "--reason", "row_scheduled"]);
        failed.iter().filter(|entry| entry["attempts"] == 2).count() == 2
    });
    shop.call("wait").assert_said(5, &["2 dead letters"]);
    assert_eq!(keys(&receiver), ["fast clock"]);

    shop.rig.sql("UPDATE outbox SET next_attempt_at = now() WHERE aggregate_id = 'tomorrow'");
    shop.call("dlq replay --id 1 --changed --yes").assert_success();
    wait_for_open(&shop.rig, 1);
    assert_eq!(keys(&receiver), ["tomorrow"]);
}

#[test]
#[ignore = "slow: waits until a row is due"]
fn scheduled_row_can_be_replayed_once_it_is_due() {
    let (shop, receiver) = shop_and_receiver("wal");
    let _relay = shop.rig.start_streaming();
    schedule(&shop, "k", "68 seconds");
    wait_for_open(&shop.rig, 1);
    eventually("its time", || shop.rig.value("SELECT next_attempt_at < now() + '59 seconds' FROM outbox") == "t");
    shop.call("dlq replay --id 1 --yes").assert_success();
    wait_for_open(&shop.rig, 0);
    assert_eq!(keys(&receiver), ["k"]);
}

#[test]
fn switch_to_wal_mode_is_refused_while_rows_are_scheduled() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    let poller = shop.rig.start();
    poller.wait_for_log("[polling]", LIMIT).unwrap();
    stop(poller);
    // This row has waited for longer than WAL mode allows, but it is due now.
    schedule(&shop, "due", "-1 hour");
    shop.rig.sql("UPDATE outbox SET occurred_at = now() - interval '1 day'");
    schedule(&shop, "tomorrow", "1 day");
    shop.set("source", "mode", "'wal'");
    shop.rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id", where = "status <> 'sent'" }"#));
    shop.rig.init();
    shop.catch_up().assert_said(4, &["[mode_change_unconfirmed] … scheduled … (1)"]);
    shop.rig.sql("UPDATE outbox SET status = 'sent' WHERE aggregate_id = 'tomorrow'");
    shop.catch_up().assert_success();
    assert_eq!(keys(&receiver), ["due"]);
}

#[test]
fn message_that_is_not_transactional_is_sent_only_on_request_in_either_store() {
    let emit = |is_transactional: bool, id: u32, key: &str| {
        let event = format!(r#"{{"id": "{id}", "aggregateid": "{key}", "payload": 1}}"#);
        format!("SELECT pg_logical_emit_message({is_transactional}, 'outbox', '{event}');")
    };
    for is_in_kafka in [false, true] {
        let (mut rig, topic) = events_rig("standalone_message");
        rig.configure(|config| {
            config.outbox("", &[("route.topic.replacement", &topic)]).outbox_key("message_prefix", r#""outbox""#)
        });
        if is_in_kafka {
            rig.keep_all_in_kafka();
        }
        rig.init();
        rig.sql(&format!("BEGIN; {} ROLLBACK", emit(false, 1, "a")));
        // The commit record starts where the second of these messages ends.
        rig.sql(&format!("BEGIN; {} {} COMMIT", emit(true, 3, "b"), emit(false, 2, "a")));
        rig.sql(&emit(true, 4, "a"));
        rig.catch_up();
        let relay = rig.start_streaming();
        assert_eq!(open(&rig, &["--reason", "message_not_transactional"]).len(), 2);
        assert_eq!(ids(&records(&rig)), ["3"]);

        call(&rig, "dlq drop --key a --limit 1 --yes").assert_success();
        assert_eq!(open(&rig, &["--state", "failed"]).len(), 1);
        call(&rig, "dlq replay --key a --yes").assert_success();
        wait_for_open(&rig, 0);
        assert_eq!(ids(&records(&rig)), ["2", "3", "4"]);

        // No commit follows this message, but its dead letter must not wait for one.
        rig.sql(&format!("{} CHECKPOINT", emit(false, 5, "c")));
        wait_for_open(&rig, 1);
        stop(relay);
        rig.catch_up();
        assert_eq!(open(&rig, &[]).len(), 1);
    }
}
