//! Reports the events that a routine change has deferred or skipped in WAL mode.

use indicatif::HumanDuration;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::{codes, deferral};
use walpost_postgres::internal::dlq::{WaitingRows, waiting_rows};
use walpost_postgres::internal::history;
use walpost_postgres::internal::objects::RelayTable;

use super::{Checked, Context};
use crate::config::Settings;
use crate::hint::{command, quoted};
use crate::operations::added_outboxes::{self, Skipped};
use crate::operations::backfill;
use crate::output::counted;

/// Routes come from rows, so there can be any number. The oldest ones are named.
const MAX_ROUTES: usize = 20;

pub(super) async fn deferred_rows(context: &Context) -> Checked {
    let settings = &context.configured;
    // Another check reports a DLQ that cannot be read.
    if !settings.dead_letter().is_used_table() || context.dlq().await?.open() == 0 {
        return Ok(Vec::new());
    }
    let routes = waiting_rows(context.sql().await?, settings.name()).await?;
    Ok(routes.iter().filter_map(deferred_finding).take(MAX_ROUTES).collect())
}

fn deferred_finding(waiting: &WaitingRows) -> Option<Finding> {
    let reason = waiting.reason.as_deref()?;
    let (route, cause) = deferral::split(reason)?;
    let events = counted(waiting.rows, "event");
    let message = format!(
        "{} {events} deferred for up to {}, to be sent automatically once this is fixed: {cause}",
        codes::ROWS_DEFERRED,
        HumanDuration(waiting.age)
    );
    let remedy = if deferral::is_unlisted(reason) {
        "deploy a file that does, or see \"Removing an outbox\" in docs/outboxes.md"
    } else {
        ""
    };
    Some(Finding::error(route, message, remedy))
}

pub(crate) async fn skipped_rows(context: &Context) -> Checked {
    let settings = &context.configured;
    let sql = context.sql().await?;
    let mut findings = Vec::new();
    for rows in added_outboxes::skipped(sql, settings).await? {
        if !backfill::is_configured(settings, &rows.table) || !backfill::may_be_pending(sql, settings).await? {
            findings.push(skipped_finding(settings, &rows));
        }
    }
    Ok(findings)
}

/// Warns about each outbox that has returned to the file without a new record.
pub(super) async fn retired_outboxes(context: &Context) -> Checked {
    let settings = &context.configured;
    let sql = context.sql().await?;
    let records = added_outboxes::records(sql, settings).load().await?;
    let mut findings = Vec::new();
    if records.is_empty() || !RelayTable::History.is_usable(sql).await? {
        return Ok(findings);
    }
    for outbox in settings.all_outboxes().iter() {
        let table = outbox.table.to_string();
        if records.iter().all(|record| record.columns.table != outbox.table)
            && let Some(entry) = history::latest(sql, settings.name(), added_outboxes::RETIRE, &table).await?
            && entry.subject == table
        {
            let message = format!(
                "{} the outbox was retired, so an instance whose file lacks it skips its rows",
                codes::OUTBOX_ADDED_WHILE_STREAMING
            );
            findings.push(Finding::warning(format!("outbox {table}"), message, format!("run: {}", command("init"))));
        }
    }
    Ok(findings)
}

pub(crate) fn skipped_finding(settings: &Settings, rows: &Skipped) -> Finding {
    let message = format!(
        "{} rows have missed the stream while the publication or the relay's file lacked this table",
        codes::OUTBOX_ROWS_SKIPPED
    );
    let table = quoted(&rows.table.to_string());
    let since = rows.replay_start().to_rfc3339();
    let replay = command(&format!("replay --outbox {table} --since {since} --include-unproven --yes"));
    let send = format!("to send all its rows with a time after --since, even the published ones, run: {replay}");
    let remedy = if rows.is_ongoing || !added_outboxes::is_listed(settings, &rows.table) {
        let retire = command(&format!("init --retire {table}"));
        format!("deploy a file that lists the table. Then, {send}; to give the table up, run: {retire}")
    } else {
        let accept = command(&format!("init --accept-gap {table}"));
        format!("{send}; to accept the gap, run: {accept}")
    };
    Finding::error(format!("outbox {}", rows.table), message, remedy)
}
