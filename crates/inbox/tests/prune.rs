//! Pruning of old IDs.

use std::time::Duration;

use walpost_inbox::Delivery::{Duplicate, First, Stale};
use walpost_inbox::ErrorKind::InvalidInput;

use crate::driver::{DRIVERS, connect, event, installed, message};

const DAY: Duration = Duration::from_secs(86_400);

/// Returns the SQL that records the IDs 1 to `count`, as if two days ago.
fn old_ids(consumer: &str, count: u32) -> String {
    format!(
        "INSERT INTO walpost_inbox.message \
         SELECT '{consumer}', id, now() - interval '2 days' FROM generate_series(1, {count}) AS id"
    )
}

#[tokio::test]
async fn deletes_only_the_old_ids_of_one_consumer() {
    let (database, url) = installed();
    database.psql(&old_ids("other", 3)).unwrap();
    for driver in DRIVERS {
        let inbox = driver.inbox().prune_batch_rows(10);
        database.psql(&old_ids(&format!("{driver:?}"), 25)).unwrap();
        assert_eq!(driver.receive(&url, &inbox, &message("new")).await, Ok(First));
        assert_eq!(driver.prune(&url, &inbox, 3 * DAY).await, Ok(0));
        assert_eq!(driver.prune(&url, &inbox, DAY).await, Ok(25));
        assert_eq!(driver.receive(&url, &inbox, &message("new")).await, Ok(Duplicate));
        assert_eq!(driver.receive(&url, &inbox, &message("1")).await, Ok(First));
    }
    assert_eq!(database.value("SELECT count(*) FROM walpost_inbox.message WHERE consumer = 'other'").unwrap(), "3");
}

#[tokio::test]
async fn batch_is_bounded_and_skips_rows_that_another_pruner_holds() {
    let (database, url) = installed();
    database.psql(&old_ids("c", 25)).unwrap();
    let other = connect(&url).await;
    other.batch_execute("BEGIN; SELECT walpost_inbox.prune('c', '1 day', 10)").await.unwrap();
    let batch = || database.value("SET lock_timeout = '5s'; SELECT walpost_inbox.prune('c', '1 day', 10)").unwrap();
    assert_eq!([batch(), batch(), batch()], ["10", "5", "0"]);
}

#[tokio::test]
async fn sequence_detects_a_duplicate_after_its_id_is_pruned() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let inbox = driver.inbox();
        assert_eq!(driver.receive(&url, &inbox, &event("a", 1)).await, Ok(First));
        assert_eq!(driver.prune(&url, &inbox, Duration::from_micros(1)).await, Ok(1));
        assert_eq!(driver.receive(&url, &inbox, &event("a", 1)).await, Ok(Stale));
        assert_eq!(driver.receive(&url, &inbox, &event("a", 2)).await, Ok(First));
    }
}

#[tokio::test]
async fn rejects_invalid_ages_and_batch_sizes() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        for (rows, age) in [(1, Duration::ZERO), (1, Duration::MAX), (0, DAY), (-1, DAY)] {
            let inbox = driver.inbox().prune_batch_rows(rows);
            assert_eq!(driver.prune(&url, &inbox, age).await, Err(InvalidInput), "{driver:?} {rows} {age:?}");
        }
    }
}
