//! `status` and `wait` read the progress that a connected relay reports.

use walpost_testkit::destinations::Reply;
use walpost_testkit::relay::Relay;

use super::agreement::use_own_role;
use super::{shop_and_receiver, start};
use crate::support::rig::{LIMIT, eventually, while_locked};
use crate::support::shop::Shop;

const REPORTS: &str =
    "FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'walpost:1 %'";

/// Starts a relay whose role, like that of the commands, cannot copy the slot.
fn start_without_copies(shop: &mut Shop) -> Relay {
    use_own_role(shop);
    shop.rig.sql("REVOKE ALL ON FUNCTION pg_copy_logical_replication_slot(name, name, boolean) FROM PUBLIC");
    let relay = start(shop);
    eventually("a report", || shop.rig.value(&format!("SELECT count(*) {REPORTS}")) == "1");
    relay
}

#[test]
fn commands_decode_no_wal_beside_an_open_transaction() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    let _relay = start_without_copies(&mut shop);
    shop.write(3, "n");
    while_locked(&shop.rig.database, "CREATE TABLE bulk AS SELECT generate_series(1, 50000)", || {
        shop.call("wait").assert_success();
        shop.write(1, "'down'");
        eventually("the event in the status", || shop.call("status").output.contains("the oldest unsettled event"));
        shop.call("wait --timeout 2s").assert_said(9, &["[events_unsettled]"]);
    });
}

#[test]
#[ignore = "slow: waits for retries"]
fn a_later_stuck_event_does_not_delay_wait() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    let _relay = start_without_copies(&mut shop);
    receiver.fail_keys(&[("earlier", Reply::Status(503)), ("later", Reply::Status(503))]);
    shop.write(1, "'earlier'");
    shop.rig.sql("CREATE TABLE other AS SELECT 1");
    let wait = shop.rig.walpost.begin(&["wait", "--timeout", "2m"]).unwrap();
    let has_looked = "SELECT count(*) FROM pg_stat_activity
                      WHERE datname = current_database() AND query LIKE '%wal_status is lost%' AND pid <> pg_backend_pid()
                        AND state_change - backend_start > '1 s'";
    eventually("a look", || shop.rig.value(has_looked) != "0");
    shop.write(1, "'later'");
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert!(wait.is_running());
    receiver.fail_keys(&[("later", Reply::Status(503))]);
    wait.wait(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: waits for timeouts"]
fn only_a_fresh_report_of_the_slots_own_reader_counts() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    use_own_role(&mut shop);
    let relay = start(&shop);
    eventually("a report", || shop.rig.value(&format!("SELECT count(*) {REPORTS}")) == "1");
    let role = shop.rig.value(&format!("SELECT usename {REPORTS}"));
    relay.sigstop().unwrap();
    shop.rig.sql(&format!("SELECT pg_terminate_backend(pid, 5000) {REPORTS}"));
    shop.write(1, "n");
    let server = shop.rig.database.endpoint();
    let own = shop.rig.database.name();
    for (user, database, pid_offset, age, code) in [
        ("postgres", own, 0, 0, 9),
        (&role, "postgres", 0, 0, 9),
        (&role, own, 1, 0, 9),
        (&role, own, 0, 20, 9),
        (&role, own, 0, 0, 0),
    ] {
        let report = format!(
            "SELECT set_config('application_name', format('walpost:1 %s ffffffffffff 0 0 %s', to_hex(active_pid + {pid_offset}),
                 to_hex(extract(epoch FROM now() - '2000-01-01Z')::int8 - {age})), false), pg_sleep(0.5)
             FROM pg_replication_slots WHERE database = '{own}' AND NOT temporary;"
        );
        let client = walpost_testkit::servers::PostgresEndpoint::at(&server.url_for(user, None, database)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| client.psql(database, &report.repeat(10)).unwrap());
            assert_eq!(shop.call("wait --timeout 4s").code(), Some(code), "{user} {database} {pid_offset} {age}");
        });
    }
}
