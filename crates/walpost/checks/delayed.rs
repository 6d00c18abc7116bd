//! Reports the events that a routine change has deferred, or would skip, in WAL mode.

use indicatif::HumanDuration;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::dlq::deferred::WaitingRows;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history;

use super::{Checked, Context};
use crate::operations::reconfiguring::added_outboxes;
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
