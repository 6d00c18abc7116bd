//! What is particular to Pub/Sub, against the strict stand-in.

mod emulator;
mod login;

use serde_json::json;
use walpost_testkit::destinations::{PubSub, Reply, Role, Server as _};
use walpost_testkit::relay::Says as _;

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{MODES, Shop, TOPIC};

/// Writes events without a key, whose payload is this SQL expression of `n`.
fn write_keyless(shop: &Shop, count: u32, payload: &str) {
    shop.rig.sql("ALTER TABLE outbox ALTER aggregate_id DROP NOT NULL");
    shop.rig.sql(&format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
         SELECT 'order', NULL, 'E', {payload} FROM generate_series(1, {count}) AS n"
    ));
}

/// Waits until this many distinct events have arrived, and returns the number of duplicates.
#[track_caller]
fn expect_ids(server: &PubSub, count: usize) -> usize {
    let mut ids = std::collections::BTreeSet::new();
    let mut total = 0;
    eventually(&format!("{count} events"), || {
        for record in server.take(TOPIC).unwrap() {
            ids.insert(record.id().unwrap().to_owned());
            total += 1;
        }
        ids.len() >= count
    });
    assert_eq!(ids.len(), count);
    total - count
}

#[track_caller]
fn assert_is_safe(shop: &Shop) {
    let output = shop.call("check").output;
    assert!(!output.contains("destination_unsafe") && !output.contains("destination_discards"), "{output}");
}

#[test]
fn events_of_one_key_or_of_none_share_requests() {
    for mode in MODES {
        let server = PubSub::start().unwrap();
        let mut shop = Shop::open(mode, &server, server.port());
        shop.write(1500, "1");
        shop.call("run --drain").assert_success();
        shop.expect(&server, 1500);
        write_keyless(&shop, 2500, "to_jsonb(n)");
        shop.write(30, "n");
        shop.call("run --drain").assert_success();
        assert_eq!(expect_ids(&server, 2530), 0);
        let requests = server.state().request_sizes.len();
        assert!(requests < 1000, "{requests} requests in {mode} mode");
    }
}

#[test]
fn bad_event_without_a_key_fails_alone_and_an_outage_fails_none() {
    for mode in MODES {
        let mut server = PubSub::start().unwrap();
        let shop = Shop::open(mode, &server, server.port());
        server.limit_size(true).unwrap();
        write_keyless(
            &shop,
            300,
            &format!("to_jsonb(repeat('x', CASE n WHEN 150 THEN {} ELSE 1 END))", server.oversized()),
        );
        let relay = shop.rig.start();
        assert_eq!(expect_ids(&server, 299), 0);
        eventually("the dead letter", || shop.has_dead_letter("[destination_rejected]"));

        server.fail_keys(&[("", Reply::Status(503))]);
        write_keyless(&shop, 300, "to_jsonb(n)");
        relay.wait_for_log("503 UNAVAILABLE", LIMIT).unwrap();
        server.kill().unwrap();
        relay.kill9().unwrap();
        server.fail_keys(&[]);
        let _relay = shop.rig.start();
        server.start_again().unwrap();
        let mut payloads = std::collections::BTreeSet::new();
        eventually("the events of the outage", || {
            payloads.extend(
                server.take(TOPIC).unwrap().iter().filter_map(|record| record.value_text().parse::<u32>().ok()),
            );
            payloads.len() == 300
        });
        assert!(!shop.has_dead_letter("[destination_failed]"));
    }
}

#[test]
fn what_pubsub_cannot_carry_is_hashed_or_becomes_a_dead_letter() {
    let server = PubSub::start().unwrap();
    let shop = Shop::open("wal", &server, server.port());
    shop.write_with_headers("repeat('k', 1025)", r#"'{"empty": ""}'"#);
    shop.write_with_headers("'reserved'", r#"'{"Google-trace": "1"}'"#);
    shop.write_with_headers("'long'", "jsonb_build_object('note', repeat('v', 1025))");
    shop.rig.sql("SELECT walpost.enqueue('order', 'large', 'E', to_jsonb(repeat('y', 1900000)))");
    shop.catch_up().assert_success();
    let mut records = server.take(TOPIC).unwrap();
    records.sort_by_key(|record| record.key.clone());
    assert_eq!([records.len(), records[0].value_text().len()], [2, 1_900_002]);
    assert!(records[1].key_text().starts_with("sha256:") && records[1].header("empty") == Some(""), "{:?}", records[1]);
    assert!(shop.has_dead_letter("which Pub/Sub reserves") && shop.has_dead_letter("1024 bytes"));
}

#[test]
fn topic_without_a_subscription_is_closed_until_it_has_one() {
    for (mode, policy) in [("wal", "'hold'"), ("wal", "'defer'"), ("poll", "")] {
        let server = PubSub::start().unwrap();
        let mut shop = Shop::open(mode, &server, server.port());
        if mode == "wal" {
            shop.set("dead_letter", "on_closed_route", policy);
        }
        shop.write(3, "1");
        assert_is_safe(&shop);
        server.state().subscriptions.clear();
        let error = "[destination_route_closed] … no subscription";
        shop.call("check").assert_said(5, &[error, "gcloud pubsub subscriptions create", "topics_without_subscribers"]);
        let relay = shop.rig.start();
        relay.wait_for_log(error, LIMIT).unwrap();
        shop.write(3, "1");
        assert!(server.state().request_sizes.is_empty());
        server.create_topic(TOPIC).unwrap();
        shop.expect(&server, 6);
        assert_is_safe(&shop);
    }
}

#[test]
fn topic_needs_no_subscription_if_it_has_a_retention_or_is_listed() {
    let server = PubSub::start().unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    server.state().subscriptions.clear();
    server.state().topics.insert(TOPIC.to_owned(), json!({"messageRetentionDuration": "604800s"}));
    shop.write(1, "n");
    shop.call("check").assert_said(0, &["note: [destination_unsafe] … after 168 hours", "subscriptions seek"]);
    shop.call("run --drain").assert_success();

    server.state().topics.insert(TOPIC.to_owned(), json!({}));
    shop.set("sink.pubsub", "topics_without_subscribers", &format!("['{TOPIC}']"));
    shop.write(1, "n");
    shop.call("run --drain").assert_success();
    assert_eq!(server.state().request_sizes, [1, 1]);
    shop.call("check").assert_success();
    assert_is_safe(&shop);
}

const DISCARDED: &str = "[destination_discards] … outbox.event.order";

/// Publishes an event while the subscription is being deleted, and then creates that again.
fn discard_one_event(shop: &Shop, server: &PubSub) {
    server.state().unsubscribes = true;
    shop.write(1, "1");
    assert!(shop.call("run --drain").log.says(DISCARDED));
    server.create_topic(TOPIC).unwrap();
}

#[test]
fn discarded_events_are_reported_until_they_are_replayed_or_given_up() {
    for mode in MODES {
        let server = PubSub::start().unwrap();
        let mut shop = Shop::open(mode, &server, server.port());
        discard_one_event(&shop, &server);
        assert!(shop.call("status").output.says(DISCARDED));
        shop.call("check").assert_said(0, &[DISCARDED, "walpost replay --topic", "--accept-discarded"]);
        for partial in ["--since 1s", "--since 1h --key other", "--since 1h --topic other"] {
            shop.call(&format!("replay {partial} --yes"));
            shop.call("check").assert_said(0, &[DISCARDED]);
        }
        shop.call(&format!("replay --topic {TOPIC} --since 1h --yes")).assert_success();
        shop.expect(&server, 1);
        assert_is_safe(&shop);

        discard_one_event(&shop, &server);
        assert!(!shop.call("init --accept-discarded other").status.success());
        shop.call("check").assert_said(0, &[DISCARDED]);
        shop.call(&format!("init --accept-discarded {TOPIC}")).assert_success();
        assert_is_safe(&shop);
    }
}

#[test]
#[ignore = "slow: waits for the next check of the subscriptions"]
fn running_relay_notices_a_deleted_subscription_without_another_event() {
    for mode in MODES {
        let server = PubSub::start().unwrap();
        let shop = Shop::open(mode, &server, server.port());
        server.state().unsubscribes = true;
        let relay = shop.rig.start();
        shop.write(1, "1");
        relay.wait_for_log(DISCARDED, LIMIT).unwrap();
        eventually("the report", || shop.call("history").output.says("discarded events, 1 event"));
        let status = shop.call("status");
        assert!(!status.status.success() && status.output.says(DISCARDED), "{}", status.output);
        shop.write(1, "1");
        relay.wait_for_log("[destination_route_closed] … no subscription", LIMIT).unwrap();
        assert_eq!(server.state().request_sizes, [1]);
    }
}

#[test]
fn check_names_each_subscription_that_loses_or_reorders_events() {
    let server = PubSub::start().unwrap();
    let shop = Shop::open("wal", &server, server.port());
    shop.write(1, "n");
    for (setting, value, finding) in [
        ("enableMessageOrdering", json!(false), "warning: [destination_unsafe] … subscriptions/ … no message ordering"),
        ("messageRetentionDuration", json!("600s"), "warning: [destination_unsafe] … within 600 seconds"),
        ("filter", json!("attributes:a"), "note: [destination_unsafe] … match none"),
        ("expirationPolicy", json!({"ttl": "2678400s"}), "note: [destination_unsafe] … expiration period"),
    ] {
        server.create_topic(TOPIC).unwrap();
        server.state().subscriptions.get_mut(TOPIC).unwrap()[setting] = value;
        shop.call("check").assert_said(0, &[finding]);
    }
    server.state().subscriptions.get_mut(TOPIC).unwrap()["detached"] = json!(true);
    shop.call("check").assert_said(5, &["[destination_route_closed] … no subscription"]);
    shop.rig.start().wait_for_log("[destination_route_closed] … no subscription", LIMIT).unwrap();
    server.create_topic(TOPIC).unwrap();
    let export = json!({"topic": TOPIC, "bigqueryConfig": {"table": "shop.archive.events"}, "expirationPolicy": {}});
    server.state().subscriptions.insert("archive".to_owned(), export);
    assert_is_safe(&shop);
}

#[test]
fn check_says_what_the_role_may_not_do_and_how_to_create_a_topic() {
    let server = PubSub::start().unwrap();
    let shop = Shop::open("wal", &server, server.port());
    shop.write(1, "n");
    server.state().role = Role::Publisher;
    shop.call("check").assert_said(0, &["note: [destination_untested] … may not read", "roles/pubsub.viewer"]);
    let drained = shop.call("run --drain");
    assert!(drained.status.success() && !drained.log.contains("destination_un"), "{}", drained.log);

    server.state().role = Role::None;
    assert!(shop.call("check").output.says("error: [destination_route_closed] … may not publish"));
    server.state().topics.clear();
    for role in [Role::Publisher, Role::PublisherAndViewer] {
        server.state().role = role;
        let checked = shop.call("check");
        let command = format!("gcloud pubsub topics create {TOPIC} --project shop");
        assert!(!checked.status.success() && checked.output.contains(&command), "{}", checked.output);
    }
}

#[test]
fn check_fails_if_pubsub_refuses_every_call_even_for_an_empty_outbox() {
    let server = PubSub::start().unwrap();
    let shop = Shop::open("wal", &server, server.port());
    shop.call("check").assert_success();
    for status in [400, 429, 503] {
        server.state().outage = Some(status);
        shop.call("check").assert_said(5, &[&format!("[destination_failed] … answered {status}")]);
    }
}

#[test]
fn topic_that_refuses_all_events_without_a_key_gets_each_only_a_few_times() {
    let server = PubSub::start().unwrap();
    let shop = Shop::open("wal", &server, server.port());
    server.limit_size(true).unwrap();
    write_keyless(&shop, 90, &format!("to_jsonb(repeat('x', {}))", server.oversized()));
    shop.catch_up().assert_success();
    assert_eq!(shop.rig.value("SELECT count(*) FROM walpost.dead_letter"), "90");
    let refused = server.state().refused_messages;
    assert!(refused < 90 * 10, "{refused}");
}

#[test]
fn events_wait_while_their_topic_refuses_every_message() {
    let deleted_schema = json!({ "schemaSettings": { "schema": "_deleted-schema_" } });
    let other_region = json!({ "messageStoragePolicy": { "allowedPersistenceRegions": ["europe-west3"] } });
    for (mode, (broken, cause)) in
        MODES.into_iter().zip([(other_region, "europe-west3"), (deleted_schema, "was deleted")])
    {
        let server = PubSub::start().unwrap();
        let mut shop = Shop::open(mode, &server, server.port());
        server.state().topics.insert(TOPIC.to_owned(), broken);
        shop.write(20, "n");
        assert!(shop.call("check").output.says(cause), "{mode}");
        let relay = shop.rig.start();
        relay.wait_for_log("[destination_route_closed]", LIMIT).unwrap();
        // A refusal counts against its event if the topic is repaired before the relay has looked it up.
        relay.stop(LIMIT).unwrap();
        server.state().topics.insert(TOPIC.to_owned(), json!({}));
        let _relay = shop.rig.start();
        shop.expect(&server, 20);
        shop.call("wait").assert_success();
    }
}
