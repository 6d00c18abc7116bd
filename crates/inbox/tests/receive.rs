//! Duplicates, sequences and schema versions, one transaction at a time.

use std::time::Duration;

use walpost_inbox::Delivery::{Duplicate, First, Skipped, Stale};
use walpost_inbox::ErrorKind::{Database, InvalidInput, SequenceGap, UnknownVersion};
use walpost_inbox::{Inbox, Message, OnGap, OnUnknownVersion};
use walpost_testkit::servers::PgBouncer;

use crate::driver::{DRIVERS, empty, event, event_with_version, installed, message};

#[tokio::test]
async fn each_consumer_gets_one_first_delivery() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        for (id, expected) in [("a", First), ("a", Duplicate), ("A", First), ("'ü\\", First), ("\"a\"", Duplicate)] {
            assert_eq!(driver.receive(&url, &driver.inbox(), &message(id)).await, Ok(expected), "{driver:?} {id}");
        }
    }
}

#[tokio::test]
async fn gap_records_nothing_even_if_the_consumer_commits() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let steps = [
            (event("a", 2), Err(SequenceGap)),
            (event("a", 1), Ok(First)),
            (event("a", 3), Err(SequenceGap)),
            (event("a", 3), Err(SequenceGap)),
            (event("b", 1), Ok(First)),
            (event("a", 2), Ok(First)),
            (event("a", 3), Ok(First)),
            (event("a", 1), Ok(Duplicate)),
            // The same key in another aggregate type has its own sequence.
            (event("c", 1).in_sequence("customer", "a").unwrap(), Ok(First)),
            // A new ID with a used number.
            (event("d", 3).in_sequence("order", "a").unwrap(), Ok(Stale)),
            (event("a", 4), Ok(First)),
        ];
        for (event, expected) in steps {
            assert_eq!(driver.receive(&url, &driver.inbox(), &event).await, expected, "{driver:?} {event:?}");
        }
    }
}

#[tokio::test]
async fn duplicate_from_before_the_sequence_check_advances_the_sequence() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        for id in ["a-1", "a-2", "b-5", "c-1", "c-3"] {
            assert_eq!(driver.receive(&url, &driver.inbox(), &message(id)).await, Ok(First));
        }
        let steps = [
            (event("a", 1), Ok(Duplicate)),
            (event("a", 2), Ok(Duplicate)),
            (event("a", 1), Ok(Duplicate)),
            (event("a", 3), Ok(First)),
            (event("b", 5), Ok(Duplicate)),
            (event("b", 6), Ok(First)),
            // The second event is missing, and the third does not hide that.
            (event("c", 1), Ok(Duplicate)),
            (event("c", 3), Ok(Duplicate)),
            (event("c", 4), Err(SequenceGap)),
            (event("c", 2), Ok(First)),
            (event("c", 3), Ok(Duplicate)),
            (event("c", 4), Ok(First)),
        ];
        for (event, expected) in steps {
            assert_eq!(driver.receive(&url, &driver.inbox(), &event).await, expected, "{driver:?} {event:?}");
        }
    }
}

#[tokio::test]
async fn accepted_gap_makes_the_missing_events_stale() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let inbox = driver.inbox().on_gap(OnGap::Accept);
        for (sequence, expected) in [(3, First), (2, Stale), (2, Stale), (3, Duplicate), (i64::MAX, First), (4, Stale)]
        {
            assert_eq!(
                driver.receive(&url, &inbox, &event("a", sequence)).await,
                Ok(expected),
                "{driver:?} {sequence}"
            );
        }
    }
}

#[tokio::test]
async fn first_sequence_applies_only_to_new_aggregates() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let steps = [
            (Some(1), event("a", 0), Ok(Stale)),
            (Some(0), event("a", 0), Ok(First)),
            (None, event("b", 7), Ok(First)),
            (None, event("b", 9), Err(SequenceGap)),
            (Some(1), event("b", 8), Ok(First)),
        ];
        for (first, event, expected) in steps {
            let inbox = driver.inbox().first_sequence(first);
            assert_eq!(driver.receive(&url, &inbox, &event).await, expected, "{driver:?} {event:?}");
        }
    }
}

#[tokio::test]
async fn unknown_version_fails_until_the_consumer_is_upgraded() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let (old, new) = (driver.inbox().known_versions(&[1]), driver.inbox().known_versions(&[1, 2]));
        for (inbox, expected) in [(&old, Err(UnknownVersion)), (&new, Ok(First)), (&old, Ok(Duplicate))] {
            assert_eq!(driver.receive(&url, inbox, &event_with_version("a", 1, 2)).await, expected, "{driver:?}");
        }
    }
}

#[tokio::test]
async fn skipped_version_advances_the_sequence_but_hides_no_gap() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let inbox = driver.inbox().known_versions(&[1]).on_unknown_version(OnUnknownVersion::Skip);
        for (sequence, version, expected) in [(2, 9, Err(SequenceGap)), (1, 9, Ok(Skipped)), (2, 1, Ok(First))] {
            let event = event_with_version("a", sequence, version);
            assert_eq!(driver.receive(&url, &inbox, &event).await, expected, "{driver:?} {event:?}");
        }
    }
}

#[tokio::test]
async fn event_type_has_its_own_versions_and_a_skipped_event_can_be_replayed() {
    let (_database, url) = installed();
    let of_type = |name| {
        Message::from_headers([("id", Some(name)), ("event_type", Some(name)), ("schema_version", Some("2"))]).unwrap()
    };
    for driver in DRIVERS {
        let inbox = driver.inbox().known_versions(&[1]).on_unknown_version(OnUnknownVersion::Skip);
        assert_eq!(driver.receive(&url, &inbox, &of_type("Paid")).await, Ok(Skipped));
        let inbox = inbox.known_versions_of("Paid", &[2]);
        assert_eq!(driver.receive(&url, &inbox, &of_type("Paid")).await, Ok(First));
        assert_eq!(driver.receive(&url, &inbox, &of_type("Placed")).await, Ok(Skipped));
    }
}

#[tokio::test]
async fn errors_have_a_kind_a_code_and_the_cause() {
    let (_database, url) = installed();
    for driver in DRIVERS {
        let versioned = driver.inbox().known_versions(&[1, 3]);
        let cases = [
            ("SELECT", Inbox::new(""), message("a"), InvalidInput, ["[inbox_input_invalid]", "consumer"]),
            ("SELECT", versioned.clone(), message("a"), InvalidInput, ["[inbox_input_invalid]", "schema_version"]),
            ("SELECT", driver.inbox(), event("a", 47), SequenceGap, ["[inbox_sequence_gap]", "'a-47'"]),
            ("SELECT", versioned, event_with_version("a", 1, 2), UnknownVersion, ["[inbox_version_unknown]", "{1,3}"]),
            (
                "SET TRANSACTION READ ONLY",
                driver.inbox(),
                message("a"),
                Database,
                ["[inbox_query_failed]", "read-only"],
            ),
        ];
        for (statement, inbox, message, kind, parts) in cases {
            let error = driver.receive_after(statement, &url, &inbox, &message).await.unwrap_err();
            assert!(error.kind() == kind && parts.iter().all(|part| error.to_string().contains(part)), "{error:?}");
        }
    }
}

/// The test kit's pooler discards prepared statements after every transaction.
#[tokio::test]
async fn works_through_pgbouncer_in_transaction_mode() {
    let (database, _) = empty();
    let pooler = PgBouncer::start(database.endpoint()).unwrap();
    let url = pooler.url(database.name());
    for driver in DRIVERS {
        let inbox = driver.inbox().known_versions(&[1]).prune_batch_rows(1);
        driver.install(&url).await.unwrap();
        for (sequence, expected) in [(1, Ok(First)), (1, Ok(Duplicate)), (3, Err(SequenceGap)), (2, Ok(First))] {
            assert_eq!(driver.receive(&url, &inbox, &event("a", sequence)).await, expected, "{driver:?}");
        }
        assert_eq!(driver.prune(&url, &inbox, Duration::from_micros(1)).await, Ok(2), "{driver:?}");
    }
}
