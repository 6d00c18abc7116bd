//! Ends this process's long reads when they are in the way.
//!
//! A read blocks no writer by itself. But a migration that needs an exclusive lock waits for the read, and every insert
//! then waits behind the migration. A session that may read for long therefore carries a mark, which is a shared
//! advisory lock, and a second session terminates it as soon as anything has waited for it. That second session loops
//! on the server, so it also works while this process is frozen or cut off.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;

/// The first key of the advisory lock: "walp" in ASCII.
const CLASS: u32 = 0x7761_6c70;

/// The first key of the lock that the server's loop holds while it runs.
const WATCHER_CLASS: u32 = CLASS + 1;

/// How long a read waits for that loop, and how often it checks. The watcher reports its own failures.
const WATCHER_WAIT: Duration = Duration::from_secs(2);
const WATCHER_POLL: Duration = Duration::from_millis(20);

/// The second key, which distinguishes this process from others.
static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(std::process::id()) >> 33);

/// Longer than the lock timeouts of walpost's own statements, which must not end its reads.
const PATIENCE: &str = "600 ms";

/// The pause between two checks on the server.
const CHECK_INTERVAL: &str = "250 ms";

/// The SQLSTATE with which the server's loop returns the PID of the waiting process. A `DO` block has no result.
const YIELDED: &str = "WP001";

/// The name under which a stateless session repeats its mark.
const REPEATED_MARK: &str = "long read";

/// Marks a session until it ends or is [unmarked](unmark).
///
/// A stateless session marks each of its transactions instead. Behind a pooler, a session's mark would stay on a server
/// connection that other clients use next, and the server's loop could terminate one of them.
pub async fn mark(session: &Session) -> Result<(), Error> {
    if session.is_stateless() {
        session.repeat(REPEATED_MARK, format!("pg_catalog.pg_advisory_xact_lock_shared({CLASS}, {})", *PROCESS));
        return Ok(());
    }
    session.execute_batch(&format!("SELECT pg_advisory_lock_shared({CLASS}, {})", *PROCESS)).await
}

/// Removes a session's mark.
pub async fn unmark(session: &Session) -> Result<(), Error> {
    if session.is_stateless() {
        session.stop_repeating(REPEATED_MARK);
        return Ok(());
    }
    session.execute_batch(&format!("SELECT pg_advisory_unlock_shared({CLASS}, {})", *PROCESS)).await
}

/// Returns the statement that marks a session until its transaction ends.
pub(crate) fn mark_transaction() -> String {
    format!("SELECT pg_advisory_xact_lock_shared({CLASS}, {})", *PROCESS)
}

/// Returns a condition that is always true, and marks a session until its transaction ends. The server evaluates it
/// once.
pub(crate) fn marking_condition() -> String {
    format!("(SELECT true FROM pg_advisory_xact_lock_shared({CLASS}, {}))", *PROCESS)
}

/// Waits until the server's loop has seen a mark. Only from then on can a read end without help from this process.
pub(crate) async fn await_watcher(session: &Session) -> Result<(), Error> {
    let deadline = Instant::now() + WATCHER_WAIT;
    while session.text_rows(&holders(WATCHER_CLASS)).await?.is_empty() && Instant::now() < deadline {
        sleep(WATCHER_POLL).await;
    }
    Ok(())
}

/// Waits until no session is marked, and then returns `None`. If a marked session blocks another process for a while,
/// terminates all marked sessions instead, and returns the PID of that process.
///
/// # Errors
/// The session has ended, or the role cannot use PL/pgSQL.
pub async fn end_when_blocking(session: &Session) -> Result<Option<i32>, Error> {
    let marked = holders(CLASS);
    let process = *PROCESS;
    // The commit releases the snapshot, which would otherwise delay VACUUM and CREATE INDEX CONCURRENTLY.
    let statement = format!(
        "DO $$
         DECLARE
             waiter integer;
         BEGIN
             LOOP
                 SET LOCAL search_path = pg_catalog;
                 EXIT WHEN NOT EXISTS ({marked});
                 PERFORM pg_advisory_xact_lock_shared({WATCHER_CLASS}, {process});
                 SELECT pid INTO waiter FROM pg_locks
                 WHERE NOT granted AND waitstart < clock_timestamp() - interval '{PATIENCE}'
                   AND pg_blocking_pids(pid) && ARRAY({marked});
                 IF FOUND THEN
                     PERFORM pg_terminate_backend(pid) FROM ({marked}) AS reader;
                     RAISE 'walpost ended a read that blocked another process'
                     USING ERRCODE = '{YIELDED}', DETAIL = waiter;
                 END IF;
                 PERFORM pg_sleep_for('{CHECK_INTERVAL}');
                 COMMIT;
             END LOOP;
         END $$"
    );
    match session.execute_bare(&statement).await {
        Err(Error::Server { error, .. }) if error.sqlstate.as_deref() == Some(YIELDED) => {
            Ok(error.detail.and_then(|pid| pid.parse().ok()))
        }
        result => result.map(|()| None),
    }
}

/// Terminates all marked sessions, and returns whether there were any.
pub async fn end_all(session: &Session) -> Result<bool, Error> {
    let query = format!("SELECT pg_terminate_backend(pid) FROM ({}) AS reader", holders(CLASS));
    Ok(!session.query(&query, &[]).await?.is_empty())
}

/// Terminates the process that is creating this slot, which would otherwise go on after its client has gone.
pub async fn end_slot_creation(session: &Session, slot: &SlotName) -> Result<(), Error> {
    let query = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots
                 WHERE slot_name = $1 AND database = current_database() AND confirmed_flush_lsn IS NULL";
    session.query(query, &[&slot.as_str()]).await.map(drop)
}

/// Returns the query for the sessions of this process that hold a lock of this class.
fn holders(class: u32) -> String {
    format!(
        "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND (classid, objid, objsubid) = ({class}, {}, 2)",
        *PROCESS
    )
}
