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
        let mut fixture = Fixture::new(bad_rows(20));
        let dlq_store = FakeDlq::default();
        dlq_store.failures.set(failures);
        fixture.dlq_store = Some(dlq_store.clone());
        let seen = Rc::clone(&fixture.seen);
        let (confirmed, kept) = (Rc::clone(&seen), dlq_store.clone());
        let is_confirmed = move || {
            let is_confirmed = confirmed.confirmed.borrow().contains(&0x2030);
            assert!(!is_confirmed || kept.kept.borrow().len() == 20);
            is_confirmed
        };
        let driven = fixture.run(healthy_store, until(is_confirmed), pending()).await;
        assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
        let ordinals: Vec<u64> = dlq_store.kept.borrow().iter().map(|entry| entry.identity.ordinal).collect();
        assert_eq!(ordinals, (0..20).collect::<Vec<_>>());
        assert!(dlq_store.batches.get() < 20, "{} batches", dlq_store.batches.get());
        assert!(seen.published.borrow().is_empty());
    }
}

#[tokio::test]
async fn transactional_sink_writes_dead_letters_and_retries_when_full() {
    let mut fixture = transactional();
    fixture.stream.frames = bad_rows(20).into();
    fixture.broker.full_for = 3;
    let dlq_store = FakeDlq::default();
    fixture.dlq_store = Some(dlq_store.clone());
    let seen = Rc::clone(&fixture.seen);
    let confirmed = Rc::clone(&fixture.seen);
    let stop = until(move || confirmed.confirmed.borrow().contains(&0x2030));
    let driven = fixture.run(|| Checkpointer::of_sink(template()), stop, pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    assert_eq!(*seen.failed.borrow(), (0..20).collect::<Vec<_>>());
    assert_eq!(seen.committed.borrow().iter().map(|(position, _)| *position).collect::<Vec<_>>(), [0x2030]);
    assert!(dlq_store.kept.borrow().is_empty(), "the store must only be read");
}

#[tokio::test]
async fn failed_dlq_write_aborts_transaction() {
    let mut fixture = transactional();
    fixture.stream.frames = bad_rows(1).into();
    fixture.broker.dlq_failure = Some(Failure::new(Class::Sink, problem("no room on the disk")));
    let driven = fixture.run(|| Checkpointer::of_sink(template()), pending(), pending()).await;
    assert!(
        matches!(&driven.end.cause, Cause::Aborted(None, failure) if failure.problem.what == "no room on the disk")
    );
    assert_eq!((driven.end.position, driven.end.needs_reset), (Lsn::new(START), true));
}

#[tokio::test]
async fn backs_off_when_store_returns_stale_requests() {
    let mut fixture = transactional();
    fixture.stream.frames = bad_rows(2).into();
    fixture.settings.feedback.status_interval = Duration::from_millis(1);
    fixture.poll_interval = Duration::from_secs(3600);
    let dlq_store = FakeDlq { is_stale: true, ..FakeDlq::default() };
    dlq_store.marked.borrow_mut().push(Marked {
        id: DeadLetterId(1),
        request: Request::Drop,
        letter: some_entry(),
        fetched: None,
    });
    fixture.dlq_store = Some(dlq_store.clone());
    let seen = Rc::clone(&fixture.seen);
    let observed = Rc::clone(&fixture.seen);
    let stop = until(move || {
        let confirmed = observed.confirmed.borrow();
        !observed.concluded.borrow().is_empty() && confirmed.iter().filter(|position| **position == 0x2030).count() > 20
    });
    let driven = fixture.run(|| Checkpointer::of_sink(template()), stop, pending()).await;
    assert_eq!(driven.end.cause, Cause::Stopped);
    assert_eq!(*seen.concluded.borrow(), [(DeadLetterId(1), Conclusion::Dropped)], "the entry must be dropped once");
    assert!(dlq_store.polls.get() < 20, "{} polls despite the backoff", dlq_store.polls.get());
}

#[tokio::test]
async fn unreadable_requests_are_reported_and_do_not_block_writes() {
    for is_transactional in [false, true] {
        let mut fixture = if is_transactional { transactional() } else { Fixture::new([]) };
        fixture.stream.frames = bad_rows(3).into();
        let dlq_store = FakeDlq::default();
        dlq_store.failing_polls.set(u32::MAX);
        fixture.dlq_store = Some(dlq_store.clone());
        let (seen, status) = (Rc::clone(&fixture.seen), fixture.status.clone());
        let confirmed = Rc::clone(&fixture.seen);
        let operator = dlq_store.clone();
        let stop = until(move || {
            let snapshot = status.read();
            let unread = snapshot.marks_unread.and_then(|(reason, _)| reason);
            if unread.as_deref() == Some(&fakes::DlqError.into()) {
                let stream = snapshot.link.unwrap();
                assert_eq!(stream.view.stall_reason, None, "a failed poll must not hold rows");
                operator.failing_polls.set(0);
            }
            let is_read_again = operator.failing_polls.get() == 0 && unread.is_none();
            is_read_again && confirmed.confirmed.borrow().contains(&0x2030)
        });
        let checkpointer = || if is_transactional { Checkpointer::of_sink(template()) } else { healthy_store() };
        let driven = fixture.run(checkpointer, stop, pending()).await;
        assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
        let kept: Vec<u64> = dlq_store.kept.borrow().iter().map(|entry| entry.identity.ordinal).collect();
        let kept = if is_transactional { seen.failed.borrow().clone() } else { kept };
        assert_eq!(kept, [0, 1, 2]);
    }
}

#[tokio::test]
async fn hold_reason_includes_store_remedy() {
    let mut fixture = Fixture::new(bad_rows(1));
    let dlq_store = FakeDlq::default();
    dlq_store.failures.set(u32::MAX);
    fixture.dlq_store = Some(dlq_store);
    let status = fixture.status.clone();
    let is_reported = move || {
        let hold = status.read().link.and_then(|stream| stream.view.stall_reason);
        hold.is_some_and(|failure| {
            failure.problem.to_string().starts_with("[dlq_store_failed]")
                && failure.problem.to_string().ends_with("the DLQ store is unreachable; restart it")
        })
    };
    let driven = fixture.run(healthy_store, until(is_reported), pending()).await;
    assert_eq!(driven.end.unsettled, 1);
}

#[tokio::test]
async fn records_outcome_of_marked_entries() {
    let mut fixture = Fixture::new(bad_rows(2));
    let dlq_store = FakeDlq::default();
    fixture.dlq_store = Some(dlq_store.clone());
    let seen = Rc::clone(&fixture.seen);
    let operator = dlq_store.clone();
    let is_ended = move || {
        if operator.marked.borrow().is_empty()
            && operator.ended.borrow().is_empty()
            && operator.kept.borrow().len() == 2
        {
            let mark = |(id, request, entry): (i64, Request, &DeadLetter)| Marked {
                id: DeadLetterId(id),
                request,
                letter: DeadLetter { record: Some(some_record(entry)), ..entry.clone() },
                fetched: None,
            };
            let kept = operator.kept.borrow();
            *operator.marked.borrow_mut() =
                [(1, Request::Drop, &kept[0]), (2, Request::Replay, &kept[1])].map(mark).into();
        }
        operator.ended.borrow().len() >= 2
    };
    let driven = fixture.run(healthy_store, until(is_ended), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    let ended = dlq_store.ended.borrow();
    assert_eq!(ended[..2], [(DeadLetterId(1), Conclusion::Dropped), (DeadLetterId(2), Conclusion::Sent)]);
    assert_eq!(seen.published.borrow().len(), 1);
}

fn some_entry() -> DeadLetter {
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 };
    DeadLetter {
        identity,
        commit_time: Timestamp::default(),
        table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
        parking_key: None,
        event_id: None,
        cause: dlq::Cause::Row(problem("it is bad").into()),
        record: None,
        row: dlq::Row::default(),
    }
}

fn some_record(entry: &DeadLetter) -> Record {
    Record {
        identity: entry.identity,
        topic: Arc::from("topic"),
        key: None,
        value: None,
        headers: Headers::new(),
        timestamp_ms: 0,
        is_dated_by_row: false,
        partition: None,
    }
}
