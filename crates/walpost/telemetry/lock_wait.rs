//! Reports the PostgreSQL lock that is delaying relay startup or a command, and the processes that block it.
//!
//! A blocked session cannot run a query, so this module opens a second session, but only once the operation is slow.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::logged;
use walpost_core::problem::subject::Subject;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::LockWait;
use walpost_postgres::client::sql;
use walpost_postgres::{ConnectionSettings, Error};

use super::status::{Phase, SharedStatus};

/// The delay before the first check, and between checks.
const INTERVAL: Duration = Duration::from_secs(2);

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The name under which the relay shows the lock.
const CONNECTING: &str = "lock while connecting";

/// Runs `work`. If a lock blocks one of the SQL sessions that `work` opens, calls `report`, and calls it again whenever
/// the locked table or the blocking processes change.
pub(crate) async fn reporting<T>(
    connection: &ConnectionSettings,
    report: impl Fn(&LockWait),
    work: impl Future<Output = T>,
) -> T {
    let started = Instant::now();
    tokio::select! {
        result = work => result,
        never = watch(connection, started, report) => match never {},
    }
}

/// Runs a relay's `work`, and shows a lock that blocks it for as long as it runs.
pub(crate) async fn recording<T>(
    connection: &ConnectionSettings,
    status: &SharedStatus,
    work: impl Future<Output = T>,
) -> T {
    let result = reporting(connection, |wait| record(status, wait), work).await;
    status.show_findings(CONNECTING, Vec::new(), true);
    result
}

/// Returns the way to end a lock of this process. 0 stands for a prepared transaction.
pub(crate) fn hint(pid: i32) -> Hint {
    if pid == 0 {
        return Hint::new("commit that transaction, or roll it back");
    }
    Hint::new("wait for that transaction, or to abort it, run: ").sql(format!("SELECT pg_terminate_backend({pid})"))
}

/// Logs that the relay is waiting for a lock, and shows the wait in `/readyz` and `walpost status`.
fn record(status: &SharedStatus, wait: &LockWait) {
    let table = wait.relation.as_ref().map(ToString::to_string);
    let problem = wait.problem();
    tracing::warn!(code = logged::code(&problem), table, blockers = ?wait.blockers, "{}", problem.without_code());
    let phase = status.lock().phase.clone();
    if phase == Phase::Starting || phase.awaits_stream() {
        status.enter(Phase::Reconnecting(problem.clone()));
        if let Some(pid) = wait.blockers.first() {
            let finding = Finding::error(
                codes::WAITING_FOR_LOCK,
                Subject::other(table.unwrap_or_default()),
                problem.without_code(),
                hint(*pid),
            );
            status.show_findings(CONNECTING, vec![finding], true);
        }
    }
}

async fn watch(connection: &ConnectionSettings, started: Instant, report: impl Fn(&LockWait)) -> Infallible {
    let mut reported = None;
    let mut session = None;
    loop {
        sleep(INTERVAL).await;
        // Errors are ignored. If the server is unreachable, the watched operation reports that itself.
        if let Ok(Some(wait)) = check(&mut session, connection, started).await
            && reported.as_ref() != Some(&wait)
        {
            report(&wait);
            reported = Some(wait);
        }
    }
}

async fn check(
    kept: &mut Option<sql::Session>,
    connection: &ConnectionSettings,
    started: Instant,
) -> Result<Option<LockWait>, Error> {
    let session = match kept.take() {
        Some(session) => session,
        None => sql::Session::connect(connection, STATEMENT_TIMEOUT).await?,
    };
    // Consider only sessions opened since `started`. Adding `INTERVAL` allows for the time that this query takes to
    // reach the server.
    let wait = inspect::lock_wait(&session, started.elapsed() + INTERVAL).await?;
    *kept = Some(session);
    Ok(wait)
}
