//! The conditions under which an operator may remove rows that nothing proves to be published, and the steps to get
//! there.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::continuity::{Occasion, OpenGap};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::retention::{Criteria, prune};
use walpost_postgres::snapshot::{Table, Time};

use crate::config::Settings;
use crate::exit::CommandError;
use crate::hint::quoted;
use crate::operations::error::SetupError;
use crate::operations::recovering::continuity::{Continuity, report};

/// Returns the open gaps of all outboxes. A change that a running relay has not judged yet counts as one.
pub(super) async fn open_gaps(sql: &sql::Session, settings: &Settings) -> Result<Vec<OpenGap>, PostgresError> {
    Ok(Continuity::new(sql, settings).preview(Occasion::Inspection { is_watched: false }).await?.plan.gaps)
}

/// Fails if the table has one of the [open gaps](open_gaps), or if a row may be in the DLQ under another ID.
pub(super) async fn ensure_removable(
    sql: &sql::Session,
    table: &Table,
    criteria: &Criteria,
    gaps: &[OpenGap],
) -> Result<(), SetupError> {
    if let Some(OpenGap { gap, .. }) = gaps.iter().find(|open| open.table == table.name) {
        let found = report::describe(&table.name, gap.details.change, gap.details.certainty);
        let hint = Hint::new("verify, send or accept the gap first; for the commands, run: ").walpost("status");
        let cause = Problem::new(found.code, &found.what);
        return Err(CommandError::refusal(unremovable(&table.name).because(cause).hint(hint)).into());
    }
    if prune::unmatched_dead_letters(sql, table, criteria).await? > 0 {
        let cause = "the DLQ has an open entry whose ID no row has, so its row cannot be identified and kept";
        let hint = Hint::new("replay or drop it first; see: ").walpost("dlq list");
        return Err(CommandError::refusal(unremovable(&table.name).cause(cause).hint(hint)).into());
    }
    Ok(())
}

fn unremovable(table: &TableName) -> Problem {
    Problem::new(codes::PRUNE_UNPROVEN, format!("cannot remove the unproven rows of {table}"))
}

/// Returns how to verify, send and remove a table's unproven rows. The steps that lose nothing come first.
pub(crate) fn unproven_hint(table: &Table, older_than: Duration) -> Hint {
    let name = quoted(&table.name.to_string());
    let age = match older_than.as_secs() {
        0 => "1d".to_owned(),
        seconds if seconds.is_multiple_of(86_400) => format!("{}d", seconds / 86_400),
        seconds => format!("{seconds}s"),
    };
    let mut hint = Hint::default();
    if table.time == Time::Commit {
        hint = Hint::new("these commands need a time column, so add one, or name it with outbox.time_column. Then, ");
    }
    hint.text("to compare them with Kafka, NATS or Redis, run: ")
        .walpost("reconcile --since TIME")
        .also(
            Hint::new("to send them, run: ").walpost(format!("replay --outbox {name} --since TIME --include-unproven")),
        )
        .also(
            Hint::new("to remove them, run: ")
                .walpost(format!("prune --outbox {name} --older-than {age} --include-unproven")),
        )
}
