//! Compares the statuses of a polled table's newest rows with `[poll.statuses]`.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::connect::postgres_text::oid;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;

use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::discovery;
use walpost_postgres::admin::inspect::Table;
use walpost_postgres::client::sql;
use walpost_postgres::json_fields::ColumnPath;
use walpost_postgres::poll::{Options, Statuses};
use walpost_postgres::sample::{ValueSearch, is_zero_time, newest_rows};

use super::{newest_first_by, shown_values};
use crate::operations::checking::status_words::{means_sent, means_skipped};
use crate::operations::setting_up::polled::Polled;

/// If this many of the newest outcomes in a row are dead, the cause is unlikely to be in a single row.
const DEAD_IN_A_ROW: usize = 5;

/// The number of rows to read at the start of the table. A running relay does that once a minute.
const FIRST_ROWS: usize = 1000;

fn unlisted_hint() -> Hint {
    Hint::new(
        "if they must not be published, set poll.ignored_statuses; otherwise update them to the pending status, or \
         list the table's values under [poll.statuses] and run: ",
    )
    .walpost("init")
}

/// Reports statuses that the relay ignores. It searches at most `pages` pages for older rows.
pub(crate) async fn findings(
    sql: &sql::Session,
    polled: Polled<'_>,
    shape: &Table,
    pages: u32,
) -> Result<Vec<Finding>, PostgresError> {
    let sample = StatusSample::read(sql, polled, shape).await?;
    let unlisted = sample.unlisted();
    let has_failed = unlisted.as_ref().is_some_and(|finding| finding.severity() == Severity::Error);
    let older = if has_failed { None } else { sample.older_unlisted(sql, polled, pages).await? };
    Ok([unlisted, older, sample.zero_times()].into_iter().flatten().collect())
}

/// Reports a run of dead rows.
pub(crate) async fn dead_rows(
    sql: &sql::Session,
    polled: Polled<'_>,
    shape: &Table,
) -> Result<Option<Finding>, PostgresError> {
    Ok(StatusSample::read(sql, polled, shape).await?.dead_rows())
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
    subject: Subject,
    /// Which rows were read, for messages.
    description: String,
    /// The status of each row, the newest first.
    values: Vec<Option<String>>,
    /// The number of rows whose time of publication is set to a zero time.
    zero_times: usize,
    is_padded: bool,
}

impl StatusSample {
    async fn read(sql: &sql::Session, polled: Polled<'_>, shape: &Table) -> Result<Self, PostgresError> {
        let options = polled.options.for_table(shape);
        let subject = Subject::outbox(&polled.outbox.table);
        if shape.kind_of(&options.columns.status).is_none() {
            return Ok(Self {
                options,
                subject,
                description: String::new(),
                values: Vec::new(),
                zero_times: 0,
                is_padded: false,
            });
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
        let flags = sampled.rows.iter().filter_map(|row| row.get(1)?.as_deref());
        let zero_times = flags.filter(|flag| is_zero_time(flag)).count();
        Ok(Self { options, subject, description: sampled.description(), values, zero_times, is_padded })
    }

    fn is_listed(&self, value: &String) -> bool {
        let Statuses { pending, processing, sent, dead, .. } = &self.options.statuses;
        [pending, processing, sent, dead].contains(&value) || self.options.ignored_statuses.contains(value)
    }

    fn zero_times(&self) -> Option<Finding> {
        let column = self.options.sent_flag.as_ref().filter(|_| self.zero_times > 0)?;
        let message = format!(
            "the relay ignores {} of {}, because \"{column}\" holds a zero time instead of NULL",
            self.zero_times, self.description
        );
        Some(Finding::error(
            codes::POLL_ZERO_TIME,
            &self.subject,
            message,
            "make the application write NULL, and update those rows",
        ))
    }

    /// Looks at the start of the table, where rows that are never published or pruned collect, and at the rest.
    async fn older_unlisted(
        &self,
        sql: &sql::Session,
        polled: Polled<'_>,
        pages: u32,
    ) -> Result<Option<Finding>, PostgresError> {
        if self.values.is_empty() || self.options.sent_flag.is_some() {
            return Ok(None);
        }
        let table = &polled.outbox.table;
        let column = &self.options.columns.status;
        let Statuses { pending, processing, sent, dead, .. } = &self.options.statuses;
        if discovery::admits_only(sql, table, column, &[pending, processing, sent, dead]).await? {
            return Ok(None);
        }
        let mut values = BTreeSet::from_iter(discovery::first_values(sql, table, column, FIRST_ROWS).await?);
        let path = &ColumnPath::whole(column);
        let found = ValueSearch { table, path, pages }.unlisted(sql, &self.options.ignored_statuses).await?;
        values.extend(
            found.iter().map(|value| if self.is_padded { value.trim_end_matches(' ') } else { value }.to_owned()),
        );
        values.retain(|value| !self.is_listed(value) && !is_finished(value));
        let message = format!("the relay ignores older rows, whose status is {}", shown_values(&values));
        Ok((!values.is_empty())
            .then(|| Finding::error(codes::POLL_STATUS_UNLISTED, &self.subject, message, unlisted_hint())))
    }

    /// Returns the status of each row for which the configuration does not list it.
    fn unlisted_values(&self) -> Vec<Option<&str>> {
        let is_listed = |value: &String| self.is_listed(value);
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
        let are_all_finished = unlisted.iter().all(|value| value.is_some_and(is_finished));
        let severity = if are_all_finished && !self.is_misconfigured() { Severity::Warning } else { Severity::Error };
        let names: BTreeSet<&str> = unlisted.iter().map(|value| value.unwrap_or_default()).collect();
        let message = format!(
            "the relay ignores {} of {}, whose status is {}",
            unlisted.len(),
            self.description,
            shown_values(names)
        );
        Some(Finding::new(severity, codes::POLL_STATUS_UNLISTED, &self.subject, message, unlisted_hint()))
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
        let message = format!("{count} of {} have failed, and the table has no sent row after them", self.description);
        Some(Finding::error(
            codes::POLL_NEWEST_ROWS_DEAD,
            &self.subject,
            message,
            Hint::new("to see why, run: ").walpost("dlq list"),
        ))
    }
}

fn is_finished(status: &str) -> bool {
    means_sent(status) || means_skipped(status)
}
