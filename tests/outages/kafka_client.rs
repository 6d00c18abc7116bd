//! The relay as a Kafka client: it leaves topics alone, reports an outage, and follows changed TLS files.

mod old_records;
mod pool;

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::proxy::{Direction, Proxy};
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{Certificates, Kafka, Scratch, shared_kafka, shared_postgres};

use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, breakable_kafka, eventually, sleep_for};
use crate::support::telemetry::{assert_reported, value, wait_for_value, wait_until_ready, wait_until_unready};

#[test]
#[ignore = "slow: starts a broker that creates topics automatically"]
fn an_idle_relay_recreates_no_deleted_topic() {
    let kafka = Kafka::builder().property("auto.create.topics.enable", "true").start().unwrap();
    let endpoint = kafka.endpoint();
    endpoint.create_topic("foreign", 1).unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), endpoint, "idle_probe", &["public.outbox"]);
    rig.configure(|config| config.set("sink.kafka", "allow.auto.create.topics", r#""true""#));
    let relay = rig.start_streaming();
    let topics = || endpoint.topics().unwrap();
    // The relay probes every two seconds.
    let two_probes = Duration::from_secs(5);

    sleep_for(two_probes);
    endpoint.delete_topic("foreign").unwrap();
    sleep_for(two_probes);
    assert!(!topics().contains(&"foreign".to_owned()));

    // After a restart, the probe can only choose one of the relay's own topics.
    relay.stop(LIMIT).unwrap().assert_success();
    rig.insert("key", 0, 1);
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Forbidden);
    sleep_for(two_probes);
    for own in topics() {
        endpoint.delete_topic(&own).unwrap();
    }
    sleep_for(two_probes);
    assert_eq!(topics(), [""; 0]);
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts a broker that creates topics automatically"]
fn first_event_of_a_topic_that_the_broker_creates_is_not_deferred() {
    let kafka = Kafka::builder().property("auto.create.topics.enable", "true").start().unwrap();
    let endpoint = kafka.endpoint();
    let mut rig = Rig::ready_on(shared_postgres(), endpoint, "auto_created", &["public.outbox"]);
    rig.configure(|config| config.set("sink.kafka", "allow.auto.create.topics", r#""true""#));
    let relay = rig.start_streaming();
    let topic = rig.topic("0.new");
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         VALUES (gen_random_uuid(), 'new', 'key', 'Changed', '1', 0)",
    );
    eventually("the topic", || endpoint.topics().unwrap().contains(&topic));
    rig.call(&["wait"]).assert_success();
    assert_eq!(rig.value("SELECT is_called FROM walpost.dead_letter_id_seq"), "f");
    assert!(!relay.log().contains("topic_missing"), "{}", relay.log());
}

#[test]
#[ignore = "slow: starts a broker that creates topics automatically"]
fn idle_relay_lists_and_creates_no_topics() {
    let proxy = Proxy::to_port(0).unwrap();
    let kafka =
        Kafka::builder().property("auto.create.topics.enable", "true").proxied_by(proxy.port()).start().unwrap();
    proxy.set_upstream((Ipv4Addr::LOCALHOST, kafka.proxied_port().unwrap()).into());
    let endpoint = kafka.endpoint();
    // These names make a list of all topics far larger than any other response.
    let foreign: Vec<String> = (0..100).map(|number| format!("{number:0>200}")).collect();
    endpoint.create_topics(&Vec::from_iter(foreign.iter().map(|topic| (topic.as_str(), 1)))).unwrap();
    let listing_bytes = foreign.concat().len() as u64;
    let mut rig = Rig::ready_on(shared_postgres(), endpoint, "sparse_probe", &["public.outbox"]);
    rig.configure(|config| {
        config
            .set("sink.kafka", "allow.auto.create.topics", "'true'")
            .set("sink.kafka", "topic.metadata.refresh.interval.ms", "'1000'")
            .set("sink.kafka", "bootstrap.servers", &toml_string(&proxy.address().to_string()))
    });
    let relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.assert_delivered(Repeats::Forbidden);
    sleep_for(Duration::from_secs(5));
    let before = proxy.bytes(Direction::ToClient);
    for seq in 1..=4 {
        rig.insert("key", seq, 1);
        sleep_for(Duration::from_secs(3));
    }
    let received = proxy.bytes(Direction::ToClient) - before;
    assert!((1..2 * listing_bytes).contains(&received), "the relay has received {received} bytes");

    // Neither the probe nor a refresh recreates the topic, but the next event does.
    let topic = rig.topic("0.order");
    endpoint.delete_topic(&topic).unwrap();
    sleep_for(Duration::from_secs(8));
    assert!(!endpoint.topics().unwrap().contains(&topic));
    rig.insert("key", 5, 1);
    wait_for_value(&relay, "walpost_delivered_records_total", &[], 6.0);
    assert!(!relay.log().contains("topic_missing"), "{}", relay.log());
}

#[test]
#[ignore = "slow: waits for several metadata refreshes"]
fn a_refresh_creates_no_deleted_topic_and_many_of_them_renew_the_client() {
    for is_exactly_once in [false, true] {
        let mut rig = Rig::with_tables("refresh", &["public.outbox"]);
        let route = rig.topic("${routedByValue}");
        rig.sql("CREATE TABLE routed (LIKE outbox)");
        rig.configure(|config| {
            let config = config.outbox("public.routed", &[("route.topic.replacement", &route)]);
            let config = config.set("sink.topic_creation", "default.partitions", "1");
            config.set("sink.kafka", "topic.metadata.refresh.interval.ms", r#""1000""#)
        });
        if is_exactly_once {
            rig.keep_all_in_kafka();
        }
        let topics: Vec<String> = (1..=100).map(|number| rig.topic(&number.to_string())).collect();
        rig.kafka.create_topics(&Vec::from_iter(topics.iter().map(|topic| (topic.as_str(), 1)))).unwrap();
        rig.init();
        let relay = rig.start_streaming();
        rig.sql(
            "INSERT INTO routed SELECT gen_random_uuid(), n, 'key', 'Made', '{}', 0 FROM generate_series(1, 100) n",
        );
        rig.call(&["wait"]).assert_success();
        for topic in &topics {
            rig.kafka.delete_topic(topic).unwrap();
        }
        relay.wait_for_log("[kafka_client_renewed]", LIMIT).unwrap();
        assert!(rig.kafka.topics().unwrap().iter().all(|topic| !topics.contains(topic)));
        rig.insert("key", 0, 3);
        rig.assert_delivered(Repeats::Forbidden);
    }
}

#[test]
#[ignore = "slow: waits for an outage to be detected"]
fn an_outage_with_a_pending_row_names_kafka_and_its_address() {
    let kafka = breakable_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "pending_outage", &["public.outbox"]);
    rig.configure(|config| config.set("http", "stalled_after_ms", "1000"));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.assert_delivered(Repeats::Forbidden);
    kafka.sigstop().unwrap();
    rig.insert("key", 1, 1);

    let address = format!("[kafka_unreachable] … {}", kafka.bootstrap());
    wait_until_unready(&relay, "streaming", &address);
    assert_reported(&rig, &relay, "streaming", &address);
    eventually("the outage to be counted", || value(&relay, "walpost_sink_away_seconds", &[]) >= 1.0);
    kafka.sigcont().unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: waits for three file changes and an outage"]
fn a_changed_tls_file_is_loaded_without_a_restart() {
    let kafka = guarded_kafka();
    let scratch = Scratch::new("tls_reload").unwrap();
    let (right, wrong) = (&kafka.certificates().unwrap().authority, Certificates::make(scratch.path()).unwrap());
    let trusted = scratch.path().join("trusted.pem");
    fs::copy(right, &trusted).unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "tls_reload", &["public.outbox"]);
    log_in(&mut rig, "walpost", "SCRAM-SHA-256", "pearl-of-kafka");
    rig.configure(|config| {
        let path = toml_string(&trusted.display().to_string());
        config.set("sink.kafka", "ssl.ca.location", &path).set("http", "stalled_after_ms", "1000").unset("log", "level")
    });
    let relay = rig.start_streaming();

    // A half-written file leaves the working client in place.
    fs::write(&trusted, "-----BEGIN CERT").unwrap();
    relay.wait_for_log("[kafka_tls_files_unusable]", LIMIT).unwrap();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);

    // An idle relay loads a valid file at once. This one does not match the broker's certificate.
    fs::copy(&wrong.authority, &trusted).unwrap();
    relay.wait_for_log("[kafka_tls_files_reloaded]", LIMIT).unwrap();
    rig.insert("key", 10, 10);
    wait_until_unready(&relay, "streaming", kafka.sasl_bootstrap().unwrap());

    // A stalled relay loads it too, and sends its pending records.
    fs::copy(right, &trusted).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn row_may_name_a_partition_that_was_just_added() {
    let mut rig = Rig::empty("added_partition");
    rig.sql("CREATE TABLE placed (id int, aggregatetype text, aggregateid text, payload text, part int)");
    let topic = rig.topic("placed");
    shared_kafka().create_topic(&topic, 1).unwrap();
    let router = [("route.topic.replacement", &*topic), ("table.fields.additional.placement", "part:partition")];
    rig.configure(|config| config.outbox("public.placed", &router));
    rig.init();
    let relay = rig.start_streaming();
    for (partition, delivered) in [(0, 1.0), (1, 2.0)] {
        rig.sql(&format!("INSERT INTO placed VALUES ({partition}, 'order', 'key', 'x', {partition})"));
        wait_for_value(&relay, "walpost_delivered_records_total", &[], delivered);
        shared_kafka().widen_topic(&topic, partition + 2).unwrap();
        // The relay trusts a partition count for a second.
        sleep_for(Duration::from_secs(1));
    }
}

#[test]
fn added_partitions_are_reported_after_the_client_was_replaced() {
    let rig = Rig::ready("widened_reset", &["public.outbox"]);
    rig.limit_records(1_000);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.assert_delivered(Repeats::Forbidden);
    shared_kafka().widen_topic(&rig.topic("0.order"), 2 * PARTITIONS).unwrap();
    // The broker rejects this row, which makes the relay replace its client.
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', 'large', 'Changed', jsonb_agg(random()), 0 FROM generate_series(1, 500)",
    );
    eventually("a dead letter", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "1");
    rig.insert("key", 1, 1);
    relay.wait_for_log("[topic_partitions_changed] … had 3 partitions and now has 6", LIMIT).unwrap();
}
