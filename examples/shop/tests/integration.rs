//! Kills the order service, the relay and the inventory service, each at the worst moment.
//!
//! Database locks hold each process at that moment, so the test does not depend on timing.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests and their shared helpers fail by panicking")]

mod shop;

use walpost_testkit::consumer::Consumer;
use walpost_testkit::servers::shared_kafka;

use crate::shop::{LIMIT, Lock, Shop, eventually};

#[tokio::test]
async fn every_order_is_reserved_once_despite_kills_and_duplicates() {
    let shop = Shop::new();
    let inventory = shop.start_inventory("auto.commit.interval.ms=10");
    eventually("the inventory tables", || shop.inventory.psql("TABLE reservations").is_ok());

    // Hold the inventory service between the inbox and the reservation. It commits stored offsets meanwhile. The relay
    // never duplicates the first 50 events, so an early commit of this one's ID or offset would lose its order.
    let reservations = Lock::take(&shop.inventory, "LOCK TABLE reservations IN SHARE MODE").await;
    shop.place_orders(50);
    shop.publish_all();
    reservations.wait_for_waiter();

    // Kill the order service between an order and its event.
    let outbox = Lock::take(&shop.orders, "LOCK TABLE outbox IN SHARE MODE").await;
    let orders = shop.start_orders(100);
    outbox.wait_for_waiter();
    orders.kill9();
    outbox.release().await;
    assert_eq!(shop.orders.value("SELECT count(*) FROM orders").unwrap(), "50");
    shop.place_orders(100);

    // Kill the relay after it has published rows, and before it has marked them as sent.
    let rows = Lock::take(&shop.orders, "SELECT FROM outbox WHERE status = 'pending' FOR UPDATE").await;
    let relay = shop.walpost.start().unwrap();
    let mut topic = Consumer::of_topics(shared_kafka().bootstrap(), &[&shop.topic]).unwrap();
    topic.read_count(51, LIMIT).unwrap();
    relay.kill9().unwrap();
    rows.release().await;
    shop.publish_all();
    let records = topic.read_to_end(LIMIT).unwrap().len();
    assert!(records > 100, "the relay published no duplicates");

    // Kill the inventory service inside its transaction, and then again before it has committed any offset.
    inventory.kill9();
    reservations.release().await;
    let inventory = shop.start_inventory("enable.auto.commit=false");
    assert_eq!(inventory.deliveries(records), (100, records - 100));
    inventory.kill9();
    let inventory = shop.start_inventory("enable.auto.commit=true");
    assert_eq!(inventory.deliveries(records), (0, records));

    let orders = shop.orders.psql("SELECT id, sku, quantity FROM orders ORDER BY id").unwrap();
    let reserved = shop.inventory.psql("SELECT order_id, sku, quantity FROM reservations ORDER BY order_id").unwrap();
    assert_eq!(orders.len(), 100);
    assert_eq!(reserved, orders);
    let checked = "SELECT count(*) FROM walpost_inbox.aggregate WHERE last_sequence = 1";
    assert_eq!(shop.inventory.value(checked).unwrap(), "100");
}
