//! Prunes the outbox tables while the relay streams, as `[retention]` says.
//!
//! It runs on its own thread, so that compressing and syncing an archive cannot delay events. Each batch is one
//! transaction that also records its count, so the process may exit at any time without waiting for it.

mod warnings;

use std::time::Duration;
use walpost_core::problem::subject::Subject;

use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};
use walpost_postgres::retention::proof::Confirmed;

use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::long_reads::mark;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::{history, horizon};
use walpost_postgres::retention::Tally;

use self::warnings::Warnings;
use super::background;
use crate::operations::rows::changes;
use crate::operations::rows::dead_letters::DeadLetters;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::long_reads;
use crate::operations::prune::{self, PolledTarget, Pruned, Request, Settled, Target};
use crate::operations::setting_up::polled::Polled;
use crate::telemetry::measurements::KeptRows;
use crate::telemetry::status::SharedStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A round waits while more events than this are in the DLQ.
const MAX_OPEN_DEAD_LETTERS: u64 = 300_000;

/// How often the relay reads the audit trail while it reports kept rows.
const HISTORY_INTERVAL: Duration = Duration::from_secs(15);

/// The subject of a failure that concerns no single table.
const SUBJECT: &str = "retention";

/// How a round has ended, unless it failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Its findings replace those of the previous round.
    Finished,
    /// The relay stopped streaming before the round had looked at any table.
    Interrupted,
}

/// Starts the thread, if `retention.older_than` is set.
pub(crate) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let Some(older_than) = settings.retention().older_than else { return Ok(()) };
    background::start("retention", settings, status, async move |settings, status| {
        run(settings, status, older_than).await;
    })
}

async fn run(settings: &Settings, status: &SharedStatus, older_than: Duration) {
    let request = Request::of(older_than, settings.retention().archive.as_deref());
    let mut warnings = Warnings::default();
    loop {
        background::await_active(status).await;
        let mut operations_before = None;
        let work = async {
            if let Some(polled) = Polled::of(settings) {
                polled_round(polled, request).await?;
                return Ok(Round::Finished);
            }
            // This must precede the round, because an operator may remove rows that the round has already counted.
            operations_before = finished_operations(settings).await.ok();
            round(settings, status, request, &mut warnings).await
        };
        match long_reads::yielding(settings.connection(), work).await {
            Ok(Round::Finished) => {}
            Ok(Round::Interrupted) => {
                tracing::debug!("retention will repeat its round once the relay streams again");
                continue;
            }
            Err(error) => warnings.failed(&SUBJECT.into(), &error.into()),
        }
        warnings.end_round(settings.retention().interval);
        tokio::select! {
            () = sleep(warnings.pause(settings.retention().interval)) => {}
            () = next_operation(settings, operations_before), if warnings.keeps_rows() => {}
        }
    }
}

/// Waits until an operator has finished a recorded operation, which may have removed the rows that the last round kept.
///
/// `before` is the number of finished operations at the start of that round, if it could be read.
async fn next_operation(settings: &Settings, before: Option<i64>) {
    loop {
        sleep(HISTORY_INTERVAL).await;
        // The next round reports a database that fails.
        if finished_operations(settings).await.is_ok_and(|count| Some(count) != before) {
            return;
        }
    }
}

async fn finished_operations(settings: &Settings) -> Result<i64, PostgresError> {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    if !RelayTable::History.is_usable(&sql).await? {
        return Ok(0);
    }
    history::count_finished(&sql).await
}

async fn polled_round(polled: Polled<'_>, request: Request<'_>) -> Result<(), SetupError> {
    let target = PolledTarget::open(polled, request).await?;
    let audit = Audit::new(polled.settings, None, &[]);
    let recorder = audit.retention_recorder(&target.sql, &polled.outbox.table, target.oid, request).await?;
    let rows = target.prune(polled.settings, recorder, drop).await?;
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
) -> Result<Round, SetupError> {
    let connection = settings.connection();
    let mut sql = sql::Session::connect(connection, sql::BULK_TIMEOUT).await?;
    sql.require_own_backend("a prune")?;
    let Some(settled) = await_settled(&sql, settings, status).await? else { return Ok(Round::Interrupted) };
    let counters =
        changes::await_counters(&sql, settings, || tracing::debug!("retention is waiting for a transaction"));
    match timeout(warnings.patience(), counters).await {
        Ok(awaited) => awaited?,
        Err(Elapsed { .. }) => {
            warnings.transaction_is_open();
            return Ok(Round::Finished);
        }
    }
    warnings.follow_horizon(settled.confirmed.horizon);
    mark(&sql).await?;
    for finding in changes::findings(&sql, settings).await? {
        warnings.add(finding);
    }
    let mut kept = KeptRows::default();
    for target in prune::targets(&sql, settings, request, &settled).await? {
        let target = match target {
            Ok(target) => target,
            Err(error) => {
                warnings.failed(&SUBJECT.into(), &error);
                continue;
            }
        };
        match prune_table(&sql, settings, &target, request).await {
            Ok(tally) => {
                warnings.kept(&target, &tally, request.older_than);
                kept.unproven += tally.unproven.unsigned_abs();
                kept.dead_letters += tally.dead_letters.unsigned_abs();
                kept.for_other_relays += tally.for_other_relays.unsigned_abs();
            }
            Err(error) => {
                warnings.failed(&Subject::outbox(target.name()), &error.into());
                sql = sql::Session::connect_to(connection, sql.endpoint(), sql::BULK_TIMEOUT).await?;
                mark(&sql).await?;
            }
        }
    }
    status.lock().kept_rows = Some(kept);
    Ok(Round::Finished)
}

/// Prunes one outbox, and counts the expired rows that remain.
async fn prune_table(
    sql: &sql::Session,
    settings: &Settings,
    target: &Target,
    request: Request<'_>,
) -> Result<Tally, SetupError> {
    target.lock(sql, || tracing::debug!(table = %target.name(), "waiting for another prune")).await?;
    let audit = Audit::new(settings, None, &[]);
    let recorder = audit.retention_recorder(sql, target.name(), target.table.id, request).await?;
    let Pruned { rows, partitions } = target.prune(sql, settings, &recorder, drop).await?;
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
    tracing::debug!(position = %sample.position, "retention is waiting for the checkpoint");
    let dead_letters = loop {
        match status.durable() {
            None => return Ok(None),
            Some((durable, _)) if durable < sample.position => sleep(POLL_INTERVAL).await,
            // A round holds the IDs of all open dead letters in memory.
            Some((_, open)) if open > MAX_OPEN_DEAD_LETTERS => sleep(POLL_INTERVAL).await,
            Some((_, 0)) => break DeadLetters::default(),
            Some(_) => break DeadLetters::open(settings).await?,
        }
    };
    Ok(Some(Settled { confirmed: Confirmed::before(sample.xid), dead_letters }))
}
