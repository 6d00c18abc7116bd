//! Tests how the dispatcher reacts to each failure class in each retry state.

use crate::codes;
use crate::problem::Problem;
use crate::protocol::lsn::Lsn;
use std::time::Duration;

use super::*;
use crate::diagnostics::failure::Class;
use crate::dlq::{Inventory, Marked, OnBadRow, Policy, Request, WalRow};
use crate::position::Timeline;
use crate::record::Headers;

const NOW: Moment = Moment::since_origin(Duration::from_secs(5));

/// Returns a dispatcher with `count` records, the first of which is in flight.
fn dispatcher(count: u64) -> Dispatcher<Lsn> {
    dispatcher_with(count, Policy { on_bad_row: OnBadRow::Stop, ..Policy::default() })
}

fn dispatcher_with(count: u64, policy: Policy) -> Dispatcher<Lsn> {
    let mut ledger = Ledger::new(Ticket(0), Lsn::new(1), None);
    for ordinal in 0..count {
        ledger.issue(item(ordinal));
    }
    let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(1), 0);
    let dlq = DlqTracker::new(policy, Inventory::default(), backoff.clone());
    let mut dispatcher = Dispatcher::new(ledger, dlq, backoff, Window { records: 100, bytes: 1 << 20 });
    assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(0)));
    dispatcher
}

fn item(ordinal: u64) -> Item {
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal };
    let record = Record {
        identity,
        topic: "topic".into(),
        key: None,
        value: None,
        headers: Headers::new(),
        timestamp_ms: 0,
        is_dated_by_row: false,
        partition: None,
    };
    Item { identity, made: Ok(record), origin: Origin::Log(WalRow::default()) }
}

fn failure(class: Class) -> Failure {
    Failure::new(class, Problem::new(codes::UNEXPECTED, "it failed"))
}

/// Names the dispatcher's state after a failure.
fn consequence(dispatcher: &Dispatcher<Lsn>) -> &'static str {
    match dispatcher.flow {
        _ if dispatcher.fatal_error.is_some() => "end",
        Flow::Normal => "normal",
        Flow::Retrying { .. } => "retry",
        Flow::Resetting { .. } => "reset",
        Flow::ResetFailed { .. } => "reset failed",
        Flow::Collecting { .. } => "collect",
        Flow::BackingOff { .. } => "wait",
    }
}

#[test]
fn reaction_depends_on_failure_class_and_isolation() {
    // For each class: failed in a batch, failed alone, refused in a batch, refused alone.
    let cases = [
        (Class::Row, ["reset", "end", "retry", "end"]),
        (Class::Route, ["reset", "reset", "retry", "wait"]),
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
                dispatcher.delivery_reported(Delivery { ticket: Ticket(0), outcome: Err(failure(class)) }, NOW);
            }
            assert_eq!(dispatcher.ledger.in_flight(), 0, "the record is requeued");
            consequence(&dispatcher)
        });
        assert_eq!(seen, expected, "{class:?}");
    }
}

#[test]
fn failure_during_reset_only_adds_suspects() {
    let resume_at = NOW;
    for flow in
        [Flow::Resetting { is_requested: true }, Flow::ResetFailed { resume_at }, Flow::Collecting { resume_at }]
    {
        for (class, part) in [
            (Class::Withdrawn, None),
            (Class::Sink, None),
            (Class::Row, Some(Part::Single)),
            (Class::Route, Some(Part::Single)),
        ] {
            let mut dispatcher = dispatcher(3);
            assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(1)));
            dispatcher.flow = flow;
            dispatcher.delivery_reported(Delivery { ticket: Ticket(1), outcome: Err(failure(class)) }, NOW);
            assert_eq!(dispatcher.flow, flow, "{class:?}");
            assert!(dispatcher.needs_reset());
            dispatcher.bisection.make_parts();
            assert_eq!(dispatcher.part_of(Ticket(1)), part, "{class:?} in {flow:?}");
        }
    }
}

#[test]
fn reset_is_requested_once_and_waits_for_reports() {
    let mut dispatcher = dispatcher(2);
    assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(1)));
    dispatcher.delivery_reported(Delivery { ticket: Ticket(0), outcome: Err(failure(Class::Sink)) }, NOW);
    assert!(dispatcher.take_reset(NOW));
    assert!(!dispatcher.take_reset(NOW));
    dispatcher.sink_reset(Ok(()), NOW);
    let later = NOW.after(Duration::from_secs(60));
    assert_eq!(dispatcher.next_publication(later), None, "1 has not been reported");
    dispatcher.delivery_reported(Delivery { ticket: Ticket(1), outcome: Err(failure(Class::Withdrawn)) }, later);
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(0)));
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(1)), "both records are retried in order");
}

#[test]
fn breaker_is_half_open_until_the_retry_is_acknowledged() {
    let mut dispatcher = dispatcher(1);
    dispatcher.delivery_reported(Delivery { ticket: Ticket(0), outcome: Err(failure(Class::Sink)) }, NOW);
    assert!(dispatcher.take_reset(NOW));
    dispatcher.sink_reset(Ok(()), NOW);
    assert_eq!(dispatcher.breaker().name(), "open");
    let later = NOW.after(Duration::from_secs(60));
    assert_eq!((dispatcher.next_publication(later), dispatcher.breaker().name()), (Some(Ticket(0)), "half_open"));
    dispatcher.delivery_reported(Delivery { ticket: Ticket(0), outcome: Ok(()) }, later);
    assert_eq!(dispatcher.breaker().name(), "closed");
}

/// Queues a replay of the row with ticket `of`.
fn replay(dispatcher: &mut Dispatcher<Lsn>, of: Ticket, id: DeadLetterId) {
    let item = dispatcher.ledger.item(of).unwrap();
    let (identity, made) = (item.identity, item.made.clone());
    let dead_letter = WalRow::default().to_dead_letter(identity, Cause::Parked, made.clone().ok());
    dispatcher.on_marked(Marked { id, request: Request::Replay, letter: dead_letter, fetched: None });
    dispatcher.ledger.issue(Item { identity, made, origin: Origin::Replay(id) });
}

#[test]
fn replay_passing_a_held_row_keeps_the_bisection() {
    let mut dispatcher = dispatcher_with(4, Policy { flood_limit: 0, ..Policy::default() });
    assert_eq!(dispatcher.next_publication(NOW), Some(Ticket(1)));
    replay(&mut dispatcher, Ticket(0), DeadLetterId(1));
    for ticket in [Ticket(0), Ticket(1)] {
        dispatcher.delivery_reported(Delivery { ticket, outcome: Err(failure(Class::Row)) }, NOW);
    }
    dispatcher.sink_reset(Ok(()), NOW);
    let later = NOW.after(Duration::from_secs(60));
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(0)));
    dispatcher.refused(Ticket(0), Refusal::Failed(failure(Class::Row)), later);
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(4)), "row 0 is held, and the replay passes it");
    dispatcher.delivery_reported(Delivery { ticket: Ticket(4), outcome: Ok(()) }, later);

    let later = later.after(Duration::from_secs(60));
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(0)));
    assert_eq!(dispatcher.next_publication(later), None, "0 was rejected, so it is sent alone");
    dispatcher.delivery_reported(Delivery { ticket: Ticket(0), outcome: Ok(()) }, later);
    assert_eq!(dispatcher.next_publication(later), Some(Ticket(1)));
    assert_eq!(dispatcher.next_publication(later), None, "1 failed too, so it is sent alone");
    dispatcher.delivery_reported(Delivery { ticket: Ticket(1), outcome: Ok(()) }, later);
    assert_eq!([Some(Ticket(2)), Some(Ticket(3))], [0, 1].map(|_| dispatcher.next_publication(later)));
    assert_eq!(dispatcher.bisection, Bisection::default(), "settled rows are no longer suspects");
}

#[test]
fn burst_for_a_paused_topic_does_not_fill_the_window_of_the_sink() {
    let mut dispatcher = dispatcher_with(1, Policy::default());
    dispatcher.delivery_reported(Delivery { ticket: Ticket(0), outcome: Ok(()) }, NOW);
    dispatcher.dlq.deferral.has_topic_queues = true;
    dispatcher.dlq.deferral.may_append = true;
    dispatcher.paused_topics.insert("topic".into(), Cause::Queued(Deferred::behind("topic", false).into()));
    dispatcher.read_ahead = ReadAhead::new(Duration::from_secs(4));
    dispatcher.set_window(Window { records: 10, bytes: 1 << 20 });
    let mut ordinals = 1..;
    let mut pending_in_rounds = Vec::new();
    for _ in 0..12 {
        while dispatcher.has_room() {
            dispatcher.admit(item(ordinals.next().unwrap()));
            assert_eq!(dispatcher.next_publication(NOW), None);
        }
        pending_in_rounds.push(dispatcher.ledger.pending().records);
        let mut submitted = Vec::new();
        while let Some(command) = dispatcher.next_command(true, NOW) {
            if let DlqCommand::Write(ticket, _) = command {
                submitted.push(ticket);
            }
        }
        assert_eq!(submitted.len(), 10, "the store gets one window at a time");
        for ticket in submitted {
            dispatcher.dead_lettered(ticket, true);
        }
    }
    assert_eq!(pending_in_rounds, [10, 20, 30, 40, 50, 60, 70, 80, 90, 100, 100, 100], "the capacity is 100");
    assert!(dispatcher.has_room());
    dispatcher.set_room(Window { bytes: dispatcher.ledger.pending().bytes / 2, ..Window::UNLIMITED });
    assert!(!dispatcher.has_room(), "uncommitted rows limit reading ahead too");
}
