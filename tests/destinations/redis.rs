//! What is particular to Redis.

use std::fs;

use walpost_testkit::destinations::{Nodes, Redis, Server as _};
use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Certificates, Scratch};

use super::contract;
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{MODES, Shop, TOPIC};

const SECTION: &str = "sink.redis";

fn shop_and_server(settings: &str) -> (Shop, Redis) {
    let server = Redis::start(Nodes::One, settings).unwrap();
    (Shop::open("wal", &server, server.port()), server)
}

fn setting(server: &Redis, name: &str) -> String {
    server.query::<Vec<String>>(0, &format!("CONFIG GET {name}")).unwrap().remove(1)
}

fn shows(server: &Redis, command: &str, text: &str) -> bool {
    server.query::<String>(0, command).unwrap().contains(text)
}

#[test]
fn crash_stores_nothing_twice() {
    let (mut shop, server) = shop_and_server("stream-idmp-maxsize 10000\nstream-idmp-duration 3600");
    shop.publish_twice(&server, 1200);
}

#[test]
fn named_fields_are_written_in_order_and_reconciled() {
    let (mut shop, server) = shop_and_server("");
    shop.set(
        SECTION,
        "fields",
        "{ type = 'header:event_type', payload = 'value', outbox_id = 'id', none = 'header:x' }",
    );
    shop.write(1, "1");
    shop.catch_up().assert_success();
    let entries: Vec<(String, Vec<String>)> = server.query(0, &format!("XRANGE {TOPIC} - +")).unwrap();
    let id = shop.rig.value("SELECT message_id FROM outbox");
    assert_eq!(entries[0].1, ["type", "Changed", "payload", "1", "outbox_id", &id]);
    shop.call("reconcile --since 1h").assert_success();

    shop.set(SECTION, "fields", "{ payload = 'value' }");
    shop.call("reconcile --since 1h").assert_said(3, &["[config_conflict] … identifies the event"]);
    shop.set(SECTION, "fields", "{ outbox_id = 'id' }");
    shop.call("config check").assert_said(3, &["no field would have the event's payload"]);
    shop.set(SECTION, "fields", "{ payload = 'body' }");
    shop.call("config check").assert_said(3, &["is not id, topic, key, value or header:NAME"]);
}

#[test]
fn duplicate_of_an_entry_that_the_replica_lacks_does_not_count_as_delivered() {
    let mut server = Redis::start(Nodes::Replicated, "").unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    shop.rig.configure(|config| server.configure(config, &server.ports()).set(SECTION, "timeout_ms", "1500"));
    let replication = Proxy::to_port(server.port()).unwrap();
    server.query::<()>(1, &format!("REPLICAOF 127.0.0.1 {}", replication.port())).unwrap();
    shop.write(1, "1");
    shop.catch_up().assert_success();

    replication.stall();
    shop.write(5, "1");
    let relay = shop.rig.start();
    relay.wait_for_log("0 replicas", LIMIT).unwrap();
    eventually("a retry", || shows(&server, "INFO commandstats", "xsetid"));
    server.kill().unwrap();
    server.start_again().unwrap();
    shop.expect(&server, 6);
}

/// Returns a shop whose file lacks `replicas`, and the proxy through which the replica reaches the primary.
fn shop_with_online_replica(mode: &str, server: &Redis) -> (Shop, Proxy) {
    let mut shop = Shop::open(mode, server, server.port());
    shop.rig.configure(|config| server.configure(config, &server.ports()).unset(SECTION, "replicas"));
    shop.set(SECTION, "timeout_ms", "1500");
    let replication = Proxy::to_port(server.port()).unwrap();
    server.query::<()>(1, &format!("REPLICAOF 127.0.0.1 {}", replication.port())).unwrap();
    eventually("the replica", || server.query::<String>(1, "INFO replication").unwrap().contains("link_status:up"));
    eventually("the replica's first acknowledgement", || {
        server.query::<()>(0, "SET warm-up 1").unwrap();
        shows(server, "INFO replication", "state=online") && !shows(server, "INFO replication", ",offset=0,")
    });
    (shop, replication)
}

#[test]
fn failover_to_a_lagging_replica_loses_nothing_by_default() {
    for mode in MODES {
        let mut server = Redis::start(Nodes::Replicated, "").unwrap();
        let (mut shop, replication) = shop_with_online_replica(mode, &server);
        shop.write(1, "1");
        shop.call("run --drain").assert_success();
        assert!(!shop.call("check").output.contains("destination_unsafe"));

        replication.stall();
        shop.write(5, "1");
        let relay = shop.rig.start();
        relay.wait_for_log("0 replicas", LIMIT).unwrap();
        // The old primary stays down, so the new one has no replica to wait for.
        server.kill().unwrap();
        shop.expect(&server, 6);
    }
}

#[test]
fn the_address_of_a_promoted_replica_needs_no_confirmation_and_that_of_another_server_does() {
    let server = Redis::start(Nodes::Replicated, "").unwrap();
    let other = Redis::start(Nodes::One, "").unwrap();
    let (mut shop, _replication) = shop_with_online_replica("wal", &server);
    let mut drain_at = |port: u16| {
        let url = format!("'redis://127.0.0.1:{port}'");
        shop.rig.configure_unconfirmed(|config| config.set(SECTION, "url", &url));
        shop.write(1, "1");
        shop.call("run --drain")
    };
    drain_at(server.ports()[0]).assert_success();
    server.query::<()>(1, "REPLICAOF NO ONE").unwrap();
    drain_at(server.ports()[1]).assert_success();
    drain_at(other.port()).assert_said(4, &["[sink_change_unconfirmed]"]);
}

#[test]
fn a_service_without_wait_gets_the_setting_that_helps() {
    let server = Redis::start(Nodes::Replicated, "rename-command WAIT \"\"").unwrap();
    let (mut shop, _replication) = shop_with_online_replica("wal", &server);
    shop.set(SECTION, "fsync", "false");
    shop.call("check").assert_said(5, &["sink.redis.replicas = 0"]);
}

#[test]
fn replica_needs_no_append_only_file_by_default_and_still_counts_after_it_has_vanished() {
    let server = Redis::start(Nodes::Replicated, "").unwrap();
    let (mut shop, replication) = shop_with_online_replica("wal", &server);
    server.query::<()>(1, "CONFIG SET appendonly no").unwrap();
    let relay = shop.rig.start();
    shop.write(1, "1");
    shop.call("wait").assert_success();

    replication.stall();
    server.query::<()>(0, "CLIENT KILL TYPE replica").unwrap();
    eventually("the disconnection", || shows(&server, "INFO replication", "connected_slaves:0"));
    shop.write(1, "1");
    relay.wait_for_log("0 replicas … has had 1", LIMIT).unwrap();
    server.query::<()>(1, &format!("REPLICAOF 127.0.0.1 {}", server.port())).unwrap();
    shop.call("wait").assert_success();
    shop.expect(&server, 2);
}

#[test]
fn check_and_run_report_settings_that_lose_events_and_full_memory_only_delays() {
    let (mut shop, server) = shop_and_server("appendonly no");
    shop.write(10, "n % 2");
    shop.catch_up().assert_said(6, &["appendonly yes"]);
    assert!(server.take(TOPIC).unwrap().is_empty());

    shop.set(SECTION, "fsync", "false");
    server.run(&format!("SET {TOPIC} text")).unwrap();
    assert!(shop.call("check").output.says("error: … that key is a string"));
    shop.rig.start().wait_for_log("[destination_route_closed] … WRONGTYPE", LIMIT).unwrap();
    server.run(&format!("DEL {TOPIC}")).unwrap();

    for command in ["XADD", "XLEN", "XINFO", "XSETID"] {
        server.run(&format!("ACL SETUSER walpost -{command}")).unwrap();
        shop.call("check").assert_said(5, &[&format!("may not run {command}")]);
        server.run(&format!("ACL SETUSER walpost +{command}")).unwrap();
    }
    server.run("CONFIG SET maxmemory 1").unwrap();
    shop.call("check").assert_said(5, &["OOM"]);
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_failed] … OOM", LIMIT).unwrap();
    server.run("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru").unwrap();
    shop.expect(&server, 10);
    relay.wait_for_log("evicts whole streams", LIMIT).unwrap();
    server.run(&format!("EXPIRE {TOPIC} 1000")).unwrap();
    shop.call("check").assert_said(0, &["a restart of Redis can lose", "evicts", "it expires"]);

    let other = Redis::start(Nodes::One, "").unwrap();
    shop.rig.configure(|config| server.configure(config, &[other.port(), server.port()]));
    shop.set(SECTION, "fsync", "false");
    assert!(shop.call("check").output.says("error: … are primaries"));
    other.run(&format!("REPLICAOF 127.0.0.1 {}", server.port())).unwrap();
    shop.call("check").assert_said(0, &["a failover to its replica can lose"]);
}

#[test]
#[ignore = "slow: forms a cluster"]
fn follows_a_stream_to_another_node_of_a_cluster() {
    let cluster = "cluster-enabled yes\ncluster-port FREE_PORT";
    let (mut shop, first) = shop_and_server(cluster);
    let second = Redis::start(Nodes::One, cluster).unwrap();
    second.create_topic(TOPIC).unwrap();
    second.run("CLUSTER ADDSLOTSRANGE 0 16383").unwrap();
    first.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", second.port(), setting(&second, "cluster-port"))).unwrap();
    eventually("the cluster", || shows(&first, "CLUSTER INFO", "cluster_state:ok"));
    shop.write(50, "n % 5");
    let relay = shop.rig.start();
    shop.expect(&second, 50);

    let slot: u16 = first.query(0, &format!("CLUSTER KEYSLOT {TOPIC}")).unwrap();
    let [first_id, second_id] = [&first, &second].map(|node| node.query::<String>(0, "CLUSTER MYID").unwrap());
    first.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {second_id}")).unwrap();
    second.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {first_id}")).unwrap();
    second.run(&format!("MIGRATE 127.0.0.1 {} {TOPIC} 0 10000", first.port())).unwrap();
    shop.write(50, "n % 5");
    relay.wait_for_log("[destination_failed] … ASK", LIMIT).unwrap();
    for node in [&first, &second] {
        node.run(&format!("CLUSTER SETSLOT {slot} NODE {first_id}")).unwrap();
    }
    shop.expect(&first, 100);
    shop.call("reconcile --since 1h").assert_success();
}

#[test]
fn uses_mutual_tls_and_a_rotated_password() {
    let dir = Scratch::new("tls").unwrap();
    let certificates = Certificates::make(dir.path()).unwrap();
    let dir = dir.path().display();
    let (mut shop, server) = shop_and_server(&format!(
        "tls-port FREE_PORT\ntls-ca-cert-file {dir}/ca.crt\n\
         tls-cert-file {dir}/server.crt\ntls-key-file {dir}/server.key"
    ));
    let password = format!("{dir}/password");
    fs::write(&password, "one\n").unwrap();
    shop.set(SECTION, "url", &format!("'rediss://walpost@127.0.0.1:{}'", setting(&server, "tls-port")));
    shop.set(SECTION, "password", &format!("'${{file:{password}}}'"));
    shop.write(3, "n");
    shop.catch_up().assert_said(6, &["certificate verify failed"]);
    shop.use_certificates(SECTION, &certificates);
    shop.catch_up().assert_said(6, &["WRONGPASS"]);

    server.run("ACL SETUSER walpost resetpass >one").unwrap();
    let _relay = shop.rig.start();
    shop.expect(&server, 3);
    server.run("ACL SETUSER walpost resetpass >t,w/o@").unwrap();
    server.run("CLIENT KILL USER walpost").unwrap();
    shop.write(3, "n");
    fs::write(&password, "t,w/o@\n").unwrap();
    shop.expect(&server, 6);
}

#[test]
#[ignore = "slow: reconciles many times"]
fn reconciles() {
    for mode in MODES {
        let server = Redis::start(Nodes::One, "").unwrap();
        server.create_topic("typo").unwrap();
        let trim = || server.run(&format!("XTRIM {TOPIC} MAXLEN 1")).unwrap();
        contract::reconciles(mode, &server, || server.run("FLUSHALL").unwrap(), trim);
    }
}

#[test]
fn partitions_divide_the_keys_and_old_entries_are_trimmed() {
    let (mut shop, server) = shop_and_server("");
    server.create_topic("shop:*").unwrap();
    shop.set(SECTION, "stream", "'shop:{partition}'");
    shop.set(SECTION, "partitions", "3");
    shop.set(SECTION, "max_age_ms", "86400000");
    shop.call("check").assert_said(5, &["may not run XTRIM, TIME"]);
    shop.set(SECTION, "max_age_ms", "0");
    shop.write(90, "n % 30");
    shop.catch_up().assert_success();
    for partition in 0..3 {
        let stored = server.take(&format!("shop:{partition}")).unwrap();
        shop.arrived.add(&stored).unwrap();
        // This is the expression of the manual.
        let hash = "('x' || left(encode(sha256(convert_to(aggregate_id, 'UTF8')), 'hex'), 8))::bit(32)::bigint";
        let expected = shop.rig.value(&format!("SELECT count(*) FROM outbox WHERE {hash} % 3 = {partition}"));
        assert_eq!(stored.len().to_string(), expected);
    }
    shop.call("reconcile --since 1h").assert_said(0, &["matching … 90"]);

    shop.set(SECTION, "max_age_ms", "1");
    shop.call("check").assert_said(5, &["may not run XTRIM, TIME", "drops events within a day"]);
    server.run("ACL SETUSER walpost +xtrim +time").unwrap();
    shop.write(30, "n % 30");
    shop.catch_up().assert_success();
    assert!(server.query::<u32>(0, "XLEN shop:0").unwrap() <= 30);
    let output = shop.call("reconcile --since 1h --publish-missing").output;
    assert!(output.says("deleted records") && output.says("nothing to publish"), "{output}");
}

#[test]
fn waits_for_the_replica_before_its_fsync_and_check_examines_each_replica() {
    let server = Redis::start(Nodes::Replicated, "").unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    shop.rig.configure(|config| server.configure(config, &server.ports()));
    shop.write(1, "1");
    shop.catch_up().assert_success();
    assert!(shows(&server, "INFO commandstats", "cmdstat_wait:"));
    assert!(!shop.call("check").output.contains("destination_unsafe"));

    server.query::<()>(1, "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru").unwrap();
    let second = Redis::start(Nodes::One, &format!("replicaof 127.0.0.1 {}", server.port())).unwrap();
    eventually("the second replica", || shows(&second, "INFO replication", "master_link_status:up"));
    shop.call("check").assert_said(0, &["evicts whole streams", "set sink.redis.replicas to 2"]);

    drop(second);
    server.query::<()>(1, "CONFIG SET appendonly no").unwrap();
    shop.call("check").assert_said(5, &["0 replicas"]);
}

#[test]
#[ignore = "slow: waits for entries to expire"]
fn full_server_resumes_once_its_entries_are_too_old() {
    let server = Redis::start(Nodes::One, "").unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    server.run("ACL SETUSER walpost +xtrim +time ~outbox.event.*").unwrap();
    server.run("CONFIG SET maxmemory 8mb").unwrap();
    shop.set(SECTION, "max_age_ms", "'4s'");
    shop.set("retry", "max_ms", "1000");
    // The second stream cannot make room by itself.
    for route in ["first", "second"] {
        shop.rig.sql(&format!(
            "SELECT count(walpost.enqueue('{route}', n::text, 'E', to_jsonb(repeat('x', 8000)))) FROM \
             generate_series(1, 1000) AS n"
        ));
    }
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_failed] … OOM", LIMIT).unwrap();
    shop.call("wait --timeout 100s").assert_success();
}

#[test]
fn max_length_caps_a_stream_and_check_says_so() {
    let (mut shop, server) = shop_and_server("");
    shop.set(SECTION, "max_length", "10");
    shop.write(90, "n % 30");
    shop.call("check").assert_said(5, &["may not run XTRIM"]);
    server.run("ACL SETUSER walpost +xtrim").unwrap();
    shop.call("check").assert_said(0, &["ok: destination … newest 10 events … unread"]);
    shop.catch_up().assert_success();
    assert_eq!(server.query::<u32>(0, &format!("XLEN {TOPIC}")).unwrap(), 10);
}
