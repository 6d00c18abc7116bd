//! Keeps long reads of an outbox from blocking the application.
//!
//! [`walpost_postgres::client::long_reads`] explains how a read can do that, and how it is ended.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::admin::inspect::describe_processes;
use walpost_postgres::client::error::Class;
use walpost_postgres::client::{long_reads, sql};
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::output;
use crate::telemetry::events;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for the result of a running check. A read fails before the check reports that it has ended it.
const REPORT_LIMIT: Duration = Duration::from_secs(2);

/// One watcher covers all reads of this process.
static WATCHING: Mutex<()> = Mutex::const_new(());

/// What the watcher knows.
#[derive(Debug, Clone, Copy, Default)]
struct Watch {
    /// Whether the server is checking the reads now.
    is_checking: bool,
    /// The last process that a read blocked.
    blocked: Option<i32>,
}

/// Runs a command, and stops it if one of its reads blocks another process.
pub(crate) async fn command(settings: &Settings, work: impl Future<Output = Outcome>) -> Outcome {
    let connection = settings.connection();
    let watch = start_watcher(connection, drop, output::warning);

    let outcome = tokio::task::LocalSet::new().run_until(Box::pin(work)).await;
    if outcome.is_err()
        && let Some(pid) = finish_check(watch).await.blocked
    {
        let failure = yielded(pid).hint("run this command again when that process has finished");
        return Err(CommandError::new(Exit::Unreachable, failure));
    }
    outcome
}

/// Runs work of the relay, and logs it if one of its reads is ended. The work then fails, and is retried.
pub(crate) async fn yielding<T>(connection: &ConnectionSettings, work: impl Future<Output = T>) -> T {
    let _watcher = start_watcher(connection, |pid| events::warning(&yielded(pid)), events::warning);
    Box::pin(work).await
}

/// Ends all long reads of this process, and returns whether there were any.
pub(crate) async fn end_all(connection: &ConnectionSettings) -> Result<bool, PostgresError> {
    long_reads::end_all(&sql::Session::connect(connection, STATEMENT_TIMEOUT).await?).await
}

fn yielded(pid: i32) -> Problem {
    let cause = format!("{} was waiting for a lock, and writers would wait behind it", describe_processes(&[pid]));
    Problem::new(codes::READ_YIELDED, "stopped reading the outbox").cause(cause)
}

/// Watches the reads until the result is dropped and the running check has finished.
fn start_watcher(connection: &ConnectionSettings, report: fn(i32), warn: fn(&Problem)) -> watch::Receiver<Watch> {
    let connection = connection.clone();
    let (sender, receiver) = watch::channel(Watch::default());
    tokio::spawn(async move {
        let abandoned = async {
            sender.closed().await;
            finish_check(sender.subscribe()).await;
        };
        tokio::select! {
            () = abandoned => {}
            never = watch_reads(&connection, &sender, report, warn) => match never {},
        }
    });
    receiver
}

/// Waits for the running check, if there is one.
async fn finish_check(mut watch: watch::Receiver<Watch>) -> Watch {
    // After a timeout, the earlier state is the best that is known.
    let _ = timeout(REPORT_LIMIT, watch.wait_for(|watch| !watch.is_checking)).await;
    *watch.borrow()
}

async fn watch_reads(
    connection: &ConnectionSettings,
    state: &watch::Sender<Watch>,
    report: fn(i32),
    warn: fn(&Problem),
) -> Infallible {
    let _turn = WATCHING.lock().await;
    let mut failures = 0_u64;
    loop {
        sleep(CHECK_INTERVAL).await;
        let error = match sql::Session::connect(connection, sql::BULK_TIMEOUT).await {
            Ok(session) => {
                let Err(error) = watch_from(&session, state, report).await;
                if matches!(error.class(), Class::Transient | Class::ShuttingDown) {
                    failures = 0;
                    continue;
                }
                error
            }
            Err(error) => error,
        };
        failures += 1;
        // If the server is down, the work has reported that by the second attempt.
        if failures == 2 {
            warn(&unwatched(&error));
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

async fn watch_from(
    session: &sql::Session,
    state: &watch::Sender<Watch>,
    report: fn(i32),
) -> Result<Infallible, PostgresError> {
    loop {
        state.send_modify(|watch| watch.is_checking = true);
        let checked = long_reads::end_when_blocking(session).await;
        if let Ok(Some(pid)) = checked {
            report(pid);
            state.send_modify(|watch| watch.blocked = Some(pid));
        }
        state.send_modify(|watch| watch.is_checking = false);
        checked?;
        sleep(CHECK_INTERVAL).await;
    }
}

fn unwatched(error: &PostgresError) -> Problem {
    let what = "a migration of the outbox would now block its writers until this read ends, because the session that \
                watches for it fails";
    Problem::new(codes::READ_UNWATCHED, what).because(error)
}
