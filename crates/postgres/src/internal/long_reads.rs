//! Ends this process's long reads when they are in the way.
//!
//! A read blocks no writer by itself. But a migration that needs an exclusive lock waits for the read, and every insert
//! then waits behind the migration. A session that may read for long therefore carries a mark, which is a shared
//! advisory lock, and a second session terminates it as soon as anything has waited for it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};

/// The first key of the advisory lock: "walp" in ASCII.
const CLASS: u32 = 0x7761_6c70;

/// The second key, which distinguishes this process from others.
static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(std::process::id()) >> 33);

/// Longer than the lock timeouts of walpost's own statements, which must not end its reads.
const PATIENCE: &str = "600 ms";

/// Marks a session until it ends or is [unmarked](unmark). The session must not go through a pooler.
///
/// # Errors
/// The session has ended.
pub async fn mark(session: &Session) -> Result<(), Error> {
    session.execute_batch(&format!("SELECT pg_advisory_lock_shared({CLASS}, {})", *PROCESS)).await
}

/// Removes a session's mark.
///
/// # Errors
/// The session has ended.
pub async fn unmark(session: &Session) -> Result<(), Error> {
    session.execute_batch(&format!("SELECT pg_advisory_unlock_shared({CLASS}, {})", *PROCESS)).await
}

/// Returns the statement that marks a session until its transaction ends.
pub(crate) fn mark_transaction() -> String {
    format!("SELECT pg_advisory_xact_lock_shared({CLASS}, {})", *PROCESS)
}

/// Terminates the marked sessions that have blocked another process for a while. Passes the PID of that process to
/// `report` first, so that the caller knows the cause when its read fails.
///
/// # Errors
/// The session has ended.
pub async fn end_blocking(session: &Session, report: impl Fn(i32)) -> Result<(), Error> {
    let query = format!(
        "WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
         SELECT DISTINCT ON (reader.pid) waiter.pid AS waiter, reader.pid AS reader FROM locks waiter, ({}) AS reader
         WHERE NOT waiter.granted AND waiter.waitstart < clock_timestamp() - interval '{PATIENCE}'
           AND reader.pid = ANY (pg_blocking_pids(waiter.pid))",
        marked("locks")
    );
    let terminate = format!("SELECT pg_terminate_backend(pid) FROM ({}) AS reader WHERE pid = $1", marked("pg_locks"));
    for row in session.query(&query, &[]).await? {
        report(field(&row, "waiter")?);
        session.query(&terminate, &[&field::<i32>(&row, "reader")?]).await?;
    }
    Ok(())
}

/// Terminates all marked sessions, and returns whether there were any.
///
/// # Errors
/// The session has ended.
pub async fn end_all(session: &Session) -> Result<bool, Error> {
    let query = format!("SELECT pg_terminate_backend(pid) FROM ({}) AS reader", marked("pg_locks"));
    Ok(!session.query(&query, &[]).await?.is_empty())
}

/// Terminates the process that is creating this slot, which would otherwise go on after its client has gone.
///
/// # Errors
/// The session has ended.
pub async fn end_slot_creation(session: &Session, slot: &SlotName) -> Result<(), Error> {
    let query = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots
                 WHERE slot_name = $1 AND confirmed_flush_lsn IS NULL";
    session.query(query, &[&slot.as_str()]).await.map(drop)
}

fn marked(locks: &str) -> String {
    format!(
        "SELECT pid FROM {locks} WHERE locktype = 'advisory' AND (classid, objid, objsubid) = ({CLASS}, {}, 2)",
        *PROCESS
    )
}
