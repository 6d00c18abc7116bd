//! Compares the statuses of a polled table's newest rows with `[poll.statuses]`.

use std::collections::BTreeSet;

use walpost_core::connect::postgres_text::oid;
use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::internal::is_quotable;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::Table;
use walpost_postgres::client::sql;
use walpost_postgres::internal::sample::newest_rows;
use walpost_postgres::poll::{Options, Statuses};

use super::{MAX_LISTED, newest_first_by};
use crate::operations::polled::Polled;
use crate::operations::status_words::{Meaning, meaning_of};

/// If this many of the newest outcomes in a row are dead, the cause is unlikely to be in a single row.
const DEAD_IN_A_ROW: usize = 5;

/// Reports statuses that the relay ignores, and a run of dead rows.
pub(crate) async fn findings(
    sql: &sql::Session,
    polled: Polled<'_>,
    shape: &Table,
) -> Result<Vec<Finding>, PostgresError> {
    let sample = StatusSample::read(sql, polled, shape).await?;
    Ok(sample.unlisted().into_iter().chain(sample.dead_rows()).collect())
}

/// Returns the finding that stops `init`, because it would build the indexes for the wrong statuses.
pub(crate) async fn refusal(
    sql: &sql::Session,
    polled: Polled<'_>,
    shape: &Table,
) -> Result<Option<Finding>, PostgresError> {
    let sample = StatusSample::read(sql, polled, shape).await?;
    Ok(sample.unlisted().filter(|_| sample.is_misconfigured()))
}

struct StatusSample {
    options: Options,
    subject: String,
    /// Which rows were read, for messages.
    description: String,
    /// The status of each row, the newest first.
    values: Vec<Option<String>>,
}

impl StatusSample {
    async fn read(sql: &sql::Session, polled: Polled<'_>, shape: &Table) -> Result<Self, PostgresError> {
        let options = polled.options.for_table(shape);
        let subject = format!("outbox {}", polled.outbox.table);
        if shape.kind_of(&options.columns.status).is_none() {
            return Ok(Self { options, subject, description: String::new(), values: Vec::new() });
        }
        let mut columns = vec![options.columns.status.as_str()];
        columns.extend(options.sent_flag.as_deref());
        let order_by = newest_first_by(polled.settings, polled.outbox, shape);
        let sampled =
            newest_rows(sql, &polled.outbox.table, shape, &columns, order_by, None).await?.unwrap_or_default();
        let is_padded =
            shape.description.column(&options.columns.status).is_some_and(|column| column.type_id == oid::BPCHAR);
        let status = |row: &Vec<Option<String>>| {
            if row.get(1).is_some_and(|flag| Options::is_flag_set(flag.as_deref())) {
                return Some(options.statuses.sent.clone());
            }
            let value = row.first()?.as_deref()?;
            Some(if is_padded { value.trim_end_matches(' ') } else { value }.to_owned())
        };
        let values = sampled.rows.iter().map(status).collect();
        Ok(Self { options, subject, description: sampled.description(), values })
    }

    /// Returns the status of each row for which the configuration does not list it.
    fn unlisted_values(&self) -> Vec<Option<&str>> {
        let Statuses { pending, processing, sent, dead, .. } = &self.options.statuses;
        let is_listed = |value: &String| {
            [pending, processing, sent, dead].contains(&value) || self.options.ignored_statuses.contains(value)
        };
        self.values.iter().filter(|value| !value.as_ref().is_some_and(is_listed)).map(Option::as_deref).collect()
    }

    fn is_misconfigured(&self) -> bool {
        let unlisted = self.unlisted_values();
        let pending = &self.options.statuses.pending;
        let is_misspelled = unlisted.iter().flatten().any(|value| value.trim().eq_ignore_ascii_case(pending));
        let reads_nothing = !self.options.deletes && unlisted.len() == self.values.len();
        is_misspelled || reads_nothing
    }

    fn unlisted(&self) -> Option<Finding> {
        let unlisted = self.unlisted_values();
        if unlisted.is_empty() {
            return None;
        }
        let is_finished = |value: &str| matches!(meaning_of(value, false), Meaning::Sent | Meaning::Skipped);
        let are_all_finished = unlisted.iter().all(|value| value.is_some_and(is_finished));
        let severity = if are_all_finished && !self.is_misconfigured() { Severity::Warning } else { Severity::Error };
        let names: BTreeSet<String> = unlisted.iter().copied().map(shown).collect();
        let names: Vec<String> = names.into_iter().take(MAX_LISTED).collect();
        let message = format!(
            "[poll_status_unlisted] the relay ignores {} of {}, whose status is {}",
            unlisted.len(),
            self.description,
            names.join(" or ")
        );
        let remedy = "if they must not be published, set poll.ignored_statuses; otherwise list the table's values under \
                      [poll.statuses], and run: walpost init";
        Some(Finding::new(severity, &self.subject, message, remedy))
    }

    /// Reports that several rows are dead, and that the table shows no published row after them.
    fn dead_rows(&self) -> Option<Finding> {
        let Statuses { sent, dead, .. } = &self.options.statuses;
        let outcomes: Vec<&String> =
            self.values.iter().flatten().filter(|value| [sent, dead].contains(value)).collect();
        let count = outcomes.iter().take_while(|value| **value == dead).count();
        let are_all_dead = count > 1 && count == outcomes.len();
        if count < DEAD_IN_A_ROW && !are_all_dead {
            return None;
        }
        let message = format!(
            "[poll_newest_rows_dead] {count} of {} are dead, and the table has no sent row after them",
            self.description
        );
        Some(Finding::warning(&self.subject, message, "to see why, run: walpost dlq list"))
    }
}

fn shown(value: Option<&str>) -> String {
    match value {
        Some(value) if is_quotable(value) => format!("{value:?}"),
        Some(_) => "text that may be event data".to_owned(),
        None => "NULL".to_owned(),
    }
}
