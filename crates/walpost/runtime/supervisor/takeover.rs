//! The takeover check, which proves that this instance could publish before a rollout or a crash makes it necessary.
//!
//! A standby repeats it with new connections, because an open connection outlives a changed password. It writes
//! nothing, so it cannot find a missing Write ACL. An active instance already uses PostgreSQL, and checks only the
//! broker, until the first success.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::position::Timeline;
use walpost_postgres::Error;
use walpost_postgres::admin::preflight;
use walpost_postgres::client::{replication, sql};

use super::{Supervisor, publications};
use crate::backends::factory;
use crate::backends::sink::AnySink;
use crate::config::settings::{Settings, Sink};
use crate::operations::{patterns, schema_check};
use crate::registry::FetchError;
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::takeover::{Obstacle, Role, Server};

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to look for a change of role.
const ROLE_INTERVAL: Duration = Duration::from_millis(500);

/// The SQLSTATE `too_many_connections`.
const TOO_MANY_CONNECTIONS: &str = "53300";

/// Runs the check whenever it is due, forever.
pub(crate) async fn run(settings: Settings, status: SharedStatus) {
    let role = || status.measurements().takeover.role;
    let has_passed = || status.measurements().takeover.has_passed();
    let stalled_after = settings.http().stalled_after();
    if !settings.is_polling() {
        until(|| role() != Role::Starting).await;
    }
    loop {
        let checked_role = role();
        if checked_role == Role::Standby {
            let obstacles = check_standby(&settings).await;
            log_change(&status, &obstacles);
            status.measurements().takeover.obstacles = Some(obstacles);
            let delay = if has_passed() { stalled_after.saturating_mul(3) } else { stalled_after / 2 };
            let _ = timeout(delay, until(|| role() != checked_role)).await;
        } else if has_passed() {
            until(|| role() == Role::Standby).await;
        } else {
            // The sink logs its own connection errors.
            tokio::select! {
                biased;
                () = until(|| status.lock().totals.delivered > 0) => {}
                () = await_broker(&settings, &status) => {}
            }
            status.measurements().takeover.obstacles = Some(Vec::new());
        }
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(ROLE_INTERVAL).await;
    }
}

/// Waits until a broker accepts the login, and records each failure.
async fn await_broker(settings: &Settings, status: &SharedStatus) {
    while let Err(reason) = check_broker(settings).await {
        status.measurements().takeover.obstacles = Some(vec![Obstacle { server: Server::Broker, reason }]);
        sleep(settings.http().stalled_after() / 2).await;
    }
}

fn log_change(status: &SharedStatus, obstacles: &[Obstacle]) {
    let before = status.measurements().takeover.obstacles.clone().unwrap_or_default();
    for Obstacle { server, reason } in obstacles {
        if before.iter().all(|known| known.server != *server) {
            let server = server.label();
            tracing::error!(code = "takeover_check_failed", server, reason, "this standby could not take over");
        }
    }
    if obstacles.is_empty() && !before.is_empty() {
        tracing::info!(code = "takeover_check_passed", "this standby can take over again");
    }
}

async fn check_standby(settings: &Settings) -> Vec<Obstacle> {
    let (postgres, broker, registry) =
        tokio::join!(check_postgres(settings), check_broker(settings), check_registries(settings));
    let results = [(Server::Postgres, postgres), (Server::Broker, broker), (Server::Registry, registry)];
    results.into_iter().filter_map(|(server, result)| Some(Obstacle { server, reason: result.err()? })).collect()
}

async fn check_postgres(settings: &Settings) -> Result<(), String> {
    match postgres_refusal(settings).await {
        Ok(None) => Ok(()),
        Ok(Some(finding)) => Err(finding.without_severity()),
        Err(error) => Err(events::with_remedy(&chain(&error), error.remedy())),
    }
}

/// Logs in for SQL and for replication, and returns a problem with the outboxes that would stop the first stream.
async fn postgres_refusal(settings: &Settings) -> Result<Option<Finding>, Error> {
    let connection = settings.source().connection();
    let sql = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
    // Without a free walsender, a standby can still take over the active instance's.
    if let Err(error) = replication::timeline_history(connection, sql.endpoint(), Timeline(1)).await
        && error.sqlstate() != Some(TOO_MANY_CONNECTIONS)
    {
        return Err(error);
    }
    let subject = factory::subject(settings);
    let (published, missing, _) = publications::read_catalog(&sql, &subject).await?;
    let gap = preflight::gap(&published, &missing, &subject).or_else(|| patterns::uncovered(settings, &published));
    if gap.is_some() {
        return Ok(gap);
    }
    if let Some(mismatch) = schema_check::of_outboxes(&sql, settings, &published).await?.into_iter().next() {
        return Ok(Some(mismatch));
    }
    schema_check::of_references(&sql, settings, &published).await
}

#[cfg_attr(not(feature = "kafka"), allow(clippy::unused_async, reason = "only Kafka needs a login"))]
async fn check_broker(settings: &Settings) -> Result<(), String> {
    match settings.sink() {
        Sink::Stdout | Sink::Null => Ok(()),
        #[cfg(feature = "kafka")]
        Sink::Kafka(kafka) => walpost_kafka::internal::log_in(kafka).await,
        #[cfg(not(feature = "kafka"))]
        Sink::Kafka(never) => match *never {},
    }
}

/// A missing or unusable schema is no obstacle, because it holds the active instance too.
async fn check_registries(settings: &Settings) -> Result<(), String> {
    for (outbox, pipeline) in settings.pipelines() {
        let Some(encoding) = &pipeline.encoding else { continue };
        let subject = encoding.only_subject(outbox.router.only_topic());
        match encoding.schemas().probe(subject.as_deref().unwrap_or("walpost-check")).await {
            Err(FetchError::Unavailable(reason)) => return Err(reason),
            Err(FetchError::Forbidden(reason)) if subject.is_some() => return Err(reason),
            _ => {}
        }
    }
    Ok(())
}

impl Supervisor {
    /// Replaces a standby's unused Kafka client. It has the password from startup, whose rejection would be fatal.
    pub(super) fn renew_unused_sink(&mut self) {
        let is_standby = self.recorder.status().measurements().takeover.role == Role::Standby;
        let is_unused = is_standby && !self.has_taken_slot;
        self.has_taken_slot = true;
        if is_unused
            && matches!(self.settings.sink(), Sink::Kafka(_))
            && let Ok(sink) = AnySink::open(&self.settings)
        {
            let unused = std::mem::replace(&mut self.sink, sink);
            tokio::task::spawn_local(unused.close(Duration::ZERO));
        }
    }
}
