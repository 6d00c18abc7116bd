//! The takeover check, which proves that this instance could publish before a rollout or a crash makes it necessary.
//!
//! A standby repeats it with new connections, because an open connection outlives a changed password. It writes
//! nothing, so it cannot find a missing Write ACL. An active instance already uses PostgreSQL, and checks only the
//! broker (and in poll mode the registry), until the first success.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use walpost_core::problem::logged;

use super::Supervisor;
use crate::backends::sink::SelectedSink;
use crate::checks::{self, Context, User};
use crate::config::Settings;
use crate::operations::reconfiguring::added_outboxes;
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::takeover::{Obstacle, Role, Server};

/// How often to look for a change of role.
const ROLE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the check whenever it is due, forever.
pub(crate) async fn run(settings: Settings, status: SharedStatus) {
    let role = || status.lock().takeover.role;
    let has_passed = || status.lock().takeover.has_passed();
    let stalled_after = settings.http().stalled_after();
    if !settings.is_polling() {
        until(|| role() != Role::Starting).await;
    }
    loop {
        let checked_role = role();
        if checked_role == Role::Standby {
            let obstacles = check_standby(&settings).await;
            log_change(&status, &obstacles);
            status.lock().takeover.obstacles = Some(obstacles);
            let delay = if has_passed() { stalled_after.saturating_mul(3) } else { stalled_after / 2 };
            let _ = timeout(delay, until(|| role() != checked_role)).await;
        } else if has_passed() {
            until(|| role() == Role::Standby).await;
        } else {
            // The sink logs its own connection errors.
            tokio::select! {
                biased;
                () = until(|| status.lock().totals.delivered > 0) => {}
                () = await_first_logins(&settings, &status) => {}
            }
            status.lock().takeover.obstacles = Some(Vec::new());
            events::destination_checked(true);
        }
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(ROLE_INTERVAL).await;
    }
}

/// Waits until an active instance passes its check, and records each failure.
async fn await_first_logins(settings: &Settings, status: &SharedStatus) {
    while let Err(obstacle) = check_active(settings).await {
        status.lock().takeover.obstacles = Some(vec![obstacle]);
        events::destination_checked(false);
        sleep(settings.http().stalled_after() / 2).await;
    }
}

async fn check_active(settings: &Settings) -> Result<(), Obstacle> {
    let context = Context::new(settings, User::Takeover);
    check(&context, Server::Broker).await?;
    // A polling instance replaces another without ever standing by.
    if settings.is_polling() {
        check(&context, Server::Registry).await?;
    }
    Ok(())
}

fn log_change(status: &SharedStatus, obstacles: &[Obstacle]) {
    let before = status.lock().takeover.obstacles.clone().unwrap_or_default();
    for Obstacle { server, finding } in obstacles {
        if before.iter().all(|known| known.server != *server) {
            let server = server.label();
            let reason = logged::reason(&**finding);
            tracing::error!(code = "takeover_check_failed", server, reason, "this standby could not take over");
        }
    }
    if obstacles.is_empty() && !before.is_empty() {
        tracing::info!(code = "takeover_check_passed", "this standby can take over again");
    }
}

async fn check_standby(settings: &Settings) -> Vec<Obstacle> {
    let context = Context::new(settings, User::Takeover);
    let (postgres, broker, registry) =
        tokio::join!(check_postgres(&context), check(&context, Server::Broker), check(&context, Server::Registry));
    [postgres, broker, registry].into_iter().filter_map(Result::err).collect()
}

/// An outbox that awaits its migration is no obstacle, because the relay publishes the others meanwhile.
async fn check_postgres(context: &Context) -> Result<(), Obstacle> {
    let Err(obstacle) = check(context, Server::Postgres).await else { return Ok(()) };
    let Some(sql) = context.connected() else { return Err(obstacle) };
    let awaited = added_outboxes::awaited(sql, &context.configured).await.unwrap_or_default();
    if awaited.is_empty() {
        return Err(obstacle);
    }
    let without_awaited = Context::new(&context.configured.without_tables(&awaited), User::Takeover);
    check(&without_awaited, Server::Postgres).await
}

/// Fails with the first error about a server.
async fn check(context: &Context, server: Server) -> Result<(), Obstacle> {
    let error = checks::run(context, server).await.into_findings().into_iter().find(checks::is_error);
    error.map_or(Ok(()), |finding| Err(Obstacle { server, finding: Box::new(finding) }))
}

impl Supervisor {
    pub(super) fn is_standby(&self) -> bool {
        self.recorder.status().lock().takeover.role == Role::Standby
    }

    /// Returns whether this instance has published or stood by.
    pub(super) fn has_seen_primary(&self) -> bool {
        self.recorder.status().lock().takeover.role != Role::Starting
    }

    /// Replaces a standby's unused Kafka client. It has the password from startup, whose rejection would be fatal.
    pub(super) fn renew_unused_sink(&mut self) {
        let is_unused = self.is_standby() && !self.milestones.has_taken_slot;
        self.milestones.has_taken_slot = true;
        // A transactional sink renews its client when it opens, and holds the DLQ index that the standby has built.
        if is_unused
            && !self.sink.is_transactional()
            && self.settings.kafka().is_some()
            && let Ok(sink) = SelectedSink::open(&self.settings)
        {
            let unused = std::mem::replace(&mut self.sink, sink);
            tokio::task::spawn_local(unused.close(Duration::ZERO));
        }
    }
}
