//! Prunes the outbox tables while the relay streams, as `[retention]` says.
//!
//! It runs on its own thread, so that compressing and syncing an archive cannot delay events. Each batch is one
//! transaction, so the process may exit at any time without waiting for it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use walpost_core::diagnostics::code;
use walpost_core::diagnostics::finding::Finding;
use walpost_postgres::internal::retention::Confirmed;

use walpost_core::table::TableName;
use walpost_postgres::client::sql;
use walpost_postgres::internal::horizon;
use walpost_postgres::internal::long_reads::mark;
use walpost_postgres::retention::Tally;

use super::background;
use crate::operations::rows::changes;
use crate::operations::rows::dead_letters::DeadLetters;

use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::long_reads;
use crate::operations::polled::Polled;
use crate::operations::prune::{self, PolledTarget, Pruned, Request, Settled, Target};
use crate::telemetry::events;
use crate::telemetry::measurements::KeptRows;
use crate::telemetry::status::SharedStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often to repeat a warning.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// A running relay advances its horizon at least once a minute.
const STUCK_AFTER: Duration = Duration::from_mins(5);

/// Starts the thread, if `retention.older_than` is set.
pub(crate) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let Some(older_than) = settings.retention().older_than else { return Ok(()) };
    background::start("retention", settings, status, async move |settings, status| {
        run(settings, status, older_than).await;
    })
}

async fn run(settings: &Settings, status: &SharedStatus, older_than: Duration) {
    let request = Request { older_than, by: None, archive: settings.retention().archive.as_deref() };
    let mut warnings = Warnings::default();
    loop {
        background::await_active(status).await;
        let work = async {
            match Polled::of(settings) {
                Some(polled) => polled_round(polled, request).await,
                None => round(settings, status, request, &mut warnings).await,
            }
        };
        if let Err(error) = long_reads::yielding(settings.connection(), work).await {
            log_failure(&error.into());
        }
        sleep(settings.retention().interval).await;
    }
}

async fn polled_round(polled: Polled<'_>, request: Request<'_>) -> Result<(), SetupError> {
    let target = PolledTarget::open(polled, request).await?;
    let mut removed = 0;
    let pruned = target.prune(polled.settings, |rows| removed = rows).await;
    Audit::new(polled.settings, None, &[]).add_retention(&polled.outbox.table, request, removed).await;
    let rows = pruned?;
    if rows > 0 {
        tracing::info!(code = "pruned", table = %polled.outbox.table, rows, partitions = 0, "removed published rows");
    }
    Ok(())
}

async fn round(
    settings: &Settings,
    status: &SharedStatus,
    request: Request<'_>,
    warnings: &mut Warnings,
) -> Result<(), SetupError> {
    let connection = settings.connection();
    let mut sql = sql::Session::connect(connection, sql::BULK_TIMEOUT).await?;
    let Some(settled) = await_settled(&sql, settings, status).await? else { return Ok(()) };
    changes::await_counters(&sql, settings, || tracing::debug!("retention is waiting for an open transaction")).await?;
    mark(&sql).await?;
    warnings.log_updates(&changes::findings(&sql, settings).await?);
    let mut kept = KeptRows::default();
    for target in prune::targets(&sql, settings, request, &settled).await? {
        let Ok(target) = target.inspect_err(log_failure) else { continue };
        match prune_table(&sql, settings, &target, request).await {
            Ok(tally) => {
                warnings.log(&target, &tally);
                kept.unproven += tally.unproven.unsigned_abs();
                kept.dead_letters += tally.dead_letters.unsigned_abs();
                kept.for_other_relays += tally.for_other_relays.unsigned_abs();
            }
            Err(error) => {
                log_failure(&error.into());
                sql = sql::Session::connect_to(connection, sql.endpoint(), sql::BULK_TIMEOUT).await?;
                mark(&sql).await?;
            }
        }
    }
    status.measurements().kept_rows = Some(kept);
    Ok(())
}

/// Prunes one outbox, and counts the expired rows that remain.
async fn prune_table(
    sql: &sql::Session,
    settings: &Settings,
    target: &Target,
    request: Request<'_>,
) -> Result<Tally, SetupError> {
    target.lock(sql, || tracing::debug!(table = %target.name(), "waiting for another prune")).await?;
    let mut removed = 0;
    let pruned = target.prune(sql, settings, |done| removed = done.rows).await;
    Audit::new(settings, None, &[]).add_retention(target.name(), request, removed).await;
    let Pruned { rows, partitions } = pruned?;
    if rows + partitions > 0 {
        tracing::info!(code = "pruned", table = %target.name(), rows, partitions, "removed published rows");
    }
    target.tally(sql).await
}

/// Waits until the relay has checkpointed every transaction that has ended. Returns `None` if it stops streaming.
async fn await_settled(
    sql: &sql::Session,
    settings: &Settings,
    status: &SharedStatus,
) -> Result<Option<Settled>, SetupError> {
    let sample = horizon::sample(sql).await?;
    let dead_letters = loop {
        match status.durable() {
            None => return Ok(None),
            Some((durable, _)) if durable < sample.position => sleep(POLL_INTERVAL).await,
            Some((_, 0)) => break DeadLetters::default(),
            Some(_) => break DeadLetters::open(settings).await?,
        }
    };
    Ok(Some(Settled { confirmed: Confirmed::before(sample.xid), dead_letters }))
}

/// Warns about expired rows that stay until an operator acts, and about updates of filtered tables.
#[derive(Default)]
struct Warnings {
    /// When each table's warning was last logged.
    logged_at: BTreeMap<TableName, Instant>,
    /// The horizon of each table's slowest other relay, and since when it has had that value.
    other_horizons: BTreeMap<TableName, (i64, Instant)>,
    updates_logged_at: Option<Instant>,
}

impl Warnings {
    fn log(&mut self, target: &Target, tally: &Tally) {
        let table = target.name();
        let stuck = target.other_relays.first().filter(|relay| self.is_stuck(table, relay.released_xid));
        let stuck = stuck.filter(|_| tally.for_other_relays > 0);
        let is_due = self.logged_at.get(table).is_none_or(|logged_at| logged_at.elapsed() >= WARNING_INTERVAL);
        if !is_due || (tally.unproven == 0 && stuck.is_none()) {
            return;
        }
        self.logged_at.insert(table.clone(), Instant::now());
        if tally.unproven > 0 {
            let reason = "they are not proven to be published; see docs/retention.md";
            tracing::warn!(code = "prune_keeps_rows", %table, rows = tally.unproven, reason, "keeping expired rows");
        }
        if let Some(reason) = stuck.map(prune::other_relay_reason) {
            tracing::warn!(code = "prune_keeps_rows", %table, rows = tally.for_other_relays, reason, "keeping expired rows");
        }
    }

    fn log_updates(&mut self, findings: &[Finding]) {
        if self.updates_logged_at.is_some_and(|logged_at| logged_at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        for finding in findings {
            events::finding(finding);
            self.updates_logged_at = Some(Instant::now());
        }
    }

    fn is_stuck(&mut self, table: &TableName, horizon: i64) -> bool {
        let known = self.other_horizons.entry(table.clone()).or_insert((horizon, Instant::now()));
        if known.0 != horizon {
            *known = (horizon, Instant::now());
        }
        known.1.elapsed() >= STUCK_AFTER
    }
}

fn log_failure(error: &CommandError) {
    for message in error.coded_messages() {
        let (cause, reason) = code::split(&message);
        tracing::warn!(code = "prune_failed", cause, reason, "cannot prune; retrying in the next round");
    }
}
