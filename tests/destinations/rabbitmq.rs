//! What is particular to RabbitMQ.

use serde_json::json;
use walpost_testkit::destinations::{Nodes, RabbitMq, Server as _};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Certificates, Scratch};

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{Shop, TOPIC};

const SECTION: &str = "sink.rabbitmq";

fn shop_and_broker(settings: &str) -> (Shop, RabbitMq) {
    let broker = RabbitMq::start(Nodes::One, settings).unwrap();
    (Shop::open("wal", &broker, broker.port()), broker)
}

#[test]
#[ignore = "slow: starts a broker"]
fn rows_that_would_close_the_channel_or_the_connection_harm_no_others() {
    let (mut shop, broker) = shop_and_broker("");
    let only_orders = json!({"exchange": "events", "write": "order$", "read": ""});
    broker.manage("PUT topic-permissions/%2F/walpost", &only_orders).unwrap();
    shop.set("dead_letter", "on_closed_route", "'dead_letter'");
    shop.write(100, "n");
    shop.rig.sql("SELECT walpost.enqueue('denied', 'k', 'E', '1')");
    shop.write_with_headers("'copy'", r#"'{"BCC": "other"}'"#);
    broker.create_queue("outbox.event.*", &json!({"x-queue-type": "stream"})).unwrap();
    shop.write_with_headers("'encoded'", r#"'{"x-amqp-1.0-properties": "text"}'"#);
    shop.rig.sql("SELECT walpost.enqueue('order', '1', 'amqp-1.0', '1', numbered => true)");
    shop.write_with_headers("'name'", "jsonb_build_object(repeat('n', 256), 'v')");
    shop.write_with_headers("'frame'", "jsonb_build_object('h', repeat('v', 140000))");
    shop.rig.sql("SELECT walpost.enqueue('order', 'big', 'E', to_jsonb(repeat('x', 300000)), numbered => true)");
    shop.write(100, "n + 100");
    shop.catch_up().assert_success();
    let first = shop.expect(&broker, 202).remove(0);
    let properties = ["message_id", "type", "content_type", "delivery_mode"];
    let expected = [first.id().unwrap(), "Changed", "application/json", "2"];
    assert_eq!(properties.map(|name| first.header(&format!("amqp.{name}")).unwrap()), expected);
    for reason in ["[destination_route_closed] … ACCESS_REFUSED", "BCC", "x-amqp", "255 bytes", "frame_max"] {
        assert!(shop.has_dead_letter(reason), "{reason}");
    }

    shop.set(SECTION, "routing_key", "'{key}'");
    shop.set("log", "event_keys", "false");
    shop.write(1, "'alice'");
    let log = shop.catch_up().log;
    assert!(log.contains("ACCESS_REFUSED") && !log.contains("alice"), "{log}");
}

#[test]
#[ignore = "slow: starts a broker"]
fn full_queue_and_an_alarm_only_delay_events() {
    let (mut shop, broker) = shop_and_broker("");
    broker.delete_queue(TOPIC).unwrap();
    let small = json!({"x-queue-type": "quorum", "x-max-length": 10, "x-overflow": "reject-publish"});
    broker.create_queue(TOPIC, &small).unwrap();
    shop.set(SECTION, "timeout_ms", "3000");
    shop.write(500, "n % 5");
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_failed] … a queue is full", LIMIT).unwrap();
    eventually("a failing check", || shop.call("check").output.says("error: [destination_failed] … it is full"));
    shop.expect(&broker, 500);

    broker.control(&["set_disk_free_limit", "100000GB"]).unwrap();
    shop.write(50, "n % 5");
    eventually("the alarm to show", || shop.rig.status_of(&relay, &[]).output.says("low on disk"));
    shop.call("check").assert_said(5, &["an alarm blocks"]);
    broker.control(&["set_disk_free_limit", "1MB"]).unwrap();
    shop.expect(&broker, 550);
}

#[test]
#[ignore = "slow: starts a broker"]
fn check_and_run_report_queues_that_lose_events() {
    let (mut shop, broker) = shop_and_broker("");
    shop.write(1, "n");
    assert!(!shop.call("check").output.contains("destination_unsafe"));
    shop.rig.sql("SELECT walpost.enqueue('lossy', 'k', 'E', '1')");
    assert!(shop.call("check").output.says("error: … no queue takes … outbox.event.lossy"));

    broker.create_queue("rest", &json!({"x-max-length": 5})).unwrap();
    broker.manage("POST bindings/%2F/e/amq.fanout/q/rest", &json!({})).unwrap();
    let policy = json!({"pattern": "^events$", "definition": {"alternate-exchange": "amq.fanout"}});
    broker.manage("PUT policies/%2F/alternate", &policy).unwrap();
    broker.manage("PUT policies/%2F/ttl", &json!({"pattern": "order", "definition": {"message-ttl": 9000}})).unwrap();
    shop.call("check").assert_said(0, &["rest … classic", "rest … drops its oldest"]);
    eventually("the policy to show", || shop.call("check").output.says("order … message-ttl"));
    shop.rig.start().wait_for_log("drops its oldest", LIMIT).unwrap();

    broker.create_queue("kept", &json!({"x-queue-type": "quorum", "x-delivery-limit": -1})).unwrap();
    broker.manage("POST bindings/%2F/e/amq.match/q/kept", &json!({})).unwrap();
    let policy = json!({"pattern": "^overridden$", "definition": {"overflow": "drop-head"}});
    broker.manage("PUT policies/%2F/overflow", &policy).unwrap();
    broker
        .create_queue(
            "overridden",
            &json!({"x-queue-type": "quorum", "x-max-length": 3, "x-overflow": "reject-publish"}),
        )
        .unwrap();
    shop.set(SECTION, "routing_key", "'overridden'");
    eventually("the policy to show", || shop.call("check").output.says("overridden … drops its oldest"));

    for (name, arguments, is_lossy) in [
        (
            "a",
            json!({"x-queue-type": "quorum", "x-max-length": 3, "x-overflow": "reject-publish-dlx", "x-delivery-limit": -1}),
            true,
        ),
        ("b", json!({"x-queue-type": "quorum", "x-max-length": 3, "x-dead-letter-exchange": "missing"}), true),
        ("c", json!({"x-queue-type": "quorum", "x-max-length": 3, "x-dead-letter-exchange": "amq.match"}), false),
        ("e", json!({"x-queue-type": "quorum", "x-max-length": 3, "x-dead-letter-exchange": "amq.fanout"}), true),
        ("f", json!({"x-queue-type": "quorum"}), true),
        ("d", json!({"x-queue-type": "stream", "x-max-age": "5m"}), true),
    ] {
        broker.create_queue(name, &arguments).unwrap();
        shop.set(SECTION, "routing_key", &format!("'{name}'"));
        assert_eq!(shop.call("check").output.says("[destination_unsafe] … events"), is_lossy, "{arguments}");
    }

    shop.set(SECTION, "exchange", "'missing'");
    assert!(shop.call("check").output.says("error: … missing … does not exist"));
    shop.write(1, "n");
    shop.rig.start().wait_for_log("[destination_route_closed] … NOT_FOUND", LIMIT).unwrap();
}

#[test]
#[ignore = "slow: starts a broker"]
fn logs_in_with_a_certificate_and_stops_at_a_wrong_login() {
    let dir = Scratch::new("tls").unwrap();
    let certificates = Certificates::make(dir.path()).unwrap();
    let dir = dir.path().display();
    let (mut shop, broker) = shop_and_broker(&format!(
        "listeners.ssl.1 = 127.0.0.1:TLS_PORT\nssl_options.cacertfile = {dir}/ca.crt\n\
         ssl_options.certfile = {dir}/server.crt\nssl_options.keyfile = {dir}/server.key\n\
         ssl_options.verify = verify_peer\nssl_cert_login_from = common_name\n\
         auth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = EXTERNAL"
    ));
    shop.write(3, "n");
    for (url, cause) in [
        (format!("'amqp://walpost:wrong@127.0.0.1:{}'", broker.port()), "ACCESS_REFUSED"),
        (format!("'amqp://127.0.0.1:{}/missing'", broker.port()), "vhost missing not found"),
        (format!("'amqps://127.0.0.1:{}'", broker.tls_port()), "certificate verify failed"),
    ] {
        shop.set(SECTION, "url", &url);
        shop.catch_up().assert_said(6, &["destination_denied", cause]);
    }
    shop.use_certificates(SECTION, &certificates);
    shop.catch_up().assert_success();
    shop.expect(&broker, 3);
}

#[test]
#[ignore = "slow: starts a broker"]
fn routing_key_has_the_type_and_a_returned_delayed_message_is_not_repeated() {
    let (mut shop, broker) = shop_and_broker("");
    broker.manage(&format!("POST bindings/%2F/e/events/q/{TOPIC}"), &json!({"routing_key": "0.Order.*"})).unwrap();
    shop.set(SECTION, "routing_key", "'{partition}.{type}'");
    shop.set(SECTION, "partitions", "1");
    for kind in ["Order.Placed", "Order.Paid"].repeat(10) {
        shop.write_typed("k", kind);
    }
    shop.write_with_headers("'late'", r#"'{"x-delay": "1000"}'"#);
    shop.catch_up().assert_success();
    shop.expect(&broker, 20);
    assert!(shop.has_dead_letter("delayed-message exchange"));
}
