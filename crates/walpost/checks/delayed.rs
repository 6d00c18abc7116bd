//! Reports the events that a routine change has deferred or skipped in WAL mode.

use indicatif::HumanDuration;
use walpost_core::internal::{Finding, Hint, codes};
use walpost_postgres::admin::inspect;
use walpost_postgres::internal::dlq::WaitingRows;
use walpost_postgres::internal::history;
use walpost_postgres::internal::objects::RelayTable;

use super::{Checked, Context, User};
use crate::config::Settings;
use crate::hint::quoted;
use crate::operations::added_outboxes::{self, Skipped};
use crate::operations::backfill;
use crate::operations::interruptions;
use crate::output::counted;
use crate::telemetry::closed_route;

/// Routes come from rows, so there can be any number. The oldest ones are named.
const MAX_ROUTES: usize = 20;

pub(super) async fn deferred_rows(context: &Context) -> Checked {
    Ok(context.waiting_rows().await?.iter().filter_map(deferred_finding).take(MAX_ROUTES).collect())
}

fn deferred_finding(waiting: &WaitingRows) -> Option<Finding> {
    let events = counted(waiting.rows, "event");
    let wait = HumanDuration(waiting.age);
    let message = match waiting.rows {
        1 => format!("{events} has waited for {wait}"),
        _ => format!("{events} are waiting, the oldest for {wait}"),
    };
    closed_route::deferred(message, waiting.reason.as_deref()?)
}

pub(crate) async fn skipped_rows(context: &Context) -> Checked {
    let settings = &context.configured;
    let sql = context.sql().await?;
    let mut findings = Vec::new();
    let mut skipped = added_outboxes::skipped(sql, settings).await?;
    // A running relay records its gaps itself.
    if context.user != User::Relay
        && inspect::slot_state(sql, settings.slot()).await?.is_some_and(|slot| slot.active_pid.is_none())
    {
        for gap in interruptions::unrecorded(sql, settings).await? {
            if skipped.iter().all(|recorded| recorded.table != gap.table) {
                skipped.push(gap);
            }
        }
    }
    for rows in skipped {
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
            let message = "the outbox was retired, so an instance whose file lacks it skips its rows";
            findings.push(Finding::warning(
                codes::OUTBOX_ADDED_WHILE_STREAMING,
                format!("outbox {table}"),
                message,
                Hint::run("init"),
            ));
        }
    }
    Ok(findings)
}

pub(crate) fn skipped_finding(settings: &Settings, rows: &Skipped) -> Finding {
    let message =
        "rows may have missed the stream while the table was unpublished, bypassed or not in the relay's file";
    let table = quoted(&rows.table.to_string());
    let since = rows.replay_start().to_rfc3339();
    let replay = format!("replay --outbox {table} --since {since} --include-unproven --yes");
    let send =
        Hint::new("to send all its rows with a time after --since, even the published ones, run: ").walpost(replay);
    let remedy = if rows.is_ongoing || !added_outboxes::is_listed(settings, &rows.table) {
        let retire = Hint::new("to give the table up, run: ").walpost(format!("init --retire {table}"));
        Hint::new("deploy a file that lists the table. Then, ").append(send).also(retire)
    } else {
        send.also(Hint::new("to accept the gap, run: ").walpost(format!("init --accept-gap {table}")))
    };
    Finding::error(codes::OUTBOX_ROWS_SKIPPED, format!("outbox {}", rows.table), message, remedy)
}
