//! Unit tests of the ledger, and a property test against a simple model.

use crate::protocol::lsn::Lsn;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::position::Timeline;
use crate::record::Headers;

fn record(ordinal: u64, length: usize) -> Item {
    let record = Record {
        identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal },
        topic: Arc::from("topic"),
        key: None,
        value: Some(Bytes::from(vec![0; length])),
        headers: Headers::new(),
        timestamp_ms: 0,
        is_dated_by_row: false,
        partition: None,
    };
    Item { identity: record.identity, made: Ok(record), origin: Origin::Log(WalRow::default()) }
}

fn replay() -> Item {
    Item { origin: Origin::Replay(DeadLetterId(7)), ..record(99, 10) }
}

/// Marks the next waiting item as in flight.
fn publish_next(ledger: &mut Ledger<Lsn>) -> Option<Ticket> {
    let ticket = ledger.next_waiting()?;
    ledger.mark_in_flight(ticket);
    Some(ticket)
}

fn ledger() -> Ledger<Lsn> {
    Ledger::new(Ticket(7), Lsn::new(100), None)
}

/// Marks all waiting items as in flight, and returns their ticket numbers.
fn publish_all(ledger: &mut Ledger<Lsn>) -> Vec<u64> {
    std::iter::from_fn(|| publish_next(ledger)).map(|ticket| ticket.0).collect()
}

#[test]
fn tickets_increase_and_are_not_reused() {
    let mut ledger = ledger();
    assert_eq!(ledger.issue(record(0, 0)), Ticket(7));
    publish_all(&mut ledger);
    ledger.acknowledge(Ticket(7));
    assert_eq!((ledger.issue(record(1, 0)), ledger.next_ticket()), (Ticket(8), Ticket(9)));
}

#[test]
fn pending_rows_count_until_settled() {
    let mut ledger = ledger();
    let weight = record(0, 1000).weight();
    ledger.issue(record(0, 1000));
    ledger.issue(record(1, 1000));
    assert_eq!(ledger.pending(), Load { records: 2, bytes: 2 * weight });
    publish_all(&mut ledger);
    assert_eq!((ledger.in_flight(), ledger.has_waiting()), (2, false));
    ledger.acknowledge(Ticket(8));
    assert_eq!((ledger.pending(), ledger.span()), (Load { records: 1, bytes: weight }, 2), "8 waits for 7");
    ledger.acknowledge(Ticket(7));
    assert_eq!((ledger.pending(), ledger.span(), ledger.in_flight()), (Load::default(), 0, 0));
}

#[test]
fn only_in_flight_records_accept_a_report() {
    let mut ledger = ledger();
    ledger.issue(record(0, 0));
    for stale in [Ticket(0), Ticket(6), Ticket(7), Ticket(8), Ticket(u64::MAX)] {
        assert_eq!((ledger.acknowledge(stale), ledger.requeue(stale)), (Report::Stale, Report::Stale), "{stale:?}");
    }
    publish_all(&mut ledger);
    assert_eq!(ledger.requeue(Ticket(7)), Report::Answered);
    assert_eq!(ledger.acknowledge(Ticket(7)), Report::Stale, "the record is still waiting");
    publish_all(&mut ledger);
    assert_eq!(ledger.acknowledge(Ticket(7)), Report::Answered);
    assert_eq!((ledger.acknowledge(Ticket(7)), ledger.requeue(Ticket(7))), (Report::Stale, Report::Stale));
}

#[test]
fn requeued_records_are_published_first_and_in_order() {
    let mut ledger = ledger();
    for ordinal in 0..5 {
        ledger.issue(record(ordinal, 0));
    }
    assert_eq!(publish_all(&mut ledger), [7, 8, 9, 10, 11]);
    ledger.acknowledge(Ticket(9));
    for ticket in [10, 8, 11] {
        ledger.requeue(Ticket(ticket));
    }
    ledger.issue(record(5, 0));
    assert_eq!(publish_all(&mut ledger), [8, 10, 11, 12]);
    assert_eq!(ledger.record(Ticket(10)).map(|record| record.identity.ordinal), Some(3));
    assert!(ledger.record(Ticket(9)).is_none());
}

#[test]
fn requeue_leaves_later_records_in_flight() {
    let mut ledger = ledger();
    ledger.issue(record(0, 0));
    ledger.issue(record(1, 0));
    publish_all(&mut ledger);
    ledger.requeue(Ticket(7));
    assert_eq!(publish_all(&mut ledger), [7]);
    assert!(ledger.is_in_flight(Ticket(8)));
    assert_eq!(ledger.requeue(Ticket(8)), Report::Answered);
    assert_eq!(publish_all(&mut ledger), [8]);
}

#[test]
fn detects_transaction_boundaries() {
    let mut ledger = ledger();
    let state = |ledger: &Ledger<Lsn>| (ledger.is_between_transactions(), ledger.is_settled_at_boundary());
    assert_eq!(state(&ledger), (true, true));
    for end in [120, 130] {
        ledger.issue(record(0, 0));
        ledger.issue(record(1, 0));
        ledger.close_transaction(Lsn::new(end), Timestamp::default());
        ledger.issue(replay());
    }
    let expected = [(false, false), (true, false), (true, false), (false, false), (true, false), (true, false)];
    let seen = expected.map(|_| {
        publish_next(&mut ledger);
        state(&ledger)
    });
    assert_eq!(seen, expected);
    let expected = [false, false, false, false, false, true];
    let seen = [7, 8, 9, 10, 12, 11].map(|ticket| {
        ledger.acknowledge(Ticket(ticket));
        ledger.is_settled_at_boundary()
    });
    assert_eq!(seen, expected);
}

#[test]
fn replay_is_queued_but_not_pending() {
    let mut ledger = ledger();
    ledger.issue(replay());
    ledger.issue(record(0, 0));
    ledger.close_transaction(Lsn::new(120), Timestamp::default());
    assert_eq!((ledger.pending().records, ledger.replays()), (1, 1));
    assert_eq!(publish_all(&mut ledger), [7, 8]);
    ledger.acknowledge(Ticket(8));
    assert_eq!((ledger.watermark().position, ledger.watermark().events), (Lsn::new(120), 1), "7 is a replay");
    assert_eq!((ledger.first_pending(), ledger.span()), (None, 2));
    ledger.acknowledge(Ticket(7));
    assert_eq!((ledger.replays(), ledger.span()), (0, 0));
}

#[test]
fn replay_passes_waiting_rows_and_can_be_cancelled() {
    let mut ledger = ledger();
    ledger.issue(record(0, 0));
    assert_eq!(ledger.next_replay(), None);
    ledger.issue(replay());
    ledger.issue(replay());
    assert_eq!((ledger.next_waiting(), ledger.next_replay()), (Some(Ticket(7)), Some(Ticket(8))));
    ledger.mark_in_flight(Ticket(8));
    assert_eq!(ledger.next_replay(), Some(Ticket(9)));
    ledger.cancel_replay(Ticket(9));
    ledger.cancel_replay(Ticket(7));
    assert_eq!((ledger.next_replay(), ledger.replays(), ledger.pending().records), (None, 1, 1), "7 is not a replay");
}

#[test]
fn finished_replays_free_their_entries_but_not_their_tickets() {
    let mut ledger = ledger();
    ledger.issue(record(0, 0));
    ledger.issue(replay());
    ledger.issue(replay());
    ledger.mark_in_flight(Ticket(8));
    ledger.cancel_replay(Ticket(9));
    assert_eq!((ledger.acknowledge(Ticket(8)), ledger.span()), (Report::Answered, 1));
    assert_eq!((ledger.acknowledge(Ticket(8)), ledger.requeue(Ticket(9))), (Report::Stale, Report::Stale));
    assert_eq!(ledger.issue(record(1, 0)), Ticket(10));
    ledger.close_transaction(Lsn::new(120), Timestamp::default());
    assert_eq!(publish_all(&mut ledger), [7, 10]);
    assert_eq!(ledger.acknowledge(Ticket(10)), Report::Answered);
    assert_eq!(ledger.watermark().position, Lsn::new(100));
    ledger.acknowledge(Ticket(7));
    assert_eq!((ledger.watermark().position, ledger.next_ticket(), ledger.span()), (Lsn::new(120), Ticket(11), 0));
}

#[test]
fn dead_lettered_row_is_not_published_and_settles_once() {
    let mut ledger = ledger();
    ledger.issue(record(0, 0));
    ledger.issue(record(1, 0));
    ledger.close_transaction(Lsn::new(120), Timestamp::default());
    assert_eq!(ledger.finish_dead_letter(Ticket(7)), Report::Stale, "the record is still waiting");
    ledger.begin_dead_letter(Ticket(7));
    assert_eq!(publish_all(&mut ledger), [8]);
    assert_eq!((ledger.acknowledge(Ticket(7)), ledger.requeue(Ticket(7))), (Report::Stale, Report::Stale));
    assert_eq!(ledger.first_undecided(None, Ticket(9)), Some(Ticket(8)));
    ledger.acknowledge(Ticket(8));
    assert_eq!((ledger.first_undecided(None, Ticket(9)), ledger.watermark().position), (None, Lsn::new(100)));
    assert_eq!(
        (ledger.finish_dead_letter(Ticket(7)), ledger.finish_dead_letter(Ticket(7))),
        (Report::Answered, Report::Stale)
    );
    assert_eq!(ledger.watermark().position, Lsn::new(120));
}

#[test]
fn empty_transaction_waits_for_earlier_pending_rows() {
    let mut ledger = ledger();
    ledger.close_transaction(Lsn::new(110), Timestamp::default());
    assert_eq!(ledger.watermark().position, Lsn::new(110));
    ledger.issue(record(0, 0));
    ledger.close_transaction(Lsn::new(120), Timestamp::default());
    ledger.close_transaction(Lsn::new(130), Timestamp::default());
    assert_eq!(ledger.watermark().position, Lsn::new(110));
    publish_all(&mut ledger);
    ledger.acknowledge(Ticket(7));
    assert_eq!(ledger.watermark().position, Lsn::new(130));
}

#[test]
fn idle_progress_counts_no_events() {
    let mut ledger = ledger();
    ledger.advance_to(Lsn::new(500));
    ledger.advance_to(Lsn::new(400));
    assert_eq!(ledger.watermark(), Watermark { position: Lsn::new(500), commit_time: None, events: 0 });
}

/// One operation on a ledger.
#[derive(Debug, Clone)]
enum Step {
    Issue,
    Close,
    AdvanceTo,
    Publish,
    Acknowledge(u64),
    Requeue(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        Just(Step::Issue),
        Just(Step::Close),
        Just(Step::AdvanceTo),
        Just(Step::Publish),
        (0_u64..20).prop_map(Step::Acknowledge),
        (0_u64..20).prop_map(Step::Requeue),
    ]
}

proptest! {
    /// Compares the ledger with a naive model: a list of all records and a list of all boundaries.
    #[test]
    fn watermark_is_the_last_boundary_before_the_first_pending_record(
        steps in proptest::collection::vec(step(), 0..200),
    ) {
        let mut ledger = ledger();
        let (mut is_settled, mut is_in_flight) = (Vec::new(), Vec::new());
        // Each boundary with the number of records before it.
        let mut boundaries = vec![(0, Lsn::new(100))];
        let mut end = 100;
        for step in steps {
            end += 10;
            match step {
                Step::Issue => {
                    ledger.issue(record(is_settled.len() as u64, 0));
                    is_settled.push(false);
                    is_in_flight.push(false);
                }
                Step::Close => {
                    ledger.close_transaction(Lsn::new(end), Timestamp::default());
                    boundaries.push((is_settled.len(), Lsn::new(end)));
                }
                Step::AdvanceTo => {
                    ledger.advance_to(Lsn::new(end));
                    if is_settled.iter().all(|settled| *settled) {
                        boundaries.push((is_settled.len(), Lsn::new(end)));
                    }
                }
                Step::Publish => {
                    let next = (0..is_in_flight.len()).find(|index| !is_in_flight[*index] && !is_settled[*index]);
                    prop_assert_eq!(publish_next(&mut ledger), next.map(|index| Ticket(index as u64 + 7)));
                    next.into_iter().for_each(|index| is_in_flight[index] = true);
                }
                Step::Acknowledge(number) | Step::Requeue(number) => {
                    let index = usize::try_from(number).unwrap();
                    let was_in_flight = is_in_flight.get(index).copied().unwrap_or(false);
                    let settles = matches!(step, Step::Acknowledge(_));
                    let ticket = Ticket(number + 7);
                    let report = if settles { ledger.acknowledge(ticket) } else { ledger.requeue(ticket) };
                    prop_assert_eq!(report == Report::Answered, was_in_flight);
                    if was_in_flight {
                        is_in_flight[index] = false;
                        is_settled[index] = settles;
                    }
                }
            }
            let prefix = is_settled.iter().take_while(|settled| **settled).count();
            let expected = boundaries.iter().filter(|(before, _)| *before <= prefix).map(|(_, end)| *end).max();
            prop_assert_eq!(Some(ledger.watermark().position), expected);
            prop_assert_eq!(ledger.pending().records, is_settled.iter().filter(|settled| !**settled).count());
            prop_assert_eq!(ledger.in_flight(), is_in_flight.iter().filter(|in_flight| **in_flight).count());
            let first = ledger.first_pending().map(|identity| identity.ordinal);
            prop_assert_eq!(first, (prefix < is_settled.len()).then_some(prefix as u64));
        }
    }
}
