//! A row whose route makes no legal topic parks its key in all routes.

use serde_json::Value;
use walpost_testkit::destinations::{Reply, Server as _, Webhook};
use walpost_testkit::servers::shared_kafka;

use crate::support::dlq::wait_for_open;
use crate::support::events::{call, stop};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shop::{MODES, Shop, TOPIC};

const INVOICES: &str = "outbox.event.invoice";

fn shop_and_receiver(mode: &str) -> (Shop, Webhook) {
    let receiver = Webhook::start().unwrap();
    receiver.create_topic(INVOICES).unwrap();
    let shop = Shop::open(mode, &receiver, receiver.port());
    shop.rig.sql("ALTER TABLE outbox ALTER aggregate_type DROP NOT NULL");
    (shop, receiver)
}

/// Inserts rows of an SQL expression for the route, a key and a payload.
fn insert(shop: &Shop, rows: &[(&str, &str, u32)]) {
    let values: Vec<String> = rows.iter().map(|(route, key, n)| format!("({route}, '{key}', 'E', '{n}')")).collect();
    shop.rig.sql(&format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES {}",
        values.join(", ")
    ));
}

/// Asserts the payloads that a topic has got since the last call.
#[track_caller]
fn expect(receiver: &Webhook, topic: &str, expected: &[&str]) {
    let mut payloads = Vec::new();
    eventually("the events", || {
        payloads.extend(receiver.take(topic).unwrap().iter().map(|record| record.value_text()));
        payloads.len() >= expected.len()
    });
    assert_eq!(payloads, expected);
}

#[test]
fn corrected_row_arrives_before_the_later_events_of_its_key() {
    for mode in MODES {
        let (shop, receiver) = shop_and_receiver(mode);
        insert(&shop, &[("'new order'", "42", 1), ("'order'", "42", 2), ("'order'", "43", 3)]);
        let relay = shop.rig.start();
        expect(&receiver, TOPIC, &["3"]);
        wait_for_open(&shop.rig, 2);
        insert(&shop, &[("'invoice'", "42", 4)]);
        wait_for_open(&shop.rig, 3);
        stop(relay);

        // The next instance knows the failed row only from the database.
        insert(&shop, &[("'receipt'", "42", 5), ("'order'", "42", 6), ("'order'", "43", 7)]);
        receiver.create_topic("outbox.event.receipt").unwrap();
        let _relay = shop.rig.start();
        expect(&receiver, TOPIC, &["7"]);
        wait_for_open(&shop.rig, 5);
        shop.call("wait").assert_said(5, &["[dead_letters_open]"]);
        expect(&receiver, INVOICES, &[]);

        shop.rig.sql("UPDATE outbox SET aggregate_type = 'order' WHERE aggregate_type = 'new order'");
        shop.call("dlq replay --id 1 --changed --yes").assert_success();
        expect(&receiver, TOPIC, &["1", "2", "6"]);
        expect(&receiver, INVOICES, &["4"]);
        wait_for_open(&shop.rig, 0);
    }
}

#[test]
fn every_route_without_a_topic_parks_its_key_until_it_is_dropped() {
    for mode in MODES {
        let (shop, receiver) = shop_and_receiver(mode);
        let _relay = shop.rig.start();
        for (route, key) in [("NULL", "null"), ("'é'", "accent"), ("repeat('x', 237)", "long")] {
            insert(&shop, &[(route, key, 1), ("'order'", key, 2)]);
        }
        wait_for_open(&shop.rig, 6);
        insert(&shop, &[("'order'", "other", 3)]);
        expect(&receiver, TOPIC, &["3"]);
        shop.call("dlq drop --state failed --yes").assert_success();
        expect(&receiver, TOPIC, &["2", "2", "2"]);
    }
}

#[test]
fn other_failures_park_only_their_route() {
    for mode in MODES {
        let (shop, receiver) = shop_and_receiver(mode);
        let _relay = shop.rig.start();
        shop.rig.sql(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, headers) \
             VALUES ('order', '42', 'E', '1', '1')",
        );
        insert(&shop, &[("'order'", "42", 2), ("'invoice'", "42", 3)]);
        expect(&receiver, INVOICES, &["3"]);
        wait_for_open(&shop.rig, 2);
    }
}

#[test]
fn missing_route_in_a_json_field_parks_its_polled_key() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    shop.rig.sql("DROP INDEX outbox_walpost_blocking");
    shop.rig.configure(|config| config.outbox_key("json_fields", r#"{ aggregate_type = "payload:$.route" }"#));
    shop.rig.init();
    shop.rig.sql(
        r#"INSERT INTO outbox (aggregate_id, event_type, payload)
           VALUES ('42', 'E', '{}'), ('42', 'E', '{"route": "order"}')"#,
    );
    let _relay = shop.rig.start();
    wait_for_open(&shop.rig, 2);
    let version = shop.rig.value("SELECT xmin FROM outbox WHERE id = 2");
    shop.call("status").assert_said(10, &["parked"]);
    shop.call("wait").assert_said(5, &["[dead_letters_open]"]);
    assert_eq!(shop.rig.value("SELECT xmin FROM outbox WHERE id = 2"), version, "the row was released");
    shop.call("dlq drop --id 1 --yes").assert_success();
    expect(&receiver, TOPIC, &[r#"{"route": "order"}"#]);
}

#[test]
fn events_behind_an_unroutable_row_never_overtake_an_older_dead_letter() {
    let (shop, receiver) = shop_and_receiver("wal");
    receiver.fail_keys(&[("42", Reply::Status(422))]);
    let _relay = shop.rig.start();
    insert(&shop, &[("'order'", "42", 1)]);
    wait_for_open(&shop.rig, 1);
    insert(&shop, &[("'new order'", "42", 2), ("'order'", "42", 3)]);
    wait_for_open(&shop.rig, 3);
    receiver.fail_keys(&[]);
    shop.rig.sql("UPDATE outbox SET aggregate_type = 'order'");

    shop.call("dlq replay --id 2 --changed --yes").assert_success();
    eventually("the refusal", || shop.has_dead_letter("[dlq_would_overtake]"));
    expect(&receiver, TOPIC, &[]);
    shop.call("dlq replay --key 42 --changed --yes").assert_success();
    expect(&receiver, TOPIC, &["1", "2", "3"]);
}

#[test]
fn erasure_of_a_route_finds_its_rows_behind_an_unroutable_one() {
    let (shop, receiver) = shop_and_receiver("wal");
    let _relay = shop.rig.start();
    insert(&shop, &[("'new order'", "42", 1), ("'invoice'", "42", 2), ("'order'", "42", 3)]);
    wait_for_open(&shop.rig, 3);
    shop.call("dlq erase --key 42 --route invoice --wait 0s --yes")
        .assert_said(12, &["[dlq_erase_incomplete] … 1 open … another route"]);
    shop.call("dlq drop --id 1 --yes").assert_success();
    shop.call("dlq erase --key 42 --route invoice --yes").assert_said(0, &["erased 1 dead letter"]);
    expect(&receiver, TOPIC, &["3"]);
    expect(&receiver, INVOICES, &[]);
}

#[test]
fn dlq_topic_keeps_the_key_parked_across_a_restart() {
    let mut rig = Rig::empty("unroutable_topic");
    rig.sql("CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text)");
    shared_kafka().create_topic(&rig.topic("order"), 1).unwrap();
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| config.outbox("public.outbox", &[("route.topic.replacement", &route)]));
    rig.keep_all_in_kafka();
    rig.init();
    rig.sql("INSERT INTO outbox VALUES (1, 'new order', '42', ''), (2, 'order', '42', '')");
    rig.catch_up();
    rig.sql("INSERT INTO outbox VALUES (3, 'order', '42', ''), (4, 'order', '43', '')");
    let _relay = rig.start_streaming();
    wait_for_open(&rig, 3);
    rig.sql("UPDATE outbox SET aggregatetype = 'order'");
    call(&rig, "dlq replay --key 42 --changed --yes").assert_success();
    let mut consumer = rig.consumer();
    let ids: Vec<_> = consumer.read_count(4, LIMIT).unwrap().iter().filter_map(|record| record.id()).collect();
    assert_eq!(ids, ["4", "1", "2", "3"]);
}

#[test]
fn parked_event_is_shown_with_its_own_route() {
    let (shop, _receiver) = shop_and_receiver("wal");
    insert(&shop, &[("'new customer'", "42", 1), ("'order'", "42", 2)]);
    call(&shop.rig, "run --drain");
    let listed = call(&shop.rig, "dlq list --json").output;
    let routes = Vec::from_iter(listed.lines().map(|line| line.parse::<Value>().unwrap()["route"].clone()));
    assert_eq!(routes, ["new customer", "order"]);
    call(&shop.rig, "dlq show 2").assert_said(0, &["behind an earlier entry", "route: … order"]);
    call(&shop.rig, "dlq show 2 --json").assert_said(0, &[r#""route":"order""#]);
}
