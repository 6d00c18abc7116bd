//! Another session's lock stops no delivery that PostgreSQL would allow, and every command says who holds it.

use std::path::Path;
use std::time::Duration;

use walpost_postgres::ConnectionSettings;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql::Session;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Relay, Says as _};
use walpost_testkit::servers::{Postgres, postgres_of, shared_kafka};

use crate::support::rig::{LIMIT, WALPOST, eventually};

/// Each lock, and whether it keeps others from reading the outbox.
const LOCKS: [(&str, bool); 4] =
    [("LOCK outbox", true), ("LOCK outbox_old", true), ("LOCK reports", false), ("SELECT count(*) FROM outbox", false)];

/// The commands that may wait, if they say for whom.
const COMMANDS: [&str; 6] =
    ["wait", "explain --key 1", "replay --since 1h", "prune --older-than 1d", "reconcile --since 1h", "dlq list"];

/// Longer than the interval at which a streaming relay reads the catalog.
const WATCH_INTERVAL: Duration = Duration::from_secs(7);

const HOLDER: &str = "FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND usename = 'shop_owner'";

/// Sets up a partitioned outbox that is pruned each second, and another published table.
fn partitioned_shop(mode: Mode) -> Ordinary {
    let server = Postgres::builder().programs(&postgres_of(18).unwrap());
    let mut shop = Ordinary::prepare_on(Path::new(&*WALPOST), mode, server, shared_kafka()).unwrap();
    let route = shop.columns.split(',').next().unwrap();
    let migration = format!(
        "CREATE TABLE split (LIKE outbox INCLUDING DEFAULTS INCLUDING IDENTITY INCLUDING CONSTRAINTS,
                             PRIMARY KEY (id, {route})) PARTITION BY LIST ({route});
         DROP TABLE outbox; ALTER TABLE split RENAME TO outbox;
         CREATE TABLE outbox_old PARTITION OF outbox FOR VALUES IN ('old');
         CREATE TABLE outbox_new PARTITION OF outbox DEFAULT;
         CREATE TABLE reports (id int PRIMARY KEY)"
    );
    shop.sql(Role::Owner, &migration).unwrap();
    if mode == Mode::Wal {
        shop.sql(Role::Owner, "ALTER PUBLICATION walpost ADD TABLE reports WHERE (id > 0)").unwrap();
    }
    shop.configure(|config| config.set("retention", "older_than", "'1d'").set("retention", "interval_ms", "'1s'"))
        .unwrap();
    shop.call_as(Role::Administrator, &["init", "--grant-to", "walpost"]).unwrap().assert_success();
    shop
}

/// Passes the holder's pid to `work`.
fn while_held<T>(shop: &Ordinary, lock: &str, work: impl FnOnce(&str) -> T) -> T {
    struct Release<'a>(&'a Ordinary);
    impl Drop for Release<'_> {
        fn drop(&mut self) {
            let _ = self.0.sql(Role::Administrator, &format!("SELECT pg_terminate_backend(pid) {HOLDER}"));
        }
    }
    std::thread::scope(|scope| {
        scope.spawn(|| shop.sql(Role::Owner, &format!("BEGIN; {lock}; SELECT pg_sleep(600)")).is_ok());
        let _release = Release(shop);
        eventually("the lock", || shop.value(&format!("SELECT count(*) {HOLDER}")).unwrap() == "1");
        work(&format!("pid {}", shop.value(&format!("SELECT pid {HOLDER}")).unwrap()))
    })
}

/// Starts each command, and returns it once it has ended or named the holder.
fn begin_commands(shop: &Ordinary, holder: &str) -> Vec<Relay> {
    let mut commands = Vec::new();
    for line in COMMANDS {
        let command = shop.walpost.begin(&Vec::from_iter(line.split(' '))).unwrap();
        eventually(line, || !command.is_running() || command.log().contains(holder));
        commands.push(command);
    }
    commands
}

fn works_beside_each_lock(mode: Mode) {
    let shop = partitioned_shop(mode);
    let mut consumer = shop.consumer(ROUTE).unwrap();
    for (index, (lock, blocks_outbox)) in LOCKS.into_iter().enumerate() {
        let stops_delivery = blocks_outbox && mode == Mode::Poll;
        shop.insert(ROUTE, "1", "1").unwrap();
        let (relay, commands) = while_held(&shop, lock, |holder| {
            let relay = shop.walpost.start().unwrap();
            if stops_delivery {
                relay.wait_for_log(holder, LIMIT).unwrap();
            } else {
                consumer.read_count(index + 1, LIMIT).unwrap();
                std::thread::sleep(WATCH_INTERVAL);
                assert!(!relay.log().says("reconnecting"), "{lock}: {}", relay.log());
            }
            let status = shop.call(&["status"]).unwrap();
            assert_eq!(status.status.success(), !stops_delivery, "{lock}: {status:?}");
            for report in [status, shop.call(&["check"]).unwrap()] {
                assert_eq!(report.output.says(holder), blocks_outbox, "{lock}: {report:?}");
                assert!(!report.output.says("statement timeout"), "{lock}: {report:?}");
            }
            (relay, begin_commands(&shop, holder))
        });
        consumer.read_count(index + 1, LIMIT).unwrap();
        for command in commands {
            let ended = command.wait(LIMIT).unwrap();
            assert!(ended.status.success() || ended.log.says("pid "), "{lock}: {ended:?}");
        }
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

#[test]
#[ignore = "slow: installs PostgreSQL 18, and waits beside locks"]
fn both_modes_work_beside_each_lock() {
    std::thread::scope(|scope| {
        for mode in [Mode::Wal, Mode::Poll] {
            scope.spawn(move || works_beside_each_lock(mode));
        }
    });
}

const TABLES: &str = r#"
    CREATE SCHEMA other;
    CREATE TABLE plain (a int, gone int, b text, twice int GENERATED ALWAYS AS (a * 2) STORED);
    ALTER TABLE plain DROP gone;
    CREATE TABLE heir () INHERITS (plain);
    CREATE UNLOGGED TABLE other.scratch (a int);
    CREATE TABLE other.root (a int, b text) PARTITION BY LIST (a);
    CREATE TABLE middle PARTITION OF other.root FOR VALUES IN (1, 2) PARTITION BY LIST (a);
    CREATE TABLE leaf PARTITION OF middle FOR VALUES IN (1);
    CREATE UNLOGGED TABLE other.rest PARTITION OF other.root DEFAULT;
    CREATE TABLE odd (specific_schema text, created text, gone int, "Two ""words""" text, "user" int);
    ALTER TABLE odd DROP gone;
    DO $$ BEGIN
        EXECUTE (SELECT 'CREATE TABLE wide (' || string_agg('column_' || n || ' int', ', ') || ')'
                 FROM generate_series(1, 90) AS n);
    END $$"#;

/// Each with the first version that accepts it.
const PUBLICATIONS: [(u32, &str); 12] = [
    (14, "ALL TABLES"),
    (14, "TABLE plain, other.root"),
    (14, "TABLE ONLY plain, middle"),
    (14, "TABLE leaf, other.root"),
    (15, "TABLE ONLY plain (a, b) WHERE (a > 1), leaf WHERE (b <> 'x')"),
    (15, r#"TABLE odd WHERE (created || "Two ""words""" <> 'it''s specific_catalog' AND "user" IN (1, 2))"#),
    (15, "TABLE odd WHERE (specific_schema IS NULL OR lower(created) LIKE 'a\\_%')"),
    (15, "TABLE wide WHERE (column_1 < column_90)"),
    (15, "TABLES IN SCHEMA public"),
    (15, "TABLES IN SCHEMA other"),
    (15, "TABLE leaf WHERE (a > 1), TABLES IN SCHEMA other"),
    (15, "TABLE ONLY plain WHERE (a > 1), TABLES IN SCHEMA public"),
];

const VIEW: &str = "
    SELECT concat(schemaname, '.', tablename, ' ',
                  (SELECT string_agg(name, ',') FROM jsonb_array_elements_text(to_jsonb(t) -> 'attnames') AS name), ' ',
                  to_jsonb(t) ->> 'rowfilter', ';')
    FROM pg_publication_tables AS t GROUP BY schemaname, tablename, 1 ORDER BY schemaname, tablename";

#[tokio::test]
#[ignore = "slow: installs three versions of PostgreSQL"]
async fn the_published_tables_are_those_of_the_servers_own_view() {
    for major in [14, 15, 18] {
        let builder =
            if major == 15 { Postgres::builder() } else { Postgres::builder().programs(&postgres_of(major).unwrap()) };
        let postgres = builder.start().unwrap();
        postgres.psql("postgres", TABLES).unwrap();
        let settings = ConnectionSettings::from_url(&postgres.url("postgres"), |_| None).unwrap();
        let session = Session::connect(&settings, LIMIT).await.unwrap();
        for (_, tables) in PUBLICATIONS.into_iter().filter(|(since, _)| *since <= major) {
            for via_root in [false, true] {
                let create =
                    format!("CREATE PUBLICATION p FOR {tables} WITH (publish_via_partition_root = {via_root})");
                postgres.psql("postgres", &format!("DROP PUBLICATION IF EXISTS p; {create}")).unwrap();
                let mut ours = Vec::new();
                for table in inspect::publications(&session, &["p".to_owned()]).await.unwrap().remove(0).tables {
                    let columns = table.columns.unwrap_or_default().join(",");
                    ours.push(format!("{} {columns} {};", table.name, table.row_filter.unwrap_or_default()));
                }
                assert_eq!(ours, postgres.psql("postgres", VIEW).unwrap().concat(), "PostgreSQL {major}: {create}");
            }
        }
    }
}
