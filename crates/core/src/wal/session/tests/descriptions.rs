//! Tests how a session requests table descriptions, which supply what pgoutput omits, and what waits for them.

use super::*;

const RELATION: u32 = TABLES[OUTBOX].0;

/// Returns a session whose outbox changed shape in the middle of a transaction, after one delivered row.
fn altered() -> Driver {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(1);
    assert_eq!(driver.poll_all(), publications([0]));
    driver.deliver(0).receive(&relation(OUTBOX, 2));
    driver
}

/// Sends a row of shape 2, whose payload type is a domain over `bytea`.
fn row_of_bytes(driver: &mut Driver) {
    let payload = Bytes::from_static(br"\x6869");
    let new = row(2, "00000000-0000-4000-8000-000000000002", "order", "9", &payload);
    driver.receive(&Message::Insert(Insert { relation: RELATION, new }));
}

#[test]
fn describes_only_outboxes_once_per_relation_message() {
    let mut driver = Driver::new();
    for shape in [0, 1, 1, 2] {
        driver.receive(&relation(OUTBOX, shape));
        assert_eq!(driver.poll_all(), [Polled::Describe(RELATION)]);
        assert_eq!(driver.describe(shape).poll_all(), []);
        driver.receive(&relation(FOREIGN, shape));
        assert_eq!(driver.poll_all(), []);
    }
}

#[test]
fn pauses_until_description_and_decodes_rows_with_it() {
    let mut driver = altered();
    assert!(!driver.session.wants_frames());
    assert_eq!(driver.poll_all(), [Polled::Describe(RELATION)]);
    assert!(!driver.session.wants_frames(), "the request is still unanswered");
    driver.describe(2);
    assert!(driver.session.wants_frames());
    row_of_bytes(&mut driver);
    let published = driver.session.poll(driver.now);
    let is_read = matches!(&published, Some(Action::Publish(_, record)) if record.value.as_deref() == Some(b"hi"));
    assert!(is_read, "{published:?}");
}

#[test]
fn row_before_description_ends_session_unpublished() {
    let mut driver = altered();
    row_of_bytes(&mut driver);
    assert_eq!(driver.session.counters().events, 1);
    let end = driver.end();
    assert_eq!(
        (end.cause, end.first_pending.map(|first| first.ordinal)),
        (Cause::Broken(SessionError::NotReady), Some(1))
    );
}

#[test]
fn ignores_unrequested_description() {
    let mut driver = Driver::new();
    driver.send_shape(2).begin(0x2000);
    // An outdated description, one for another table, and one for a table that does not exist.
    for relation in [RELATION, TABLES[FOREIGN].0, 1] {
        driver.session.described(relation, &description(OUTBOX, 0));
    }
    row_of_bytes(&mut driver);
    assert_eq!(driver.poll_all(), publications([0]));
    driver.receive(&relation(OUTBOX, 2));
    driver.session.described(TABLES[FOREIGN].0, &description(FOREIGN, 2));
    assert!(!driver.session.wants_frames(), "the description was for another table");
}

#[test]
fn decodes_dropped_outbox_from_relation_message_alone() {
    let mut driver = altered();
    driver.session.described(RELATION, &Description::default());
    row_of_bytes(&mut driver);
    let published = driver.session.poll(driver.now);
    let is_text = matches!(&published, Some(Action::Publish(_, record)) if record.value.as_deref() == Some(br"\x6869"));
    assert!(is_text, "{published:?}");
}

#[test]
fn keeps_connection_alive_while_awaiting_description() {
    let mut driver = altered();
    assert_eq!(driver.poll_all(), [Polled::Describe(RELATION)]);
    let mut waited = Duration::ZERO;
    while waited < driver.session.settings.silence_timeout * 3 {
        let step = driver.wait_for_deadline();
        assert!(step <= driver.session.settings.feedback.status_interval, "{step:?}");
        assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
        waited += step;
    }
    driver.describe(2);
    assert!(driver.session.wants_frames());
    assert_eq!(driver.poll_all(), []);
}

#[test]
fn delivers_and_checkpoints_while_awaiting_description() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2).begin(0x3000).receive(&relation(OUTBOX, 0));
    assert_eq!(driver.poll_all(), [Polled::Describe(RELATION), Polled::Publish(0), Polled::Publish(1)]);
    driver.deliver(0).deliver(1).wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x2030), Polled::Confirm(START)]);
    driver.checkpoint_succeeds();
    assert_eq!(driver.poll_all(), [Polled::Confirm(0x2030)]);
}

#[test]
fn stop_inside_transaction_waits_for_description_and_commit() {
    for was_requested in [false, true] {
        let mut driver = altered();
        if was_requested {
            driver.poll_all();
        }
        driver.stop();
        let polled = driver.poll_all();
        assert_eq!(polled.contains(&Polled::Describe(RELATION)), !was_requested, "{polled:?}");
        driver.wait(Duration::from_secs(9)).poll_all();
        driver.describe(2);
        row_of_bytes(&mut driver);
        assert_eq!(driver.poll_all(), publications([1]));
        driver.commit(0x2000, 0x2030).deliver(1);
        assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x2030)]);
        let end = driver.checkpoint_succeeds().end();
        assert_eq!((end.cause, end.unsettled, end.first_pending), (Cause::Stopped, 0, None));
    }
}

#[test]
fn stop_ends_at_deadline_without_description() {
    for was_requested in [false, true] {
        let mut driver = altered();
        if was_requested {
            driver.poll_all();
        }
        driver.stop().wait(Duration::from_secs(10));
        let polled = driver.poll_all();
        let Some(Polled::End(end)) = polled.last() else { panic!("{polled:?}") };
        assert!(!polled.contains(&Polled::Describe(RELATION)), "there is no time for an answer");
        assert_eq!((&end.cause, end.unsettled, end.is_within_transaction()), (&Cause::Stopped, 0, true));
    }
}

#[test]
fn idle_stop_and_lost_source_do_not_wait_for_description() {
    type Ending = fn(&mut Driver) -> &mut Driver;
    for (ending, cause) in [(Driver::stop as Ending, Cause::Stopped), (Driver::lose_source, Cause::SourceLost)] {
        let mut driver = Driver::new();
        driver.receive(&relation(OUTBOX, 1));
        let polled = ending(&mut driver).poll_all();
        assert!(matches!(&polled[..], [Polled::End(end)] if end.cause == cause), "{polled:?}");
    }
}

#[test]
fn next_session_requests_its_own_description() {
    let mut driver = altered();
    driver.poll_all();
    let end = driver.lose_source().end();
    let mut next = driver.next(&end, 1);
    next.begin(0x2000).rows(1).receive(&relation(OUTBOX, 2));
    assert_eq!(next.poll_all(), [Polled::Describe(RELATION)]);
    assert!(!next.session.wants_frames());
    next.describe(2);
    row_of_bytes(&mut next);
    assert_eq!(next.poll_all(), publications([1]));
}
