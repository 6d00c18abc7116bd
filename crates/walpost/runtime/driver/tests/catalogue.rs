//! Tests with a slow, silent or failing catalog.

use super::*;

#[tokio::test]
async fn retries_catalog_and_publishes_only_after_it_responds() {
    let mut stage = Stage::new(one_event_with_its_shape());
    stage.catalogue.failures = 3;
    let seen = Rc::clone(&stage.seen);
    let published = Rc::clone(&stage.seen);
    let has_published = move || {
        let is_published = !published.published.borrow().is_empty();
        assert!(!is_published || published.questions.get() == 4);
        is_published
    };
    let driven = stage.play(sound_store, until(has_published), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled, seen.questions.get()), (Cause::Stopped, 0, 4));
    assert_eq!(seen.confirmed.borrow().last(), Some(&0x2030));
}

#[tokio::test]
async fn status_updates_and_stop_work_while_catalog_hangs() {
    let mut stage = Stage::new(one_event_with_its_shape()).with_a_catalogue_that_never_answers();
    stage.settings.feedback.status_interval = Duration::from_millis(1);
    let seen = Rc::clone(&stage.seen);
    let heard = Rc::clone(&stage.seen);
    let is_heard = move || heard.questions.get() == 1 && heard.confirmed.borrow().len() > 20;
    let driven = stage.play(sound_store, until(is_heard), pending()).await;
    assert_eq!((driven.end.cause, driven.end.unsettled), (Cause::Stopped, 0));
    assert!(seen.published.borrow().is_empty());
    assert!(seen.confirmed.borrow().iter().all(|confirmed| *confirmed == START));
}

#[tokio::test]
async fn catalog_query_is_cancelled_with_connection() {
    // The catalog either hangs or fails and waits to retry. `run_with` checks that it is dropped.
    for answers in [false, true] {
        let mut stage = Stage::new(one_event_with_its_shape());
        (stage.catalogue.answers, stage.catalogue.failures) = (answers, u32::MAX);
        let asked = Rc::clone(&stage.seen);
        let seldom = |catalogue| asking(catalogue, Duration::from_secs(3600), Duration::MAX);
        let gone = until(move || asked.questions.get() == 1);
        let driven = stage.play_with(sound_store, seldom, pending(), gone).await;
        assert_eq!(driven.end.cause, Cause::SourceLost, "{answers}");
    }
}

#[tokio::test]
async fn gives_up_on_silent_catalog_but_not_on_errors() {
    // Shorter than a hundred attempts take.
    let silence = Duration::from_millis(20);
    for is_silent in [false, true] {
        let mut stage = Stage::new(one_event_with_its_shape());
        (stage.catalogue.is_silent, stage.catalogue.failures) = (is_silent, u32::MAX);
        let impatient = |catalogue| asking(catalogue, Duration::from_millis(1), silence);
        let asked = Rc::clone(&stage.seen);
        let stop = until(move || !is_silent && asked.questions.get() >= 100);
        let driven = stage.play_with(sound_store, impatient, stop, pending()).await;
        let expected = if is_silent { Cause::SourceLost } else { Cause::Stopped };
        assert_eq!((driven.end.cause, driven.end.unsettled), (expected, 0));
    }
}

#[tokio::test]
async fn describer_exit_ends_connection() {
    // The task exits either before the request or while handling it.
    for takes_the_question in [false, true] {
        let stage = Stage::new(one_event());
        let dead = |catalogue| Describer::dead(takes_the_question, catalogue);
        let driven = stage.play_with(sound_store, dead, pending(), pending()).await;
        assert_eq!(driven.end.cause, Cause::SourceLost, "{takes_the_question}");
    }
}
