//! A stream that begins before the position, because the slot is behind: on the log that was settled, and on another.

use super::*;

const SLOT: u64 = 0x100;
/// When the last settled transaction committed.
const SETTLED: i64 = 50;

/// A session that was sent transactions from before its position, each with its time and whether it has a row of the outbox.
fn retraced(transactions: &[(i64, bool)]) -> Desk {
    let commit_time = Some(Timestamp::from_postgres_micros(SETTLED));
    let mut desk = Desk::at(Start { commit_time, retraces_from: Some(Lsn::new(SLOT)), ..start() }, Settings::default());
    for (place, (time, is_ours)) in (SLOT..).step_by(0x100).zip(transactions) {
        let (commit_lsn, commit_time) = (Lsn::new(place), Timestamp::from_postgres_micros(*time));
        desk.receive(&Message::Begin(Begin { final_lsn: commit_lsn, commit_time, xid: 1 }));
        desk.foreign_row().rows(usize::from(*is_ours));
        desk.receive(&Message::Commit(Commit { flags: 0, commit_lsn, end_lsn: Lsn::new(place + 0x30), commit_time }));
    }
    desk.keepalive(START - 1, true);
    assert_eq!(desk.asked(), [Asked::Confirm(SLOT)], "nothing is published, and the slot stays");
    desk
}

#[test]
fn the_position_is_confirmed_once_the_log_before_it_is_known_to_hold_nothing_that_is_owed() {
    for (what, transactions) in [
        ("nothing of ours", &[] as &[(i64, bool)]),
        ("the same log", &[(40, true), (SETTLED, true)]),
        ("a clock that was set back", &[(90, true), (SETTLED, false)]),
        ("another log without rows of an outbox", &[(40, true), (90, false)]),
    ] {
        assert_eq!(retraced(transactions).keepalive(START, false).asked(), [Asked::Confirm(START)], "{what}");
        let asked = retraced(transactions).transaction(START, 1).asked();
        assert_eq!(asked, [Asked::Publish(0), Asked::Confirm(START)], "{what}");
    }
}

#[test]
fn rows_before_the_position_that_are_younger_than_it_end_the_session_and_stay_in_the_slot() {
    let [settled, first] = [SETTLED, 60].map(Timestamp::from_postgres_micros);
    let diverged = Diverged { position: Lsn::new(START), settled, first };
    let reaching: [fn(&mut Desk) -> &mut Desk; 2] = [|desk| desk.keepalive(0x2000, true), |desk| desk.begin(START)];
    for reach in reaching {
        let mut desk = retraced(&[(SETTLED, true), (60, true), (70, true), (80, false)]);
        let asked = reach(&mut desk).asked_besides(SLOT);
        let [Asked::End(end)] = asked.as_slice() else { panic!("{asked:?}") };
        assert_eq!(end.cause, Cause::Broken(diverged.into()));
        assert_eq!((end.position.get(), end.commit_time), (START, Some(settled)), "the next one finds the same");
    }
}

#[test]
fn a_stop_on_the_way_to_the_position_waits_for_the_verdict() {
    let mut same = retraced(&[(SETTLED, true)]);
    assert_eq!(same.stop().asked_besides(SLOT), []);
    let asked = same.keepalive(START, false).asked();
    assert!(matches!(asked[..], [Asked::Confirm(START), Asked::End(End { cause: Cause::Stopped, .. })]), "{asked:?}");
    let asked = retraced(&[(60, true)]).stop().keepalive(START, false).asked_besides(SLOT);
    assert!(matches!(asked[..], [Asked::End(End { cause: Cause::Broken(_), .. })]), "{asked:?}");
}
