//! On the ordinary set-up, a lost slot needs no preparation, and its fill is cheap.

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Ended, Says as _};
use walpost_testkit::servers::{Postgres, shared_kafka};
use walpost_testkit::workload::connection::{block_on, connect};

use crate::support::lost_slot::tracking;
use crate::support::rig::{LIMIT, WALPOST, eventually};

const INSERT: &str = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)";

fn call(shop: &Ordinary, line: &str) -> Ended {
    shop.call(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn publish_one_row(shop: &Ordinary) {
    shop.insert(ROUTE, "earlier", "0").unwrap();
    call(shop, "run --drain").assert_success();
}

fn drop_slot(shop: &Ordinary) {
    eventually("a free slot", || shop.sql(Role::Administrator, "SELECT pg_drop_replication_slot('walpost')").is_ok());
}

/// Writes two events of a key. The transaction that begins first writes last.
fn write_in_turns(shop: &Ordinary) {
    block_on(async {
        let early = connect(&shop.url(Role::Application)).await.unwrap();
        early.batch_execute("BEGIN; SELECT pg_current_xact_id()").await.unwrap();
        shop.insert(ROUTE, "7", "1").unwrap();
        early.batch_execute(&format!("{INSERT} VALUES ('order', '7', 'Changed', '2'); COMMIT")).await.unwrap();
    });
}

#[test]
fn the_runbooks_command_recovers_the_events_in_order() {
    let shop = Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap();
    call(&shop, "check --verbose").assert_said(0, &["[failover_needs_fill]"]);
    // The relay has never run.
    drop_slot(&shop);
    write_in_turns(&shop);
    let filled = call(&shop, "repair --fill --yes");
    filled.assert_success();
    assert!(!filled.output.says("warning"), "{}", filled.output);
    assert!(filled.output.says("only if writers lock the aggregate"), "{}", filled.output);
    let mut consumer = shop.consumer(ROUTE).unwrap();
    assert_eq!(Vec::from_iter(consumer.read_to_end(LIMIT).unwrap().iter().map(Received::value_text)), ["1", "2"]);

    shop.sql(Role::Owner, "ALTER TABLE outbox ALTER created_at SET DEFAULT now()").unwrap();
    call(&shop, "check --verbose").assert_said(0, &["[failover_unsafe] … reorder"]);
    drop_slot(&shop);
    write_in_turns(&shop);
    assert!(call(&shop, "repair").output.says("[fill_order_unproven] … 1 key"));
    // A new default does nothing for the rows of the gap.
    shop.sql(Role::Owner, "ALTER TABLE outbox ALTER created_at SET DEFAULT clock_timestamp()").unwrap();
    call(&shop, "repair --fill --yes").assert_said(0, &["warning: [fill_order_unproven] … 1 key"]);
}

#[test]
fn a_fill_warns_if_a_writer_overrides_the_time() {
    let shop = Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap();
    publish_one_row(&shop);
    drop_slot(&shop);
    let insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload, created_at)";
    let both = format!(
        "BEGIN; {insert} VALUES ('order', 7, 'T', '1', DEFAULT); {insert} VALUES ('order', 7, 'T', '2', now()); COMMIT"
    );
    shop.sql(Role::Application, &both).unwrap();
    assert!(!call(&shop, "check").output.says("[rows_before_slot]"));
    call(&shop, "repair --fill --yes").assert_said(0, &["warning: [fill_order_unproven] … 1 key"]);
}

#[test]
fn a_prune_needs_the_flag_or_the_setting_and_hides_no_other_delete() {
    let mut shop = Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap();
    let await_deletes = |shop: &Ordinary, count| {
        eventually("the statistics", || {
            shop.value("SELECT pg_stat_get_tuples_deleted('outbox'::regclass)").unwrap() == count
        });
    };
    shop.sql(Role::Owner, "GRANT DELETE ON outbox TO walpost").unwrap();
    publish_one_row(&shop);
    call(&shop, "prune --older-than published --yes").assert_success();
    await_deletes(&shop, "1");
    drop_slot(&shop);
    shop.insert(ROUTE, "7", "1").unwrap();
    call(&shop, "repair --fill --yes").assert_said(4, &["[fill_rows_deleted]", "--rows-are-kept"]);
    call(&shop, "repair --fill --rows-are-kept --yes").assert_said(0, &["1 row published"]);

    shop.configure(|config| config.set("source", "on_slot_lost", "'fill'")).unwrap();
    call(&shop, "check --verbose").assert_said(0, &["[failover_needs_fill]"]);
    shop.sql(Role::Application, "DELETE FROM outbox").unwrap();
    await_deletes(&shop, "2");
    call(&shop, "check --verbose").assert_said(0, &["[failover_unsafe] … lose events"]);
}

#[test]
fn adopting_the_slot_warns_of_skipped_events_and_records_them() {
    let shop = Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap();
    assert_eq!(call(&shop, "repair --adopt-slot --yes").log, "");
    publish_one_row(&shop);
    shop.insert(ROUTE, "7", "1").unwrap();
    shop.value("SELECT pg_replication_slot_advance('walpost', pg_current_wal_lsn())").unwrap();
    let adopted = call(&shop, "repair --adopt-slot --yes");
    adopted.assert_said(0, &["warning: [adoption_skips_events]"]);
    call(&shop, "history").assert_said(0, &["adopt slot", "LOSES"]);
    let remedy = adopted.log.trim().rsplit_once("walpost ").unwrap().1;
    call(&shop, &format!("{remedy} --yes")).assert_said(0, &["2 rows published"]);
}

/// Returns the rows of the outbox that all sessions have read, once those have ended.
fn rows_read(shop: &Ordinary) -> u32 {
    eventually("the sessions to end", || {
        shop.value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'walpost'").unwrap() == "0"
    });
    let read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'outbox'";
    shop.value(read).unwrap().parse().unwrap()
}

#[test]
fn a_fill_reads_the_table_twice() {
    const ROWS: u32 = 3000;
    for postgres in [Postgres::builder(), tracking()] {
        let mut shop = Ordinary::prepare_on(WALPOST.as_ref(), Mode::Wal, postgres, shared_kafka()).unwrap();
        shop.configure(|config| config.set("source", "on_slot_lost", "'fill'")).unwrap();
        let load = format!("{INSERT} SELECT 'order', n % 100, 'Changed', '0' FROM generate_series(1, {ROWS}) AS n");
        shop.sql(Role::Application, &load).unwrap();
        // The default margin has the whole table, and the update makes the fill send the old rows of a key.
        for (command, change) in [
            ("run --drain", "SELECT"),
            ("repair --fill --yes", "SELECT"),
            ("repair --fill --by created_at --margin 0s --yes", "UPDATE outbox SET type = 'New' WHERE ctid = '(0,1)'"),
        ] {
            publish_one_row(&shop);
            drop_slot(&shop);
            write_in_turns(&shop);
            shop.sql(Role::Application, change).unwrap();
            let before = rows_read(&shop);
            call(&shop, command).assert_said(0, &["[fill_started]"]);
            assert_eq!((rows_read(&shop) - before) / ROWS, 2, "{command}");
        }
    }
}
