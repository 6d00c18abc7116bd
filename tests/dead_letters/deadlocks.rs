//! Deadlocks between two sessions that update the same dead letters.

use std::thread;

use super::*;
use crate::support::rig::eventually;
use crate::support::wording;

/// Updates entry 4, waits until another session blocks on it, then updates entry 1, which that session has locked. The
/// other session gets the deadlock error, because its `deadlock_timeout` is shorter.
const RIVAL_TRANSACTION: &str = "
BEGIN;
SET LOCAL deadlock_timeout = '1min';
UPDATE walpost.dead_letter SET marked_by = 'other' WHERE id = 4;
DO $$ BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP
        PERFORM pg_sleep(0.02), pg_stat_clear_snapshot();
    END LOOP;
END $$;
UPDATE walpost.dead_letter SET marked_by = 'other' WHERE id = 1;
COMMIT";

/// Runs `act`, which updates entries 1 and 4, while another session holds entry 4 and is about to update entry 1.
fn with_deadlock<T>(database: &Database, act: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let other = scope.spawn(|| database.psql(RIVAL_TRANSACTION).unwrap());
        let lock_count = "SELECT count(*) FROM pg_locks WHERE mode = 'RowExclusiveLock' AND relation = 'walpost.dead_letter'::regclass \
                      AND pid IN (SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep')";
        eventually("the other session to lock entry 4", || database.value(lock_count).unwrap() == "1");
        let done = act();
        other.join().unwrap();
        done
    })
}

fn deadlocks(fixture: &TableFixture) -> i64 {
    fixture.value("SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()").parse().unwrap()
}

#[test]
fn marking_succeeds_despite_a_deadlock() {
    let mut fixture = TableFixture::new("mark_deadlock");
    two_queues(&mut fixture);
    let marked = with_deadlock(&fixture.database, || fixture.dlq(&["replay", "--all", "--yes"]));
    marked.assert_said(0, &[&wording::marked(6)]);
    // The retry can lock entry 1 again before the other session wakes up, and then deadlocks once more.
    eventually("a deadlock to be counted", || deadlocks(&fixture) >= 1);
    assert_eq!(fixture.states(), "1 replay, 2 replay, 3 replay, 4 replay, 5 replay, 6 replay");
}

#[test]
fn conclude_is_retriable_after_a_deadlock() {
    let mut fixture = TableFixture::new("end_deadlock");
    two_queues(&mut fixture);
    fixture.dlq(&["replay", "--all", "--yes"]).assert_success();
    let conclusions = [1, 4].map(|id| (DeadLetterId(id), Conclusion::Sent));
    let (runtime, store) = (&fixture.runtime, &mut fixture.store);
    let error = with_deadlock(&fixture.database, || runtime.block_on(store.conclude(&conclusions))).unwrap_err();
    assert!(
        error.class().is_retried() && walpost_core::diagnostics::failure::chain(&error).contains("SQLSTATE 40P01"),
        "{error:?}"
    );
    fixture.runtime.block_on(fixture.store.conclude(&conclusions)).unwrap();
    assert_eq!(fixture.states(), "1 sent, 2 replay, 3 replay, 4 sent, 5 replay, 6 replay");
}
