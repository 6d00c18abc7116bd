//! Waits for open transactions on tables that are being added to a publication.
//!
//! A waiting `LOCK TABLE` blocks every new writer, so the plan waits for its lock only briefly. Between attempts this
//! module polls `pg_locks`, which blocks nobody.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_postgres::Error;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::Writer;
use walpost_postgres::client::error::{Phase, ServerError};
use walpost_postgres::client::sql;

/// How long to wait for writers in total. It matches the limit for creating a slot.
pub(super) const LIMIT: Duration = Duration::from_secs(300);

/// The shortest pause between attempts, in which the application writes undisturbed.
const PAUSE: Duration = Duration::from_secs(1);

const LOCK_NOT_AVAILABLE: &str = "55P03";
const DEADLOCK_DETECTED: &str = "40P01";

/// Whether a statement failed because another transaction held a lock.
pub(in crate::operations) fn is_lock_conflict(error: &Error) -> bool {
    matches!(error.sqlstate(), Some(LOCK_NOT_AVAILABLE | DEADLOCK_DETECTED))
}

/// Waits until the transactions that are now writing to `tables` have ended.
///
/// # Errors
/// Fails if the deadline passes or the session ends.
pub(super) async fn wait(
    sql: &sql::Session,
    tables: &[TableName],
    deadline: Instant,
    report: impl Fn(&Problem),
) -> Result<(), Error> {
    let mut open = inspect::writers(sql, tables).await?;
    if !open.is_empty() {
        report(&Problem::new(codes::WAITING_FOR_WRITERS, format!("waiting for {}", describe(tables, &open))));
    }
    loop {
        if Instant::now() >= deadline {
            return Err(timed_out(tables, &open));
        }
        sleep(PAUSE).await;
        let current = inspect::writers(sql, tables).await?;
        open.retain(|writer| current.contains(writer));
        if open.is_empty() {
            return Ok(());
        }
    }
}

fn describe(tables: &[TableName], writers: &[Writer]) -> String {
    let tables: Vec<String> = tables.iter().map(TableName::to_string).collect();
    let pids: Vec<i32> = writers.iter().map(|writer| writer.pid).collect();
    let processes = if pids.is_empty() { String::new() } else { format!(": {}", inspect::describe_processes(&pids)) };
    format!("open transactions that write to {}{processes}", tables.join(", "))
}

/// The server's lock timeout, with the details that the server leaves out.
fn timed_out(tables: &[TableName], writers: &[Writer]) -> Error {
    let what = format!("could not get a lock within {} s because of {}", LIMIT.as_secs(), describe(tables, writers));
    let hint = "the publication is unchanged; end those transactions or pause the writers, then retry";
    let error = ServerError::raised(LOCK_NOT_AVAILABLE, Problem::new(codes::WRITERS_TIMEOUT, what).hint(hint));
    Error::Server { phase: Phase::Query, error }
}
