//! Compares the statuses of a polled table's newest rows with `[poll.statuses]`.

use std::collections::BTreeSet;

use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::Table;
use walpost_postgres::client::sql;
use walpost_postgres::internal::sample::newest_rows;
use walpost_postgres::poll::{Options, Statuses};

use super::{MAX_LISTED, newest_first_by};
use crate::operations::polled::Polled;

/// If this many of the newest outcomes in a row are dead, the cause is unlikely to be in a single row.
const DEAD_IN_A_ROW: usize = 5;

/// The most characters of a status in a message, in case the column holds something else.
const MAX_CHARACTERS: usize = 40;

/// Reports statuses that the relay ignores, and a run of dead rows.
pub(crate) async fn findings(
    sql: &sql::Session,
    polled: Polled<'_>,
    shape: &Table,
) -> Result<Vec<Finding>, PostgresError> {
    let options = polled.options.for_table(shape);
    let mut columns = vec![options.columns.status.as_str()];
    if shape.kind_of(&options.columns.status).is_none() {
        return Ok(Vec::new());
    }
    columns.extend(options.sent_flag.as_deref());
    let order_by = newest_first_by(polled.settings, polled.outbox, shape);
    let rows = newest_rows(sql, &polled.outbox.table, shape, &columns, order_by, None).await?.unwrap_or_default();
    let mut values = Vec::new();
    for row in &rows {
        let is_flagged = row.get(1).is_some_and(|flag| Options::is_flag_set(flag.as_deref()));
        values.push(if is_flagged {
            Some(options.statuses.sent.as_str())
        } else {
            row.first().and_then(Option::as_deref)
        });
    }
    let subject = format!("outbox {}", polled.outbox.table);
    let mut findings = Vec::from_iter(unlisted(&subject, &options, &values));
    let Statuses { sent, dead, .. } = &options.statuses;
    let outcomes = values.iter().flatten().filter(|value| *value == sent || *value == dead);
    // A table from which sent rows are deleted keeps only the dead ones.
    if !options.deletes && outcomes.take_while(|value| *value == dead).count() >= DEAD_IN_A_ROW {
        let message = "[poll_newest_rows_dead] the newest rows that the relay has read are all dead";
        findings.push(Finding::warning(subject, message, "to see why, run: walpost dlq list"));
    }
    Ok(findings)
}

fn unlisted(subject: &str, options: &Options, values: &[Option<&str>]) -> Option<Finding> {
    let Statuses { pending, processing, sent, dead, .. } = &options.statuses;
    let is_listed = |value: &Option<&str>| [pending, processing, sent, dead].iter().any(|known| *value == Some(known));
    let unlisted: BTreeSet<Option<&str>> = values.iter().copied().filter(|value| !is_listed(value)).collect();
    if unlisted.is_empty() {
        return None;
    }
    let is_misspelled = unlisted.iter().flatten().any(|value| value.trim().eq_ignore_ascii_case(pending));
    let reads_nothing = !options.deletes && !values.iter().any(is_listed);
    let severity = if is_misspelled || reads_nothing { Severity::Error } else { Severity::Warning };
    let shown = |value: &Option<&str>| match value {
        Some(value) => format!("{:?}", value.chars().take(MAX_CHARACTERS).collect::<String>()),
        None => "NULL".to_owned(),
    };
    let names: Vec<String> = unlisted.iter().take(MAX_LISTED).map(shown).collect();
    let message = format!(
        "[poll_status_unlisted] the relay ignores {} of the newest {} rows, whose status is {}",
        values.iter().filter(|value| !is_listed(value)).count(),
        values.len(),
        names.join(" or ")
    );
    Some(Finding::new(
        severity,
        subject,
        message,
        "list the table's values under [poll.statuses], and run: walpost init",
    ))
}
