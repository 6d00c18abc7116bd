//! Checks the table and the instances of poll mode.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::delivery::throttle::RateLimit;
use walpost_core::poll::BUCKETS;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::wal::startup::SlotState;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::poll::hazards;
use walpost_postgres::poll::join::records_settings;
use walpost_postgres::poll::progress::{StuckRow, stuck_row};
use walpost_postgres::poll::removals::recorded_removals;

use super::{Checked, Context, User};
use crate::operations::checking::schema_check::local_time;
use crate::operations::checking::trial::statuses;
use crate::operations::reconfiguring::profile::Profile;
use crate::operations::setting_up::polled::{self, Polled};
use crate::report::Events;
use crate::telemetry::closed_route;
use crate::telemetry::guard::Assessment;

/// How long a batch may take from its read to its mark.
const BATCH_TIME: Duration = Duration::from_secs(5);

pub(super) async fn setup(context: &Context) -> Checked {
    let polled = context.polled()?;
    let inspected = context.inspected().await?;
    let mut findings = polled.findings(inspected, polled.settings.source().may_create());
    if let Some(shape) = &inspected.table {
        findings.extend(local_time::of_table(context.sql().await?, polled.settings, polled.outbox, shape).await?);
    }
    if let Some(table) = context.table().await? {
        findings.extend(polled.time_column_error(table.shape()));
    }
    Ok(findings)
}

pub(super) async fn statuses(context: &Context) -> Checked {
    let Some(shape) = &context.inspected().await?.table else { return Ok(Vec::new()) };
    statuses::findings(context.sql().await?, context.polled()?, shape, context.page_limit()).await
}

/// Reports statuses for which a setup would build the wrong indexes.
pub(super) async fn misconfigured_statuses(context: &Context) -> Checked {
    let Some(shape) = &context.inspected().await?.table else { return Ok(Vec::new()) };
    Ok(Vec::from_iter(statuses::refusal(context.sql().await?, context.polled()?, shape).await?))
}

pub(super) async fn dead_rows(context: &Context) -> Checked {
    let Some(shape) = &context.inspected().await?.table else { return Ok(Vec::new()) };
    Ok(Vec::from_iter(statuses::dead_rows(context.sql().await?, context.polled()?, shape).await?))
}

pub(super) async fn hazards(context: &Context) -> Checked {
    let Some(table) = context.table().await? else { return Ok(Vec::new()) };
    hazards::hazards(context.sql().await?, &table).await
}

/// Compares the configuration with that of the running instances.
pub(super) async fn instances(context: &Context) -> Checked {
    let Some(table) = context.table().await? else { return Ok(Vec::new()) };
    let sql = context.sql().await?;
    let polled = context.polled()?;
    let mut findings = Vec::new();
    if records_settings(sql).await?
        && let Some(conflict) = polled.shared_settings(&table).conflict(sql, &table).await?
    {
        findings.push(Finding::of(Severity::Error, subject(polled), polled::conflict_problem(&conflict)));
    }
    let mut difference = polled.difference(sql, &table).await?;
    if difference.is_some()
        && context.user != User::Start
        && context.summary().await?.is_some_and(|summary| summary.instances.len() == 1)
    {
        difference = Some(Profile::for_command());
    }
    findings.extend(difference);
    Ok(findings)
}

pub(super) async fn unused_slot(context: &Context) -> Checked {
    let source = context.configured.source();
    let slot = source.slot();
    let database = source.connection().database();
    let is_left = |state: SlotState| state.active_pid.is_none() && state.database.as_deref() == Some(database);
    if !inspect::slot_state(context.sql().await?, slot).await?.is_some_and(is_left) {
        return Ok(Vec::new());
    }
    let message = format!("poll mode does not read the slot {slot}, which retains WAL");
    let remedy = Hint::new(
        "if WAL mode left it behind, follow the steps in `walpost man --read polling#switching-modes` up to: ",
    )
    .sql(format!("SELECT pg_drop_replication_slot({})", quote_literal(slot.as_str())));
    Ok(vec![Finding::warning(codes::POLL_SLOT_UNUSED, "source.slot", message, remedy)])
}

/// Reports the triggers that the table lacks.
pub(super) async fn triggers(context: &Context) -> Checked {
    let Some(table) = context.table().await? else { return Ok(Vec::new()) };
    Ok(context.polled()?.triggers(context.sql().await?, &table).await?.findings())
}

/// Reports unsent rows that were removed.
pub(super) async fn deleted_rows(context: &Context) -> Checked {
    let Some(table) = context.table().await? else { return Ok(Vec::new()) };
    Ok(Vec::from_iter(recorded_removals(context.sql().await?, &table.outbox().table).await?))
}

/// Reports rows that wait for a retry, once for each route and cause. The relay does not count them, because a backlog
/// makes that slow.
pub(super) async fn retrying_rows(context: &Context) -> Checked {
    let Some(table) = context.table().await? else { return Ok(Vec::new()) };
    let pauses = context.pauses().await?;
    if pauses.relay.is_some() {
        // A row keeps its last error, but a paused relay retries nothing.
        return Ok(Vec::new());
    }
    let reasons = table.retry_reasons(context.sql().await?).await?;
    let summary = if context.user == User::Start { None } else { context.summary().await? };
    if !summary.map_or(!reasons.is_empty(), |summary| summary.retrying > 0) {
        return Ok(Vec::new());
    }
    let polled = context.polled()?;
    let outbox = subject(polled);
    let retrying = |subject: Subject| {
        let message = "the relay is retrying events that it cannot publish yet";
        Finding::error(codes::POLL_ROWS_RETRYING, subject, message, list_hint())
    };
    if reasons.is_empty() {
        return Ok(vec![retrying(outbox)]);
    }
    let mut findings: Vec<Finding> = Vec::new();
    for reason in reasons {
        let cause = closed_route::with_command(polled.settings, polled.retry_problem(&reason));
        let subject = match reason.route {
            Some(route) => Subject::in_outbox(&polled.outbox.table, format!("route {route:?}")),
            None => outbox.clone(),
        };
        findings.push(closed_route::explain(retrying(subject), &cause, "the events then go out by themselves"));
    }
    Ok(findings)
}

/// Reports blocked keys, a backlog beyond the guard's level, and due rows that are not moving.
pub(super) async fn progress(context: &Context) -> Checked {
    let (Some(table), Some(summary)) = (context.table().await?, context.summary().await?) else {
        return Ok(Vec::new());
    };
    let polled = context.polled()?;
    let settings = &polled.options.settings;
    let mut findings = Vec::new();
    let failed = summary.dead + summary.retrying;
    let is_paused = context.pauses().await?.relay.is_some();
    let has_blockers = summary.parked > 0 || (failed > 0 && polled::keeps_order(polled.options));
    let waits_only_for_resume = is_paused && summary.dead == 0 && summary.retrying > 0;
    if has_blockers && !waits_only_for_resume {
        let events = Events::of_table(summary.dead, summary.retrying, summary.parked_rows);
        findings.push(events.blocked_keys(subject(polled)));
    }
    let guard = Assessment::of_rows(
        polled.settings.guard(),
        summary.pending + summary.parked + summary.parked_rows.paused + failed,
    );
    findings.extend(guard.and_then(|guard| guard.error()));
    let patience = settings.idle_interval + BATCH_TIME + round_time(settings.rate_limit);
    if !summary.instances.is_empty()
        && !is_paused
        && let Some(StuckRow { id, locker }) = stuck_row(context.sql().await?, &table, patience).await?
    {
        let message = format!("row {id} is due, but has not moved for {} s", patience.as_secs());
        let hint = stuck_row_hint(locker, settings.rate_limit);
        findings.push(Finding::error(codes::POLL_ROWS_STUCK, subject(polled), message, hint));
    }
    Ok(findings)
}

fn stuck_row_hint(locker: Option<i32>, limit: RateLimit) -> Hint {
    match locker {
        Some(pid) => Hint::new(format!("pid {pid} has locked it. Wait for that transaction, or to end it, run: "))
            .sql(format!("SELECT pg_terminate_backend({pid})")),
        None if limit.bytes.is_some() => Hint::new(
            "check the relays' logs, whether a transaction locks it, and whether the byte rate limit is too low",
        ),
        None => Hint::new(
            "check that every instance is running, because the rows of one that has died wait for poll.lease_ms; \
             otherwise check whether a transaction locks it",
        ),
    }
}

/// Returns how long the rate limit needs for one row of each bucket.
fn round_time(limit: RateLimit) -> Duration {
    limit.events.map_or(Duration::ZERO, |rate| Duration::from_secs(u64::from(BUCKETS) / rate))
}

fn list_hint() -> Hint {
    Hint::new("to see the events, run: ").walpost("dlq list")
}

fn subject(polled: Polled<'_>) -> Subject {
    Subject::outbox(&polled.outbox.table)
}
