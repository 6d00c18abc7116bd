//! What walpost costs the database, in logins, statements, plans, buffers and WAL.

mod cancellation;
mod equivalence;
mod growth;
mod many_outboxes;
mod many_partitions;
mod plans;
mod stale_statistics;

use std::thread::sleep;
use std::time::{Duration, Instant};

use walpost_testkit::cost::{JobCosts, Metered};
use walpost_testkit::ordinary::{Mode, ROUTE, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::shared_kafka;

use crate::support::rig::{LIMIT, WALPOST, eventually};

fn metered(mode: Mode) -> Metered {
    Metered::prepare(&*WALPOST, mode, shared_kafka()).unwrap()
}

#[track_caller]
fn assert_growth(small: &JobCosts, large: &JobCosts, percent: u64) {
    for (job, cost) in large {
        let cost = cost.unwrap();
        assert!(cost.buffers * 100 <= small[job].unwrap().buffers * percent, "{job:?}: {:?}, {cost:?}", small[job]);
        assert!(cost.logins <= 15, "{job:?}: {cost:?}");
    }
}

#[test]
#[ignore = "slow: watches for a minute"]
fn an_idle_pair_rarely_logs_in_and_the_standby_takes_over() {
    let mut metered = metered(Mode::Wal);
    metered.shop.start_instances().unwrap();
    sleep(Duration::from_secs(15));
    let started_at = Instant::now();
    let before = metered.counts().unwrap();
    sleep(Duration::from_secs(58));
    let counts = metered.counts().unwrap() - before;
    assert!(counts.logins <= 8 && counts.statements <= 8 * started_at.elapsed().as_secs(), "{counts:?}");
    metered.shop.instances.remove(0).kill9().unwrap();
    metered.load(1, "0").unwrap();
    metered.shop.consumer(ROUTE).unwrap().read_count(1, LIMIT).unwrap();
}

#[test]
#[ignore = "slow: loads many rows"]
fn small_jobs_do_not_grow_with_the_table() {
    for mode in [Mode::Wal, Mode::Poll] {
        let [small, large] = [15_000, 150_000].map(|rows| metered(mode).jobs_beside_rows(rows).unwrap());
        assert_growth(&small, &large, 125);
    }
}

#[test]
#[ignore = "slow: creates many tenants"]
fn jobs_grow_no_faster_than_the_tenants() {
    let [small, large] = [100, 400].map(|count| metered(Mode::Wal).jobs_beside_tenants(count, 3 * LIMIT).unwrap());
    assert_growth(&small, &large, 480);
}

#[test]
#[ignore = "slow: loads many rows"]
fn an_event_writes_little_wal_into_a_full_table() {
    let bytes = metered(Mode::Wal).wal_for_an_event(400_000).unwrap();
    assert!((200..=800).contains(&bytes), "{bytes}");
}

#[test]
#[ignore = "slow: watches a poller"]
fn a_poller_plans_few_of_its_statements() {
    for ordering in ["'key'", "'none'"] {
        let mut metered = metered(Mode::Poll);
        metered.shop.configure(|config| config.set("poll", "ordering", ordering)).unwrap();
        let _relay = metered.shop.start_instance().unwrap();
        for _ in 0..30 {
            metered.load(1, "0").unwrap();
            eventually("the mark", || metered.shop.value("SELECT every(status = 'sent') FROM outbox").unwrap() == "t");
        }
        for statement in ["walpost_row_id", "WITH fence"] {
            let query = format!(
                "SELECT sum(calls), sum(plans) FROM pg_stat_statements
                  WHERE userid = 'walpost'::regrole AND query NOT LIKE '%EXPLAIN%' AND query LIKE '%{statement}%'"
            );
            let row = metered.shop.postgres.psql("postgres", &query).unwrap().remove(0);
            let [calls, plans] = [0, 1].map(|column| row[column].parse::<u32>().unwrap());
            assert!(calls >= 30 && plans <= 10, "{ordering}, {statement}: {calls} calls, {plans} plans");
        }
    }
}

#[test]
#[ignore = "slow: waits for several horizons"]
fn only_partitions_with_new_rows_get_their_ranges_extended() {
    let metered = metered(Mode::Wal);
    let shop = &metered.shop;
    shop.sql(Role::Owner, "DROP TABLE outbox").unwrap();
    let init = ["init", "--with-outbox", "--partitioned", "--with-prune", "--grant-to", "walpost"];
    shop.call_as(Role::Administrator, &init).unwrap().assert_success();
    for year in 1990..2020 {
        let bounds = format!("FROM ('{year}-01-01') TO ('{year}-12-31')");
        shop.sql(Role::Owner, &format!("CREATE TABLE y{year} PARTITION OF outbox FOR VALUES {bounds}")).unwrap();
    }
    let relay = shop.start_instance().unwrap();
    let newest = "SELECT string_agg(leaf::regclass::text, ' ') FROM walpost.coverage_range
                  WHERE until_xid = (SELECT max(until_xid) FROM walpost.coverage_range)";
    for year in [1999, 2005] {
        eventually("one extended range", || {
            let insert = format!("INSERT INTO outbox VALUES (DEFAULT, 'order', 'k', 'E', '1', '{year}-06-01')");
            shop.sql(Role::Administrator, &insert).unwrap();
            sleep(Duration::from_millis(300));
            shop.value(newest).unwrap() == format!("y{year}")
        });
    }
    shop.call(&["wait"]).unwrap().assert_success();
    relay.stop(LIMIT).unwrap().assert_success();
    shop.call_as(Role::Administrator, &["prune", "--older-than", "1d", "--yes"]).unwrap().assert_success();
    assert_eq!(shop.value("SELECT count(*) FROM outbox").unwrap(), "0");
}

#[test]
#[ignore = "slow: loads many rows"]
fn check_prints_the_statements_for_a_large_costly_table() {
    const CODES: [&str; 2] = ["[outbox_id_random]", "[outbox_time_unindexed]"];
    for (mode, older) in [
        (
            Mode::Wal,
            "ALTER TABLE outbox ALTER id SET DEFAULT gen_random_uuid(), DROP CONSTRAINT outbox_created_at_id_key",
        ),
        (
            Mode::Poll,
            "ALTER TABLE outbox ALTER message_id SET DEFAULT gen_random_uuid(); DROP INDEX outbox_occurred_at_idx",
        ),
    ] {
        let metered = metered(mode);
        let shop = &metered.shop;
        shop.sql(Role::Owner, older).unwrap();
        assert!(!CODES.iter().any(|code| shop.call(&["check"]).unwrap().output.says(code)));
        metered.load(40_000, "0").unwrap();
        shop.migrate(&shop.config()).unwrap();
        let checked = shop.call(&["check"]).unwrap();
        for code in CODES {
            checked.assert_said(0, &[&format!("note: {code}")]);
        }
        for hint in checked.output.split("as the owner, run: ").skip(1) {
            shop.sql(Role::Owner, hint.lines().next().unwrap()).unwrap();
        }
        assert!(!CODES.iter().any(|code| shop.call(&["check"]).unwrap().output.says(code)));
        metered.load(1, "0").unwrap();
    }
}

#[test]
#[ignore = "slow: watches for half a minute"]
fn an_idle_poller_does_not_read_scheduled_rows() {
    let mut shop = metered(Mode::Poll).shop;
    let schedule = format!(
        "INSERT INTO outbox ({}, next_attempt_at)
         SELECT '{ROUTE}', n, 'T', '1', now() + interval '1 hour' FROM generate_series(1, 10000) AS n; ANALYZE outbox",
        Mode::Poll.columns()
    );
    shop.sql(Role::Owner, &schedule).unwrap();
    shop.start_instances().unwrap();
    let read = "SELECT seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 'outbox')
                FROM pg_stat_user_tables WHERE relname = 'outbox'";
    let rows_read = || shop.value(read).unwrap().parse::<u64>().unwrap();
    sleep(Duration::from_secs(15));
    let before = rows_read();
    sleep(Duration::from_secs(15));
    assert!(rows_read() - before < 10_000, "{} rows", rows_read() - before);
}
