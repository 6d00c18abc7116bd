//! The ordinary set-up of the test kit works in both modes.

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE};

use crate::support::rig::{LIMIT, WALPOST, eventually};

const RELAY_USERS: &str = "
    SELECT string_agg(DISTINCT usename || ' ' || usesuper, ', ')
    FROM pg_stat_activity JOIN pg_user USING (usename) WHERE application_name LIKE 'walpost%'";

fn assert_publishes_through_a_rolling_update(mode: Mode) {
    let mut shop = Ordinary::start(&*WALPOST, mode).unwrap();
    assert_eq!(shop.value(RELAY_USERS).unwrap(), "walpost false");
    assert_eq!(shop.value("SHOW max_replication_slots").unwrap(), "10");
    shop.insert(ROUTE, "42", "1").unwrap();
    for stopped in shop.roll().unwrap() {
        stopped.assert_success();
    }
    shop.insert(ROUTE, "42", "2").unwrap();
    shop.call(&["wait", "--timeout", "50s"]).unwrap().assert_success();

    let mut consumer = shop.consumer(ROUTE).unwrap();
    let payloads: Vec<String> = consumer.read_to_end(LIMIT).unwrap().iter().map(Received::value_text).collect();
    assert_eq!(payloads, ["1", "2"]);
    shop.call(&["check"]).unwrap().assert_success();
    assert_eq!(shop.instances.len(), 2);
    eventually("both instances to be healthy", || {
        shop.instances.iter().all(|instance| shop.call_beside(instance, &["status"]).unwrap().status.success())
    });
}

#[test]
fn wal_mode_publishes_through_a_rolling_update() {
    assert_publishes_through_a_rolling_update(Mode::Wal);
}

#[test]
fn poll_mode_publishes_through_a_rolling_update() {
    assert_publishes_through_a_rolling_update(Mode::Poll);
}
