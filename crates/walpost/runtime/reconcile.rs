//! Reconciles inside the running relay, as `[reconcile]` says.

mod unrepaired;

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::time::Timestamp;

use self::unrepaired::Unrepaired;
use crate::compare::{Difference, Ignored, Kind, Report};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::recovering::reconcile::{Comparison, Gaps, Reconcile, compare};
use crate::operations::{history, long_reads};
use crate::runtime::background;
use crate::telemetry::events;
use crate::telemetry::measurements::Reconciliation;
use crate::telemetry::status::SharedStatus;
use crate::wall_clock::wall_clock;

/// The wait before the first comparison, and before the first retry of a failed one.
const SHORT_WAIT: Duration = Duration::from_mins(1);

/// Starts the thread, if `reconcile.interval_ms` is set.
pub(crate) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let Some(interval) = settings.reconcile().interval else { return Ok(()) };
    background::start("reconcile", settings, status, async move |settings, status| {
        let mut wait = SHORT_WAIT;
        let mut retry_wait = SHORT_WAIT;
        let mut unrepaired = Unrepaired::default();
        loop {
            sleep(wait.min(interval)).await;
            background::await_active(status).await;
            let result = round(settings, interval, &mut unrepaired).await;
            if result.counts.is_empty() {
                wait = retry_wait;
                retry_wait = interval.min(2 * retry_wait);
            } else {
                wait = interval;
                retry_wait = SHORT_WAIT;
            }
            status.lock().reconciliation = Some(result);
        }
    })
}

async fn round(settings: &Settings, interval: Duration, unrepaired: &mut Unrepaired) -> Reconciliation {
    let compared = long_reads::yielding(settings.connection(), compare_window(settings, interval, unrepaired)).await;
    let (counts, problem) = compared.map_err(CommandError::from).unwrap_or_else(|error| {
        let failure = Problem::new(codes::RECONCILE_FAILED, "cannot compare the outbox with the topics");
        (Vec::new(), Some(failure.because(error)))
    });
    if let Some(problem) = &problem {
        events::warning(problem);
    }
    Reconciliation { ended_at: wall_clock(), interval, counts, problem }
}

/// Returns the number of events with each result, and the problem if there is one.
async fn compare_window(
    settings: &Settings,
    interval: Duration,
    unrepaired: &mut Unrepaired,
) -> Result<(Vec<(String, u64)>, Option<Problem>), SetupError> {
    unrepaired.load(settings).await?;
    let since = unrepaired.widen(wall_clock().before(settings.reconcile().window));
    let options = Reconcile {
        since,
        until: None,
        gaps: Gaps::Ignored,
        margin: settings.reconcile().margin,
        by: None,
        topics: Vec::new(),
        ignored: Ignored::default(),
        is_json: false,
        publishes: None,
        include_unverifiable: false,
        note: None,
    };
    let mut comparison = compare(settings, options, unrepaired.ids.clone()).await?;
    let report = &mut comparison.matched.report;
    if !settings.reconcile().ignored.iter().any(|name| name == "missing") {
        unrepaired.update(settings, since, report, &comparison.not_found).await?;
    }
    for event_id in &comparison.not_found {
        report.add(Kind::Missing, || Difference { event_id: event_id.clone(), ..Difference::default() });
    }
    let report = &comparison.matched.report;
    let mut problem = removed_rows(&comparison, unrepaired).or_else(|| differences(settings, report, since));
    if report.is_empty() {
        problem = pruned_too_soon(&comparison, interval).await?;
    }
    if problem.is_none() {
        let result =
            if report.is_empty() { "the tables have no rows to compare" } else { "the topics match the tables" };
        tracing::info!(code = "reconciled", since = since.to_rfc3339(), "{result}");
    }
    Ok((report.results().map(|(name, count, _)| (name, count)).collect(), problem))
}

/// Reports the missing events that `walpost reconcile` can no longer list.
fn removed_rows(comparison: &Comparison, unrepaired: &Unrepaired) -> Option<Problem> {
    let first = comparison.not_found.first()?;
    let accept = match unrepaired.entry {
        Some(id) => format!("run: DELETE FROM walpost.history WHERE id = {id}"),
        None => "restart the relay".to_owned(),
    };
    let problem = Problem::new(codes::RECONCILE_DIFFERS, "the rows of missing events have been removed")
        .cause(format!("{} missing, such as the ID {first:?}", comparison.not_found.len()))
        .hint(format!("if they were archived, replay them from there. To accept the loss, {accept}"));
    Some(problem)
}

/// Reports a prune that has removed rows since the previous comparison, and left none.
async fn pruned_too_soon(comparison: &Comparison, interval: Duration) -> Result<Option<Problem>, SetupError> {
    for outbox in comparison.settings.outboxes().iter() {
        if history::pruned_before(&comparison.sql, &outbox.table).await? > Some(wall_clock().before(interval)) {
            let problem = Problem::new(codes::RECONCILE_NOTHING_COMPARED, "the reconciliation had no rows to compare")
                .cause(format!("a prune removes the rows of {} before they are compared", outbox.table))
                .hint("keep the rows for longer than reconcile.interval_ms");
            return Ok(Some(problem));
        }
    }
    Ok(None)
}

fn differences(settings: &Settings, report: &Report, since: Timestamp) -> Option<Problem> {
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
    let problem = Problem::new(codes::RECONCILE_DIFFERS, "the topics differ from the outbox")
        .cause(found.join(", ") + pruned)
        .hint(Hint::new("to list the events, run: ").walpost(format!("reconcile --since {since}")));
    (!found.is_empty()).then_some(problem)
}
