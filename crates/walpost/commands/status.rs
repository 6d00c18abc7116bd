//! `walpost status`: reports health from outside the relay, by querying the database and the relay's HTTP endpoint.
//!
//! The command works while no relay is running, and changes nothing. A failed query becomes a finding, and the rest of
//! the report is still printed.

mod dlq;
mod json;
mod poll;
mod relay;
mod report;
mod watch;

use std::time::Duration;

use dlq::DlqStatus;
use relay::Readiness;
use walpost_core::diagnostics::code;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::position::Checkpoint;
use walpost_core::wal::startup;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::usage::{Usage, usage};
use walpost_postgres::admin::{inspect, preflight};
use walpost_postgres::client::error::Error;
use walpost_postgres::client::sql;
pub(crate) use watch::watch;

use super::Outcome;
use crate::config::Settings;
use crate::exit::Exit;
use crate::operations::polled::Polled;
use crate::operations::{backfill, destination, schema_check};
use crate::telemetry::events;
use crate::telemetry::guard::Assessment;

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The slot is reported as near its limit when less than 1/`SAFE_SHARE` of `max_slot_wal_keep_size` remains.
const SAFE_SHARE: u64 = 10;

/// The output format of `walpost status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusFormat {
    /// Human-readable text.
    Table,
    /// One JSON object.
    Json,
}

/// Everything that the report shows.
struct Status {
    database: Result<Database, String>,
    relay: Readiness,
    /// One message per problem. Empty if the relay is healthy.
    findings: Vec<String>,
    /// Warnings that do not affect the exit code, currently the publications' row filters.
    notes: Vec<String>,
}

/// The results of querying the database and the stores.
struct Database {
    usage: Usage,
    server: ServerState,
    /// The stored checkpoint, or why it cannot be read.
    stored: Result<Option<Checkpoint>, String>,
    /// Why a newer checkpoint than `stored` may exist.
    stale_warning: Option<String>,
    /// Where the checkpoint is stored.
    store: String,
    /// The state that a starting relay would find, or `None` if the checkpoint cannot be read.
    start: Option<StartState>,
    /// Why outbox rows would not reach the relay through the publications.
    publication_problem: Option<String>,
    /// Columns that a router needs but cannot get from its outbox table or publication.
    schema_mismatches: Vec<String>,
    /// The row filters of the outboxes.
    filters: Vec<String>,
    /// The error message if the database role may not use replication.
    role: Option<String>,
    /// The error message if the relay would refuse the configured sink.
    sink_change: Option<String>,
    is_backfilling: bool,
    dlq: DlqStatus,
}

/// Prints the status report. Returns [`Exit::Unwell`] if it has any findings.
///
/// # Errors
/// None at present: every failure is reported as a finding.
pub async fn status(settings: Settings, format: StatusFormat) -> Outcome {
    if let Some(polled) = Polled::of(&settings) {
        return Ok(poll::status(polled, format).await);
    }
    let (database, relay) = tokio::join!(query_database(&settings), relay::query(&settings));
    let database = database.map_err(|error| chain(&error));
    let findings = findings(&settings, &database, &relay);
    let notes = database.as_ref().map(|database| database.filters.clone()).unwrap_or_default();
    let status = Status { database, relay, findings, notes };
    match format {
        StatusFormat::Table => report::table(&settings, &status),
        StatusFormat::Json => json::print(&settings, &status),
    }
    Ok(if status.findings.is_empty() { Exit::Success } else { Exit::Unwell })
}

async fn query_database(settings: &Settings) -> Result<Database, Error> {
    let source = settings.source();
    let sql = sql::Session::connect(source.connection(), STATEMENT_TIMEOUT).await?;
    let mut store = crate::backends::factory::store(settings);
    // Read the slot first, then the checkpoint, then the server's WAL position, as the relay does. All three advance
    // while a relay runs, so in another order the slot could appear to be ahead of the checkpoint.
    let slot = inspect::slot_state(&sql, source.slot()).await?;
    let peeked = store.peek().await.map_err(|error| events::with_remedy(&error.message(), error.remedy().as_deref()));
    let (stored, stale_warning) =
        peeked.map_or_else(|reason| (Err(reason), None), |(stored, stale_warning)| (Ok(stored), stale_warning));
    let server = inspect::server_state(&sql, source.connection()).await?;
    let usage = usage(&sql, source.slot()).await?;
    let published = inspect::publications(&sql, source.publications()).await?;
    let subject = crate::backends::factory::subject(settings);
    let missing = inspect::missing_tables(&sql, &subject.outboxes).await?;
    let is_prepared = slot.is_some() || matches!(stored, Ok(Some(_)));
    let check_publications = if is_prepared { preflight::gap } else { preflight::unprepared };
    let bypasses = preflight::bypasses(&inspect::insert_paths(&sql, &subject.outboxes).await?, &published);
    let bypass = bypasses.into_iter().find(preflight::Bypass::is_error).map(|bypass| bypass.finding);
    let publication_problem =
        bypass.or_else(|| check_publications(&published, &missing, &subject)).map(|finding| finding.to_string());
    let schema_mismatches = match schema_check::of_outboxes(&sql, settings, &published).await {
        Ok(schema_mismatches) => schema_mismatches.iter().map(Finding::to_string).collect(),
        Err(error) => vec![format!("[check_failed] cannot inspect the outbox tables: {}", chain(&error))],
    };
    let filters = preflight::filters(&published, &subject).iter().map(Finding::without_severity).collect();
    let role = preflight::no_replication(&inspect::verified_role(&sql, source.connection()).await?)
        .map(|finding| finding.to_string());
    let sink_change = destination::refusal(&sql, settings).await?.map(|finding| finding.without_severity());
    let dlq = dlq::query(&sql, settings).await;
    let start = stored.as_ref().ok().map(|stored| compare(settings, &server, slot, stored.as_ref()));
    Ok(Database {
        usage,
        server,
        stored,
        stale_warning,
        store: store.place(),
        start,
        publication_problem,
        schema_mismatches,
        filters,
        role,
        sink_change,
        // `check` reports a progress table that cannot be read.
        is_backfilling: backfill::is_under_way(&sql, settings).await.unwrap_or(false),
        dlq,
    })
}

/// Compares the slot with the checkpoint as if no process were using the slot. A slot that is still being created
/// counts as busy.
fn compare(
    settings: &Settings,
    server: &ServerState,
    slot: Option<SlotState>,
    stored: Option<&Checkpoint>,
) -> StartState {
    let idle = slot.map(|slot| SlotState { active_pid: slot.active_pid.filter(|_| slot.is_in_creation()), ..slot });
    startup::compare(server, idle.as_ref(), stored, &crate::backends::factory::wanted(settings))
}

fn findings(settings: &Settings, database: &Result<Database, String>, relay: &Readiness) -> Vec<String> {
    let mut findings = Vec::new();
    match database {
        Ok(database) => add_database_findings(settings, database, relay, &mut findings),
        Err(reason) => findings.push(format!("[database_unavailable] cannot query the database: {reason}")),
    }
    findings.extend(relay.reasons());
    let assessment = database.as_ref().ok().and_then(|database| Assessment::of_slot(settings.guard(), &database.usage));
    findings.extend(guard_warning(assessment, relay));
    findings.extend(reconcile_warning(relay));
    findings
}

/// Returns the problem that the relay's last reconciliation found.
fn reconcile_warning(relay: &Readiness) -> Option<String> {
    let Readiness::Responded { response, .. } = relay else { return None };
    let mut warnings = response["warnings"].as_array()?.iter().filter_map(|warning| warning.as_str());
    let wanted = [codes::RECONCILE_DIFFERS, codes::RECONCILE_FAILED];
    warnings.find(|warning| wanted.iter().any(|code| code.is_code_of(warning))).map(str::to_owned)
}

/// Returns the guard's warning. The relay's own is preferred, because it has an estimate of the time left.
fn guard_warning(assessment: Option<Assessment>, relay: &Readiness) -> Option<String> {
    let own = assessment?.warning()?;
    let Readiness::Responded { response, .. } = relay else { return Some(own) };
    let mut warnings = response["warnings"].as_array().into_iter().flatten().filter_map(|warning| warning.as_str());
    Some(warnings.find(|warning| code::split(warning).0 == code::split(&own).0).unwrap_or(&own).to_owned())
}

fn add_database_findings(settings: &Settings, database: &Database, relay: &Readiness, findings: &mut Vec<String>) {
    if let Err(reason) = &database.stored {
        findings.push(reason.clone());
    }
    findings.extend(database.stale_warning.clone());
    let refusal = database.start.as_ref().filter(|state| state.start().is_none());
    findings.extend(refusal.map(|state| events::with_remedy(&state.message(), state.remedy().as_deref())));
    match &database.publication_problem {
        // If a table is not published at all, reporting each of its columns adds nothing.
        Some(publication_problem) => findings.push(publication_problem.clone()),
        None => findings.extend(database.schema_mismatches.iter().cloned()),
    }
    findings.extend(database.role.clone());
    findings.extend(database.sink_change.clone());
    findings.extend(database.dlq.finding(settings));
    if database.is_backfilling && matches!(relay, Readiness::NotQueried) {
        findings
            .push("[backfilling] streaming starts after the backfill; its progress is in walpost.backfill".to_owned());
    }
    let Some(slot) = &database.usage.slot else { return };
    // A relay that responds but is not ready reports its own reason.
    if slot.active_pid.is_none() && refusal.is_none() && relay.reasons().is_empty() {
        findings.push(format!(
            "[slot_inactive] no relay is reading the slot {}; run: walpost run",
            settings.source().slot()
        ));
    }
    if slot.wal_status.as_deref() == Some("unreserved") {
        findings.push(
            "[slot_unreserved] the slot is about to be invalidated: PostgreSQL may remove WAL that the slot needs at \
             the server's next checkpoint"
                .to_owned(),
        );
    } else if let Some((safe, limit)) = slot.safe_bytes.zip(database.usage.limit)
        && u64::try_from(safe).unwrap_or_default() < limit / SAFE_SHARE
    {
        let left = report::bytes(u64::try_from(safe).unwrap_or_default());
        findings.push(format!(
            "[slot_near_limit] the slot may be invalidated after {left} more WAL, when it reaches \
             max_slot_wal_keep_size"
        ));
    }
}
