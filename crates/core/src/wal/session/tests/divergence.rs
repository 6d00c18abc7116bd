//! Tests the divergence check, which runs when the slot is behind the start position.

use super::*;

const SLOT: u64 = 0x100;
/// The commit time of the last settled transaction.
const SETTLED: i64 = 50;

/// Returns a session that has received these transactions from before its start position. Each has a commit time and a
/// flag for whether it has an outbox row.
fn checking_divergence(transactions: &[(i64, bool)]) -> Driver {
    let commit_time = Some(Timestamp::from_postgres_micros(SETTLED));
    let mut driver =
        Driver::at(Start { commit_time, retraces_from: Some(Lsn::new(SLOT)), ..start() }, Settings::default());
    for (lsn, (time, has_outbox_row)) in (SLOT..).step_by(0x100).zip(transactions) {
        let (commit_lsn, commit_time) = (Lsn::new(lsn), Timestamp::from_postgres_micros(*time));
        driver.receive(&Message::Begin(Begin { final_lsn: commit_lsn, commit_time, xid: 1 }));
        driver.foreign_row().rows(usize::from(*has_outbox_row));
        driver.receive(&Message::Commit(Commit { flags: 0, commit_lsn, end_lsn: Lsn::new(lsn + 0x30), commit_time }));
    }
    driver.keepalive(START - 1, true);
    assert_eq!(driver.poll_all(), [Polled::Confirm(SLOT)], "nothing is published, and the slot does not advance");
    driver
}

#[test]
fn confirms_start_position_after_divergence_check_passes() {
    for (what, transactions) in [
        ("no transactions", &[] as &[(i64, bool)]),
        ("unchanged WAL", &[(40, true), (SETTLED, true)]),
        ("a clock that was set back", &[(90, true), (SETTLED, false)]),
        ("diverged WAL without new outbox rows", &[(40, true), (90, false)]),
    ] {
        assert_eq!(
            checking_divergence(transactions).keepalive(START, false).poll_all(),
            [Polled::Confirm(START)],
            "{what}"
        );
        let polled = checking_divergence(transactions).transaction(START, 1).poll_all();
        assert_eq!(polled, [Polled::Publish(0), Polled::Confirm(START)], "{what}");
    }
}

#[test]
fn newer_rows_before_start_end_session_without_advancing_slot() {
    let [settled, first] = [SETTLED, 60].map(Timestamp::from_postgres_micros);
    let diverged = Diverged { position: Lsn::new(START), settled, first };
    let reaching: [fn(&mut Driver) -> &mut Driver; 2] =
        [|driver| driver.keepalive(0x2000, true), |driver| driver.begin(START)];
    for reach in reaching {
        let mut driver = checking_divergence(&[(SETTLED, true), (60, true), (70, true), (80, false)]);
        let polled = reach(&mut driver).poll_all_except(SLOT);
        let [Polled::End(end)] = polled.as_slice() else { panic!("{polled:?}") };
        assert_eq!(end.cause, Cause::Broken(diverged.into()));
        assert_eq!((end.position.get(), end.commit_time), (START, Some(settled)), "the next session repeats the check");
    }
}

#[test]
fn stop_waits_for_divergence_check() {
    let mut same = checking_divergence(&[(SETTLED, true)]);
    assert_eq!(same.stop().poll_all_except(SLOT), []);
    let polled = same.keepalive(START, false).poll_all();
    assert!(
        matches!(polled[..], [Polled::Confirm(START), Polled::End(End { cause: Cause::Stopped, .. })]),
        "{polled:?}"
    );
    let polled = checking_divergence(&[(60, true)]).stop().keepalive(START, false).poll_all_except(SLOT);
    assert!(matches!(polled[..], [Polled::End(End { cause: Cause::Broken(_), .. })]), "{polled:?}");
}
