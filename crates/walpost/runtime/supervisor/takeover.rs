//! The takeover check, which proves that this instance could publish before a rollout or a crash makes it necessary.
//!
//! A standby repeats it with new connections, because an open connection outlives a changed password. It writes
//! nothing, so it cannot find a missing Write ACL. An active instance already uses PostgreSQL, and checks only the
//! broker (and in poll mode the registry), until the first success.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes::{self, Code};
use walpost_core::position::Timeline;
use walpost_postgres::Error;
use walpost_postgres::admin::{inspect, preflight};
use walpost_postgres::client::{replication, sql};

use super::{Supervisor, publications};
use crate::backends::factory;
use crate::backends::sink::SelectedSink;
use crate::config::settings::{Settings, SinkSettings};
use crate::operations::sink_check;
use crate::operations::{backfill, patterns, registry_check, schema_check};
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::takeover::{Obstacle, Role, Server};

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to look for a change of role.
const ROLE_INTERVAL: Duration = Duration::from_millis(500);

/// The SQLSTATE `too_many_connections`.
const TOO_MANY_CONNECTIONS: &str = "53300";

/// The findings of `walpost check` about the relay's own tables.
const OWN_TABLE_ERRORS: [Code; 3] = [codes::CHECKPOINT_TABLE_DENIED, codes::DLQ_TABLE_DENIED, codes::DLQ_TABLE_MISSING];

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
                () = await_first_logins(&settings, &status) => {}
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

/// Waits until an active instance passes its check, and records each failure.
async fn await_first_logins(settings: &Settings, status: &SharedStatus) {
    while let Err(obstacle) = check_active(settings).await {
        status.measurements().takeover.obstacles = Some(vec![obstacle]);
        sleep(settings.http().stalled_after() / 2).await;
    }
}

async fn check_active(settings: &Settings) -> Result<(), Obstacle> {
    check_broker(settings).await.map_err(|reason| Obstacle { server: Server::Broker, reason })?;
    // A polling instance replaces another without ever standing by.
    if settings.is_polling() {
        check_registries(settings).await.map_err(|reason| Obstacle { server: Server::Registry, reason })?;
    }
    Ok(())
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

/// Logs in for SQL and for replication, and returns a problem with the tables that would stop the first stream.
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
    if let Some(refusal) = backfill::pending(&sql, settings, false).await?.into_iter().find_map(Result::err) {
        return Ok(Some(refusal));
    }
    let own_tables = factory::subject_of(settings, []);
    let findings = preflight::findings(&inspect::inspect(&sql, connection, &own_tables).await?, &own_tables);
    let is_refusal = |finding: &Finding| OWN_TABLE_ERRORS.iter().any(|code| code.is_code_of(&finding.sentence));
    if let Some(refusal) = findings.into_iter().find(is_refusal) {
        return Ok(Some(refusal));
    }
    schema_check::of_references(&sql, settings, &published).await
}

async fn check_broker(settings: &Settings) -> Result<(), String> {
    match settings.sink_settings() {
        SinkSettings::Destination(destination) => {
            sink_check::connect(destination).await.map(drop).map_err(|error| error.message.to_string())
        }
        SinkSettings::Stdout | SinkSettings::Null => Ok(()),
        #[cfg(feature = "kafka")]
        SinkSettings::Kafka(kafka) => walpost_kafka::internal::log_in(kafka).await,
        #[cfg(not(feature = "kafka"))]
        SinkSettings::Kafka(never) => match *never {},
    }
}

async fn check_registries(settings: &Settings) -> Result<(), String> {
    registry_check::findings(settings).await.first().map_or(Ok(()), |finding| Err(finding.without_severity()))
}

impl Supervisor {
    pub(super) fn is_standby(&self) -> bool {
        self.recorder.status().measurements().takeover.role == Role::Standby
    }

    /// Replaces a standby's unused Kafka client. It has the password from startup, whose rejection would be fatal.
    pub(super) fn renew_unused_sink(&mut self) {
        let is_unused = self.is_standby() && !self.has_taken_slot;
        self.has_taken_slot = true;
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
