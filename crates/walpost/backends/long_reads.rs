//! Keeps long reads of an outbox from blocking the application.
//!
//! [`walpost_postgres::internal::long_reads`] explains how a read can do that, and how it is ended.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::chain;
use walpost_postgres::admin::inspect::describe_processes;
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

/// Runs a command. Prints what it waits for, and stops it if one of its reads blocks another process.
pub(crate) async fn command(settings: &Settings, work: impl Future<Output = Outcome>) -> Outcome {
    let connection = settings.source().connection();
    let blocked = Cell::new(None);
    let work = lock_wait::reporting(connection, |wait| output::error_line(&wait.to_string()), work);
    let print_warning = |message: &str| output::error_line(&format!("warning: {message}"));
    let outcome = tokio::select! {
        outcome = Box::pin(work) => outcome,
        never = watch(connection, |pid| blocked.set(Some(pid)), print_warning) => match never {},
    };
    match (outcome, blocked.get()) {
        (Err(_), Some(pid)) => {
            let message = format!("{}; run this command again when that process has finished", yielded(pid));
            Err(CommandError::with_message(Exit::Unreachable, message))
        }
        (outcome, _) => outcome,
    }
}

/// Runs work of the relay, and logs it if one of its reads is ended. The work then fails, and is retried.
pub(crate) async fn yielding<T>(connection: &ConnectionSettings, work: impl Future<Output = T>) -> T {
    tokio::select! {
        result = Box::pin(work) => result,
        never = watch(connection, |pid| events::warning(&yielded(pid)), events::warning) => match never {},
    }
}

/// Ends all long reads of this process, and returns whether there were any.
pub(crate) async fn end_all(connection: &ConnectionSettings) -> Result<bool, PostgresError> {
    long_reads::end_all(&sql::Session::connect(connection, STATEMENT_TIMEOUT).await?).await
}

fn yielded(pid: i32) -> String {
    format!(
        "[read_yielded] stopped reading the outbox, because {} was waiting for a lock, and writers would wait behind it",
        describe_processes(&[pid])
    )
}

async fn watch(connection: &ConnectionSettings, report: impl Fn(i32), warn: impl Fn(&str)) -> Infallible {
    let mut failures = 0_u64;
    loop {
        sleep(CHECK_INTERVAL).await;
        match sql::Session::connect(connection, STATEMENT_TIMEOUT).await {
            Ok(session) => {
                failures = 0;
                while long_reads::end_blocking(&session, &report).await.is_ok() {
                    sleep(CHECK_INTERVAL).await;
                }
            }
            Err(error) => {
                failures += 1;
                // If the server is down, the work has reported that by the second attempt.
                if failures == 2 {
                    warn(&unwatched(&error));
                }
                sleep(RECONNECT_INTERVAL).await;
            }
        }
    }
}

fn unwatched(error: &PostgresError) -> String {
    format!(
        "[read_unwatched] a migration of the outbox would now block its writers until this read ends, because the \
         session that watches for it cannot connect: {}",
        chain(error)
    )
}
