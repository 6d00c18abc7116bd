//! Tests of dead-lettering, through a store or in a Kafka transaction, and of marked entries.

use walpost_core::dlq;
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId, Marked, Request};
use walpost_core::position::Identity;
use walpost_core::record::{Headers, Record};

use super::*;

/// Returns one transaction of rows that have no key column and so cannot become records.
fn bad_rows(count: usize) -> Vec<Frame> {
    let [begin, _, commit] = transaction(0x2000);
    let new = Tuple { cells: [pgoutput::Cell::Text(b"7")].into_iter().collect() };
    let row = || frame(&Message::Insert(Insert { relation: RELATION, new: new.clone() }));
    [relation(), begin].into_iter().chain((0..count).map(|_| row())).chain([commit]).collect()
}

#[tokio::test]
async fn batches_dead_letters_before_confirming_position() {
    for failures in [0, 3] {
        let mut stage = Stage::new(bad_rows(20));
        let letters = Letters::default();
        letters.failures.set(failures);
        stage.letters = Some(letters.clone());
        let seen = Rc::clone(&stage.seen);
        let (confirmed, kept) = (Rc::clone(&seen), letters.clone());
        let is_confirmed = move || {
            let is_confirmed = confirmed.confirmed.borrow().contains(&0x2030);
            assert!(!is_confirmed || kept.kept.borrow().len() == 20);
            is_confirmed
        };
        let driven = stage.play(sound_store, until(is_confirmed), pending()).await;
        assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
        let ordinals: Vec<u64> = letters.kept.borrow().iter().map(|letter| letter.identity.ordinal).collect();
        assert_eq!(ordinals, (0..20).collect::<Vec<_>>());
        assert!(letters.batches.get() < 20, "{} batches", letters.batches.get());
        assert!(seen.published.borrow().is_empty());
    }
}

#[tokio::test]
async fn transactional_sink_writes_dead_letters_and_retries_when_full() {
    let mut stage = grouping();
    stage.stream.frames = bad_rows(20).into();
    stage.broker.full_for = 3;
    let letters = Letters::default();
    stage.letters = Some(letters.clone());
    let seen = Rc::clone(&stage.seen);
    let confirmed = Rc::clone(&stage.seen);
    let stop = until(move || confirmed.confirmed.borrow().contains(&0x2030));
    let driven = stage.play(|| Checkpointer::of_sink(pattern()), stop, pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    assert_eq!(*seen.set_aside.borrow(), (0..20).collect::<Vec<_>>());
    assert_eq!(seen.committed.borrow().iter().map(|(position, _)| *position).collect::<Vec<_>>(), [0x2030]);
    assert!(letters.kept.borrow().is_empty(), "the store must only be read");
}

#[tokio::test]
async fn failed_dlq_write_aborts_transaction() {
    let mut stage = grouping();
    stage.stream.frames = bad_rows(1).into();
    stage.broker.letter_failure = Some(Failure::new(Class::Sink, "no room on the disk"));
    let driven = stage.play(|| Checkpointer::of_sink(pattern()), pending(), pending()).await;
    assert!(matches!(&driven.end.cause, Cause::Aborted(None, failure) if failure.reason == "no room on the disk"));
    assert_eq!((driven.end.position, driven.end.needs_reset), (Lsn::new(START), true));
}

#[tokio::test]
async fn backs_off_when_store_returns_stale_requests() {
    let mut stage = grouping();
    stage.stream.frames = bad_rows(2).into();
    stage.settings.feedback.status_interval = Duration::from_millis(1);
    stage.look_interval = Duration::from_secs(3600);
    let letters = Letters { is_behind: true, ..Letters::default() };
    letters.marked.borrow_mut().push(Marked {
        id: DeadLetterId(1),
        request: Request::Drop,
        letter: some_letter(),
        fetched: None,
    });
    stage.letters = Some(letters.clone());
    let seen = Rc::clone(&stage.seen);
    let told = Rc::clone(&stage.seen);
    let stop = until(move || {
        let confirmed = told.confirmed.borrow();
        !told.concluded.borrow().is_empty() && confirmed.iter().filter(|position| **position == 0x2030).count() > 20
    });
    let driven = stage.play(|| Checkpointer::of_sink(pattern()), stop, pending()).await;
    assert_eq!(driven.end.cause, Cause::Stopped);
    assert_eq!(*seen.concluded.borrow(), [(DeadLetterId(1), Conclusion::Dropped)], "the entry must be dropped once");
    assert!(letters.looks.get() < 20, "{} polls despite the backoff", letters.looks.get());
}

#[tokio::test]
async fn unreadable_requests_are_reported_and_do_not_block_writes() {
    for is_grouping in [false, true] {
        let mut stage = if is_grouping { grouping() } else { Stage::new([]) };
        stage.stream.frames = bad_rows(3).into();
        let letters = Letters::default();
        letters.failing_looks.set(u32::MAX);
        stage.letters = Some(letters.clone());
        let (seen, board) = (Rc::clone(&stage.seen), stage.board.clone());
        let confirmed = Rc::clone(&stage.seen);
        let operator = letters.clone();
        let stop = until(move || {
            let sight = board.read();
            let unread = sight.marks_unread.and_then(|(reason, _)| reason);
            if unread.as_deref() == Some("the DLQ store is unreachable; restart it") {
                let link = sight.link.unwrap();
                assert_eq!(link.view.trouble, None, "a failed poll must not hold rows");
                operator.failing_looks.set(0);
            }
            let is_read_again = operator.failing_looks.get() == 0 && unread.is_none();
            is_read_again && confirmed.confirmed.borrow().contains(&0x2030)
        });
        let checkpointer = || if is_grouping { Checkpointer::of_sink(pattern()) } else { sound_store() };
        let driven = stage.play(checkpointer, stop, pending()).await;
        assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
        let kept: Vec<u64> = letters.kept.borrow().iter().map(|letter| letter.identity.ordinal).collect();
        let kept = if is_grouping { seen.set_aside.borrow().clone() } else { kept };
        assert_eq!(kept, [0, 1, 2]);
    }
}

#[tokio::test]
async fn hold_reason_includes_store_remedy() {
    let mut stage = Stage::new(bad_rows(1));
    let letters = Letters::default();
    letters.failures.set(u32::MAX);
    stage.letters = Some(letters);
    let board = stage.board.clone();
    let is_told = move || {
        let trouble = board.read().link.and_then(|link| link.view.trouble);
        trouble.is_some_and(|failure| {
            failure.reason.starts_with("[dlq_store_failed]")
                && failure.reason.ends_with("the DLQ store is unreachable; restart it")
        })
    };
    let driven = stage.play(sound_store, until(is_told), pending()).await;
    assert_eq!(driven.end.unsettled, 1);
}

#[tokio::test]
async fn records_outcome_of_marked_entries() {
    let mut stage = Stage::new(bad_rows(2));
    let letters = Letters::default();
    stage.letters = Some(letters.clone());
    let seen = Rc::clone(&stage.seen);
    let operator = letters.clone();
    let is_ended = move || {
        if operator.marked.borrow().is_empty()
            && operator.ended.borrow().is_empty()
            && operator.kept.borrow().len() == 2
        {
            let mark = |(id, request, letter): (i64, Request, &DeadLetter)| Marked {
                id: DeadLetterId(id),
                request,
                letter: DeadLetter { record: Some(some_record(letter)), ..letter.clone() },
                fetched: None,
            };
            let kept = operator.kept.borrow();
            *operator.marked.borrow_mut() =
                [(1, Request::Drop, &kept[0]), (2, Request::Replay, &kept[1])].map(mark).into();
        }
        operator.ended.borrow().len() >= 2
    };
    let driven = stage.play(sound_store, until(is_ended), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    let ended = letters.ended.borrow();
    assert_eq!(ended[..2], [(DeadLetterId(1), Conclusion::Dropped), (DeadLetterId(2), Conclusion::Sent)]);
    assert_eq!(seen.published.borrow().len(), 1);
}

fn some_letter() -> DeadLetter {
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 };
    DeadLetter {
        identity,
        commit_time: Timestamp::default(),
        table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
        parking_key: None,
        event_id: None,
        cause: dlq::Cause::Row("it is bad".to_owned()),
        record: None,
        row: dlq::Row::default(),
    }
}

fn some_record(letter: &DeadLetter) -> Record {
    Record {
        identity: letter.identity,
        topic: Arc::from("topic"),
        key: None,
        value: None,
        headers: Headers::new(),
        timestamp_ms: 0,
        is_dated_by_row: false,
        partition: None,
    }
}
