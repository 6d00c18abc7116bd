//! Prunes the outbox tables while the relay streams, as `[retention]` says.
//!
//! It runs on its own thread, so that compressing and syncing an archive cannot delay events. Each batch is one
//! transaction, so the process may exit at any time without waiting for it.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::code;
use walpost_core::dlq::admin::State;
use walpost_postgres::client::sql;
use walpost_postgres::retention::oldest_running_xid;

use crate::backends::dlq_admin::{self, EventIds};
use crate::backends::polled::Polled;
use crate::backends::prune::{self, PolledTarget, Request, Settled};
use crate::backends::setup::SetupError;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::telemetry::status::SharedStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Starts the thread, if `retention.older_than` is set.
pub(crate) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let Some(older_than) = settings.retention().older_than else { return Ok(()) };
    let unexpected = |error| CommandError::because(Exit::Unexpected, error);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(unexpected)?;
    let (settings, status) = (settings.clone(), status.clone());
    let thread = std::thread::Builder::new().name("retention".to_owned());
    thread.spawn(move || runtime.block_on(run(&settings, &status, older_than))).map(drop).map_err(unexpected)
}

async fn run(settings: &Settings, status: &SharedStatus, older_than: Duration) {
    let request = Request { older_than, by: None, archive: settings.retention().archive.as_deref() };
    loop {
        while status.durable().is_none() && status.poll().is_none() {
            sleep(POLL_INTERVAL).await;
        }
        let result = match Polled::of(settings) {
            Some(polled) => polled_round(polled, request).await,
            None => round(settings, status, request).await,
        };
        if let Err(error) = result {
            log_failure(&error.into());
        }
        sleep(settings.retention().interval).await;
    }
}

async fn polled_round(polled: Polled<'_>, request: Request<'_>) -> Result<(), SetupError> {
    let rows = PolledTarget::open(polled, request).await?.prune(polled.settings.retention(), drop).await?;
    if rows > 0 {
        tracing::info!(code = "pruned", table = %polled.outbox.table, rows, partitions = 0, "removed published rows");
    }
    Ok(())
}

async fn round(settings: &Settings, status: &SharedStatus, request: Request<'_>) -> Result<(), SetupError> {
    let connection = settings.source().connection();
    let mut sql = sql::Session::connect(connection, sql::BULK_TIMEOUT).await?;
    let Some(settled) = await_settled(&sql, settings, status).await? else { return Ok(()) };
    for target in prune::targets(&sql, settings, request, &settled).await? {
        let Ok(target) = target.inspect_err(log_failure) else { continue };
        match target.prune(&sql, settings, drop).await {
            Ok(prune::Pruned { rows: 0, partitions: 0 }) => {}
            Ok(prune::Pruned { rows, partitions }) => {
                tracing::info!(code = "pruned", table = %target.name(), rows, partitions, "removed published rows");
            }
            Err(error) => {
                log_failure(&error.into());
                sql = sql::Session::connect_to(connection, sql.endpoint(), sql::BULK_TIMEOUT).await?;
            }
        }
    }
    Ok(())
}

/// Waits until the relay has checkpointed every transaction that has ended. Returns `None` if it stops streaming.
async fn await_settled(
    sql: &sql::Session,
    settings: &Settings,
    status: &SharedStatus,
) -> Result<Option<Settled>, SetupError> {
    let (horizon, position) = oldest_running_xid(sql).await?;
    let dead_letters = loop {
        match status.durable() {
            None => return Ok(None),
            Some((durable, _)) if durable < position => sleep(POLL_INTERVAL).await,
            Some((_, 0)) => break EventIds::new(),
            Some(_) => break dlq_admin::event_ids(settings, &State::OPEN).await?,
        }
    };
    Ok(Some(Settled { horizon, dead_letters }))
}

fn log_failure(error: &CommandError) {
    for message in error.coded_messages() {
        let (cause, reason) = code::split(&message);
        tracing::warn!(code = "prune_failed", cause, reason, "cannot prune; retrying in the next round");
    }
}
