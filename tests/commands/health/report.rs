//! `status` and `wait` read the progress that a connected relay reports.

use walpost_testkit::destinations::Reply;
use walpost_testkit::relay::Relay;

use super::agreement::use_own_role;
use super::{shop_and_receiver, start};
use crate::support::rig::{LIMIT, eventually, while_locked};
use crate::support::shop::Shop;

const REPORTS: &str = "FROM pg_stat_activity WHERE datname = current_database()
    AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND classid::int8 / 32 = x'77616c00'::int8 / 32)";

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
        eventually("the event in the status", || shop.call("status").output.contains("the oldest pending event"));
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
    let begun = shop.rig.value("SELECT clock_timestamp()");
    let wait = shop.rig.walpost.begin(&["wait", "--timeout", "2m"]).unwrap();
    // A look that finds an unsettled event ends by reading the pauses.
    let has_looked = format!(
        "SELECT count(*) FROM pg_stat_activity
         WHERE datname = current_database() AND query LIKE '%walpost.destination%' AND pid <> pg_backend_pid()
           AND backend_start > '{begun}' AND state_change - backend_start > '1 s'"
    );
    eventually("a look", || shop.rig.value(&has_looked) != "0");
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
    // The walsender must outlast all cases.
    shop.set("source", "wal_sender_timeout_ms", "300000");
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
            "SELECT pg_advisory_unlock_all();
             SELECT count(pg_advisory_lock_shared(x'77616c00'::int4 + number::int4 - 1, word))
             FROM pg_replication_slots, unnest(ARRAY[active_pid + {pid_offset}, 0, 65535, 0, 0, 0,
                 extract(epoch FROM now() - '2000-01-01Z')::int4 - {age}]) WITH ORDINALITY AS words (word, number)
             WHERE database = '{own}' AND NOT temporary;
             SELECT pg_sleep(0.5);"
        );
        let client = walpost_testkit::servers::PostgresEndpoint::at(&server.url_for(user, None, database)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| client.psql(database, &report.repeat(10)).unwrap());
            assert_eq!(shop.call("wait --timeout 4s").code(), Some(code), "{user} {database} {report}");
        });
    }
}

#[test]
fn sessions_keep_their_names_and_a_bounded_number_of_locks() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    let _relay = start_without_copies(&mut shop);
    for count in 1..=5 {
        shop.write(1, "n");
        shop.expect(&receiver, count);
        shop.call("wait").assert_success();
    }
    let names = "SELECT count(DISTINCT application_name) FROM pg_stat_activity
                 WHERE datname = current_database() AND usename <> 'postgres'";
    assert_eq!(shop.rig.value(names), "1");
    let locks = format!("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid IN (SELECT pid {REPORTS})");
    eventually("the locks of two reports", || shop.rig.value(&locks) == "14");
}

#[test]
fn wait_works_without_pg_locks() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    use_own_role(&mut shop);
    let _relay = start(&shop);
    shop.rig.sql("REVOKE ALL ON pg_locks FROM PUBLIC");
    shop.write(1, "n");
    shop.call("wait").assert_success();
}
