//! Keeps long reads of an outbox from blocking the application.
//!
//! [`walpost_postgres::internal::long_reads`] explains how a read can do that, and how it is ended.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::internal::{Diagnostic, codes};
use walpost_postgres::admin::inspect::describe_processes;
use walpost_postgres::client::error::Class;
use walpost_postgres::client::sql;
use walpost_postgres::internal::long_reads;
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::output;
use crate::telemetry::{events, lock_wait};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// A read can fail a moment before the watcher learns that the server has ended it.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// One watcher covers all reads of this process.
static WATCHING: Mutex<()> = Mutex::const_new(());

/// Runs a command. Prints what it waits for, and stops it if one of its reads blocks another process.
pub(crate) async fn command(settings: &Settings, work: impl Future<Output = Outcome>) -> Outcome {
    let connection = settings.source().connection();
    let print_warning = |message: &str| output::error_line(&format!("warning: {message}"));
    let mut blocked = start_watcher(connection, drop, print_warning);
    let work = lock_wait::reporting(connection, |wait| output::error_line(&wait.to_string()), work);
    let outcome = Box::pin(work).await;
    if outcome.is_err()
        && let Ok(Ok(pid)) = timeout(REPORT_DELAY, blocked.wait_for(Option::is_some)).await
        && let Some(pid) = *pid
    {
        let failure = yielded(pid).hint("run this command again when that process has finished");
        return Err(CommandError::because(Exit::Unreachable, failure));
    }
    outcome
}

/// Runs work of the relay, and logs it if one of its reads is ended. The work then fails, and is retried.
pub(crate) async fn yielding<T>(connection: &ConnectionSettings, work: impl Future<Output = T>) -> T {
    let _watcher = start_watcher(connection, |pid| events::warning(&yielded(pid).to_string()), events::warning);
    Box::pin(work).await
}

/// Ends all long reads of this process, and returns whether there were any.
pub(crate) async fn end_all(connection: &ConnectionSettings) -> Result<bool, PostgresError> {
    long_reads::end_all(&sql::Session::connect(connection, STATEMENT_TIMEOUT).await?).await
}

fn yielded(pid: i32) -> Diagnostic {
    let cause = format!("{} was waiting for a lock, and writers would wait behind it", describe_processes(&[pid]));
    Diagnostic::new(codes::READ_YIELDED, "stopped reading the outbox").cause(cause)
}

/// Watches the reads until shortly after the result is dropped. The result has the last process that a read blocked.
fn start_watcher(connection: &ConnectionSettings, report: fn(i32), warn: fn(&str)) -> watch::Receiver<Option<i32>> {
    let connection = connection.clone();
    let (sender, blocked) = watch::channel(None);
    tokio::spawn(async move {
        let report = |pid| {
            report(pid);
            sender.send_replace(Some(pid));
        };
        let abandoned = async {
            sender.closed().await;
            sleep(REPORT_DELAY).await;
        };
        tokio::select! {
            () = abandoned => {}
            never = watch_reads(&connection, report, warn) => match never {},
        }
    });
    blocked
}

async fn watch_reads(connection: &ConnectionSettings, report: impl Fn(i32), warn: fn(&str)) -> Infallible {
    let _turn = WATCHING.lock().await;
    let mut failures = 0_u64;
    loop {
        sleep(CHECK_INTERVAL).await;
        let error = match sql::Session::connect(connection, sql::BULK_TIMEOUT).await {
            Ok(session) => {
                let Err(error) = watch_from(&session, &report).await;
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
            warn(&unwatched(&error).to_string());
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

async fn watch_from(session: &sql::Session, report: impl Fn(i32)) -> Result<Infallible, PostgresError> {
    loop {
        if let Some(pid) = long_reads::end_when_blocking(session).await? {
            report(pid);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn unwatched(error: &PostgresError) -> Diagnostic {
    Diagnostic::new(codes::READ_UNWATCHED, "a migration of the outbox would now block its writers until this read ends")
        .cause(format!("the session that watches for it fails: {}", chain(error)))
}
