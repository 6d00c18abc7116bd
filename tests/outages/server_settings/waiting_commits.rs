//! A commit waits for a synchronous standby, so a failover could still undo it.

use walpost_testkit::relay::{Relay, Says as _};
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_for_value;

const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Starts a server on which only a transaction that asks for it waits for a standby.
fn server(standby_names: &str) -> Postgres {
    let builder = Postgres::builder().setting("synchronous_standby_names", standby_names);
    let builder = builder.setting("synchronous_commit", "local").setting("logical_decoding_work_mem", "64kB");
    builder.setting("log_statement", "all").start().unwrap()
}

fn rig_on(postgres: &Postgres) -> Rig {
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "waiting_commit");
    rig.sql("CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, payload text)");
    // A checkpoint in the database would wait for the standby too.
    rig.configure(|config| config.outbox("public.outbox", &[]).stdout().set("checkpoint", "store", "'slot'"));
    rig.init();
    rig
}

fn insert(first: usize, last: usize) -> String {
    format!("INSERT INTO outbox SELECT n, 'order', 'key', n FROM generate_series({first}, {last}) AS n")
}

/// Writes one event, then `count` in a commit that waits, and then one more. Only the first may be published until the
/// wait ends.
fn assert_waits_for_the_commit(rig: &Rig, relay: &Relay, count: usize) {
    rig.sql(&insert(1, 1));
    let (is_reported, delivered, is_confirmed) = std::thread::scope(|scope| {
        let commit = format!("BEGIN; SET LOCAL synchronous_commit = on; {}; COMMIT", insert(2, count + 1));
        scope.spawn(move || rig.database.psql(&commit));
        eventually("the commit to wait", || rig.value(&format!("SELECT count(*) {WAITING}")) == "1");
        let after_commit = rig.value("SELECT pg_current_wal_flush_lsn()");
        rig.sql(&insert(count + 2, count + 2));
        let is_reported = relay.wait_for_log("[waiting_for_standby]", LIMIT).is_ok();
        let delivered = relay.wait_for_output(1, LIMIT).map(|lines| lines.len()).ok();
        let is_confirmed = rig.slot(&format!("confirmed_flush_lsn >= '{after_commit}'"));
        // Release the commit before any assertion, because the scope waits for it.
        rig.sql(&format!("SELECT pg_cancel_backend(pid) {WAITING}"));
        (is_reported, delivered, is_confirmed)
    });
    assert_eq!((is_reported, delivered, is_confirmed.as_str()), (true, Some(1), "f"), "{}", relay.log());
    assert_eq!(relay.wait_for_output(count + 2, LIMIT).unwrap().len(), count + 2);
    assert!(!relay.get("/metrics", LIMIT).unwrap().body.contains("waiting_for_standby"));
    assert!(!relay.log().says("[reconnecting]"), "{}", relay.log());
}

fn count_snapshots(postgres: &Postgres) -> usize {
    postgres.log().matches("::bit(32)::int::oid AS timeline").count()
}

#[test]
fn event_waits_for_its_synchronous_commit() {
    let postgres = server("absent");
    let rig = rig_on(&postgres);
    assert_waits_for_the_commit(&rig, &rig.start_streaming(), 1);
}

#[test]
#[ignore = "slow: extends event_waits_for_its_synchronous_commit"]
fn streamed_transaction_waits_after_a_reload_of_the_setting() {
    let postgres = server("");
    let rig = rig_on(&postgres);
    let relay = rig.start_streaming();
    rig.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'; SELECT pg_reload_conf()");
    eventually("the reload", || rig.value("SHOW synchronous_standby_names") == "absent");
    let checks = || postgres.log().matches("AS slot_holder").count();
    let before = checks();
    eventually("a complete check", || checks() >= before + 2);
    assert_waits_for_the_commit(&rig, &relay, 3000);
}

#[test]
fn backlog_needs_one_snapshot_and_other_servers_need_none() {
    for (standby_names, expected) in [("absent", 1), ("", 0)] {
        let postgres = server(standby_names);
        let rig = rig_on(&postgres);
        rig.sql(&format!("DO $$ BEGIN FOR i IN 1..2000 LOOP {}; COMMIT; END LOOP; END $$", insert(1, 1)));
        let relay = rig.start_streaming();
        wait_for_value(&relay, "walpost_delivered_records_total", &[], 2000.0);
        // PostgreSQL 14 also sends the relay's own transactions.
        let snapshots = count_snapshots(&postgres);
        assert!((expected..=10 * expected).contains(&snapshots), "{snapshots} with {standby_names:?}");
    }
}
