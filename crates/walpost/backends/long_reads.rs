//! Keeps long reads of an outbox from blocking the application.
//!
//! [`walpost_postgres::internal::long_reads`] explains how a read can do that, and how it is ended.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use walpost_postgres::admin::inspect::describe_processes;
use walpost_postgres::client::sql;
use walpost_postgres::internal::long_reads;
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::output;
use crate::telemetry::{events, lock_wait};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a command. Prints what it waits for, and stops it if one of its reads blocks another process.
pub(crate) async fn command(settings: &Settings, work: impl Future<Output = Outcome>) -> Outcome {
    let connection = settings.source().connection();
    let blocked = Cell::new(None);
    let work = lock_wait::reporting(connection, |wait| output::error_line(&wait.to_string()), work);
    let outcome = tokio::select! {
        outcome = Box::pin(work) => outcome,
        never = watch(connection, |pid| blocked.set(Some(pid))) => match never {},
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
        never = watch(connection, |pid| events::warning(&yielded(pid))) => match never {},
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

async fn watch(connection: &ConnectionSettings, report: impl Fn(i32)) -> Infallible {
    loop {
        sleep(CHECK_INTERVAL).await;
        // If the server is unreachable, the work reports that itself.
        let Ok(session) = sql::Session::connect(connection, STATEMENT_TIMEOUT).await else {
            sleep(STATEMENT_TIMEOUT).await;
            continue;
        };
        while let Ok(blocked) = long_reads::end_blocking(&session).await {
            if let Some(pid) = blocked {
                report(pid);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
