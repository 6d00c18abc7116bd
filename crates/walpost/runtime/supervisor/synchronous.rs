//! Keeps the relay from streaming while PostgreSQL would use it as a synchronous standby.
//!
//! The check runs before the relay connects, right after it has taken the slot, and [periodically](super::walsender)
//! while it streams.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::Problem;
use walpost_postgres::Error;
use walpost_postgres::admin::synchronous::{Conflict, Replication, Standbys, Walsender};
use walpost_postgres::client::sql;

use super::Supervisor;
use super::decide::AttemptEnd;
use super::walsender::Watch;
use crate::telemetry::status::{Phase, SharedStatus};

/// How long the relay waits before it reconnects to a server that chose it and has not changed since. A new
/// connection can lose the tie that the last one won, but only connecting shows that.
const RETRY_UNCHANGED_AFTER: Duration = Duration::from_secs(30);

/// Watches a new stream while the relay finishes connecting, because its own commits would wait for that stream.
pub(super) struct Guard {
    sql: Arc<sql::Session>,
    watch: Watch,
    is_transactional: bool,
}

impl Guard {
    /// Runs `work`, and returns the stream with its result. Closes the stream at once if the server chooses it.
    pub(super) async fn run<S, T>(&self, stream: S, work: impl Future<Output = T>) -> Result<(S, T), Conflict> {
        let mut work = pin!(work);
        tokio::select! {
            result = &mut work => Ok((stream, result)),
            conflict = self.watch.conflict(&self.sql) => {
                drop(stream);
                // The next attempt reuses the producer, so its transaction calls must finish.
                if self.is_transactional {
                    work.await;
                }
                Err(conflict)
            }
        }
    }
}

impl Supervisor {
    /// Fails if a new connection is expected to become a synchronous standby.
    pub(super) async fn check_synchronous_before_connecting(&self, sql: &sql::Session) -> Result<(), AttemptEnd> {
        let replication = Replication::read(sql, self.settings.slot()).await?;
        let Some(standbys) = read(sql, replication).await? else { return Ok(()) };
        let relay = Walsender::Disconnected(self.walsender.pid);
        let conflict = standbys.conflict(relay);
        let is_unchanged = self
            .walsender
            .last_conflict
            .as_ref()
            .is_some_and(|(last, at)| *last == conflict && at.elapsed() < RETRY_UNCHANGED_AFTER);
        if is_unchanged || standbys.is_relay_chosen(relay) {
            return Err(AttemptEnd::Synchronous(conflict));
        }
        Ok(())
    }

    pub(super) fn synchronous_guard(&self, sql: &Arc<sql::Session>) -> Guard {
        Guard { sql: Arc::clone(sql), watch: self.walsender_watch(), is_transactional: self.sink.is_transactional() }
    }

    /// Records that the relay closed its stream because of this conflict.
    pub(super) fn close_for(&mut self, conflict: Conflict) -> AttemptEnd {
        self.walsender.last_conflict = Some((conflict.clone(), Instant::now()));
        AttemptEnd::Synchronous(conflict)
    }
}

pub(super) fn log_conflict(reason: &Problem) {
    tracing::warn!(code = "synchronous_standby", reason = reason.without_code(), "not streaming");
}

/// Logs the conflict and shows it in `/readyz` at once, because a blocked sink can delay the end of the session.
pub(super) fn report(status: &SharedStatus, conflict: &Conflict) {
    let reason = conflict.problem();
    log_conflict(&reason);
    status.lock().down_since = status.clock().now();
    status.enter(Phase::Reconnecting(reason));
}

/// Reads the server's standbys. A role without access to the statistics views can still stream, and `walpost check`
/// warns about the setting.
pub(super) async fn read(sql: &sql::Session, replication: Replication) -> Result<Option<Standbys>, Error> {
    const INSUFFICIENT_PRIVILEGE: &str = "42501";
    match Standbys::read(sql, replication).await {
        Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => {
            tracing::debug!(reason = chain(&error), "cannot read the server's walsenders");
            Ok(None)
        }
        result => result,
    }
}
