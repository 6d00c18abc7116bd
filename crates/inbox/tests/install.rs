//! Installation and the stored format.

use walpost_inbox::Delivery::{Duplicate, First, Stale};
use walpost_inbox::ErrorKind::{FormatNewer, NotInstalled, SequenceGap};
use walpost_inbox::{Inbox, SCHEMA};

use crate::driver::{DRIVERS, connect, contend, empty, event, installed, message};

#[tokio::test]
async fn concurrent_installs_succeed() {
    for driver in DRIVERS {
        let (_database, url) = empty();
        assert_eq!(driver.receive(&url, &driver.inbox(), &message("a")).await, Err(NotInstalled));
        // The first round creates the inbox, and the second replaces its functions.
        for _ in 0..2 {
            contend(&url, SCHEMA, driver.install(&url), "COMMIT").await.unwrap();
        }
        assert_eq!(driver.receive(&url, &driver.inbox(), &message("a")).await, Ok(First));
    }
}

#[tokio::test]
async fn reinstall_does_not_wait_for_running_consumers() {
    let (database, url) = installed();
    let consumer = connect(&url).await;
    consumer.batch_execute("BEGIN; SELECT walpost_inbox.receive('c', 'a', 'order', 'a', 1)").await.unwrap();
    database.psql(&format!("SET lock_timeout = '5s'; {SCHEMA}")).unwrap();
}

#[tokio::test]
async fn reads_format_1() {
    for driver in DRIVERS {
        let (database, url) = empty();
        database.psql(include_str!("../../../tests/fixtures/formats/inbox-1.sql")).unwrap();
        driver.install(&url).await.unwrap();
        for (sequence, expected) in [(1, Ok(Stale)), (2, Ok(Duplicate)), (4, Err(SequenceGap)), (3, Ok(First))] {
            assert_eq!(driver.receive(&url, &Inbox::new("inventory"), &event("a", sequence)).await, expected);
        }
    }
}

#[tokio::test]
async fn refuses_to_install_over_a_newer_format() {
    let (database, url) = installed();
    let newer = "CREATE OR REPLACE FUNCTION walpost_inbox.format_version() RETURNS integer LANGUAGE sql AS 'SELECT 2'";
    database.psql(newer).unwrap();
    for driver in DRIVERS {
        assert_eq!(driver.install(&url).await.unwrap_err().kind(), FormatNewer);
    }
}
