//! Recording and reporting of latency, and the upgrade that adds its column.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio_postgres::error::SqlState;
use walpost_inbox::Delivery::{Duplicate, First};
use walpost_inbox::ErrorKind::InvalidInput;
use walpost_inbox::{Inbox, SCHEMA};
use walpost_testkit::servers::Database;

use crate::driver::{DRIVERS, connect, empty, installed, message, wait_for_waiter};

const HOUR: Duration = Duration::from_secs(3600);
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
const OLD_SCHEMA: &str = include_str!("../../../tests/fixtures/formats/inbox-1-installer.sql");

/// Creates an inbox without the latency column, in which the consumer `inventory` has processed the ID `a-2`.
fn old_inbox() -> (Database, String) {
    let (database, url) = empty();
    database.psql(include_str!("../../../tests/fixtures/formats/inbox-1.sql")).unwrap();
    database.psql(OLD_SCHEMA).unwrap();
    (database, url)
}

#[tokio::test]
async fn records_the_time_since_the_event() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        for occurred_at in [SystemTime::now() - HOUR, UNIX_EPOCH - HOUR] {
            let inbox = Inbox::new(format!("{driver:?} {occurred_at:?}"));
            let before = occurred_at.elapsed().unwrap();
            assert_eq!(driver.consume(&url, &inbox, &message("a"), occurred_at).await, First);
            let latency = driver.latency(&url, &inbox, HOUR).await.unwrap().unwrap();
            let after = occurred_at.elapsed().unwrap();
            assert_eq!(latency.count, 1);
            assert!((before..=after).contains(&latency.max), "{driver:?}: {latency:?}");
        }
    }
}

#[tokio::test]
async fn future_event_has_zero_latency() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let inbox = driver.inbox();
        assert_eq!(driver.consume(&url, &inbox, &message("a"), SystemTime::now() + HOUR).await, First);
        assert_eq!(driver.latency(&url, &inbox, HOUR).await.unwrap().unwrap().max, Duration::ZERO);
    }
}

#[tokio::test]
async fn duplicate_records_nothing() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let inbox = driver.inbox();
        assert_eq!(driver.receive(&url, &inbox, &message("a")).await, Ok(First));
        assert_eq!(driver.consume(&url, &inbox, &message("a"), UNIX_EPOCH).await, Duplicate);
        assert_eq!(driver.latency(&url, &inbox, HOUR).await, Ok(None));
    }
}

#[test]
fn plan_for_an_empty_inbox_uses_the_primary_key() {
    let (database, _) = installed();
    let script = "
        VACUUM ANALYZE walpost_inbox.message;
        BEGIN;
        DO $$ BEGIN
            FOR n IN 1..100 LOOP
                PERFORM walpost_inbox.receive('c', n::text);
                PERFORM walpost_inbox.record_latency('c', n::text, now());
                ASSERT walpost_inbox.receive('c', n::text, 'order', '1', 0) = 'duplicate';
            END LOOP;
        END $$;
        SELECT pg_stat_get_xact_numscans('walpost_inbox.message_by_age'::regclass);
        SELECT count(latency) FROM walpost_inbox.message";
    assert_eq!(database.psql(script).unwrap().concat(), ["0", "100"]);
}

#[tokio::test]
async fn reports_percentiles_of_one_consumer_and_period() {
    let (database, url) = installed();
    let rows = "
        INSERT INTO walpost_inbox.message SELECT 'c', n, now(), n * interval '1 ms' FROM generate_series(1, 100) AS n;
        INSERT INTO walpost_inbox.message VALUES
            ('c', 'unmeasured', now(), NULL),
            ('c', 'old', now() - interval '2 hours', '1 day'),
            ('other', '1', now(), '1 day')";
    database.psql(rows).unwrap();
    for driver in DRIVERS {
        let latency = driver.latency(&url, &Inbox::new("c"), HOUR).await.unwrap().unwrap();
        assert_eq!(latency.count, 100);
        assert_eq!([latency.p50, latency.p95, latency.p99, latency.max], [50, 95, 99, 100].map(Duration::from_millis));
    }
}

#[tokio::test]
async fn rejects_invalid_periods() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        for period in [Duration::ZERO, Duration::MAX] {
            assert_eq!(driver.latency(&url, &driver.inbox(), period).await, Err(InvalidInput));
        }
    }
}

#[tokio::test]
async fn reads_and_prunes_stored_latencies() {
    let inbox = Inbox::new("inventory");
    for driver in DRIVERS {
        let (database, url) = old_inbox();
        database.psql(include_str!("../../../tests/fixtures/formats/inbox-latency-1.sql")).unwrap();
        driver.install(&url).await.unwrap();
        let latency = driver.latency(&url, &inbox, CENTURY).await.unwrap().unwrap();
        assert_eq!(latency.max, Duration::from_millis(250));
        assert_eq!(driver.prune(&url, &inbox, HOUR).await, Ok(2));
        assert_eq!(driver.latency(&url, &inbox, CENTURY).await, Ok(None));
    }
}

#[test]
fn rolling_deployment_keeps_data_grants_and_calls() {
    let (database, _) = old_inbox();
    let role = database.name();
    let grants = format!(
        "CREATE ROLE {role};
         GRANT USAGE ON SCHEMA walpost_inbox TO {role};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost_inbox TO {role}"
    );
    database.psql(&grants).unwrap();
    let as_consumer = |sql: &str| database.value(&format!("SET ROLE {role}; {sql}")).unwrap();
    for (round, schema) in [("1", SCHEMA), ("2", OLD_SCHEMA), ("3", SCHEMA)] {
        database.psql(schema).unwrap();
        assert_eq!(as_consumer("SELECT walpost_inbox.receive('inventory', 'a-2')"), "duplicate");
        let consume = format!(
            r#"SELECT walpost_inbox.receive('inventory', '"{round}"', 'order', 'b', '{round}'),
                      walpost_inbox.record_latency('inventory', '"{round}"', now())"#
        );
        assert_eq!(as_consumer(&consume), "first");
        assert_eq!(as_consumer("SELECT count FROM walpost_inbox.latency('inventory', '1 hour')"), round);
    }
}

#[tokio::test]
async fn consumers_continue_while_the_upgrade_waits() {
    let (database, url) = old_inbox();
    let slow_consumer = connect(&url).await;
    let other_consumer = connect(&url).await;
    let installer = connect(&url).await;
    slow_consumer.batch_execute("BEGIN; SELECT walpost_inbox.receive('c', 'slow')").await.unwrap();
    let consume = async {
        wait_for_waiter(&slow_consumer, "the slow consumer").await;
        let receive = "SET lock_timeout = '10s'; SELECT walpost_inbox.receive('c', 'other')";
        other_consumer.batch_execute(receive).await.unwrap();
        slow_consumer.batch_execute("COMMIT").await.unwrap();
    };
    let (upgrade, ()) = tokio::join!(installer.batch_execute(SCHEMA), consume);
    upgrade.unwrap();
    let received = "SELECT count(*) FROM walpost_inbox.message WHERE consumer = 'c' AND latency IS NULL";
    assert_eq!(database.value(received).unwrap(), "2");
}

#[test]
fn upgrade_restores_the_lock_timeout() {
    let (database, _) = old_inbox();
    let migration = format!("BEGIN; SET LOCAL lock_timeout = '7s'; {SCHEMA} SHOW lock_timeout; COMMIT");
    assert_eq!(database.value(&migration).unwrap(), "7s");
}

#[tokio::test]
#[ignore = "slow: the upgrade retries for 20 seconds"]
async fn blocked_upgrade_fails_and_changes_nothing() {
    let (database, url) = old_inbox();
    let backup = connect(&url).await;
    backup.batch_execute("BEGIN; LOCK TABLE walpost_inbox.message IN ACCESS SHARE MODE").await.unwrap();
    let error = connect(&url).await.batch_execute(SCHEMA).await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE));
    assert_eq!(database.value("SELECT to_regproc('walpost_inbox.record_latency') IS NULL").unwrap(), "t");
}
