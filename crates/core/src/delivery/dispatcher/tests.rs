//! What a failure leads to, by its class and by the flow that it meets.

use crate::protocol::lsn::Lsn;
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::diagnostics::failure::Class;
use crate::dlq::{Inventory, Marked, OnBadRow, Policy, Request, WalRow};
use crate::position::Timeline;
use crate::record::Headers;

const NOW: Moment = Moment::since_origin(Duration::from_secs(5));

/// So many records, the first of them with the sink.
fn dispatcher(count: u64) -> Dispatcher<Lsn> {
    dispatcher_with(count, Policy { on_bad_row: OnBadRow::Stop, ..Policy::default() })
}

fn dispatcher_with(count: u64, policy: Policy) -> Dispatcher<Lsn> {
    let mut ledger = Ledger::new(Ticket(0), Lsn::new(1), None);
    for ordinal in 0..count {
        let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal };
        let (topic, headers) = (Arc::from("topic"), Headers::new());
        let (key, value, timestamp_ms, is_dated_by_row, partition) = (None, None, 0, false, None);
        let made = Ok(Record { identity, topic, key, value, headers, timestamp_ms, is_dated_by_row, partition });
        ledger.issue(Item { identity, made, origin: Origin::Log(WalRow::default()) });
    }
    let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(1), 0);
    let letters = Letters::new(policy, Inventory::default(), backoff.clone());
    let mut dispatcher = Dispatcher::new(ledger, letters, backoff, Capacity { max_records: 100, max_bytes: 1 << 20 });
    assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(0)));
    dispatcher
}

fn failure(class: Class) -> Failure {
    Failure::new(class, "it failed")
}

/// What a failure led to, in a word.
fn consequence(dispatcher: &Dispatcher<Lsn>) -> &'static str {
    match dispatcher.flow {
        _ if dispatcher.verdict.is_some() => "end",
        Flow::Flowing => "flow",
        Flow::Again { .. } => "again",
        Flow::Resetting { .. } => "reset",
        Flow::Shut { .. } => "shut",
        Flow::Collecting { .. } => "collect",
        Flow::Waiting { .. } => "wait",
    }
}

#[test]
fn what_follows_from_a_failure_depends_on_its_class_and_on_whether_the_record_was_alone() {
    // For each class: reported among others, reported alone, refused among others, refused alone.
    let cases = [
        (Class::Row, ["reset", "end", "again", "end"]),
        (Class::Route, ["reset", "reset", "again", "wait"]),
        (Class::Sink, ["reset", "reset", "reset", "reset"]),
        (Class::Withdrawn, ["reset", "reset", "reset", "reset"]),
        (Class::Configuration, ["end", "end", "end", "end"]),
    ];
    for (class, expected) in cases {
        let seen = [(false, false), (false, true), (true, false), (true, true)].map(|(is_refused, is_alone)| {
            let mut dispatcher = dispatcher(2);
            if is_alone {
                dispatcher.part = Some(Part::Single);
            }
            if is_refused {
                dispatcher.refused(Ticket(0), Refusal::Failed(failure(class)), NOW);
            } else {
                dispatcher.settle(Delivery { ticket: Ticket(0), outcome: Err(failure(class)) }, NOW);
            }
            assert_eq!(dispatcher.ledger.in_flight(), 0, "it waits again");
            consequence(&dispatcher)
        });
        assert_eq!(seen, expected, "{class:?}");
    }
}

#[test]
fn while_the_sink_gives_back_a_failure_changes_nothing_but_what_goes_alone_after_it() {
    let resume_at = NOW;
    for flow in [Flow::Resetting { is_asked: true }, Flow::Shut { resume_at }, Flow::Collecting { resume_at }] {
        for (class, part) in [
            (Class::Withdrawn, None),
            (Class::Sink, None),
            (Class::Row, Some(Part::Single)),
            (Class::Route, Some(Part::Single)),
        ] {
            let mut dispatcher = dispatcher(3);
            assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(1)));
            dispatcher.flow = flow;
            dispatcher.settle(Delivery { ticket: Ticket(1), outcome: Err(failure(class)) }, NOW);
            assert_eq!(dispatcher.flow, flow, "{class:?}");
            assert!(dispatcher.needs_reset());
            dispatcher.lessons.make_parts();
            assert_eq!(dispatcher.part_of(Ticket(1)), part, "{class:?} in {flow:?}");
        }
    }
}

#[test]
fn a_reset_is_asked_for_once_and_awaited_with_its_reports() {
    let mut dispatcher = dispatcher(2);
    assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(1)));
    dispatcher.settle(Delivery { ticket: Ticket(0), outcome: Err(failure(Class::Sink)) }, NOW);
    assert!(dispatcher.take_reset(NOW));
    assert!(!dispatcher.take_reset(NOW));
    dispatcher.sink_reset(Ok(()), NOW);
    let later = NOW.after(Duration::from_secs(60));
    assert_eq!(dispatcher.next_publication(later), None, "1 has not been reported");
    dispatcher.settle(Delivery { ticket: Ticket(1), outcome: Err(failure(Class::Withdrawn)) }, later);
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(0)));
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(1)), "and nothing is asked of it twice");
}

/// A letter that goes again, of the row that has this ticket.
fn replay(dispatcher: &mut Dispatcher<Lsn>, of: Ticket, id: DeadLetterId) {
    let item = dispatcher.ledger.item(of).unwrap();
    let (identity, made) = (item.identity, item.made.clone());
    let letter = WalRow::default().to_dead_letter(identity, Cause::Parked, made.clone().ok());
    dispatcher.on_marked(Marked { id, request: Request::Replay, letter, fetched: None });
    dispatcher.ledger.issue(Item { identity, made, origin: Origin::Letter(id) });
}

#[test]
fn a_letter_that_passes_a_row_that_is_held_ends_no_care_for_the_rows_that_failed() {
    let mut dispatcher = dispatcher_with(4, Policy { flood_limit: 0, ..Policy::default() });
    assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(1)));
    replay(&mut dispatcher, Ticket(0), DeadLetterId(1));
    for ticket in [Ticket(0), Ticket(1)] {
        dispatcher.settle(Delivery { ticket, outcome: Err(failure(Class::Row)) }, NOW);
    }
    dispatcher.sink_reset(Ok(()), NOW);
    let later = NOW.after(Duration::from_secs(60));
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(0)));
    dispatcher.refused(Ticket(0), Refusal::Failed(failure(Class::Row)), later);
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(4)), "row 0 is held, and the letter passes it");
    dispatcher.settle(Delivery { ticket: Ticket(4), outcome: Ok(()) }, later);

    let later = later.after(Duration::from_secs(60));
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(0)));
    assert_eq!(dispatcher.next_publication(later), None, "0 goes alone, for it was judged");
    dispatcher.settle(Delivery { ticket: Ticket(0), outcome: Ok(()) }, later);
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(1)));
    assert_eq!(dispatcher.next_publication(later), None, "1 failed too, and goes alone");
    dispatcher.settle(Delivery { ticket: Ticket(1), outcome: Ok(()) }, later);
    assert_eq!([Some(Ticket(2)), Some(Ticket(3))], [0, 1].map(|_| dispatcher.next_publication(later)));
    assert_eq!(dispatcher.lessons, Bisection::default(), "what is settled teaches nothing any more");
}
