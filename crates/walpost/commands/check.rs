//! `walpost check`: reports every problem that would stop the relay from running, without changing anything.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::internal::codes;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::wal::startup;
use walpost_core::wal::startup::StartState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::{InspectedTable, Inspection, Publication};
use walpost_postgres::admin::repair::{self, TracksCommits};
use walpost_postgres::admin::{failover, inspect, preflight};
use walpost_postgres::client::sql;
use walpost_postgres::poll::internal::ambiguous_enqueue;

use super::Outcome;
#[cfg(feature = "kafka")]
use crate::backends::checkpoint::AnyStore;
#[cfg(feature = "kafka")]
use crate::backends::dlq::AnyDlq;
use crate::backends::factory;
use crate::config::settings::{self, Settings, SinkSettings};
use crate::exit::Exit;
use crate::operations::polled::Polled;
use crate::operations::rows::tables::time_column;
use crate::operations::rows::{changes, origin};
use crate::operations::switch;
use crate::operations::trial::Trial;
use crate::operations::{
    backfill, destination, orphaned_dlq, patterns, prune, registry_check, schema_check, sink_check, support,
};
use crate::telemetry::{events, lock_wait};

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs all checks and prints the findings. An unreachable database is one finding, and the other checks still run.
///
/// # Errors
/// None at present: every failure is reported as a finding.
pub async fn check(settings: Settings) -> Outcome {
    let source = source_findings(&settings, true);
    let source = lock_wait::reporting(settings.source().connection(), |wait| complain!("{wait}"), source).await;
    let is_reachable = source.is_ok();
    let mut findings = source.unwrap_or_else(|error| vec![connection_finding(&error)]);
    let trial = if is_reachable { try_rows(&settings).await } else { Trial::default() };
    findings.extend(trial.findings);
    findings.extend(sink_findings(&settings, trial.topics).await);
    findings.extend(registry_check::findings(&settings).await);
    findings.sort_by_key(|finding| Reverse(finding.severity));
    for finding in &findings {
        let text = finding.to_string();
        let (severity, message) = text.split_once(": ").unwrap_or_default();
        say!("{}", crate::output::labelled(severity, message));
    }
    let errors = findings.iter().filter(|finding| finding.severity == Severity::Error).count();
    if errors > 0 {
        let noun = if errors == 1 { "error" } else { "errors" };
        say!("check failed: {errors} {noun} found");
        return Ok(Exit::Findings);
    }
    say!("check passed: relay {:?} is ready to run", settings.name());
    Ok(Exit::Success)
}

/// Routes the newest rows of each table, including those that match a pattern.
pub(super) async fn try_rows(settings: &Settings) -> Trial {
    let attempt = async {
        let sql = sql::Session::connect(settings.source().connection(), STATEMENT_TIMEOUT).await?;
        Trial::run(&sql, &patterns::expand(settings.clone()).await?).await
    };
    attempt.await.unwrap_or_else(|error| {
        let message = format!("[rows_not_tried] no rows were tried: {}", chain(&error));
        Trial { findings: vec![Finding::warning("source.url", message, "try again")], ..Trial::default() }
    })
}

/// Runs the checks while the relay is streaming, and logs the findings.
pub(super) async fn log_findings(settings: &Settings) {
    match source_findings(settings, false).await {
        Ok(findings) => findings.into_iter().for_each(log_finding),
        Err(error) => {
            tracing::warn!(code = "check_failed", reason = chain(&error), "cannot check the database");
        }
    }
    let mut findings = sink_findings(settings, BTreeSet::new()).await;
    // The relay's own events test that.
    findings.retain(|finding| !codes::DESTINATION_UNTESTED.is_code_of(&finding.sentence));
    findings.into_iter().for_each(log_finding);
}

/// Logs a finding. PostgreSQL's default of unlimited WAL retention is a valid choice, so a relay only notes it at each
/// start; `walpost check` still warns about it.
fn log_finding(mut finding: Finding) {
    if codes::WAL_RETENTION_UNLIMITED.is_code_of(&finding.sentence) {
        finding.severity = Severity::Note;
    }
    events::finding(&finding);
}

/// Checks the source database. With `with_start`, also checks that the slot and the checkpoint allow a start.
async fn source_findings(settings: &Settings, with_start: bool) -> Result<Vec<Finding>, PostgresError> {
    if let Some(polled) = Polled::of(settings) {
        let sql = polled.connect(STATEMENT_TIMEOUT).await?;
        let mut findings = polled.findings(&sql).await?;
        findings.extend(progress_findings(&sql, settings, with_start).await?);
        return Ok(findings);
    }
    let connection = settings.source().connection();
    let (configured, settings) = (settings, &patterns::expand(settings.clone()).await?);
    let subject = factory::subject(settings);
    let sql = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
    let inspection = inspect::inspect(&sql, connection, &subject).await?;
    let mut findings = preflight::findings(&inspection, &subject);
    let outboxes = settings.outboxes().iter().zip(&inspection.tables);
    findings.extend(outboxes.flat_map(|outbox| schema_mismatches(outbox, &inspection.publications)));
    findings.retain(|finding| !(settings.reads(Input::Pattern) && patterns::is_cost_warning(finding)));
    findings.extend(patterns::uncovered(settings, &inspection.publications));
    let failover_state = failover::look(&sql, &subject.slot).await?;
    findings.extend(failover::findings(&failover_state, settings.source().is_for_standbys()));
    findings.extend(walpost_postgres::admin::synchronous::name_finding(&sql).await?);
    findings.extend(walpost_postgres::admin::patroni::finding(&sql, &subject.slot).await?);
    findings.extend(schema_check::local_time::of_tables(&sql, settings, &inspection.tables).await?);
    findings.extend(unfillable_tables(settings, &sql, &inspection).await?);
    if inspection.slot.is_some() {
        findings.extend(progress_findings(&sql, settings, with_start).await?);
    }
    if with_start {
        // A running relay logs these itself, with their codes.
        let paths = inspect::insert_paths(&sql, &subject.outboxes).await?;
        let bypasses = preflight::bypasses(&paths, &inspection.publications).into_iter();
        findings.extend(bypasses.filter(|bypass| !bypass.is_among_findings()).map(|bypass| bypass.finding));
        findings.extend(start_finding(settings, &sql, &inspection).await?);
        findings.extend(orphaned_dead_letters(settings, &sql).await);
        if inspection.slot.is_some() {
            // Other checks report a DLQ that cannot be read.
            let renamed = orphaned_dlq::of_renamed_tables(configured, &inspect::all_tables(&sql).await?).await;
            findings.extend(renamed.unwrap_or_default());
        }
        findings.extend(patterns::unpublished(&sql, configured).await?);
        findings.extend(backfill_findings(configured, &sql, &inspection).await?);
        findings.extend(prune::findings(&sql, configured).await?);
        findings.extend(changes::findings(&sql, configured).await?);
        let is_pruned = settings.retention().older_than.is_some();
        for (outbox, _) in
            configured.outboxes().iter().zip(&inspection.tables).filter(|(_, table)| table.found.is_some())
        {
            findings.extend(prune::table_findings(&sql, &outbox.table, is_pruned).await?);
        }
    }
    Ok(findings)
}

/// Checks what the relay stores beside its position. A running relay has already logged a changed sink.
async fn progress_findings(
    sql: &sql::Session,
    settings: &Settings,
    with_start: bool,
) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = support::findings(sql, settings).await?;
    findings.extend(ambiguous_enqueue(sql, settings.outboxes()).await?);
    findings.extend(origin::sequence_findings(sql).await?);
    findings.extend(backfill::changed_conditions(sql, settings).await?);
    if with_start {
        findings.extend(destination::changes(sql, settings).await?);
        findings.extend(switch::active_instance(sql, settings).await?);
    }
    Ok(findings)
}

/// Warns about each table whose gap no fill could publish after the guard has dropped the slot.
async fn unfillable_tables(
    settings: &Settings,
    sql: &sql::Session,
    inspection: &Inspection,
) -> Result<Vec<Finding>, PostgresError> {
    if !settings.guard().drops_slot || repair::tracks_commits(sql).await? != TracksCommits::No {
        return Ok(Vec::new());
    }
    let lacks_time = |(outbox, inspected): &(&Outbox, &InspectedTable)| {
        inspected.found.as_ref().is_some_and(|table| !matches!(time_column(settings, outbox, table, None), Ok(Some(_))))
    };
    let warning = |(outbox, _): (&Outbox, _)| {
        let problem = format!(
            "[time_column_needed] the rows of {} have no time, so a fill could not find those in the gap after a drop",
            outbox.table
        );
        Finding::warning("guard.drop_slot", problem, "turn track_commit_timestamp on, or set outbox.time_column")
    };
    Ok(settings.outboxes().iter().zip(&inspection.tables).filter(lacks_time).map(warning).collect())
}

/// Checks the configured backfills, and suggests one for existing rows until the relay has published an event.
async fn backfill_findings(
    settings: &Settings,
    sql: &sql::Session,
    inspection: &Inspection,
) -> Result<Vec<Finding>, PostgresError> {
    if inspection.tables.iter().any(|table| table.found.is_none()) {
        return Ok(Vec::new());
    }
    let pending = backfill::pending(sql, settings, settings.source().may_create()).await?;
    let mut findings: Vec<Finding> = pending.into_iter().filter_map(Result::err).collect();
    let suggestions = backfill::suggestions(sql, settings).await;
    let is_unused = async || {
        let peeked = factory::store(settings).peek().await;
        peeked.is_ok_and(|(stored, _)| stored.is_some_and(|stored| stored.commit_time.is_none()))
    };
    if !suggestions.is_empty() && (inspection.slot.is_none() || is_unused().await) {
        findings.extend(suggestions);
    }
    Ok(findings)
}

/// Looks for dead letters left under a previous relay name or in a previous store. Other checks report read failures.
async fn orphaned_dead_letters(settings: &Settings, sql: &sql::Session) -> Option<Finding> {
    orphaned_dlq::letters(sql, settings).await.unwrap_or_else(|error| {
        tracing::debug!(unknown = ?error, "cannot look for orphaned dead letters");
        None
    })
}

/// Reports columns whose types the router cannot use. The preflight checks have already reported missing columns.
fn schema_mismatches((outbox, inspected): (&Outbox, &InspectedTable), publications: &[Publication]) -> Vec<Finding> {
    let Some(table) = &inspected.found else { return Vec::new() };
    let has = |required: &&str| table.columns.iter().any(|column| column.name == **required);
    if !outbox.router.required_columns().iter().all(has) {
        return Vec::new();
    }
    schema_check::of_outbox(outbox, table, publications)
}

/// Returns the reason why the relay would refuse to start, if there is one.
async fn start_finding(
    settings: &Settings,
    sql: &sql::Session,
    inspection: &Inspection,
) -> Result<Option<Finding>, PostgresError> {
    let mut store = factory::store(settings);
    let has_table = inspection.checkpoint_table.as_ref();
    let (stored, stale_warning) = match settings.checkpoint().store() {
        settings::Store::Postgres if has_table.is_none() => (None, None),
        // The preflight checks already report this.
        settings::Store::Postgres if has_table.is_some_and(|table| !table.is_reachable || !table.is_writable) => {
            return Ok(None);
        }
        _ => match store.peek().await {
            Ok(peeked) => peeked,
            Err(error) => {
                let remedy = error.remedy().unwrap_or_else(|| "try again".to_owned());
                return Ok(Some(Finding::error("checkpoint.store", error.message(), remedy)));
            }
        },
    };
    let has_no_table = settings.checkpoint().store() == &settings::Store::Postgres && has_table.is_none();
    let database = settings.source().connection().database();
    let has_own_slot = inspection.slot.as_ref().is_some_and(|slot| slot.database.as_deref() == Some(database));
    if has_no_table && has_own_slot && !settings.source().may_create() {
        let remedy = "run: walpost init, which starts at the slot's position. If you are replacing another relay, \
                      first import its position: walpost import debezium with --offsets or --checkpoint";
        return Ok(Some(Finding::error(
            "walpost.checkpoint",
            "[checkpoint_table_missing] the table does not exist",
            remedy,
        )));
    }
    let server = inspect::server_state(sql, settings.source().connection()).await?;
    let state = startup::compare(&server, inspection.slot.as_ref(), stored.as_ref(), &factory::wanted(settings));
    // A busy slot is not an error: the relay waits for it, and this relay may be the one using it.
    let is_refused = state.start().is_none() && !matches!(state, StartState::SlotBusy { .. });
    if let Some(stale_warning) = stale_warning.filter(|_| is_refused) {
        return Ok(Some(Finding::error("checkpoint.store", stale_warning, "try again")));
    }
    let remedy = state.remedy().unwrap_or_default();
    let remedy = match inspection.slot {
        Some(_) => remedy,
        None => preflight::meant_or(settings.source().slot().as_str(), &inspection.slot_names, "source.slot", &remedy),
    };
    Ok(is_refused.then(|| Finding::error("source.slot", state.message(), remedy)))
}

fn connection_finding(error: &PostgresError) -> Finding {
    let remedy = match error {
        // The error message already includes the next step.
        PostgresError::Unreachable { .. } => "",
        error => error.remedy().unwrap_or("try again"),
    };
    Finding::error("source.url", chain(error), remedy)
}

/// Checks the sink, these topics, and the topics whose names do not depend on a row.
async fn sink_findings(settings: &Settings, topics: BTreeSet<String>) -> Vec<Finding> {
    let only_topics = settings.all_outboxes().iter().filter_map(|outbox| outbox.router.only_topic());
    let mut topics: Vec<String> = only_topics.map(str::to_owned).chain(topics).collect();
    topics.sort();
    topics.dedup();
    match settings.sink_settings() {
        SinkSettings::Destination(destination) => sink_check::findings(destination, topics).await,
        SinkSettings::Stdout | SinkSettings::Null => Vec::new(),
        #[cfg(feature = "kafka")]
        SinkSettings::Kafka(kafka) => {
            let mut findings = walpost_kafka::check(kafka, &topics).await;
            if let AnyStore::Kafka(topic) = factory::store(settings) {
                findings.extend(topic.check().await);
            }
            if settings.dead_letter().is_used() {
                findings.extend(AnyDlq::new(settings).check().await);
            }
            findings
        }
        #[cfg(not(feature = "kafka"))]
        SinkSettings::Kafka(never) => match *never {},
    }
}
