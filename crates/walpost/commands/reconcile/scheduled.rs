//! Reconciles inside the running relay, as `[reconcile]` says.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::internal::{Diagnostic, codes};
use walpost_core::time::Timestamp;

use super::{Reconcile, compare};
use crate::compare::{Ignored, Kind, Report};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::long_reads;
use crate::runtime::background;
use crate::telemetry::events;
use crate::telemetry::measurements::Reconciliation;
use crate::telemetry::status::SharedStatus;
use crate::wall_clock::wall_clock;

/// The wait before the first comparison, and before the first retry of a failed one.
const SHORT_WAIT: Duration = Duration::from_mins(1);

/// Starts the thread, if `reconcile.interval_ms` is set.
pub(in crate::commands) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let Some(interval) = settings.reconcile().interval else { return Ok(()) };
    background::start("reconcile", settings, status, async move |settings, status| {
        let mut wait = SHORT_WAIT;
        let mut retry_wait = SHORT_WAIT;
        loop {
            sleep(wait.min(interval)).await;
            background::await_active(status).await;
            let result = round(settings, interval).await;
            if result.counts.is_empty() {
                wait = retry_wait;
                retry_wait = interval.min(2 * retry_wait);
            } else {
                wait = interval;
                retry_wait = SHORT_WAIT;
            }
            status.measurements().reconciliation = Some(result);
        }
    })
}

async fn round(settings: &Settings, interval: Duration) -> Reconciliation {
    let since = wall_clock().before(settings.reconcile().window);
    let options = Reconcile {
        since,
        margin: settings.reconcile().margin,
        by: None,
        topics: Vec::new(),
        ignored: Ignored::default(),
        is_json: false,
        publishes: None,
        include_unverifiable: false,
    };
    let compared = long_reads::yielding(settings.source().connection(), compare(settings, options)).await;
    let mut result = Reconciliation { ended_at: wall_clock(), interval, counts: Vec::new(), problem: None };
    match compared.map_err(CommandError::from) {
        Ok(comparison) => {
            let report = comparison.matched.report;
            result.counts = report.results().map(|(name, count, _)| (name, count)).collect();
            result.problem = differences(settings, &report, since);
        }
        Err(error) => {
            let failure = Diagnostic::new(codes::RECONCILE_FAILED, "cannot compare the outbox with the topics");
            result.problem = Some(failure.cause(error.coded_messages().join("; ")));
        }
    }
    match &result.problem {
        Some(problem) => events::warning(&problem.to_string()),
        None => tracing::info!(code = "reconciled", since = since.to_rfc3339(), "the topics match the tables"),
    }
    result
}

fn differences(settings: &Settings, report: &Report, since: Timestamp) -> Option<Diagnostic> {
    let mut found = Vec::new();
    for (name, count, is_difference) in report.results() {
        if is_difference && count > 0 && !settings.reconcile().ignored.contains(&name) {
            found.push(format!("{count} {name}"));
        }
    }
    let since = since.to_rfc3339();
    let pruned = match report.count(Kind::Unknown) {
        0 => "",
        _ => "; the events of pruned rows count as unknown, unless reconcile.ignore lists that result",
    };
    let problem = Diagnostic::new(codes::RECONCILE_DIFFERS, "the topics differ from the outbox")
        .cause(found.join(", ") + pruned)
        .hint(format!("to list the events, run: walpost reconcile --since {since}"));
    (!found.is_empty()).then_some(problem)
}
