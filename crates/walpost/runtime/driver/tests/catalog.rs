//! Tests with a slow, silent or failing catalog.

use super::*;

#[tokio::test]
async fn retries_catalog_and_publishes_only_after_it_responds() {
    let mut fixture = Fixture::new(one_event_with_inner_relation());
    fixture.catalog.failures = 3;
    let seen = Rc::clone(&fixture.seen);
    let published = Rc::clone(&fixture.seen);
    let has_published = move || {
        let is_published = !published.published.borrow().is_empty();
        assert!(!is_published || published.queries.get() == 4);
        is_published
    };
    let driven = fixture.run(healthy_store, until(has_published), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled, seen.queries.get()), (Cause::Stopped, 0, 4));
    assert_eq!(seen.confirmed.borrow().last(), Some(&0x2030));
}

#[tokio::test]
async fn status_updates_and_stop_work_while_catalog_hangs() {
    let mut fixture = Fixture::new(one_event_with_inner_relation()).with_hanging_catalog();
    fixture.settings.feedback.status_interval = Duration::from_millis(1);
    let seen = Rc::clone(&fixture.seen);
    let heard = Rc::clone(&fixture.seen);
    let is_heard = move || heard.queries.get() == 1 && heard.confirmed.borrow().len() > 20;
    let driven = fixture.run(healthy_store, until(is_heard), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    assert!(seen.published.borrow().is_empty());
    assert!(seen.confirmed.borrow().iter().all(|confirmed| *confirmed == START));
}

#[tokio::test]
async fn catalog_query_is_cancelled_with_connection() {
    // The catalog either hangs or fails and waits to retry. `run_with` checks that it is dropped.
    for answers in [false, true] {
        let mut fixture = Fixture::new(one_event_with_inner_relation());
        (fixture.catalog.answers, fixture.catalog.failures) = (answers, u32::MAX);
        let asked = Rc::clone(&fixture.seen);
        let seldom = |catalog| retrying_describer(catalog, Duration::from_secs(3600), Duration::MAX);
        let gone = until(move || asked.queries.get() == 1);
        let driven = fixture.run_with(healthy_store, seldom, pending(), gone).await;
        assert_eq!(driven.end.cause, Cause::SourceLost, "{answers}");
    }
}

#[tokio::test]
async fn gives_up_on_silent_catalog_but_not_on_errors() {
    // Shorter than a hundred attempts take.
    let silence = Duration::from_millis(20);
    for is_silent in [false, true] {
        let mut fixture = Fixture::new(one_event_with_inner_relation());
        (fixture.catalog.is_silent, fixture.catalog.failures) = (is_silent, u32::MAX);
        let impatient = |catalog| retrying_describer(catalog, Duration::from_millis(1), silence);
        let asked = Rc::clone(&fixture.seen);
        let stop = until(move || !is_silent && asked.queries.get() >= 100);
        let driven = fixture.run_with(healthy_store, impatient, stop, pending()).await;
        let expected = if is_silent { Cause::SourceLost } else { Cause::Stopped };
        assert_eq!((driven.end.cause, driven.end.unsettled), (expected, 0));
    }
}

#[tokio::test]
async fn describer_exit_ends_connection() {
    // The task exits either before the request or while handling it.
    for receives_request in [false, true] {
        let fixture = Fixture::new(one_event());
        let dead = |catalog| Describer::dead(receives_request, catalog);
        let driven = fixture.run_with(healthy_store, dead, pending(), pending()).await;
        assert_eq!(driven.end.cause, Cause::SourceLost, "{receives_request}");
    }
}
