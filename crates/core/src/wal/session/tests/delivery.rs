//! Tests record order, sink failures and backpressure.

use super::*;

#[test]
fn publishes_in_wal_order() {
    let mut desk = Desk::new();
    assert_eq!(desk.begin(0x2000).rows(2).foreign_row().rows(1).asked(), publications(0..3));
    assert_eq!(desk.commit(0x2000, 0x2030).transaction(0x3000, 2).asked(), publications(3..5));
}

#[test]
fn skips_rows_of_previous_relay_only_in_their_transaction() {
    let settled_rows = Some(SettledRows { commit_lsn: Lsn::new(0x2000), through: Lsn::new(0x1800) });
    let mut desk = Desk::at(Start { settled_rows, ..start() }, Settings::default());
    desk.begin(0x2000).row_at(0x1700).row_at(0x1800).row_at(0x1800).row_at(0x1801);
    assert_eq!(desk.asked(), publications(0..1), "only rows after `through` are published");
    assert_eq!(desk.commit(0x2000, 0x2030).begin(0x3000).row_at(0x1700).asked(), publications(1..2), "next transaction");
    assert_eq!(desk.deliver(0).deliver(1).lose_source().end().position, Lsn::new(0x2030));
}

#[test]
fn retries_unacknowledged_records_in_order_after_all_reports() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 5).asked();
    desk.deliver(0).fail(2, Class::Sink).fail(1, Class::Withdrawn);
    assert_eq!(desk.asked(), [Asked::Reset], "publishing stops");
    desk.transaction(0x3000, 1);
    assert_eq!(desk.asked(), []);
    desk.reset_succeeds().fail(3, Class::Withdrawn);
    assert_eq!(desk.wait(Duration::from_millis(200)).asked(), [], "record 4 is still in flight");
    desk.deliver(4).wait(Duration::from_millis(200));
    assert_eq!(desk.asked(), publications([1, 2, 3, 5]));
}

#[test]
fn treats_row_as_bad_only_if_it_fails_alone() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 2).asked();
    desk.fail(0, Class::Row).fail(1, Class::Row);
    assert_eq!(desk.asked(), [Asked::Reset], "a failed batch may contain good rows");
    desk.reset_succeeds().wait(Duration::from_millis(200));
    assert_eq!(desk.asked(), publications([0]));
    assert_eq!(desk.deliver(0).asked(), publications([1]));
    desk.fail(1, Class::Row);
    let end = desk.end();
    assert!(matches!(end.cause, Cause::Undeliverable(identity, _) if identity.ordinal == 1), "{end:?}");
    assert_eq!((end.unsettled, end.position), (1, Lsn::new(START)));
}

#[test]
fn does_not_treat_single_record_as_bad_on_first_failure() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).asked();
    assert_eq!(desk.fail(0, Class::Row).asked(), [Asked::Reset], "the batch may have had other records");
}

#[test]
fn retries_refused_row_alone_before_treating_it_as_bad() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 2);
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
    assert_eq!(desk.next_asked(), Some(Asked::Publish(1)));
    desk.refuse(1, refused(Class::Row));
    assert_eq!(desk.asked(), [], "record 0 is still in flight");
    assert_eq!(desk.deliver(0).next_asked(), Some(Asked::Publish(1)));
    desk.refuse(1, refused(Class::Row));
    assert!(matches!(desk.end().cause, Cause::Undeliverable(identity, _) if identity.ordinal == 1));
}

#[test]
fn retries_full_sink_after_report_or_short_delay() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 3);
    for ticket in [0, 1] {
        assert_eq!(desk.next_asked(), Some(Asked::Publish(ticket)));
    }
    desk.refuse(1, Refusal::Full);
    assert_eq!(desk.asked(), []);
    assert_eq!(desk.deliver(0).next_asked(), Some(Asked::Publish(1)), "after a report");
    desk.refuse(1, Refusal::Full);
    assert_eq!(desk.asked(), []);
    assert!(desk.wait_for_deadline() <= Duration::from_millis(20));
    assert_eq!(desk.asked(), publications([1, 2]), "after a short delay");
    assert!(desk.session.stall_reason().is_none(), "a full queue is not a stall");
}

#[test]
fn closed_route_stalls_delivery_with_backoff_and_reason() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 2);
    let mut waits = Vec::new();
    while waits.len() < 8 {
        match desk.next_asked() {
            Some(Asked::Publish(0)) => {
                desk.refuse(0, refused(Class::Route));
                assert!(desk.session.stall_reason().is_some_and(|trouble| trouble.class == Class::Route));
            }
            Some(Asked::Confirm(START)) => {}
            Some(other) => panic!("{other:?}"),
            None => waits.push(desk.wait_for_deadline()),
        }
        desk.keepalive(START, false);
    }
    assert!(waits.iter().any(|wait| *wait < Duration::from_millis(150)), "{waits:?}");
    assert_eq!(desk.watermark(), START);
    desk.wait(Duration::from_secs(30)).keepalive(START, false);
    assert_eq!(desk.asked_besides(START), publications([0]));
    assert_eq!(desk.deliver(0).asked(), publications([1]));
    assert!(desk.session.stall_reason().is_none());
}

#[test]
fn late_acknowledgements_do_not_clear_stall() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 3).asked();
    desk.fail(1, Class::Route).deliver(0).asked();
    desk.reset_succeeds().deliver(2);
    assert!(desk.session.stall_reason().is_some(), "record 1 is still stalled");
}

#[test]
fn backoff_grows_while_same_record_keeps_failing() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).asked();
    let mut longest = Duration::ZERO;
    for _ in 0..12 {
        assert_eq!(desk.fail(0, Class::Sink).asked_besides(START), [Asked::Reset]);
        desk.reset_succeeds();
        let failed_at = desk.now;
        while desk.asked_besides(START).is_empty() {
            desk.keepalive(START, false).wait_for_deadline();
        }
        longest = longest.max(desk.now.since(failed_at));
    }
    assert!(longest > Duration::from_secs(15) && longest <= Duration::from_secs(30), "{longest:?}");
}

#[test]
fn publishes_nothing_until_sink_reset_succeeds() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).asked();
    assert_eq!(desk.fail(0, Class::Sink).asked(), [Asked::Reset]);
    for _ in 0..3 {
        desk.session.sink_reset(Err(Failure::new(Class::Sink, "no")), desk.now);
        assert_eq!(desk.asked_besides(START), []);
        desk.wait(Duration::from_secs(1));
        assert_eq!(desk.asked_besides(START), [Asked::Reset], "the reset is retried when it is due");
    }
    desk.reset_succeeds().wait(Duration::from_secs(2));
    assert_eq!(desk.asked_besides(START), publications([0]));
}

#[test]
fn fatal_sink_error_ends_session() {
    for is_reset in [false, true] {
        let mut desk = Desk::new();
        desk.transaction(0x2000, 1).asked();
        if is_reset {
            desk.fail(0, Class::Sink).asked();
            desk.session.sink_reset(Err(Failure::new(Class::Configuration, "closed pipe")), desk.now);
        } else {
            desk.fail(0, Class::Configuration);
        }
        let end = desk.end();
        assert!(matches!(&end.cause, Cause::Undeliverable(_, failure) if failure.class == Class::Configuration));
        assert!(end.needs_reset);
    }
}

#[test]
fn ignores_stale_delivery_reports() {
    let mut desk = Desk::at(Start { first_ticket: Ticket(10), ..start() }, Settings::default());
    desk.transaction(0x2000, 2).asked();
    desk.deliver(9).fail(3, Class::Sink).deliver(12).deliver(u64::MAX);
    assert_eq!((desk.session.pending().records, desk.session.counters().stale_reports), (2, 4));
    assert_eq!(desk.asked(), [], "no reset for a failure of another session's record");
    desk.deliver(10).deliver(10).fail(10, Class::Sink);
    assert_eq!((desk.session.pending().records, desk.session.counters().stale_reports), (1, 6));
    assert_eq!(desk.watermark(), START);
}

#[test]
fn pauses_reading_at_record_limit() {
    let mut desk = Desk::with(Settings { max_records: 2, ..Settings::default() });
    assert!(desk.begin(0x2000).rows(1).session.wants_frames());
    assert!(!desk.rows(1).session.wants_frames());
    desk.asked();
    assert!(desk.deliver(1).session.wants_frames());
}

#[test]
fn row_over_byte_limit_waits_for_room() {
    let mut desk = Desk::with(Settings { max_bytes: 1000, ..Settings::default() });
    desk.begin(0x2000).row_of(100).row_of(500);
    assert!(!desk.session.wants_frames());
    assert_eq!(desk.asked(), publications([0]));
    assert_eq!(desk.deliver(0).asked(), publications([1]));
    assert!(desk.session.wants_frames());
}

#[test]
fn admits_oversized_row_when_nothing_is_pending() {
    let mut desk = Desk::with(Settings { max_bytes: 1000, ..Settings::default() });
    desk.begin(0x2000).row_of(10).row_of(50_000);
    assert_eq!(desk.asked(), publications([0]));
    assert_eq!(desk.session.pending().records, 1);
    assert_eq!(desk.deliver(0).asked(), publications([1]));
    assert!(desk.session.pending().bytes > 50_000);
    desk.row_of(10);
    assert_eq!(desk.asked(), [], "the oversized row stays the only pending one");
    assert_eq!(desk.deliver(1).asked(), publications([2]));
    desk.deliver(2).commit(0x2000, 0x2030);
    assert_eq!(desk.watermark(), 0x2030);
}

#[test]
fn hanging_partition_does_not_grow_ledger_without_bound() {
    let mut desk = Desk::with(Settings { max_records: 10, ..Settings::default() });
    desk.begin(0x2000);
    let mut taken = 0;
    while desk.session.wants_frames() && taken < 1000 {
        desk.rows(1);
        desk.asked();
        // The first record is never reported.
        if taken > 0 {
            desk.deliver(taken);
        }
        taken += 1;
    }
    assert_eq!((taken, desk.session.pending().records), (40, 1));
    assert!(desk.deliver(0).session.wants_frames());
}
