//! A relay that sends through its largest pool of clients loses and reorders nothing when something goes wrong.
//!
//! The tests take turns on two brokers whose replication is slow, so that requests queue at a low rate.

use std::fs;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::distant::DistantBrokers;
use walpost_testkit::relay::{Relay, Says as _, toml_string};
use walpost_testkit::servers::{Kafka, KafkaUser, kafka_tool, shared_postgres};

use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};
use crate::support::telemetry::readiness;

const PARTITIONS: i32 = 96;
const FULL_POOL: &str = "[kafka_client_added] … clients=8";

fn start_brokers() -> DistantBrokers {
    let protocols = "PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT";
    let builder = Kafka::builder().scram("admin", "pearl").property("listener.security.protocol.map", protocols);
    let kafka = DistantBrokers::start(2, &builder).unwrap();
    kafka.set_round_trip(Duration::from_millis(20));
    kafka
}

fn lock_brokers() -> MutexGuard<'static, DistantBrokers> {
    static BROKERS: LazyLock<Mutex<DistantBrokers>> = LazyLock::new(|| Mutex::new(start_brokers()));
    let kafka = BROKERS.lock().unwrap_or_else(PoisonError::into_inner);
    for delay in kafka.delays() {
        delay.set_refusing(false);
        delay.limit_further_connections(None);
    }
    kafka
}

/// Returns a rig whose topic of orders has many partitions.
fn rig_on(kafka: &DistantBrokers, label: &str) -> Rig {
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), label, &["public.outbox"]);
    rig.kafka.widen_topic(&rig.topic("0.order"), PARTITIONS).unwrap();
    rig.sql("CREATE SEQUENCE seq");
    rig.configure(|config| config.kafka(&kafka.delayed_bootstrap()).unset("log", "level"));
    rig
}

/// Makes the relay log in as a new user, whose password is in a file.
fn log_in<'a>(rig: &mut Rig, kafka: &'a DistantBrokers) -> KafkaUser<'a> {
    let broker = &kafka.brokers()[0];
    let user = broker.add_user(rig.database.name(), "pearl-one").unwrap();
    let path = rig.walpost.folder().join("password");
    fs::write(&path, "pearl-one").unwrap();
    rig.configure(|config| {
        config
            .kafka(broker.sasl_bootstrap().unwrap())
            .set("sink.kafka", "security.protocol", "'sasl_plaintext'")
            .set("sink.kafka", "sasl.mechanism", "'SCRAM-SHA-512'")
            .set("sink.kafka", "sasl.username", &toml_string(user.name()))
            .set("sink.kafka", "sasl.password", &toml_string(&format!("${{file:{}}}", path.display())))
    });
    user
}

/// Commits one event for each of this many keys.
fn write(rig: &Rig, prefix: &str, keys: u32) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq)
         SELECT gen_random_uuid(), 'order', '{prefix}-' || key, 'Changed', '{{}}', nextval('seq')
         FROM generate_series(1, {keys}) AS key"
    ));
}

/// Keeps writing bursts of events until the relay logs a new line that matches the pattern.
#[track_caller]
fn write_until(rig: &Rig, relay: &Relay, prefix: &str, pattern: &str) {
    let logged = relay.log().len();
    let deadline = Instant::now() + LIMIT;
    while !relay.log()[logged..].says(pattern) {
        assert!(Instant::now() < deadline, "no {pattern} in:\n{}", relay.log());
        write(rig, prefix, 300);
        sleep_for(Duration::from_millis(300));
    }
}

/// Returns a relay with the largest pool, and with events in flight.
fn start_with_full_pool(rig: &Rig) -> Relay {
    let relay = rig.start_streaming();
    write_until(rig, &relay, "key", FULL_POOL);
    write(rig, "key", 300);
    relay
}

/// Returns a relay whose first client is connected to both brokers. So few events cause no congestion.
fn start_with_one_client(rig: &Rig) -> Relay {
    let relay = rig.start_streaming();
    for prefix in ["a", "b", "c"] {
        write(rig, prefix, 6);
        rig.call(&["wait"]).assert_success();
    }
    assert!(!relay.log().says("[kafka_client_added]"), "{}", relay.log());
    relay
}

#[track_caller]
fn assert_delivered(rig: &Rig, repeats: Repeats) {
    let truth = rig.stdout_truth().with_partitions(&rig.topic("0.order"), PARTITIONS);
    rig.fatal_error(&truth).assert_clean(repeats);
}

/// Returns the number of the relay's Kafka clients that produce, each of which has one such thread.
fn clients_of(relay: &Relay) -> usize {
    let threads = fs::read_dir(format!("/proc/{}/task", relay.pid())).unwrap().flatten();
    let names = threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
    names.filter(|name| name.trim() == "kafka-events").count()
}

#[test]
fn clean_stop_leaves_no_duplicate() {
    let kafka = lock_brokers();
    let rig = rig_on(&kafka, "pool_stop");
    // On a slow machine, new brokers can take longer for their first records than the relay's probe waits.
    write(&rig, "first", 1_000);
    rig.catch_up();
    let ended = start_with_full_pool(&rig).stop(LIMIT).unwrap();
    ended.assert_success();
    for code in ["stop_incomplete", "kafka_close_failed", "kafka_client_not_added", "kafka_unreachable"] {
        assert!(!ended.log.contains(code), "{}", ended.log);
    }
    rig.catch_up();
    assert_delivered(&rig, Repeats::Forbidden);
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn stopping_relay_adds_no_client() {
    let kafka = lock_brokers();
    let rig = rig_on(&kafka, "pool_draining");
    let relay = rig.start_streaming();
    write_until(&rig, &relay, "key", "[kafka_client_added]");
    write(&rig, "key", 40_000);
    rig.wait_until_sent();
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    let (_, drain) = ended.log.split_once("SIGTERM").unwrap();
    assert!(!drain.says("[kafka_client_added]"), "{}", ended.log);
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn pool_leaves_connections_to_other_clients() {
    // The larger limit fits the largest pool, but nothing else.
    for connections in [6, 8] {
        let kafka = lock_brokers();
        let rig = rig_on(&kafka, "pool_connections");
        for delay in kafka.delays() {
            delay.limit_further_connections(Some(connections));
        }
        let relay = rig.start_streaming();
        write_until(&rig, &relay, "key", "[kafka_client_not_added] … max.clients");
        let is_advised = |clients| relay.log().contains(&format!("\"max.clients\" = {clients} "));
        assert!((1..=connections / 2).any(is_advised), "{}", relay.log());
        eventually("clients to close", || clients_of(&relay) <= connections / 2);
        write(&rig, "key", 300);
        rig.call(&["check"]).assert_success();
        assert_delivered(&rig, Repeats::Forbidden);
    }
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn rejected_record_becomes_the_only_dead_letter() {
    let kafka = lock_brokers();
    let rig = rig_on(&kafka, "pool_rejected");
    rig.kafka.order_configuration(&rig.topic("0.order"), &[("max.message.bytes", "100000")]).unwrap();
    let relay = start_with_full_pool(&rig);
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq)
         SELECT gen_random_uuid(), 'order', 'large', 'Changed', jsonb_agg(random()), 0 FROM generate_series(1, 20000)",
    );
    write(&rig, "key", 300);
    eventually("the dead letter", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "1");
    write_until(&rig, &relay, "key", "[kafka_client_added]");

    let others = format!("{} WHERE aggregateid <> 'large'", rig.outboxes[0].truth());
    rig.fatal_error(&Truth::read(&rig.database.url(), &others).unwrap()).assert_clean(Repeats::Allowed);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter"), "1");
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn added_partitions_get_events_without_a_failed_record() {
    let kafka = lock_brokers();
    let mut rig = rig_on(&kafka, "pool_widened");
    rig.configure(|config| config.set("sink.kafka", "topic.metadata.refresh.interval.ms", "'3000'"));
    let relay = start_with_full_pool(&rig);
    rig.call(&["wait"]).assert_success();
    rig.kafka.widen_topic(&rig.topic("0.order"), PARTITIONS + 24).unwrap();
    // The confirmation moves keys, so the later events have new ones.
    let mut bursts = 0;
    eventually("the new count", || {
        bursts += 1;
        write(&rig, &format!("burst{bursts}"), 50);
        relay.log().says("[topic_partitions_changed]")
    });
    rig.confirm(&relay.log()).assert_success();
    relay.wait_for_log("[topic_partitions_adopted]", LIMIT).unwrap();
    write_until(&rig, &relay, "later", FULL_POOL);

    rig.fatal_error(&rig.stdout_truth()).assert_clean(Repeats::Forbidden);
    assert!(rig.consumer().read_to_end(LIMIT).unwrap().iter().any(|record| record.partition >= PARTITIONS));
    assert!(!relay.log().contains("record_withdrawn"), "{}", relay.log());
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn events_of_a_deleted_topic_wait_until_it_is_recreated() {
    let kafka = lock_brokers();
    let mut rig = rig_on(&kafka, "pool_deleted");
    rig.hold_at_closed_topics();
    let relay = start_with_full_pool(&rig);
    rig.call(&["wait"]).assert_success();
    let topic = rig.topic("0.order");
    rig.kafka.delete_topic(&topic).unwrap();
    for broker in kafka.brokers() {
        eventually("the deletion", || !broker.endpoint().topics().unwrap().contains(&topic));
    }
    write(&rig, "later", 300);
    write(&rig, "later", 300);
    relay.wait_for_log("[topic_missing]", LIMIT).unwrap();
    rig.kafka.create_topic(&topic, PARTITIONS).unwrap();

    let later = format!("{} WHERE aggregateid LIKE 'later%'", rig.outboxes[0].truth());
    rig.fatal_error(&Truth::read(&rig.database.url(), &later).unwrap()).assert_clean(Repeats::Forbidden);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter"), "0");
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn renewed_password_reaches_every_client() {
    let kafka = lock_brokers();
    let mut rig = rig_on(&kafka, "pool_renewed");
    let mut user = log_in(&mut rig, &kafka);
    let relay = start_with_full_pool(&rig);
    user.set_password("pearl-two").unwrap();
    write(&rig, "key", 300);
    fs::write(rig.walpost.folder().join("password"), "pearl-two").unwrap();
    relay.wait_for_log("[kafka_tls_files_reloaded]", LIMIT).unwrap();
    eventually("the old clients to close", || clients_of(&relay) == 1);
    write_until(&rig, &relay, "key", FULL_POOL);
    assert_delivered(&rig, Repeats::Forbidden);
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn refused_extra_login_only_delays_the_growth() {
    let kafka = lock_brokers();
    let mut rig = rig_on(&kafka, "pool_refused");
    let mut user = log_in(&mut rig, &kafka);
    let relay = rig.start_streaming();
    // A backlog of several bursts could fill the pool before the password changes.
    eventually("four clients", || {
        write(&rig, "key", 300);
        rig.call(&["wait"]).assert_success();
        relay.log().says("[kafka_client_added] … clients=4")
    });
    // Open connections stay logged in.
    user.set_password("pearl-two").unwrap();
    write_until(&rig, &relay, "key", "[kafka_client_not_added] … SASL");
    assert!(!relay.log().contains("max.clients"), "a lower limit cannot fix a login: {}", relay.log());
    assert_delivered(&rig, Repeats::Forbidden);
    assert!(readiness(&relay).0);

    user.set_password("pearl-one").unwrap();
    write_until(&rig, &relay, "key", FULL_POOL);
    assert_delivered(&rig, Repeats::Forbidden);
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn client_that_one_broker_refuses_is_not_used() {
    let kafka = lock_brokers();
    let rig = rig_on(&kafka, "pool_one_refuses");
    let relay = start_with_one_client(&rig);
    kafka.delays()[1].set_refusing(true);
    write_until(&rig, &relay, "key", "[kafka_client_not_added] … clients=1");
    assert_delivered(&rig, Repeats::Forbidden);
    assert!(!relay.log().contains("kafka_unreachable"), "{}", relay.log());
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn extra_clients_that_cannot_reconnect_are_replaced() {
    let kafka = lock_brokers();
    let rig = rig_on(&kafka, "pool_stuck");
    let relay = start_with_one_client(&rig);
    let first_connected_at = Instant::now();
    write_until(&rig, &relay, "key", FULL_POOL);
    let proxy = &kafka.delays()[1];
    proxy.set_refusing(true);
    proxy.cut_newer_than(first_connected_at);
    write(&rig, "key", 300);
    relay.wait_for_log("[kafka_client_stuck]", LIMIT).unwrap();
    proxy.set_refusing(false);
    assert_delivered(&rig, Repeats::Allowed);
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn quota_slows_the_pool_and_is_logged_once() {
    let kafka = lock_brokers();
    let mut rig = rig_on(&kafka, "pool_quota");
    let client = rig.database.name().to_owned();
    rig.configure(|config| config.set("sink.kafka", "client.id", &toml_string(&client)));
    let relay = start_with_full_pool(&rig);
    let mut tool = kafka_tool("org.apache.kafka.tools.ConfigCommand").unwrap();
    tool.args(["--bootstrap-server", rig.kafka.bootstrap(), "--alter", "--client", &client]);
    assert!(tool.args(["--add-config", "producer_byte_rate=20000"]).output().unwrap().status.success());
    let since = Instant::now();
    write_until(&rig, &relay, "key", "[kafka_throttled]");
    write(&rig, "key", 8_000);

    assert_delivered(&rig, Repeats::Forbidden);
    let log = relay.log();
    assert!(log.matches("kafka_throttled").count() as u64 <= 1 + since.elapsed().as_secs() / 60, "{log}");
    for wrong in ["unreachable", "kafka_client_stuck"] {
        assert!(!log.contains(wrong), "{wrong}: {log}");
    }
}

#[test]
#[ignore = "slow: waits for a quiet minute"]
fn pool_obeys_its_limit_and_closes_when_the_relay_is_idle() {
    let kafka = lock_brokers();
    let mut rig = rig_on(&kafka, "pool_limit");
    rig.configure(|config| config.set("sink.kafka", "max.clients", "2"));
    let relay = rig.start_streaming();
    let standby = rig.start();
    write_until(&rig, &relay, "key", "[kafka_client_added] … clients=2");
    for _ in 0..4 {
        write(&rig, "key", 300);
        rig.call(&["wait"]).assert_success();
    }
    assert!(!relay.log().says("clients=3"), "{}", relay.log());
    eventually("the standby to have one client", || clients_of(&standby) == 1);

    relay.wait_for_log("[kafka_clients_closed]", LIMIT).unwrap();
    eventually("the extra client to close", || clients_of(&relay) == 1);
    write(&rig, "key", 300);
    assert_delivered(&rig, Repeats::Forbidden);
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn poll_mode_uses_the_pool_and_keeps_each_key_in_order() {
    let kafka = lock_brokers();
    let mut rig = Rig::empty_on(shared_postgres(), kafka.endpoint(), "pool_poll");
    let topic = rig.add_table("public.outbox", "order", &[]);
    rig.kafka.widen_topic(&topic, PARTITIONS).unwrap();
    rig.configure(|config| config.outbox_key("layout", "'walpost'").set("source", "mode", "'poll'"));
    rig.call(&["init", "--with-outbox"]).assert_success();
    let relay = rig.start();
    let mut bursts = 0;
    eventually("the largest pool", || {
        rig.sql(&format!("SELECT walpost.enqueue('order', n::text, 'E', '{bursts}') FROM generate_series(1, 300) n"));
        bursts += 1;
        sleep_for(Duration::from_millis(300));
        relay.log().says(FULL_POOL)
    });

    let mut next = [0; 301];
    for record in rig.consumer().read_count(300 * bursts, LIMIT).unwrap() {
        let key: usize = record.key_text().parse().unwrap();
        assert_eq!(record.value_text(), next[key].to_string(), "key {key}");
        next[key] += 1;
    }
}

#[test]
#[ignore = "slow: extends clean_stop_leaves_no_duplicate"]
fn relay_that_becomes_a_standby_keeps_one_client() {
    let kafka = lock_brokers();
    let rig = rig_on(&kafka, "pool_demoted");
    let relay = start_with_full_pool(&rig);
    rig.call(&["wait"]).assert_success();
    relay.sigstop().unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend({})", rig.walsender().unwrap()));
    let _successor = rig.start_streaming();
    relay.sigcont().unwrap();
    eventually("the extra clients to close", || clients_of(&relay) == 1);
    assert_delivered(&rig, Repeats::Allowed);
}
