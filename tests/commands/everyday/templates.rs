//! A topic and a key that join columns keep the order of the key column.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::toml_string;

use super::{MODES, call, prepare, values};
use crate::support::rig::{LIMIT, eventually};

/// Starts a relay whose topics end in a version, and of which only the first exists.
fn start(mode: Mode) -> Ordinary {
    let mut shop = with_versions(mode);
    shop.start_instances().unwrap();
    shop
}

fn with_versions(mode: Mode) -> Ordinary {
    let mut shop = prepare(mode);
    shop.sql(Role::Owner, "ALTER TABLE outbox ADD version text").unwrap();
    let topic = toml_string(&shop.topic("{route}.v{version}"));
    shop.configure(|config| config.outbox_key("topic", &topic).outbox_key("key", "'{route}:{key}'")).unwrap();
    shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
    shop.create_topic("order.v1").unwrap();
    shop
}

fn insert(shop: &Ordinary, version: &str, key: &str, payload: u32) {
    let columns = shop.columns;
    let insert =
        format!("INSERT INTO outbox ({columns}, version) VALUES ('order', '{key}', 'T', '{payload}', {version})");
    shop.sql(Role::Application, &insert).unwrap();
}

/// Writes an event that cannot go out yet, a later one of its key, and one of another key, for which it waits.
#[track_caller]
fn assert_key_waits(shop: &Ordinary, version: &str, first: u32) {
    let before = values(shop, "order.v1");
    insert(shop, version, "a", first);
    if version != "NULL" {
        // Until the first has failed, a record of another topic may go out beside it.
        eventually("the first to wait", || call(shop, "dlq list --json").output.contains("order"));
    }
    insert(shop, "1", "a", first + 1);
    insert(shop, "1", "b", first + 2);
    eventually("the other key", || values(shop, "order.v1").len() > before.len());
    eventually("both to wait", || call(shop, "dlq list --json").output.lines().count() == 2);
    let mut new = values(shop, "order.v1");
    new.retain(|value| !before.contains(value));
    assert_eq!(new, [(first + 2).to_string()]);
}

#[test]
fn missing_topic_delays_no_other_version_of_its_key_in_wal_mode() {
    let shop = start(Mode::Wal);
    insert(&shop, "2", "a", 1);
    eventually("the first to wait", || call(&shop, "dlq list --json").output.contains("order"));
    insert(&shop, "1", "a", 2);
    eventually("the other version", || values(&shop, "order.v1") == ["2"]);
    shop.create_topic("order.v2").unwrap();
    call(&shop, "wait").assert_success();
    assert_eq!(values(&shop, "order.v2"), ["1"]);
}

#[test]
fn key_waits_behind_a_missing_topic_a_pause_and_a_dead_letter() {
    for mode in MODES {
        let mut shop = with_versions(mode);
        // Without this table, WAL mode defers by key too.
        shop.sql(Role::Administrator, "DROP TABLE IF EXISTS walpost.deferred_topic").unwrap();
        shop.start_instances().unwrap();
        let second = shop.topic("order.v2");
        assert_key_waits(&shop, "2", 10);
        shop.create_topic("order.v2").unwrap();
        call(&shop, "wait").assert_success();

        call(&shop, &format!("pause --topic {second}")).assert_success();
        assert_key_waits(&shop, "2", 20);
        call(&shop, &format!("resume --topic {second}")).assert_success();
        call(&shop, "wait").assert_success();

        assert_key_waits(&shop, "NULL", 30);
        call(&shop, "dlq list").assert_said(0, &["route_null"]);
        shop.sql(Role::Owner, "UPDATE outbox SET version = 1 WHERE version IS NULL").unwrap();
        call(&shop, "dlq replay --all --changed --yes").assert_success();
        call(&shop, "wait").assert_success();

        let mut consumer = shop.consumer("order.v1").unwrap();
        let records = consumer.read_to_end(LIMIT).unwrap();
        let of_key = records.iter().filter(|record| record.key_text() == "order:a");
        assert_eq!(Vec::from_iter(of_key.map(|record| record.value_text())), ["11", "21", "30", "31"], "{mode:?}");
        assert_eq!(values(&shop, "order.v2"), ["10", "20"]);
        call(&shop, "reconcile --since 1h").assert_success();
    }
}
