//! What is particular to NATS.

use std::fs;

use serde_json::json;
use walpost_testkit::destinations::{Nats, Nodes, Server as _};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Certificates, Scratch};

use super::contract;
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{MODES, Shop, TOPIC};

const SECTION: &str = "sink.nats";

fn shop_and_server(users: &str, settings: &str) -> (Shop, Nats) {
    let server = Nats::start(Nodes::One, users, settings).unwrap();
    (Shop::open("wal", &server, server.port()), server)
}

#[test]
#[ignore = "slow: publishes thousands of events of one key"]
fn busy_key_goes_in_batches_where_allowed_and_a_crash_stores_nothing_twice() {
    for is_atomic in [true, false] {
        let (mut shop, server) = shop_and_server("", "");
        server.create_stream(TOPIC, json!({"allow_atomic": is_atomic})).unwrap();
        let records = shop.publish_twice(&server, 600);
        assert_eq!(records.iter().any(|record| record.header("Nats-Batch-Id").is_some()), is_atomic);
    }
}

#[test]
fn bad_rows_and_a_denied_subject_become_dead_letters() {
    let user = "{user: limited, password: p, permissions: {publish: {allow: [outbox.event.order]}}}";
    let (mut shop, server) = shop_and_server(user, "max_payload: 100000");
    shop.set(SECTION, "url", &format!("'nats://limited:p@127.0.0.1:{}'", server.port()));
    shop.set("dead_letter", "on_closed_route", "'dead_letter'");
    shop.call("check").assert_said(0, &["may not check the streams"]);
    shop.rig.sql("SELECT walpost.enqueue(unnest('{Order,a..b}'::text[]), 'k', 'E', '1')");
    shop.write(30, "1");
    shop.write_with_headers("'1'", r#"'{"nats-rollup": "all"}'"#);
    shop.write_with_headers("'break'", r#"'{"h": "a\r\nNats-Rollup: all"}'"#);
    shop.write_with_headers("'name'", r#"'{"a: b": "c"}'"#);
    shop.write_with_headers("'long'", "jsonb_build_object('h', repeat('v', 70000))");
    shop.write_with_headers("'longer'", "jsonb_build_object('h', repeat('v', 100000))");
    shop.write(30, "n % 2");
    shop.catch_up().assert_success();
    shop.expect(&server, 45);
    for reason in ["may not publish", "two in a row", "nats-rollup", "line break", "has a name", "64k", "max_payload"] {
        assert!(shop.has_dead_letter(reason), "{reason}");
    }
}

#[test]
fn check_and_run_report_streams_that_lose_events_and_a_full_one_only_delays() {
    let (mut shop, server) = shop_and_server("", "");
    server
        .create_stream(TOPIC, json!({"max_msgs": 20, "max_bytes": 50_000, "discard": "new", "allow_atomic": true}))
        .unwrap();
    shop.write(30, "1");
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_failed] … maximum messages", LIMIT).unwrap();
    shop.expect(&server, 20);
    shop.call("check").assert_said(5, &["it is full"]);
    server.manage("PURGE", TOPIC, &json!({})).unwrap();
    shop.expect(&server, 30);
    shop.rig.sql("SELECT walpost.enqueue('order', 'big', 'E', to_jsonb(repeat('x', 60000)))");
    eventually("the dead letter", || shop.has_dead_letter("[destination_rejected]"));

    let one_each = json!({"max_msgs_per_subject": 1, "discard": "new", "discard_new_per_subject": true});
    server.create_stream("outbox.event.single", one_each).unwrap();
    shop.rig.sql("SELECT walpost.enqueue('single', 'k', 'E', '1')");
    eventually("the full subject", || shop.call("check").output.says("subject outbox.event.single: it is full"));
    server.create_topic("outbox.event.single").unwrap();

    shop.rig.sql("SELECT walpost.enqueue('lossy', 'k', 'E', '1')");
    assert!(shop.call("check").output.says("error: … outbox.event.lossy: no stream"));
    let mut lossy = json!({"storage": "memory", "retention": "interest", "max_msgs": 5, "max_msgs_per_subject": 1});
    lossy["max_age"] = json!(3_600_000_000_000_u64);
    server.create_stream("outbox.event.lossy", lossy).unwrap();
    shop.call("check")
        .assert_said(5, &["in memory", "one replica", "no consumer", "drops its oldest", "the newest", "a day"]);
    server.add_consumer("outbox.event.lossy", "reader", "").unwrap();
    relay.wait_for_log("only in memory", LIMIT).unwrap();
    shop.call("reconcile --since 1h").assert_said(6, &["removes consumed messages"]);
}

#[test]
fn interest_stream_is_closed_until_a_consumer_matches_the_subject() {
    for mode in MODES {
        let server = Nats::start(Nodes::One, "", "").unwrap();
        let mut shop = Shop::open(mode, &server, server.port());
        shop.set(SECTION, "subject", "'shop.{topic}'");
        let stream = json!({"name": "shop", "subjects": ["shop.>"], "retention": "interest"});
        server.manage("CREATE", "shop", &stream).unwrap();
        shop.write(3, "1");
        let error = "[destination_route_closed] … no consumer for shop.outbox.event.order";
        shop.call("check").assert_said(5, &[error]);
        server.add_consumer("shop", "refunds", "shop.outbox.event.refund").unwrap();
        let relay = shop.rig.start();
        relay.wait_for_log(error, LIMIT).unwrap();
        server.add_consumer("shop", "orders", "shop.*.event.order").unwrap();
        eventually("the events", || server.manage("INFO", "shop", &json!({})).unwrap()["state"]["messages"] == 3);
        shop.call("check").assert_success();
    }
}

#[test]
fn subject_for_each_entity_is_checked_only_where_a_stream_can_discard() {
    const ENTITIES: u64 = 8000;
    let (shop, server) = shop_and_server("", "");
    let write = |route: &str, count: u64| {
        shop.rig.sql(&format!(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
             SELECT '{route}.' || n, n, 'E', '1' FROM generate_series(1, {count}) AS n"
        ));
    };
    server.manage("CREATE", "kept", &json!({"name": "kept", "subjects": ["outbox.event.kept.*"]})).unwrap();
    let lossy = json!({"name": "lossy", "subjects": ["outbox.event.lossy.*"], "retention": "interest"});
    server.manage("CREATE", "lossy", &lossy).unwrap();
    write("kept", ENTITIES);
    write("lossy", 1);
    let relay = shop.rig.start();
    relay.wait_for_log("no consumer for outbox.event.lossy.1", LIMIT).unwrap();
    eventually("the events", || server.manage("INFO", "kept", &json!({})).unwrap()["state"]["messages"] == ENTITIES);
    let requests = server.api_requests().unwrap().unwrap();
    assert!(requests < ENTITIES, "{requests} requests; a check of each subject takes two");
}

#[test]
fn logs_in_with_an_nkey_over_mutual_tls_and_stops_at_a_wrong_login() {
    let dir = Scratch::new("tls").unwrap();
    let certificates = Certificates::make(dir.path()).unwrap();
    let dir = dir.path().display();
    let users = "{nkey: UAD3RMHITD4XWS5SI5SNCM54OOYB5EBFOOEJY6S7UP4LJJ4VVEP3JM2W}, \
                 {user: deaf, password: p, permissions: {subscribe: {deny: ['>']}}}";
    let files = format!("ca_file: '{dir}/ca.crt', cert_file: '{dir}/server.crt', key_file: '{dir}/server.key'");
    let (mut shop, server) = shop_and_server(users, &format!("allow_non_tls: true\ntls {{ {files}, verify: true }}"));
    shop.write(3, "n");
    for (start, cause) in [("nats://deaf:x@", "violation"), ("nats://deaf:p@", "_INBOX"), ("tls://", "certificate")] {
        shop.set(SECTION, "url", &format!("'{start}127.0.0.1:{}'", server.port()));
        shop.catch_up().assert_said(6, &["destination_denied", cause]);
    }
    fs::write(format!("{dir}/seed"), "SUAAV7DXTJ6J5JKPMLK3EGJHPPHXQQC4MYXZYP4JGR2UEWLHIJFARTERTU\r\n").unwrap();
    shop.set(SECTION, "credentials", &format!("'${{file:{dir}/seed}}'"));
    shop.use_certificates(SECTION, &certificates);
    shop.catch_up().assert_success();
    shop.expect(&server, 3);
}

#[test]
#[ignore = "slow: reconciles many times"]
fn reconciles() {
    for mode in MODES {
        let server = Nats::start(Nodes::One, "", "").unwrap();
        let trim = || drop(server.manage("PURGE", TOPIC, &json!({"keep": 1})).unwrap());
        contract::reconciles(mode, &server, || server.create_topic(TOPIC).unwrap(), trim);
    }
}

#[test]
fn subject_has_the_type_as_text_and_its_stream_is_checked_before_the_first_event() {
    let (mut shop, server) = shop_and_server("", "");
    shop.set(SECTION, "subject", "'shop.{partition}.{type}'");
    shop.set(SECTION, "partitions", "1");
    shop.call("check").assert_said(5, &["shop.0.>: no stream"]);
    let stream = json!({"name": "shop", "subjects": ["shop.>"], "storage": "memory"});
    server.manage("CREATE", "shop", &stream).unwrap();
    shop.call("check").assert_said(0, &["stream shop … in memory"]);

    for kind in ["order.paid", "a *>$", "a..b"] {
        shop.write_typed(kind, kind);
    }
    shop.catch_up().assert_success();
    let info = server.manage("INFO", "shop", &json!({"subjects_filter": ">"})).unwrap();
    assert_eq!(info["state"]["subjects"], json!({"shop.0.order.paid": 1, "shop.0.a%20%2A%3E%24": 1}));
    assert!(shop.has_dead_letter("two in a row"));
    assert!(shop.call("reconcile --since 1h").output.says("matching … 2"));
}
