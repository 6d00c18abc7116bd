//! Leaves a trace of a stop that was not clean, so that the next start can explain the duplicates that follow.
//!
//! The marker only serves the log, so a failure to write it never stops delivery.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::position::Checkpoint;
use walpost_core::time::Timestamp;
use walpost_core::wal::session::{Cause, End};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::publisher;

use super::Supervisor;
use super::progress::Unfinished;
use crate::operations::reconfiguring;
use crate::runtime::signals::within_deadline;
use crate::telemetry::events;
use crate::telemetry::log::instance;

/// An instance clears its marker after it has released the slot, so its successor gives it this long.
const HANDOVER_TIME: Duration = Duration::from_millis(1500);

/// How long a stopping relay waits for the database.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(3);

/// The same without a session, when the database is probably down.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The marker of one session.
pub(super) struct Marker {
    source: String,
    /// Sets it, and reports that of an earlier instance. There is none with exactly once, where a crash repeats no event.
    task: Option<JoinHandle<()>>,
}

impl Supervisor {
    /// Sets the marker in the background, for a session that resumes from this checkpoint.
    pub(super) fn set_marker(&mut self, sql: &Arc<sql::Session>, checkpoint: &Checkpoint) -> Marker {
        let source = reconfiguring::publisher::source(&self.settings);
        if self.sink.is_transactional() {
            return Marker { source, task: None };
        }
        self.milestones.is_marked = true;
        let sql = Arc::clone(sql);
        let name = source.clone();
        let since = checkpoint.commit_time;
        let task = spawn_local(async move { log_failure(set_and_report(&sql, &name, since).await) });
        Marker { source, task: Some(task) }
    }

    /// Clears the marker at a clean stop that has no session, as during a reconnect or a backfill.
    pub(super) async fn clear_marker(&self) {
        if !self.milestones.is_marked {
            return;
        }
        let source = reconfiguring::publisher::source(&self.settings);
        let clear =
            async { publisher::mark_stopped(&self.settings.connect(CLEAR_TIMEOUT).await?, &source, instance()).await };
        if let Ok(outcome) = timeout(within_deadline(RECONNECT_TIMEOUT), clear).await {
            log_failure(outcome);
        }
    }
}

impl Marker {
    /// Clears the marker if the session has left nothing to send again, and returns whether it has.
    pub(super) async fn finish(mut self, sql: &sql::Session, end: &End) -> bool {
        let Some(task) = &mut self.task else { return false };
        if end.cause != Cause::Stopped || !Unfinished::of(end).is_empty() {
            return false;
        }
        let clear = async {
            let _ = task.await;
            log_failure(publisher::mark_stopped(sql, &self.source, instance()).await);
        };
        let _ = timeout(within_deadline(CLEAR_TIMEOUT), clear).await;
        true
    }
}

/// The task must not keep the session open, which would delay a shutdown of the server.
impl Drop for Marker {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

async fn set_and_report(sql: &sql::Session, source: &str, since: Option<Timestamp>) -> Result<(), PostgresError> {
    if !publisher::mark_running(sql, source, instance()).await? {
        return Ok(());
    }
    sleep(HANDOVER_TIME).await;
    if let Some(previous) = publisher::take_other_markers(sql, source, instance()).await? {
        events::unclean_stop(&previous, since);
    }
    Ok(())
}

fn log_failure(outcome: Result<(), PostgresError>) {
    if let Err(error) = outcome {
        tracing::debug!(reason = chain(&error), "cannot record whether this instance is running");
    }
}
