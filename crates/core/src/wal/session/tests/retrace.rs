//! Tests the divergence check, which runs when the slot is behind the start position.

use super::*;

const SLOT: u64 = 0x100;
/// The commit time of the last settled transaction.
const SETTLED: i64 = 50;

/// Returns a session that has received these transactions from before its start position. Each has a commit time and a
/// flag for whether it has an outbox row.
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
    assert_eq!(desk.asked(), [Asked::Confirm(SLOT)], "nothing is published, and the slot does not advance");
    desk
}

#[test]
fn confirms_start_position_after_divergence_check_passes() {
    for (what, transactions) in [
        ("no transactions", &[] as &[(i64, bool)]),
        ("unchanged WAL", &[(40, true), (SETTLED, true)]),
        ("a clock that was set back", &[(90, true), (SETTLED, false)]),
        ("diverged WAL without new outbox rows", &[(40, true), (90, false)]),
    ] {
        assert_eq!(retraced(transactions).keepalive(START, false).asked(), [Asked::Confirm(START)], "{what}");
        let asked = retraced(transactions).transaction(START, 1).asked();
        assert_eq!(asked, [Asked::Publish(0), Asked::Confirm(START)], "{what}");
    }
}

#[test]
fn newer_rows_before_start_end_session_without_advancing_slot() {
    let [settled, first] = [SETTLED, 60].map(Timestamp::from_postgres_micros);
    let diverged = Diverged { position: Lsn::new(START), settled, first };
    let reaching: [fn(&mut Desk) -> &mut Desk; 2] = [|desk| desk.keepalive(0x2000, true), |desk| desk.begin(START)];
    for reach in reaching {
        let mut desk = retraced(&[(SETTLED, true), (60, true), (70, true), (80, false)]);
        let asked = reach(&mut desk).asked_besides(SLOT);
        let [Asked::End(end)] = asked.as_slice() else { panic!("{asked:?}") };
        assert_eq!(end.cause, Cause::Broken(diverged.into()));
        assert_eq!((end.position.get(), end.commit_time), (START, Some(settled)), "the next session repeats the check");
    }
}

#[test]
fn stop_waits_for_divergence_check() {
    let mut same = retraced(&[(SETTLED, true)]);
    assert_eq!(same.stop().asked_besides(SLOT), []);
    let asked = same.keepalive(START, false).asked();
    assert!(matches!(asked[..], [Asked::Confirm(START), Asked::End(End { cause: Cause::Stopped, .. })]), "{asked:?}");
    let asked = retraced(&[(60, true)]).stop().keepalive(START, false).asked_besides(SLOT);
    assert!(matches!(asked[..], [Asked::End(End { cause: Cause::Broken(_), .. })]), "{asked:?}");
}
