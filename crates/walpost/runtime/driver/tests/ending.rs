//! Tests of how a session ends: through the stream, a stop request, the sink or the checkpoint store.

use super::fakes::StoreError;
use super::*;

#[tokio::test]
async fn stop_delivers_checkpoints_confirms_and_closes_stream() {
    let fixture = Fixture::new(one_event());
    let seen = Rc::clone(&fixture.seen);
    let published = Rc::clone(&fixture.seen);
    let driven = fixture.run(healthy_store, until(move || !published.published.borrow().is_empty()), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    assert_eq!((seen.confirmed.borrow().last(), seen.is_finished.get()), (Some(&0x2030), true));
}

#[tokio::test]
async fn failed_stream_reports_cause_and_skips_finish() {
    let mut fixture = Fixture::new(one_event());
    fixture.stream.ends = true;
    let seen = Rc::clone(&fixture.seen);
    let driven = fixture.run(healthy_store, pending(), pending()).await;
    assert!(matches!((driven.end.cause, driven.source_error), (Cause::SourceLost, Some(StreamEnded))));
    assert!(seen.is_closed.get() && !seen.is_finished.get());
}

#[tokio::test]
async fn server_shutdown_closes_stream_during_sink_reset() {
    let fixture = Fixture::new(one_event()).failing(Class::Sink).with_hanging_reset();
    let seen = Rc::clone(&fixture.seen);
    let resetting = Rc::clone(&seen);
    let driven = fixture.run(healthy_store, pending(), until(move || resetting.resets.get() > 0)).await;
    assert!(seen.is_closed.get(), "the reset never ends, so the stream must close before that");
    assert_eq!((driven.end.unsettled, driven.end.needs_reset), (1, true));
}

#[tokio::test]
async fn stop_does_not_wait_for_hanging_reset() {
    let fixture = Fixture::new(one_event()).failing(Class::Sink).with_hanging_reset();
    let resetting = Rc::clone(&fixture.seen);
    let driven = fixture.run(healthy_store, until(move || resetting.resets.get() > 0), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled, driven.end.needs_reset), (Cause::Stopped, 1, true));
}

#[tokio::test]
async fn reads_stream_during_sink_reset() {
    let mut fixture = Fixture::new(one_event()).failing(Class::Sink).with_hanging_reset();
    fixture.stream.during_reset = transaction(0x3000).into();
    let taken = Rc::clone(&fixture.seen);
    let driven = fixture.run(healthy_store, until(move || taken.taken.get() == 7), pending()).await;
    assert_eq!((driven.end.unsettled, driven.end.position), (2, Lsn::new(START)));
}

#[tokio::test]
async fn resends_failed_records_after_reset() {
    let fixture = Fixture::new(one_event()).failing(Class::Sink);
    let seen = Rc::clone(&fixture.seen);
    let confirmed = Rc::clone(&fixture.seen);
    let has_arrived = move || confirmed.confirmed.borrow().contains(&0x2030);
    let driven = fixture.run(healthy_store, until(has_arrived), pending()).await;
    assert_eq!((driven.end.unsettled, seen.resets.get()), (0, 1));
    assert_eq!(*seen.published.borrow(), [0, 0]);
}

#[tokio::test]
async fn fenced_checkpoint_ends_connection() {
    let fixture = Fixture::new(one_event());
    let seen = Rc::clone(&fixture.seen);
    let store = || Checkpointer::start(Store(Err(StoreError::Fenced)), template(), |_| true);
    let driven = fixture.run(store, pending(), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::SourceLost, 0));
    assert!(seen.confirmed.borrow().iter().all(|confirmed| *confirmed == START));
}

#[tokio::test]
async fn checkpoint_writer_exit_ends_connection() {
    // The task exits either before the request or while handling it.
    for receives_request in [false, true] {
        let fixture = Fixture::new(one_event());
        let dead = || Checkpointer::dead(receives_request, template());
        let driven = fixture.run(dead, pending(), pending()).await;
        assert_eq!(driven.end.cause, Cause::SourceLost, "{receives_request}");
    }
}

#[tokio::test]
async fn fatal_sink_error_ends_session_before_any_record() {
    let mut fixture = Fixture::new([relation()]);
    fixture.broker.verdict = Some(Failure::new(Class::Configuration, problem("a wrong password")));
    let driven = fixture.run(healthy_store, pending(), pending()).await;
    assert_eq!(driven.end.cause, Cause::Stopped);
    assert_eq!(driven.sink_error.map(|verdict| verdict.problem.what.clone()).as_deref(), Some("a wrong password"));
}
