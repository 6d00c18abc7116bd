//! Publishes to Google's emulator, and reads the events with Google's own subscriber.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use walpost_testkit::destinations::{Emulator, PROJECT, PubSub};
use walpost_testkit::relay::Says as _;

use crate::support::emulator::emulator;
use crate::support::manual::root;
use crate::support::rig::LIMIT;
use crate::support::shop::{MODES, Shop, TOPIC};

fn shop_at(emulator: &Emulator, mode: &str) -> Shop {
    let mut shop = Shop::open(mode, &PubSub::start().unwrap(), 1);
    for key in ["ca_file", "credentials_file"] {
        shop.rig.configure(|config| config.unset("sink.pubsub", key));
    }
    shop.rig.configure(|config| emulator.configure(config));
    shop.rig.sql("DELETE FROM walpost.destination");
    shop
}

fn subscribe(emulator: &Emulator, count: usize) -> Vec<Value> {
    let mut python = emulator.python().unwrap();
    python.arg(root().join("tests/fixtures/pubsub/subscribe.py"));
    let ended =
        python.arg(format!("projects/{PROJECT}/subscriptions/{TOPIC}")).arg(count.to_string()).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    String::from_utf8(ended.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}

#[test]
#[ignore = "slow: starts a JVM, and installs Google's client"]
fn googles_subscriber_receives_each_key_in_order() {
    for mode in MODES {
        let Some(emulator) = emulator() else { return };
        emulator.create_topic(TOPIC, &json!({})).unwrap();
        let shop = shop_at(&emulator, mode);
        shop.write(300, "'é ' || n % 3");
        shop.rig.sql("ALTER TABLE outbox ALTER payload DROP NOT NULL");
        shop.rig.sql("SELECT walpost.enqueue('order', 'é 0', 'Gone', NULL, tombstone => true, numbered => true)");
        let checked = shop.call("check").output;
        assert!(!checked.contains("[destination_un") && !checked.contains("[destination_discards]"), "{checked}");
        shop.call("run --drain").assert_success();
        let mut by_key = BTreeMap::<String, Vec<Value>>::new();
        for message in subscribe(&emulator, 301) {
            let earlier = by_key.entry(message["key"].as_str().unwrap().to_owned()).or_default();
            assert_eq!(message["attributes"]["sequence"], (earlier.len() + 1).to_string());
            earlier.push(message);
        }
        assert_eq!(by_key["é 1"][0]["data"], "1");
        assert_eq!(by_key["é 0"][100]["attributes"]["walpost-tombstone"], "true");
    }
}

#[test]
#[ignore = "slow: starts a JVM, and installs Google's client"]
fn only_the_event_that_breaks_a_schema_becomes_a_dead_letter() {
    let Some(emulator) = emulator() else { return };
    let definition = json!({"type": "record", "name": "Order", "fields": [{"name": "n", "type": "int"}]});
    let schema = json!({"type": "AVRO", "definition": definition.to_string()});
    emulator.call("POST", "schemas?schemaId=order", &schema).unwrap();
    let settings = json!({"schema": format!("projects/{PROJECT}/schemas/order"), "encoding": "JSON"});
    emulator.create_topic(TOPIC, &json!({"schemaSettings": settings})).unwrap();
    let shop = shop_at(&emulator, "wal");
    shop.rig.sql(
        "SELECT count(walpost.enqueue('order', 'k', 'E', jsonb_build_object(CASE n WHEN 30 THEN 'm' ELSE 'n' END, n)))
         FROM generate_series(1, 30) AS n",
    );
    shop.catch_up().assert_success();
    assert!(shop.has_dead_letter("[destination_rejected]"));
    assert_eq!(subscribe(&emulator, 29)[28]["data"], r#"{"n": 29}"#);
}

#[test]
#[ignore = "slow: starts a JVM"]
fn topic_that_was_created_again_has_lost_its_subscription() {
    let Some(emulator) = emulator() else { return };
    emulator.create_topic(TOPIC, &json!({})).unwrap();
    let shop = shop_at(&emulator, "wal");
    shop.write(1, "n");
    emulator.call("DELETE", &format!("topics/{TOPIC}"), &json!({})).unwrap();
    assert!(shop.call("check").output.says("error: [destination_route_closed] … NOT_FOUND"));
    emulator.call("PUT", &format!("topics/{TOPIC}"), &json!({})).unwrap();
    shop.rig.start().wait_for_log("[destination_route_closed] … no subscription", LIMIT).unwrap();
}
