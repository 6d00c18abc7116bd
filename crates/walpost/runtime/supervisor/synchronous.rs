//! Keeps the relay from streaming while PostgreSQL would use it as a synchronous standby.
//!
//! The check runs before the relay connects, right after it has taken the slot, and periodically while it streams.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_postgres::admin::synchronous::{Conflict, Standbys, Walsender};
use walpost_postgres::client::sql;
use walpost_postgres::{ConnectionSettings, Error};

use super::Supervisor;
use super::decide::AttemptEnd;
use crate::telemetry::status::{Phase, SharedStatus};

/// The time between two checks of a streaming relay, and the time that a check waits for the shared session.
const CHECK_INTERVAL: Duration = Duration::from_millis(900);

/// How long the relay waits before it reconnects to a server that chose it and has not changed since. A new
/// connection can lose the tie that the last one won, but only connecting shows that.
const RETRY_UNCHANGED_AFTER: Duration = Duration::from_secs(30);

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches a new stream while the relay finishes connecting, because its own commits would wait for that stream.
pub(super) struct Guard {
    sql: Arc<sql::Session>,
    connection: ConnectionSettings,
    walsender: Option<u32>,
    is_transactional: bool,
}

impl Guard {
    /// Runs `work`, and returns the stream with its result. Closes the stream at once if the server chooses it.
    pub(super) async fn run<S, T>(&self, stream: S, work: impl Future<Output = T>) -> Result<(S, T), Conflict> {
        let mut work = pin!(work);
        tokio::select! {
            result = &mut work => Ok((stream, result)),
            conflict = watch(&self.sql, &self.connection, self.walsender) => {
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
        let Some(standbys) = read(sql).await? else { return Ok(()) };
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
        Guard {
            sql: Arc::clone(sql),
            connection: self.settings.connection().clone(),
            walsender: self.walsender.pid,
            is_transactional: self.sink.is_transactional(),
        }
    }

    /// Records that the relay closed its stream because of this conflict.
    pub(super) fn pause_for(&mut self, conflict: Conflict) -> AttemptEnd {
        self.walsender.last_conflict = Some((conflict.clone(), Instant::now()));
        AttemptEnd::Synchronous(conflict)
    }
}

pub(super) fn log_pause(reason: &str) {
    tracing::warn!(code = "synchronous_standby", reason = walpost_core::diagnostics::code::split(reason).1, "paused");
}

/// Logs the conflict and shows it in `/readyz` at once, because a blocked sink can delay the end of the session.
pub(super) fn report(status: &SharedStatus, conflict: &Conflict) {
    let reason = conflict.to_string();
    log_pause(&reason);
    status.lock().down_since = status.clock().now();
    status.enter(Phase::Reconnecting(reason), None);
}

/// Checks once whether the server has chosen this walsender.
pub(super) async fn check(sql: &sql::Session, walsender: Option<u32>) -> Result<Option<Conflict>, Error> {
    let Some(relay) = walsender.map(Walsender::Connected) else { return Ok(None) };
    let standbys = read(sql).await?.filter(|standbys| standbys.is_relay_chosen(relay));
    Ok(standbys.map(|standbys| standbys.conflict(relay)))
}

/// Waits until the server chooses this walsender. Cancel-safe.
///
/// The shared session also reads publications, which can wait for a table lock that a blocked commit holds. If it does
/// not answer in time, the check moves to a session of its own.
pub(super) async fn watch(shared: &sql::Session, connection: &ConnectionSettings, walsender: Option<u32>) -> Conflict {
    let mut own = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let result = match &own {
            Some(own) => check(own, walsender).await,
            None => match timeout(CHECK_INTERVAL, check(shared, walsender)).await {
                Ok(result) => result,
                Err(_) => match sql::Session::connect_to(connection, shared.endpoint(), STATEMENT_TIMEOUT).await {
                    Ok(session) => check(own.insert(session), walsender).await,
                    Err(error) => Err(error),
                },
            },
        };
        match result {
            Ok(Some(conflict)) => return conflict,
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(reason = chain(&error), "cannot check synchronous_standby_names; retrying");
                own = None;
            }
        }
    }
}

/// Reads the server's standbys. A role without access to the statistics views can still stream, and `walpost check`
/// warns about the setting.
async fn read(sql: &sql::Session) -> Result<Option<Standbys>, Error> {
    const INSUFFICIENT_PRIVILEGE: &str = "42501";
    match Standbys::read(sql).await {
        Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => {
            tracing::debug!(reason = chain(&error), "cannot read the server's walsenders");
            Ok(None)
        }
        result => result,
    }
}
