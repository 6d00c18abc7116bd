//! Tests record order, sink failures and backpressure.

use super::*;

#[test]
fn publishes_in_wal_order() {
    let mut driver = Driver::new();
    assert_eq!(driver.begin(0x2000).rows(2).foreign_row().rows(1).poll_all(), publications(0..3));
    assert_eq!(driver.commit(0x2000, 0x2030).transaction(0x3000, 2).poll_all(), publications(3..5));
}

#[test]
fn skips_rows_of_previous_relay_only_in_their_transaction() {
    let settled_rows = Some(SettledRows { commit_lsn: Lsn::new(0x2000), through: Lsn::new(0x1800) });
    let mut driver = Driver::at(Start { settled_rows, ..start() }, Settings::default());
    driver.begin(0x2000).row_at(0x1700).row_at(0x1800).row_at(0x1800).row_at(0x1801);
    assert_eq!(driver.poll_all(), publications(0..1), "only rows after `through` are published");
    assert_eq!(
        driver.commit(0x2000, 0x2030).begin(0x3000).row_at(0x1700).poll_all(),
        publications(1..2),
        "next transaction"
    );
    assert_eq!(driver.deliver(0).deliver(1).lose_source().end().position, Lsn::new(0x2030));
}

#[test]
fn retries_unacknowledged_records_in_order_after_all_reports() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 5).poll_all();
    driver.deliver(0).fail(2, Class::Sink).fail(1, Class::Withdrawn);
    assert_eq!(driver.poll_all(), [Polled::Reset], "publishing stops");
    driver.transaction(0x3000, 1);
    assert_eq!(driver.poll_all(), []);
    driver.reset_succeeds().fail(3, Class::Withdrawn);
    assert_eq!(driver.wait(Duration::from_millis(200)).poll_all(), [], "record 4 is still in flight");
    driver.deliver(4).wait(Duration::from_millis(200));
    assert_eq!(driver.poll_all(), publications([1, 2, 3, 5]));
}

#[test]
fn treats_row_as_bad_only_if_it_fails_alone() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2).poll_all();
    driver.fail(0, Class::Row).fail(1, Class::Row);
    assert_eq!(driver.poll_all(), [Polled::Reset], "a failed batch may contain good rows");
    driver.reset_succeeds().wait(Duration::from_millis(200));
    assert_eq!(driver.poll_all(), publications([0]));
    assert_eq!(driver.deliver(0).poll_all(), publications([1]));
    driver.fail(1, Class::Row);
    let end = driver.end();
    assert!(matches!(end.cause, Cause::Undeliverable(identity, _) if identity.ordinal == 1), "{end:?}");
    assert_eq!((end.unsettled, end.position), (1, Lsn::new(START)));
}

#[test]
fn does_not_treat_single_record_as_bad_on_first_failure() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    assert_eq!(driver.fail(0, Class::Row).poll_all(), [Polled::Reset], "the batch may have had other records");
}

#[test]
fn retries_refused_row_alone_before_treating_it_as_bad() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2);
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    assert_eq!(driver.poll(), Some(Polled::Publish(1)));
    driver.refuse(1, refused(Class::Row));
    assert_eq!(driver.poll_all(), [], "record 0 is still in flight");
    assert_eq!(driver.deliver(0).poll(), Some(Polled::Publish(1)));
    driver.refuse(1, refused(Class::Row));
    assert!(matches!(driver.end().cause, Cause::Undeliverable(identity, _) if identity.ordinal == 1));
}

#[test]
fn retries_full_sink_after_report_or_short_delay() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 3);
    for ticket in [0, 1] {
        assert_eq!(driver.poll(), Some(Polled::Publish(ticket)));
    }
    driver.refuse(1, Refusal::Full);
    assert_eq!(driver.poll_all(), []);
    assert_eq!(driver.deliver(0).poll(), Some(Polled::Publish(1)), "after a report");
    driver.refuse(1, Refusal::Full);
    assert_eq!(driver.poll_all(), []);
    assert!(driver.wait_for_deadline() <= Duration::from_millis(20));
    assert_eq!(driver.poll_all(), publications([1, 2]), "after a short delay");
    assert!(driver.session.stall_reason().is_none(), "a full queue is not a stall");
}

#[test]
fn closed_route_stalls_delivery_with_backoff_and_reason() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 2);
    let mut waits = Vec::new();
    while waits.len() < 8 {
        match driver.poll() {
            Some(Polled::Publish(0)) => {
                driver.refuse(0, refused(Class::Route));
                assert!(driver.session.stall_reason().is_some_and(|stall| stall.class == Class::Route));
            }
            Some(Polled::Confirm(START)) => {}
            Some(other) => panic!("{other:?}"),
            None => waits.push(driver.wait_for_deadline()),
        }
        driver.keepalive(START, false);
    }
    assert!(waits.iter().any(|wait| *wait < Duration::from_millis(150)), "{waits:?}");
    assert_eq!(driver.watermark(), START);
    driver.wait(Duration::from_secs(30)).keepalive(START, false);
    assert_eq!(driver.poll_all_except(START), publications([0]));
    assert_eq!(driver.deliver(0).poll_all(), publications([1]));
    assert!(driver.session.stall_reason().is_none());
}

#[test]
fn late_acknowledgements_do_not_clear_stall() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 3).poll_all();
    driver.fail(1, Class::Route).deliver(0).poll_all();
    driver.reset_succeeds().deliver(2);
    assert!(driver.session.stall_reason().is_some(), "record 1 is still stalled");
}

#[test]
fn backoff_grows_while_same_record_keeps_failing() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    let mut longest = Duration::ZERO;
    for _ in 0..12 {
        assert_eq!(driver.fail(0, Class::Sink).poll_all_except(START), [Polled::Reset]);
        driver.reset_succeeds();
        let failed_at = driver.now;
        while driver.poll_all_except(START).is_empty() {
            driver.keepalive(START, false).wait_for_deadline();
        }
        longest = longest.max(driver.now.since(failed_at));
    }
    assert!(longest > Duration::from_secs(15) && longest <= Duration::from_secs(30), "{longest:?}");
}

#[test]
fn publishes_nothing_until_sink_reset_succeeds() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    assert_eq!(driver.fail(0, Class::Sink).poll_all(), [Polled::Reset]);
    for _ in 0..3 {
        driver.session.sink_reset(Err(Failure::new(Class::Sink, Problem::new(codes::UNEXPECTED, "no"))), driver.now);
        assert_eq!(driver.poll_all_except(START), []);
        driver.wait(Duration::from_secs(1));
        assert_eq!(driver.poll_all_except(START), [Polled::Reset], "the reset is retried when it is due");
    }
    driver.reset_succeeds().wait(Duration::from_secs(2));
    assert_eq!(driver.poll_all_except(START), publications([0]));
}

#[test]
fn fatal_sink_error_ends_session() {
    for is_reset in [false, true] {
        let mut driver = Driver::new();
        driver.transaction(0x2000, 1).poll_all();
        if is_reset {
            driver.fail(0, Class::Sink).poll_all();
            driver.session.sink_reset(
                Err(Failure::new(Class::Configuration, Problem::new(codes::UNEXPECTED, "closed pipe"))),
                driver.now,
            );
        } else {
            driver.fail(0, Class::Configuration);
        }
        let end = driver.end();
        assert!(matches!(&end.cause, Cause::Undeliverable(_, failure) if failure.class == Class::Configuration));
        assert!(end.needs_reset);
    }
}

#[test]
fn ignores_stale_delivery_reports() {
    let mut driver = Driver::at(Start { first_ticket: Ticket(10), ..start() }, Settings::default());
    driver.transaction(0x2000, 2).poll_all();
    driver.deliver(9).fail(3, Class::Sink).deliver(12).deliver(u64::MAX);
    assert_eq!((driver.session.pending().records, driver.session.counters().stale_reports), (2, 4));
    assert_eq!(driver.poll_all(), [], "no reset for a failure of another session's record");
    driver.deliver(10).deliver(10).fail(10, Class::Sink);
    assert_eq!((driver.session.pending().records, driver.session.counters().stale_reports), (1, 6));
    assert_eq!(driver.watermark(), START);
}

#[test]
fn pauses_reading_at_record_limit() {
    let mut driver = Driver::with(Settings { max_records: 2, ..Settings::default() });
    assert!(driver.begin(0x2000).rows(1).session.wants_frames());
    assert!(!driver.rows(1).session.wants_frames());
    driver.poll_all();
    assert!(driver.deliver(1).session.wants_frames());
}

#[test]
fn reads_ahead_as_far_as_the_window_and_the_limits_allow() {
    let mut driver = Driver::with(Settings { max_records: 3, ..Settings::default() });
    driver.session.set_window(crate::port::Window { records: 1, bytes: usize::MAX });
    assert!(!driver.session.is_waiting_for_sink());
    assert_eq!(driver.begin(0x2000).rows(1).poll_all(), publications([0]));
    assert!(!driver.session.wants_frames() && driver.session.is_waiting_for_sink());
    driver.session.set_window(crate::port::Window::UNLIMITED);
    assert!(driver.rows(1).session.wants_frames());
    assert!(!driver.rows(1).session.wants_frames());
}

#[test]
fn stops_reading_while_the_window_is_smaller_than_the_pending_rows() {
    let mut driver = Driver::with(Settings::default());
    driver.begin(0x2000).row_of(500).row_of(500).poll_all();
    driver.session.set_window(crate::port::Window { records: usize::MAX, bytes: 1000 });
    assert!(!driver.session.wants_frames());
    assert!(driver.deliver(0).session.wants_frames());
}

#[test]
fn row_over_byte_limit_waits_for_room() {
    let mut driver = Driver::with(Settings { max_bytes: 1000, ..Settings::default() });
    driver.begin(0x2000).row_of(100).row_of(500);
    assert!(!driver.session.wants_frames());
    assert_eq!(driver.poll_all(), publications([0]));
    assert_eq!(driver.deliver(0).poll_all(), publications([1]));
    assert!(driver.session.wants_frames());
}

#[test]
fn admits_oversized_row_when_nothing_is_pending() {
    let mut driver = Driver::with(Settings { max_bytes: 1000, ..Settings::default() });
    driver.begin(0x2000).row_of(10).row_of(50_000);
    assert_eq!(driver.poll_all(), publications([0]));
    assert_eq!(driver.session.pending().records, 1);
    assert_eq!(driver.deliver(0).poll_all(), publications([1]));
    assert!(driver.session.pending().bytes > 50_000);
    driver.row_of(10);
    assert_eq!(driver.poll_all(), [], "the oversized row stays the only pending one");
    assert_eq!(driver.deliver(1).poll_all(), publications([2]));
    driver.deliver(2).commit(0x2000, 0x2030);
    assert_eq!(driver.watermark(), 0x2030);
}

#[test]
fn hanging_partition_does_not_grow_ledger_without_bound() {
    let mut driver = Driver::with(Settings { max_records: 10, ..Settings::default() });
    driver.begin(0x2000);
    let mut taken = 0;
    while driver.session.wants_frames() && taken < 1000 {
        driver.rows(1);
        driver.poll_all();
        // The first record is never reported.
        if taken > 0 {
            driver.deliver(taken);
        }
        taken += 1;
    }
    assert_eq!((taken, driver.session.pending().records), (40, 1));
    assert!(driver.deliver(0).session.wants_frames());
}
