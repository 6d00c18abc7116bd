//! Stages the problems that users meet most, and keeps what walpost says about each.

mod incidents;
mod site;
mod snapshot;
mod views;

use std::fs;

use snapshot::Staged;
use walpost_testkit::destinations::Reply;
use walpost_testkit::servers::{Postgres, free_port, shared_kafka};

use super::health::shop_and_receiver;
use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, Rig};

const OUTBOX: [&str; 1] = ["public.outbox"];

fn ready(label: &str) -> Rig {
    let mut rig = Rig::ready(label, &OUTBOX);
    rig.configure(|config| config.set("http", "stalled_after_ms", "2000"));
    rig
}

fn insert(rig: &Rig, route: &str, payload: &str) {
    rig.sql(&format!("INSERT INTO outbox VALUES (gen_random_uuid(), '{route}', 'key', 'Changed', {payload}, 0)"));
}

const TOO_LARGE: &str = "to_jsonb(repeat('x', 2000000))";

#[track_caller]
fn assert_without_relay(name: &str, rig: &Rig, symptom: &str) {
    Staged { rig, relay: None, symptom, logged: &[] }.assert_matches(name);
}

#[track_caller]
fn assert_with_relay(name: &str, rig: &Rig, symptom: &str, logged: &[&str]) {
    let relay = rig.start();
    Staged { rig, relay: Some(&relay), symptom, logged }.assert_matches(name);
}

#[test]
fn init_has_not_run() {
    assert_without_relay("init_has_not_run", &Rig::with_tables("no_init", &OUTBOX), "[publication_missing]");
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn relay_is_stopped() {
    let rig = ready("stopped");
    rig.insert("key", 0, 1);
    assert_without_relay("relay_is_stopped", &rig, "[slot_inactive]");
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn database_is_down() {
    let mut rig = ready("database_down");
    rig.connect_to_port(free_port().unwrap());
    assert_with_relay("database_is_down", &rig, "[reconnecting]", &["reconnecting"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn database_rejects_the_login() {
    let mut rig = ready("login");
    let url = rig.database.url().replace("postgres@", "nobody@");
    rig.configure(|config| config.set("source", "url", &format!("{url:?}")));
    assert_with_relay("database_rejects_the_login", &rig, "[database_unavailable]", &["login_failed"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn wal_level_is_not_logical() {
    let postgres = Postgres::builder().setting("wal_level", "replica").start().unwrap();
    let rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "wal_level", &OUTBOX);
    assert_without_relay("wal_level_is_not_logical", &rig, "[wal_level_not_logical]");
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn outbox_was_dropped() {
    let rig = ready("dropped");
    rig.sql("DROP TABLE outbox");
    assert_with_relay("outbox_was_dropped", &rig, "[outbox_table_missing]", &["outbox_table_missing"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn column_was_renamed() {
    let rig = ready("column");
    rig.sql("ALTER TABLE outbox RENAME payload TO payloads");
    assert_with_relay("column_was_renamed", &rig, "[column_missing]", &["column_missing"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn outbox_left_the_publication() {
    let rig = ready("unpublished");
    rig.sql(&format!("ALTER PUBLICATION {} DROP TABLE outbox", rig.database.name()));
    assert_with_relay("outbox_left_the_publication", &rig, "[outbox_not_published]", &["outbox_not_published"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn slot_was_dropped() {
    let rig = ready("no_slot");
    rig.insert("key", 0, 1);
    rig.catch_up();
    rig.drop_slot();
    assert_with_relay("slot_was_dropped", &rig, "[slot_missing]", &["slot_missing"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn kafka_is_down() {
    let mut rig = ready("kafka_down");
    rig.configure(|config| config.kafka(&format!("127.0.0.1:{}", free_port().unwrap())));
    rig.insert("key", 0, 1);
    assert_with_relay("kafka_is_down", &rig, "[sink_unreachable]", &["kafka_unreachable"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn missing_topic_defers_its_events() {
    let rig = ready("deferred");
    insert(&rig, "refund", "'{}'");
    let logged = ["record_refused", "row_deferred"];
    assert_with_relay("missing_topic_defers_its_events", &rig, "[rows_deferred]", &logged);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn missing_topic_holds_the_stream() {
    let mut rig = ready("held");
    rig.hold_at_closed_topics();
    insert(&rig, "refund", "'{}'");
    assert_with_relay("missing_topic_holds_the_stream", &rig, "[rows_held]", &["record_retried"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn missing_topic_in_poll_mode() {
    let rig = Polling::ready("poll_topic");
    rig.sql("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('refund', 'k', 'E', '1')");
    assert_with_relay("missing_topic_in_poll_mode", &rig, "[poll_rows_retrying]", &["row_retrying"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn no_poller_runs() {
    let rig = Polling::ready("no_poller");
    rig.write(1, 3, 1);
    assert_without_relay("no_poller_runs", &rig, "[poll_no_instance]");
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn row_is_too_large() {
    let rig = ready("large");
    insert(&rig, "order", TOO_LARGE);
    assert_with_relay("row_is_too_large", &rig, "1 event has failed", &["row_dead_lettered"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn dlq_is_full() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.set("dead_letter", "on_bad_row", "'dead_letter'");
    shop.set("dead_letter", "flood_limit", "1");
    shop.set("http", "stalled_after_ms", "2000");
    shop.write(2, "'bad'");
    assert_with_relay("dlq_is_full", &shop.rig, "[sink_stalled]", &["row_dead_lettered"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn webhook_rejects_the_token() {
    let (shop, receiver) = shop_and_receiver("wal");
    receiver.fail_keys(&[("1", Reply::Status(401))]);
    shop.write(1, "1");
    assert_with_relay("webhook_rejects_the_token", &shop.rig, "[slot_inactive]", &["destination_denied"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn webhook_answers_404() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    receiver.fail_keys(&[("1", Reply::Status(404))]);
    shop.set("dead_letter", "on_closed_route", "'defer'");
    shop.write(1, "1");
    assert_with_relay("webhook_answers_404", &shop.rig, "[rows_deferred]", &["row_deferred"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn webhook_fails() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.set("http", "stalled_after_ms", "2000");
    shop.write(1, "'down'");
    assert_with_relay("webhook_fails", &shop.rig, "[sink_stalled]", &["record_retried"]);
}

#[test]
#[ignore = "slow: runs three commands until a relay has noticed the problem"]
fn archive_is_gone() {
    let (mut shop, _receiver) = shop_and_receiver("poll");
    let archive = shop.rig.walpost.folder().join("archive");
    fs::create_dir(&archive).unwrap();
    shop.set("retention", "older_than", "'published'");
    shop.set("retention", "interval_ms", "1000");
    shop.set("retention", "archive", &format!("{archive:?}"));
    let relay = shop.rig.start();
    relay.wait_for_log("[polling]", LIMIT).unwrap();
    fs::remove_dir_all(&archive).unwrap();
    shop.write(1, "1");
    let staged = Staged { rig: &shop.rig, relay: Some(&relay), symptom: "[prune_failed]", logged: &["prune_failed"] };
    staged.assert_matches("archive_is_gone");
}
