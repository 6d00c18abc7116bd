//! Tests how a session ends, and where the next one resumes.

use super::*;
use crate::position::Identity;

const NOW: Moment = Moment::since_origin(Duration::from_secs(100));

#[test]
fn stop_finishes_transaction_then_checkpoints_and_confirms() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(1).stop();
    assert!(driver.session.wants_frames(), "the rest of the transaction");
    assert_eq!(driver.poll_all(), publications([0]));
    driver.rows(1).commit(0x2000, 0x2030);
    assert!(!driver.session.wants_frames());
    assert_eq!(driver.poll_all(), publications([1]));
    driver.deliver(0).deliver(1);
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x2030)]);
    driver.checkpoint_succeeds();
    assert_eq!(driver.poll(), Some(Polled::Confirm(0x2030)));
    let end = driver.end();
    assert_eq!(
        (end.cause, end.position, end.unsettled, end.first_pending),
        (Cause::Stopped, Lsn::new(0x2030), 0, None)
    );
}

#[test]
fn stop_between_transactions_reads_no_more_frames() {
    let mut driver = Driver::new();
    driver.stop();
    assert!(!driver.session.wants_frames());
    assert_eq!(driver.end().cause, Cause::Stopped);
}

#[test]
fn stop_ends_at_drain_timeout() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).transaction(0x3000, 2).poll_all();
    driver.deliver(0).stop().wait(Duration::from_secs(9));
    assert_eq!(driver.poll_all_except(START), [Polled::Checkpoint(0x2030)]);
    driver.checkpoint_succeeds().wait(Duration::from_secs(1));
    let end = driver.end();
    assert_eq!((end.cause, end.unsettled, end.in_flight, end.needs_reset), (Cause::Stopped, 2, 2, true));
    assert_eq!(driver.session.confirmed().get(), 0x2030);
}

#[test]
fn publishes_nothing_after_drain_timeout() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2);
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    driver.refuse(0, Refusal::Full).lose_source().wait(Duration::from_secs(10));
    assert!(!driver.poll_all().iter().any(|polled| matches!(polled, Polled::Publish(_))));
}

#[test]
fn ended_session_returns_no_actions() {
    let mut driver = Driver::new();
    driver.keepalive(0x2000, false).lose_source().end();
    driver.wait(Duration::from_secs(100));
    driver.session.checkpoint_failed(driver.now);
    assert_eq!(driver.wait(Duration::from_secs(100)).poll_all(), []);
    assert!(!driver.session.wants_frames());
}

#[test]
fn slow_last_checkpoint_keeps_status_updates_without_spinning() {
    let mut driver = Driver::new();
    driver.keepalive(0x2000, false).stop();
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x2000)]);
    for _ in 0..5 {
        assert_eq!(driver.wait_for_deadline(), Duration::from_secs(1));
        assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    }
    driver.checkpoint_succeeds();
    assert_eq!(driver.poll(), Some(Polled::Confirm(0x2000)));
    assert_eq!(driver.end().cause, Cause::Stopped);
}

#[test]
fn lost_source_drains_and_reconnects_without_duplicates() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(3).poll_all();
    driver.lose_source();
    assert!(!driver.session.wants_frames());
    assert_eq!(driver.poll_all(), [], "three records are still in flight");
    driver.deliver(1).deliver(0).deliver(2);
    let end = driver.end();
    assert_eq!((end.cause.clone(), end.position, end.next_ticket), (Cause::SourceLost, Lsn::new(START), Ticket(3)));
    let mut next = driver.next(&end, 1);
    assert_eq!(next.transaction(0x2000, 5).poll_all(), publications([3, 4]), "the last two, with new tickets");
    assert_eq!(next.session.counters().skipped_rows, 3);
    next.deliver(3).deliver(4);
    assert_eq!(next.watermark(), 0x2030);
}

#[test]
fn lost_slot_withdraws_records_and_retries_none() {
    for is_stopping in [false, true] {
        let mut driver = Driver::new();
        driver.begin(0x2000).rows(3).poll_all();
        if is_stopping {
            driver.stop();
        }
        driver.rows(1);
        driver.session.slot_lost(driver.now);
        assert_eq!(driver.poll_all(), [Polled::Reset], "the fourth row is not published");
        driver.reset_succeeds().deliver(0).fail(1, Class::Sink).fail(2, Class::Withdrawn);
        let end = driver.end();
        assert_eq!((end.unsettled, end.in_flight, end.needs_reset), (3, 0, false));
        let mut next = driver.next(&end, 1);
        assert_eq!(next.transaction(0x2000, 4).poll_all(), publications([4, 5, 6]), "the first row stays settled");
    }
}

#[test]
fn silent_server_withdraws_records() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(1).poll_all();
    driver.wait(Duration::from_secs(30)).poll_all();
    assert!(driver.wait(Duration::from_secs(30)).poll_all().contains(&Polled::Reset));
    driver.reset_succeeds().fail(0, Class::Withdrawn);
    assert_eq!(driver.end().cause, Cause::Silent);
}

#[test]
fn ordinals_count_rows_of_every_table() {
    let mut driver = Driver::new();
    driver.begin(0x2000).foreign_row().rows(1).foreign_row().poll_all();
    let end = driver.deliver(0).lose_source().end();
    assert_eq!(end.first_pending.map(|first| first.ordinal), Some(3));
    let mut next = driver.next(&end, 1);
    next.begin(0x2000).foreign_row().rows(1).foreign_row().rows(1);
    assert_eq!(next.poll_all(), publications([1]));
}

#[test]
fn remembers_partial_transaction_across_short_connections() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(2).poll_all();
    let mut end = driver.deliver(0).deliver(1).lose_source().end();
    for rows in [0, 1] {
        let mut next = driver.next(&end, 1);
        next.keepalive(0x2000, false);
        if rows > 0 {
            next.begin(0x2000).rows(rows);
        }
        let again = next.lose_source().end();
        assert_eq!(again.first_pending, end.first_pending);
        (driver, end) = (next, again);
    }
    let mut last = driver.next(&end, 1);
    assert_eq!(last.transaction(0x2000, 3).poll_all(), publications([2]));
    let end = last.deliver(2).lose_source().end();
    assert_eq!(end.first_pending, None, "the transaction is complete");
}

#[test]
fn skips_rows_settled_out_of_order_across_reconnects() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2).transaction(0x3000, 2).begin(0x4000).rows(2).poll_all();
    // The first record is never reported.
    let end = driver.deliver(1).deliver(2).deliver(5).lose_source().wait(Duration::from_secs(60)).end();
    assert_eq!((end.position, end.unsettled, end.settled_ahead.len()), (Lsn::new(START), 3, 3));
    // A session that ends before it reaches the settled rows passes them on to the next.
    let mut next = driver.next(&end, 1);
    assert_eq!(next.transaction(0x2000, 2).poll_all(), publications([6]));
    let end = next.deliver(6).lose_source().wait(Duration::from_secs(60)).end();
    assert_eq!((end.position, end.unsettled), (Lsn::new(0x2030), 0));
    let mut last = next.next(&end, 1);
    assert_eq!(last.transaction(0x3000, 2).transaction(0x4000, 2).poll_all(), publications([7, 8]));
    assert_eq!(last.session.counters().skipped_rows, 2);
    last.deliver(7).deliver(8);
    assert_eq!((last.watermark(), last.session.decoder.settled_ahead_count()), (0x4030, 2));
    assert_eq!(last.transaction(0x5000, 1).poll_all(), publications([9]));
    assert_eq!(last.session.decoder.settled_ahead_count(), 0, "rows before the watermark are forgotten");
    let end = last.deliver(9).lose_source().end();
    assert!(end.settled_ahead.is_empty(), "the watermark has passed every row: {end:?}");
}

#[test]
fn stop_finishes_partial_transaction_of_previous_session() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(1).poll_all();
    let end = driver.deliver(0).lose_source().end();
    let mut next = driver.next(&end, 1);
    assert!(next.stop().session.wants_frames());
    assert_eq!(next.transaction(0x2000, 2).poll_all(), publications([1]));
    assert!(!next.session.wants_frames());
}

#[test]
fn forgets_partial_transaction_on_new_timeline() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(2).poll_all();
    let end = driver.deliver(0).deliver(1).lose_source().end();
    let mut next = driver.next(&end, 2);
    assert_eq!(next.transaction(0x2000, 2).poll_all(), publications([2, 3]), "it may be a different transaction");
}

#[test]
fn row_waiting_for_room_counts_as_unsettled() {
    let mut driver = Driver::with(Settings { max_bytes: 1000, ..Settings::default() });
    driver.begin(0x2000).row_of(500).row_of(500).poll_all();
    let end = driver.lose_source().wait(Duration::from_secs(10)).end();
    assert_eq!((end.unsettled, end.in_flight), (2, 1));
    assert_eq!(end.first_pending.map(|first| first.ordinal), Some(0));
}

#[test]
fn lost_source_does_not_wait_for_checkpoint_store() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    driver.deliver(0).lose_source();
    assert_eq!(driver.poll(), Some(Polled::Checkpoint(0x2030)));
    let end = driver.end();
    let mut next = driver.next(&end, 1);
    assert_eq!(next.transaction(0x2000, 1).poll_all(), [], "the watermark carries over in memory");
    assert_eq!(next.session.counters().skipped_transactions, 1);
}

#[test]
fn fatal_error_overrides_lost_source() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    driver.lose_source().fail(0, Class::Configuration);
    assert!(matches!(driver.end().cause, Cause::Undeliverable(..)));
}

#[test]
fn stop_overrides_lost_source() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(1).stop().lose_source().poll_all();
    driver.deliver(0);
    assert_eq!(driver.end().cause, Cause::Stopped);
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).lose_source().stop().poll_all();
    driver.deliver(0);
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x2030)]);
    driver.checkpoint_succeeds();
    assert_eq!(driver.end().cause, Cause::Stopped);
}

#[test]
fn stops_at_configured_position() {
    let mut driver = Driver::with(Settings { stop_at: Some(Lsn::new(0x2010)), ..Settings::default() });
    driver.keepalive(0x2000, false).begin(0x2000).rows(1);
    assert!(driver.session.wants_frames());
    driver.commit(0x2000, 0x2030);
    assert!(!driver.session.wants_frames());
    driver.poll_all();
    driver.deliver(0).poll_all();
    assert_eq!(driver.checkpoint_succeeds().end().position, Lsn::new(0x2030));
}

#[test]
fn reads_nothing_when_starting_at_stop_position() {
    let mut driver = Driver { session: Session::new(stopping_at(START), outboxes(), start(), NOW), now: NOW };
    assert!(!driver.session.wants_frames());
    assert_eq!(driver.end().position, Lsn::new(START));
    let beyond = Session::new(stopping_at(START + 1), outboxes(), start(), NOW);
    assert!(beyond.wants_frames());
    // The previous session published part of a transaction at the stop position.
    let first_pending = Some(Identity { timeline: Timeline(1), commit_lsn: Lsn::new(START), ordinal: 1 });
    let within = Session::new(stopping_at(START), outboxes(), Start { first_pending, ..start() }, NOW);
    assert!(within.wants_frames());
}

fn stopping_at(position: u64) -> Settings {
    Settings { stop_at: Some(Lsn::new(position)), ..Settings::default() }
}

#[test]
fn end_reports_what_a_restart_would_duplicate() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2).poll_all();
    driver.deliver(0).deliver(1).keepalive(0x2040, false).lose_source();
    assert_eq!(driver.poll(), Some(Polled::Checkpoint(0x2040)));
    let end = driver.end();
    assert_eq!((end.unsettled, end.unsaved, end.is_within_transaction()), (0, 2, false), "the store has not answered");

    let mut driver = Driver::new();
    driver.keepalive(0x2000, false).begin(0x2000).rows(2).poll_all();
    let end = driver.deliver(0).deliver(1).lose_source().end();
    assert_eq!((end.unsettled, end.unsaved, end.is_within_transaction()), (0, 0, true));

    let mut driver = Driver::new();
    let end = driver.keepalive(0x2000, false).lose_source().end();
    assert_eq!((end.unsettled, end.unsaved, end.is_within_transaction()), (0, 0, false), "WAL without events");
}

#[test]
fn long_suspension_stops_publishing_and_requires_sink_reset() {
    let mut driver = Driver::new();
    driver.begin(0x2000).rows(2).poll_all();
    driver.rows(1);
    driver.now = driver.now.after(Settings::default().silence_timeout);
    let end = driver.end();
    assert_eq!((end.cause, end.in_flight, end.needs_reset), (Cause::Silent, 2, true));
    assert_eq!(end.unsettled, 3);
}
