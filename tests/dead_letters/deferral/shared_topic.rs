//! Two outboxes send the events of one key to one topic.

use walpost_testkit::destinations::Server as _;
use walpost_testkit::ordinary::{ROUTE, Role};
use walpost_testkit::relay::{Config, Relay, Says as _, toml_string};

use super::Team;
use super::webhook::{DEFER_BY_KEY, LATE, await_open, expect_late, open, write_late};
use crate::support::rig::{LIMIT, eventually};

const HELD: &str = "[rows_held] … public.second … public.outbox";

/// Returns the file with a second outbox that routes like the first.
fn with_second(team: &Team) -> Config {
    team.0.config().outbox("public.second", &[]).outbox_key("topic", &toml_string(&team.0.topic("{route}")))
}

#[track_caller]
fn await_hold(instances: &[Relay], reason: &str) {
    eventually("the hold", || instances.iter().any(|relay| relay.get("/readyz", LIMIT).unwrap().body.says(reason)));
}

#[test]
fn rows_of_both_outboxes_share_the_queue_of_their_topic() {
    let mut team = Team::prepare();
    let file = with_second(&team);
    team.0.migrate(&file).unwrap();
    team.0.configure(|_| file).unwrap();
    team.0.start_instances().unwrap();
    team.write("outbox", "late", 1..=3, 1);
    team.write("second", "late", 4..=5, 1);
    team.write("outbox", "late", 6..=7, 1);
    team.write("second", ROUTE, 1..=1, 1);
    team.expect(ROUTE, 1);
    team.await_open(7);
    team.0.instances.remove(0).kill9().unwrap();
    team.write("second", "late", 8..=8, 1);
    team.0.create_topic("late").unwrap();
    team.expect("late", 8);
    team.await_health();
}

#[test]
fn row_waits_for_the_deferred_rows_of_its_key_in_another_outbox() {
    let mut team = Team::prepare();
    let file = with_second(&team);
    team.0.migrate(&file).unwrap();
    team.0.sql(Role::Administrator, DEFER_BY_KEY).unwrap();
    team.0.configure(|_| file).unwrap();
    team.0.start_instances().unwrap();
    team.write("outbox", "late", 1..=3, 1);
    // The same key flows in another topic.
    team.write("second", ROUTE, 1..=1, 1);
    team.expect(ROUTE, 1);
    team.write("second", "late", 4..=5, 1);
    team.write("outbox", "late", 6..=7, 1);
    team.write("second", "late", 8..=8, 1);
    await_hold(&team.0.instances, HELD);

    // The next instance knows those rows only from the DLQ.
    team.0.instances.remove(0).kill9().unwrap();
    await_hold(&team.0.instances, HELD);
    team.await_open(3);
    team.0.create_topic("late").unwrap();
    team.expect("late", 8);
    team.await_health();
}

#[test]
fn row_waits_for_the_deferred_rows_of_its_key_in_an_added_outbox() {
    let mut team = Team::start();
    let file = with_second(&team);
    team.0.migrate(&file).unwrap();
    team.write("second", ROUTE, 1..=2, 1);
    team.write("outbox", ROUTE, 3..=4, 1);
    team.write("second", ROUTE, 5..=5, 1);
    await_hold(&team.0.instances, "[rows_held] … public.outbox … public.second");
    team.0.instances.drain(..).rev().for_each(|instance| drop(instance.kill9().unwrap()));
    team.0.configure(|_| file).unwrap();
    team.0.start_instances().unwrap();
    team.expect(ROUTE, 5);
    team.await_health();
}

#[test]
fn only_deferred_rows_delay_another_outbox() {
    let (mut shop, receiver) = open();
    shop.rig.configure(|config| config.outbox("public.second", &[]).outbox_key("layout", "'debezium'"));
    shop.call("init --with-outbox").assert_success();
    shop.rig.sql(DEFER_BY_KEY);
    let write_second = |key: &str, payload: u32| {
        shop.rig.sql(&format!(
            "INSERT INTO second (aggregatetype, aggregateid, type, payload) VALUES ('late', '{key}', 'E', '{payload}')"
        ));
    };
    write_late(&shop, "k", &["1", "2"]);
    write_second("k", 3);
    write_late(&shop, "k", &["4"]);
    let relay = [shop.rig.start_streaming()];
    await_hold(&relay, HELD);
    receiver.create_topic(LATE).unwrap();
    expect_late(&receiver, &["1", "2", "3", "4"]);

    receiver.limit_size(true).unwrap();
    write_late(&shop, "k", &[&format!("\"{}\"", "x".repeat(receiver.oversized()))]);
    await_open(&shop, 1);
    write_second("k", 5);
    expect_late(&receiver, &["5"]);
}
