//! Tests with a sink that commits the records and the checkpoint in one transaction.

use super::*;

#[tokio::test]
async fn confirms_position_after_transaction_commits() {
    let stage = grouping();
    let seen = Rc::clone(&stage.seen);
    let committed = Rc::clone(&stage.seen);
    let stop = until(move || committed.confirmed.borrow().last() == Some(&0x2030));
    let driven = stage.play(|| Checkpointer::of_sink(pattern()), stop, pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled, driven.end.needs_reset), (Cause::Stopped, 0, false));
    assert_eq!(*seen.committed.borrow(), [(0x2030, 1)]);
}

#[tokio::test]
async fn failed_commit_ends_session_and_confirms_nothing() {
    let mut stage = grouping();
    stage.broker.commit_failure = Some(Failure::new(Class::Sink, "no answer"));
    let seen = Rc::clone(&stage.seen);
    let driven = stage.play(|| Checkpointer::of_sink(pattern()), pending(), pending()).await;
    assert!(matches!(driven.end.cause, Cause::Aborted(None, _)), "{:?}", driven.end.cause);
    assert_eq!((driven.end.position, driven.end.needs_reset), (Lsn::new(START), true));
    assert!(seen.confirmed.borrow().iter().all(|confirmed| *confirmed == START));
}

#[tokio::test]
async fn stop_does_not_wait_for_hanging_commit() {
    let mut stage = grouping();
    stage.broker.commit_ends = false;
    let committed = Rc::clone(&stage.seen);
    let stop = until(move || !committed.committed.borrow().is_empty());
    let driven = stage.play(|| Checkpointer::of_sink(pattern()), stop, pending()).await;
    assert_eq!(
        (driven.end.cause, driven.end.position, driven.end.needs_reset),
        (Cause::Stopped, Lsn::new(START), true)
    );
}
