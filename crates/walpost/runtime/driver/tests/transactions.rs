//! Tests with a sink that commits the records and the checkpoint in one transaction.

use super::*;

#[tokio::test]
async fn confirms_position_after_transaction_commits() {
    let fixture = transactional();
    let seen = Rc::clone(&fixture.seen);
    let committed = Rc::clone(&fixture.seen);
    let stop = until(move || committed.confirmed.borrow().last() == Some(&0x2030));
    let driven = fixture.run(|| Checkpointer::of_sink(template()), stop, pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled, driven.end.needs_reset), (Cause::Stopped, 0, false));
    assert_eq!(*seen.committed.borrow(), [(0x2030, 1)]);
}

#[tokio::test]
async fn failed_commit_ends_session_and_confirms_nothing() {
    let mut fixture = transactional();
    fixture.broker.commit_failure = Some(Failure::new(Class::Sink, problem("no answer")));
    let seen = Rc::clone(&fixture.seen);
    let driven = fixture.run(|| Checkpointer::of_sink(template()), pending(), pending()).await;
    assert!(matches!(driven.end.cause, Cause::Aborted(None, _)), "{:?}", driven.end.cause);
    assert_eq!((driven.end.position, driven.end.needs_reset), (Lsn::new(START), true));
    assert!(seen.confirmed.borrow().iter().all(|confirmed| *confirmed == START));
}

#[tokio::test]
async fn stop_does_not_wait_for_hanging_commit() {
    let mut fixture = transactional();
    fixture.broker.commit_ends = false;
    let committed = Rc::clone(&fixture.seen);
    let stop = until(move || !committed.committed.borrow().is_empty());
    let driven = fixture.run(|| Checkpointer::of_sink(template()), stop, pending()).await;
    assert_eq!(
        (driven.end.cause, driven.end.position, driven.end.needs_reset),
        (Cause::Stopped, Lsn::new(START), true)
    );
}
