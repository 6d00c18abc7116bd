//! Two transactions that receive the same message, or messages of the same aggregate.

use walpost_inbox::Delivery::{Duplicate, First, Stale};
use walpost_inbox::ErrorKind::{Conflict, SequenceGap};
use walpost_inbox::Inbox;

use crate::driver::{DRIVERS, contend, event, installed, message};

const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
const REPEATABLE_READ: &str = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ";
const SERIALIZABLE: &str = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE";

/// Returns the SQL that receives [`event`]`("a", sequence)`.
fn receive_event(consumer: &str, sequence: i64) -> String {
    format!("SELECT walpost_inbox.receive('{consumer}', 'a-{sequence}', 'order', 'a', {sequence})")
}

#[tokio::test]
async fn second_transaction_waits_and_is_first_only_after_a_rollback() {
    let (_database, url) = installed();
    let cases = [
        (READ_COMMITTED, "COMMIT", Ok(Duplicate)),
        (READ_COMMITTED, "ROLLBACK", Ok(First)),
        (REPEATABLE_READ, "COMMIT", Err(Conflict)),
        (REPEATABLE_READ, "ROLLBACK", Ok(First)),
        (SERIALIZABLE, "COMMIT", Err(Conflict)),
        (SERIALIZABLE, "ROLLBACK", Ok(First)),
    ];
    for driver in DRIVERS {
        for (isolation, end, expected) in cases {
            let consumer = format!("{driver:?}, {isolation}, {end}");
            let inbox = Inbox::new(&consumer);
            let by_id = format!("SELECT walpost_inbox.receive('{consumer}', 'x')");
            // The second event finds a row for its aggregate, and the first does not.
            let messages = [
                (by_id, message("x")),
                (receive_event(&consumer, 1), event("a", 1)),
                (receive_event(&consumer, 2), event("a", 2)),
            ];
            for (first, message) in messages {
                let receive = || driver.receive_after(isolation, &url, &inbox, &message);
                let result = contend(&url, &first, receive(), end).await;
                assert_eq!(result.map_err(|error| error.kind()), expected, "{first}");
                assert_eq!(receive().await.unwrap(), Duplicate, "the retry of {first}");
            }
        }
    }
}

#[tokio::test]
async fn event_waits_for_its_predecessor() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        for (end, expected) in [("COMMIT", Ok(First)), ("ROLLBACK", Err(SequenceGap))] {
            let consumer = format!("{driver:?}, {end}");
            let inbox = Inbox::new(&consumer);
            assert_eq!(driver.receive(&url, &inbox, &event("a", 1)).await, Ok(First));
            let third = event("a", 3);
            let result = contend(&url, &receive_event(&consumer, 2), driver.receive(&url, &inbox, &third), end).await;
            assert_eq!(result, expected, "{consumer}");
        }
    }
}

#[tokio::test]
async fn overlapping_batches_of_one_aggregate_do_not_deadlock() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let (consumer, inbox, second) = (format!("{driver:?}"), driver.inbox(), event("a", 2));
        let rest = format!("{}; COMMIT", receive_event(&consumer, 2));
        let result = contend(&url, &receive_event(&consumer, 1), driver.receive(&url, &inbox, &second), &rest).await;
        assert_eq!(result, Ok(Duplicate), "{driver:?}");
    }
}

#[tokio::test]
async fn two_ids_cannot_take_the_same_sequence_number() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let (consumer, inbox) = (format!("{driver:?}"), driver.inbox());
        assert_eq!(driver.receive(&url, &inbox, &event("a", 1)).await, Ok(First));
        // A duplicate reads the aggregate's position without updating it, so only the explicit lock protects it.
        let (duplicate, rest) = (receive_event(&consumer, 1), format!("{}; COMMIT", receive_event(&consumer, 2)));
        let rival = event("b", 2).in_sequence("order", "a").unwrap();
        let result = contend(&url, &duplicate, driver.receive(&url, &inbox, &rival), &rest).await;
        assert_eq!(result, Ok(Stale), "{driver:?}");
    }
}
