//! Upkeep on a cluster that has run for years, or with a table that has grown.

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig, WALPOST, eventually};

#[test]
#[ignore = "slow: prepares an old cluster"]
fn pruning_resumes_once_the_old_rows_of_a_table_without_times_are_gone() {
    let server = Postgres::builder().old().start().unwrap();
    let rig = Rig::with_tables_on(server.endpoint(), shared_kafka(), "resumes", &["public.outbox"]);
    let is_old = "SELECT pg_current_xact_id()::text::int8 > 2 ^ 32 AND 'outbox'::regclass::oid::int8 > 2 ^ 31
                     AND pg_current_wal_lsn() > '100/0' AND (pg_control_checkpoint()).timeline_id > 1";
    assert_eq!(rig.value(is_old), "t");
    rig.insert("old", 0, 200_000);
    rig.set_up(&["--with-prune"]).assert_success();
    let count_after_prune = |key: &str| {
        rig.insert(key, 0, 1);
        rig.catch_up();
        rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
        rig.value(&format!("SELECT count(*) FROM outbox WHERE aggregateid = '{key}'"))
    };
    eventually("the statistics", || rig.value("SELECT pg_stat_get_live_tuples('outbox'::regclass)") == "200000");
    assert_eq!(count_after_prune("beside"), "1");
    rig.sql("DELETE FROM outbox WHERE aggregateid = 'old'; ANALYZE outbox");
    rig.catch_up();
    assert_eq!(count_after_prune("later"), "0");
    assert_eq!(rig.value("SELECT aggregateid FROM outbox"), "beside");
}

#[test]
#[ignore = "slow: restarts a server"]
fn a_key_ends_on_its_newest_event_when_a_frozen_row_gets_a_recent_commit_time() {
    let builder = Postgres::builder().setting("track_commit_timestamp", "on").setting("autovacuum", "off");
    let mut shop = Ordinary::prepare_on(WALPOST.as_ref(), Mode::Wal, builder, shared_kafka()).unwrap();
    let call = |shop: &Ordinary, line: &str| shop.call(&Vec::from_iter(line.split(' '))).unwrap();
    let advance = |shop: &Ordinary, count: u32| {
        let burn = format!(
            "SET synchronous_commit = off;
             DO $$ BEGIN FOR i IN 1..{count} LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$"
        );
        shop.sql(Role::Administrator, &burn).unwrap();
    };
    let drop_slot = |shop: &Ordinary| {
        let drop = "SELECT pg_drop_replication_slot('walpost')";
        eventually("a free slot", || shop.sql(Role::Administrator, drop).is_ok());
    };
    let write_old = |shop: &Ordinary, value: u32, age: &str| {
        let insert = format!(
            "INSERT INTO outbox ({}, created_at) VALUES ('{ROUTE}', 'old', 'Set', '{value}', now() - interval '{age}')
             RETURNING pg_current_xact_id()",
            Mode::Wal.columns()
        );
        shop.sql(Role::Application, &insert).unwrap()[0][0].parse::<u64>().unwrap()
    };
    advance(&shop, 1000);
    let first = write_old(&shop, 1, "2 years");
    advance(&shop, 5000);
    write_old(&shop, 2, "1 year");
    call(&shop, "run --drain").assert_success();
    drop_slot(&shop);
    call(&shop, "checkpoint forget").assert_success();
    shop.sql(Role::Administrator, "VACUUM FREEZE").unwrap();
    shop.postgres.wrap_around(first - 300).unwrap();
    call(&shop, "init --older-rows leave").assert_success();
    shop.insert(ROUTE, "new", "3").unwrap();
    call(&shop, "run --drain").assert_success();
    advance(&shop, 400);
    shop.insert(ROUTE, "new", "4").unwrap();
    drop_slot(&shop);

    call(&shop, "repair --fill --margin 0s --yes").assert_said(0, &["before a wraparound"]);
    let mut records = shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().to_vec();
    records.retain(|record| record.key_text() == "old");
    assert_eq!(records.last().map(Received::value_text).as_deref(), Some("2"));
}
