//! Tests how a session handles valid and invalid messages from the server.

use smallvec::SmallVec;

use super::*;
use crate::position::Identity;
use crate::protocol::pgoutput::{Delete, LogicalMessage, OldTuple, Origin, Truncate, Type, Update};
use crate::wal::session::outcomes::ProtocolError;

#[test]
fn reports_renamed_outbox_and_skips_its_rows() {
    let mut driver = Driver::new();
    let Message::Relation(mut renamed) = relation(OUTBOX, 0) else { panic!("a relation") };
    let table = outboxes()[OUTBOX].table.clone();
    renamed.name = "outbox_of_last_year";
    driver.begin(0x2000).receive(&Message::Relation(renamed)).rows(2).commit(0x2000, 0x2100);
    assert!(driver.poll_all().contains(&Polled::Notice(Notice::Renamed(table))));
    assert_eq!((driver.session.counters().events, driver.session.counters().other_inserts), (0, 2));
}

#[test]
fn publishes_only_outbox_inserts_and_counts_other_changes() {
    let mut driver = Driver::new();
    let outbox = TABLES[OUTBOX].0;
    let foreign = TABLES[FOREIGN].0;
    driver.begin(0x2000).foreign_row();
    for relation in [outbox, foreign] {
        driver
            .receive(&Message::Update(Update { relation, old: None, new: foreign_row(0) }))
            .receive(&Message::Delete(Delete { relation, old: OldTuple::Key(foreign_row(0)) }));
    }
    driver
        .receive(&Message::Truncate(Truncate { options: 0, relations: SmallVec::from([outbox, foreign]) }))
        .receive(&Message::Logical(LogicalMessage { flags: 1, lsn: Lsn::new(1), prefix: b"a", content: b"b" }))
        .receive(&Message::Origin(Origin { commit_lsn: Lsn::new(1), name: b"origin" }))
        .receive(&Message::Type(Type { id: 20_000, namespace: "public", name: "mood" }))
        .commit(0x2000, 0x2030);
    let counted = driver.session.counters();
    assert_eq!((counted.events, counted.other_inserts, counted.other_changes), (0, 1, 3));
    assert_eq!((counted.updates, counted.deletes, counted.truncates, counted.logical_messages), (1, 1, 1, 1));
    let notices = driver.poll_all();
    assert_eq!(notices.len(), 2, "one notice for updates and one for removals: {notices:?}");
    assert_eq!(driver.watermark(), 0x2030, "no row is pending");
}

#[test]
fn skips_unknown_messages_and_reports_them_once() {
    let mut driver = Driver::new();
    for tag in *b"~!" {
        let data = Bytes::copy_from_slice(&[tag, 1, 2, 3]);
        let (wal_start, wal_end) = (Lsn::INVALID, Lsn::INVALID);
        let frame = crate::protocol::frame::XLogData { wal_start, wal_end, server_time: Timestamp::default(), data };
        driver.session.receive(&Frame::XLogData(frame), driver.now);
    }
    assert_eq!(driver.poll_all(), [Polled::Notice(Notice::UnknownMessage(b'~'))]);
    assert_eq!(driver.session.counters().unknown_messages, 2);
    assert_eq!(driver.transaction(0x2000, 1).poll_all(), publications([0]));
}

#[test]
fn skips_transaction_before_start_but_not_at_start() {
    let mut driver = Driver::new();
    driver.transaction(START - 0x30, 2);
    assert_eq!((driver.poll_all(), driver.watermark()), (vec![], START));
    // A COMMIT and the next BEGIN can share an LSN.
    assert_eq!(driver.transaction(START, 1).poll_all(), publications([0]));
    assert_eq!(driver.transaction(START + 0x30, 1).poll_all(), publications([1]));
    assert_eq!(driver.session.counters().skipped_transactions, 1);
}

#[test]
fn rows_with_same_lsn_have_distinct_identities() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(3);
    let mut identities = Vec::new();
    while let Some(Action::Publish(_, record)) = driver.session.poll(driver.now) {
        identities.push(record.identity);
    }
    let of = |ordinal| Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x2000), ordinal };
    assert_eq!(identities, [of(0), of(1), of(2)]);
}

#[test]
fn decodes_rows_with_new_shape_inside_transaction() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(1).send_shape(1);
    let payload = Bytes::from_static(b"new shape");
    let new = row(1, "00000000-0000-4000-8000-000000000002", "order", "9", &payload);
    driver.receive(&Message::Insert(Insert { relation: TABLES[OUTBOX].0, new }));
    driver.poll();
    let second = driver.session.poll(driver.now);
    assert!(matches!(second, Some(Action::Publish(_, record)) if record.value == Some(payload)), "{second:?}");
}

/// A protocol violation by the server in the middle of transaction 0/2000.
type Violation = fn(&mut Driver) -> &mut Driver;

#[test]
fn protocol_violation_ends_session_without_advancing_watermark() {
    let (at, next) = (Lsn::new(0x2000), Lsn::new(0x3000));
    let backwards = |commit_lsn, commit_end, behind| ProtocolError::Backwards { commit_lsn, commit_end, behind };
    let violations: [(Violation, ProtocolError); 7] = [
        (|driver| driver.begin(0x3000), ProtocolError::NestedBegin { open: at, next }),
        (|driver| driver.commit(0x2000, 0x2030).commit(0x2000, 0x2030), ProtocolError::CommitOutside(at)),
        (|driver| driver.commit(0x3000, 0x3030), ProtocolError::CommitOfAnother { open: at, committed: next }),
        (|driver| driver.commit(0x2000, 0x2000), backwards(at, at, Lsn::new(0x1530))),
        (|driver| driver.commit(0x2000, 0x1FFF), backwards(at, Lsn::new(0x1FFF), Lsn::new(0x1530))),
        (|driver| driver.commit(0x2000, 0x2030).rows(1), ProtocolError::RowOutside),
        (
            |driver| driver.receive(&Message::Insert(Insert { relation: 1, new: foreign_row(0) })),
            ProtocolError::UnknownRelation(1),
        ),
    ];
    for (violation, error) in violations {
        let mut driver = Driver::new();
        violation(driver.transaction(0x1500, 0).begin(0x2000).rows(1));
        assert!(!driver.session.wants_frames());
        driver.poll_all();
        driver.deliver(0);
        assert_eq!(driver.poll_all().first(), Some(&Polled::Checkpoint(driver.watermark())));
        let is_complete = matches!(error, ProtocolError::CommitOutside(_) | ProtocolError::RowOutside);
        assert_eq!(driver.watermark(), if is_complete { 0x2030 } else { 0x1530 });
        let end = driver.checkpoint_succeeds().end();
        assert_eq!(end.cause, Cause::Broken(SessionError::Protocol(error)));
        assert_eq!(end.first_pending.map(|first| first.ordinal), if is_complete { None } else { Some(1) });
    }
}

#[test]
fn backwards_commit_ends_session() {
    let mut driver = Driver::new();
    driver.transaction(0x4000, 0).transaction(0x3000, 0);
    let (commit_lsn, commit_end, behind) = (Lsn::new(0x3000), Lsn::new(0x3030), Lsn::new(0x4030));
    driver.poll_all();
    let error = ProtocolError::Backwards { commit_lsn, commit_end, behind };
    assert_eq!(driver.checkpoint_succeeds().end().cause, Cause::Broken(SessionError::Protocol(error)));
}

#[test]
fn malformed_message_ends_session() {
    let mut driver = Driver::new();
    let (wal_start, wal_end) = (Lsn::INVALID, Lsn::INVALID);
    let data = Bytes::from_static(b"I\0");
    let frame = crate::protocol::frame::XLogData { wal_start, wal_end, server_time: Timestamp::default(), data };
    driver.begin(0x2000);
    driver.session.receive(&Frame::XLogData(frame), driver.now);
    assert!(matches!(driver.end().cause, Cause::Broken(SessionError::Unreadable(_))));
}

#[test]
fn frame_during_pause_ends_session() {
    let mut driver = Driver::with(Settings { max_records: 1, ..Settings::default() });
    driver.begin(0x2000).rows(2).poll_all();
    assert_eq!(driver.deliver(0).end().cause, Cause::Broken(SessionError::NotReady));
}

#[test]
fn unconvertible_row_ends_session_and_is_named_in_error() {
    let mut driver = Driver::new();
    let mut new = foreign_row(0);
    new.cells.truncate(2);
    driver.begin(0x2000).rows(1).receive(&Message::Insert(Insert { relation: TABLES[OUTBOX].0, new })).poll_all();
    let end = driver.deliver(0).end();
    let Cause::Broken(error @ SessionError::Row { identity, .. }) = &end.cause else { panic!("{end:?}") };
    assert_eq!(identity.ordinal, 1);
    let message = error.to_string();
    for part in ["cannot publish a row of public.outbox (id 00000000-0000-4000-8000-", "commit 0/2000, insert 2"] {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(end.first_pending.map(|first| first.ordinal), Some(1), "the next session reads the row again");
}
