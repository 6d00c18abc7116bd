//! Missing and denied Kafka topics.

use walpost_testkit::checker::Repeats;
use walpost_testkit::ordinary::{ROUTE, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Operation, Resource, shared_postgres};

use super::{COUNT_OPEN, Team};
use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{LIMIT, Rig, eventually, lock_cpus};

#[test]
fn missing_topic_delays_only_its_own_events_and_every_command_says_so() {
    let mut team = Team::start();
    team.write("outbox", "late", 1..=1800, 600);
    team.write("outbox", ROUTE, 1..=10, 3);
    team.expect(ROUTE, 10);
    team.await_open(1800);
    let topic = team.0.topic("late");
    let status = team.await_problem(&format!("[rows_deferred] … {topic} … 1800 events"));
    assert!(!status.output.says("[dlq_flood_limit]"), "{}", status.output);
    assert_eq!(team.0.instances[0].get("/readyz", LIMIT).unwrap().status, 200);
    team.call("wait --timeout 4s").assert_said(9, &[]);
    let explained = team.call("explain --key 77").output;
    assert_eq!(explained.lines().filter(|line| line.says("deferred … topic_missing")).count(), 3, "{explained}");
    team.0.sql(Role::Owner, "GRANT DELETE ON outbox TO walpost").unwrap();
    eventually("a prune of the published rows", || {
        team.call("prune --older-than published --yes").assert_success();
        team.0.value("SELECT count(*) FROM outbox").unwrap() == "1800"
    });

    team.0.instances.remove(0).kill9().unwrap();
    team.write("outbox", "late", 1801..=2000, 700);
    team.await_open(2000);
    team.0.create_topic("late").unwrap();
    team.write("outbox", "late", 2001..=3000, 800);
    team.await_health();
    team.expect("late", 3000);
    eventually("no parked key", || team.0.instances[0].get("/metrics", LIMIT).unwrap().body.contains("_parked_keys 0"));
}

#[test]
fn stream_is_held_at_the_byte_limit_until_the_held_row_can_go() {
    let mut team = Team::prepare();
    team.set("dead_letter", "parked_bytes", "1");
    team.0.start_instances().unwrap();
    team.write("outbox", "first", 1..=1, 1);
    team.await_open(1);
    team.write("outbox", "second", 1..=5, 2);
    eventually("the hold", || team.0.instances[0].get("/readyz", LIMIT).unwrap().body.says("[dlq_parked_limit]"));
    team.0.create_topic("second").unwrap();
    team.expect("second", 5);
    team.write("outbox", "first", 2..=5, 2);
    team.0.create_topic("first").unwrap();
    team.expect("first", 5);
    team.await_health();
}

#[test]
fn deferral_is_the_default_unless_it_could_leak_or_reorder() {
    let mut rig = Rig::with_tables("deferred_by_default", &["outbox"]);
    let plain = rig.config.clone();
    let redacting = plain.clone().outbox_key("redact", "[{ path = '$.email', action = 'mask' }]");
    for (file, expected) in [
        (plain.clone(), "defer"),
        (plain.clone().outbox("public.second", &[]), "defer"),
        (plain.clone().outbox("public.second", &[]).outbox_key("has_key", "false"), "hold"),
        (redacting.clone(), "hold"),
        (redacting.set("dead_letter", "on_closed_route", "'defer'"), "defer"),
        (plain.clone().set("dead_letter", "keep", "'reference'"), "hold"),
        (plain.clone().set("dead_letter", "store", "'kafka'"), "hold"),
        (plain.clone().set("checkpoint", "store", "'kafka'"), "hold"),
        (plain.clone().set("dead_letter", "on_bad_row", "'stop'"), "hold"),
        (plain.set("retry", "route_max_attempts", "3"), "dead_letter"),
    ] {
        rig.configure(|_| file);
        rig.call(&["config", "show"]).assert_said(0, &[&format!("on_closed_route = … {expected}")]);
    }
}

#[test]
fn settings_that_cannot_defer_are_refused() {
    let mut rig = Rig::with_tables("undeferred", &["outbox"]);
    rig.configure(|config| config.set("dead_letter", "on_closed_route", "'defer'"));
    for (section, key, value) in [
        ("dead_letter", "keep", "'reference'"),
        ("dead_letter", "store", "'kafka'"),
        ("checkpoint", "store", "'kafka'"),
        ("dead_letter", "on_bad_row", "'stop'"),
        ("retry", "route_max_attempts", "3"),
        ("retry", "route_timeout_ms", "3000"),
    ] {
        rig.configure(|config| config.set(section, key, value));
        rig.call(&["config", "check"]).assert_said(3, &["[config_conflict] … defer"]);
        rig.configure(|config| config.unset(section, key));
    }
    rig.configure(|config| config.set("source", "mode", "'poll'").set("dead_letter", "on_bad_row", "'stop'"));
    rig.call(&["config", "check"]).assert_success();
}

#[test]
#[ignore = "slow: waits for the client to report a missing topic"]
fn hold_names_the_setting_and_does_not_blame_the_brokers() {
    let mut team = Team::prepare();
    team.set("dead_letter", "on_closed_route", "'hold'");
    team.set("http", "stalled_after_ms", "1000");
    team.0.start_instances().unwrap();
    team.write("outbox", "late", 1..=1, 1);
    let mut reasons = String::new();
    eventually("the hold", || {
        reasons = team.0.instances[0].get("/readyz", LIMIT).unwrap().body;
        reasons.says("[topic_missing] … defer")
    });
    assert!(!reasons.says("[sink_stalled]"), "{reasons}");
}

#[test]
#[ignore = "slow: a drain gives up after a minute"]
fn drain_fails_while_rows_are_deferred() {
    let team = Team::prepare();
    team.write("outbox", "late", 1..=4, 2);
    let drain = team.0.walpost.begin(&["run", "--drain"]).unwrap();
    drain.wait(2 * LIMIT).unwrap().assert_said(9, &["events are deferred"]);
    team.0.create_topic("late").unwrap();
    team.call("run --drain").assert_success();
    team.expect("late", 4);
}

#[test]
#[ignore = "slow: extends missing_topic_delays_only_its_own_events_and_every_command_says_so"]
fn fill_defers_its_rows_behind_those_of_the_stream() {
    let mut team = Team::start();
    team.write("outbox", "late", 1..=20, 5);
    team.await_open(20);
    team.stop();
    team.lose_slot();
    team.write("outbox", "late", 21..=400, 150);
    team.write("outbox", ROUTE, 1..=10, 3);
    team.call("repair --fill --by created_at --rows-are-kept --yes").assert_success();
    team.expect(ROUTE, 10);
    team.0.start_instances().unwrap();
    team.write("outbox", "late", 401..=500, 150);
    // The fill has queued the first 20 rows again.
    team.await_open(520);
    team.0.create_topic("late").unwrap();
    team.expect("late", 500);
}

#[test]
#[ignore = "slow: defers 60,000 keys"]
fn stream_is_held_at_the_limit_on_keys_and_clearing_them_reads_each_entry_a_few_times() {
    let _cpus = lock_cpus();
    let mut team = Team::prepare();
    // This setting makes the relay defer by key. A topic's queue has no such limit.
    team.0.configure(|config| config.outbox_key("order_across_topics", "true")).unwrap();
    team.0.start_instances().unwrap();
    for last in (10_000..=60_000).step_by(10_000) {
        team.write("outbox", "late", last - 9_999..=last, 100_000);
        team.await_open(last);
    }
    team.write("outbox", "late", 60_001..=60_100, 100_000);
    eventually("the hold", || team.0.instances[0].get("/readyz", LIMIT).unwrap().body.says("[dlq_parked_limit]"));
    team.0.instances.clear();
    team.0.value("SELECT count(pg_stat_reset())").unwrap();
    team.0.create_topic("late").unwrap();
    team.0.start_instances().unwrap();
    team.expect("late", 60_100);
    team.stop();
    let reads = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'dead_letter'";
    let reads: u64 = team.0.value(reads).unwrap().parse().unwrap();
    assert!(reads < 40 * 60_000, "{reads}");
}

#[test]
#[ignore = "slow: starts its own broker with ACLs"]
fn denied_topic_is_deferred_whether_or_not_it_may_be_described() {
    let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), "denied", &["outbox"]);
    let name = rig.database.name().to_owned();
    let user = guarded_kafka().add_user(&name, "pearl").unwrap();
    user.allow(true, Resource::Topics("unrelated"), Operation::PRODUCE).unwrap();
    log_in(&mut rig, &name, "SCRAM-SHA-512", "pearl");
    rig.configure(|config| config.set("dead_letter", "on_closed_route", "'defer'"));
    let relay = rig.start_streaming();
    rig.insert("a", 0, 5);
    eventually("the deferred rows", || rig.value(COUNT_OPEN) == "5");
    relay.stop(LIMIT).unwrap().assert_success();

    user.allow(true, Resource::Topics(&rig.topic("")), &[Operation::Describe]).unwrap();
    rig.insert("b", 5, 5);
    let _relay = rig.start_streaming();
    eventually("the deferred rows", || rig.value(COUNT_OPEN) == "10");
    rig.call(&["status"]).assert_said(10, &["[rows_deferred] … [topic_not_authorized]"]);
    user.allow(true, Resource::Topics(&rig.topic("")), Operation::PRODUCE).unwrap();
    rig.assert_delivered(Repeats::Allowed);
}
