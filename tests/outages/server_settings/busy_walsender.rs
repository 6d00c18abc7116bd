//! A walsender that sends nothing for longer than `wal_sender_timeout` because it is working.

use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig, eventually, sleep_for, while_locked};
use crate::support::telemetry::metrics;

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn relay_keeps_a_silent_walsender_that_waits_for_a_lock() {
    // After autovacuum has processed a catalog, a new session opens all catalogs, and would wait for the lock too.
    let postgres = Postgres::builder().setting("autovacuum", "off").start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "busy", &["public.outbox"]);
    crate::support::roles::use_plain_role(&mut rig);
    rig.configure(|config| config.set("source", "wal_sender_timeout_ms", "4000"));
    rig.sql("ALTER TABLE outbox ADD COLUMN extra regconfig");
    let relay = rig.start_streaming();
    let walsender = rig.walsender().unwrap();
    // The output function of regconfig reads this catalog, which nothing else needs.
    while_locked(&rig.database, "LOCK TABLE pg_ts_config", || {
        rig.sql(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq, extra) \
             VALUES (gen_random_uuid(), 'order', 'key', 'Changed', '{\"seq\": 0}', 0, 3748::oid)",
        );
        let waits = format!("SELECT count(*) FROM pg_locks WHERE pid = {walsender} AND NOT granted");
        eventually("the walsender to wait for the lock", || rig.value(&waits) == "1");
        sleep_for(Duration::from_secs(6));
    });
    rig.assert_delivered(Repeats::Forbidden);
    assert_eq!(rig.walsender(), Some(walsender), "{}", relay.log());
    assert_eq!(metrics(&relay).value("walpost_reconnects_total", &[("cause", "source_silent")]).unwrap_or(0.0), 0.0);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: writes and decodes 1.5 million rows"]
fn relay_passes_a_large_transaction_of_another_table() {
    let postgres = Postgres::start().unwrap();
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "large", &["public.outbox"]);
    rig.sql("CREATE TABLE other AS SELECT n FROM generate_series(1, 1500000) AS n");
    rig.init();
    rig.configure(|config| config.set("source", "wal_sender_timeout_ms", "1000"));
    let relay = rig.start_streaming();
    rig.sql("UPDATE other SET n = n + 1");
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
