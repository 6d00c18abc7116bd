//! `walpost init --retire`, `--accept-gap` and `--accept-discarded`: the explicit steps that give up events.

use walpost_core::codes;
use walpost_core::continuity::{Occasion, OpenGap, OutboxRecord};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;
use walpost_postgres::client::sql;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::discards;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::hint::quoted;
use crate::operations::history::Audit;
use crate::operations::reconfiguring::added_outboxes::{RETIRE, is_listed, records};
use crate::operations::recovering::backfill;
use crate::operations::recovering::continuity;
use crate::operations::setting_up::setup::refuse_foreign_code;
use crate::output;

/// Lets the relay skip a table's rows from now on.
pub(crate) async fn retire(settings: Settings, table: TableName) -> Outcome {
    if is_listed(&settings, &table) {
        return Err(refusal(format!("the file still lists {table}"), "remove its [[outbox]] section first"));
    }
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    find(&sql, &settings, &table).await?;
    let entry = Audit::new(&settings, None, &[]).begin(RETIRE, &table.to_string()).await;
    records(&sql, &settings).remove(&table).await?;
    entry.finish(0).await;
    report!(
        "retired {table}; an instance whose file lacks it skips its rows, including any that are not published yet"
    );
    if settings.dead_letter().defers {
        let line = Hint::new("any deferred rows stay in the DLQ; to discard them, run: ");
        output::report(line.walpost(format!("dlq drop --outbox {} --yes", quoted(&table.to_string()))));
    }
    Ok(Exit::Success)
}

/// Ends the reports about a table's skipped rows.
pub(crate) async fn accept_gap(settings: Settings, table: TableName) -> Outcome {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    if !settings.is_polling() && backfill::cancel_request(&sql, &settings, &table).await? {
        report!("the relay will not send the older rows of {table}");
    }
    let gaps = if settings.is_polling() { Vec::new() } else { continuity::open_gaps(&sql, &settings).await? };
    match gaps.iter().find(|open| open.table == table) {
        Some(open) if open.is_ongoing => return Err(still_skipping(open)),
        Some(_) => {}
        None => {
            find(&sql, &settings, &table).await?;
            report!("{table} has no open gap");
            return Ok(Exit::Success);
        }
    }
    let entry = Audit::new(&settings, None, &[]).begin("accept gap", &table.to_string()).await;
    let event = Occasion::Acceptance { table: &table, is_watched: continuity::is_watched(&sql, &settings).await? };
    let planned = continuity::apply(&sql, &settings, event).await?;
    if let Some(open) = planned.plan.gaps.iter().find(|open| open.table == table) {
        return Err(still_skipping(open));
    }
    entry.finish(0).await;
    report!("the skipped rows of {table} are no longer reported");
    Ok(Exit::Success)
}

/// Ends the reports about the events that a topic has discarded.
pub(crate) async fn accept_discarded(settings: Settings, topic: &str) -> Outcome {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    let mut losses = discards::open(&sql, &settings).await?;
    losses.retain(|(_, loss)| loss.topic == topic);
    if losses.is_empty() {
        let hint = Hint::new("for the topics that have, run: ").walpost("status");
        return Err(refusal(format!("the topic {topic:?} has no open report of discarded events"), hint));
    }
    let entry = Audit::new(&settings, None, &[]).begin("accept discarded events", topic).await;
    discards::close(&settings, &losses).await?;
    entry.finish(0).await;
    report!("the discarded events of {topic} are no longer reported");
    Ok(Exit::Success)
}

fn still_skipping(open: &OpenGap) -> CommandError {
    let table = &open.table;
    if open.is_unlisted {
        let cause = format!("the active instance still skips the rows of {table}");
        return refusal(cause, "restart it with a file that lists the table, or use --retire");
    }
    refusal(
        format!("the new rows of {table} still miss the stream"),
        Hint::new("for the cause, run: ").walpost("check"),
    )
}

async fn find(sql: &sql::Session, settings: &Settings, table: &TableName) -> Result<OutboxRecord, CommandError> {
    let all = records(sql, settings).load().await?;
    let found = all.into_iter().find(|record| record.columns.table == *table && !settings.is_polling());
    found.ok_or_else(|| {
        refusal(format!("this relay has no record of {table}"), "unless it is already retired, check its name")
    })
}

fn refusal(cause: String, hint: impl Into<Hint>) -> CommandError {
    CommandError::usage(Problem::new(codes::USAGE, "nothing was changed").cause(cause).hint(hint))
}
