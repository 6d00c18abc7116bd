//! Routes the newest rows of each outbox through its pipeline, without publishing them.
//!
//! The findings name columns, topics and rules, but never quote a payload.

mod insert_order;
mod rows;
pub(crate) mod statuses;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rows::Sample;
use tokio::time::Instant;
use walpost_core::codes;
use walpost_core::connect::postgres_text::{Kind, oid};
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::record::Record;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::util::quotable::is_quotable;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::inspect::{Publication, Table};
use walpost_postgres::client::sql;
use walpost_postgres::sample::{Unsampled, has_large_object, newest_rows};

use super::schema_check;
use crate::config::Settings;
use crate::operations::rows::{coverage, tables};
use crate::wall_clock::wall_clock;

/// No further table is tried after this time, apart from the first few, however distant the database is.
const TIME_LIMIT: Duration = Duration::from_secs(2);
const ALWAYS_TRIED: usize = 5;

/// How long the rows of a table may wait for their schemas.
const SCHEMA_LIMIT: Duration = Duration::from_secs(2);

/// The most topics, and the most causes of failure, that are listed for one outbox.
const MAX_LISTED: usize = 10;

const MINUTE_MS: i64 = 60_000;

/// Clocks differ by less than this, and time zones by more.
const MAX_LEAD_MS: i64 = 20 * MINUTE_MS;

/// The result of trying rows.
#[derive(Debug, Default)]
pub(crate) struct Trial {
    pub(crate) findings: Vec<Finding>,
    /// The topics that the rows need.
    pub(crate) topics: BTreeSet<String>,
    /// Whether the role may not read the rows of some table.
    pub(crate) is_denied: bool,
    topics_by_table: BTreeMap<TableName, BTreeSet<String>>,
}

impl Trial {
    /// Returns the result of a trial that could not run.
    pub(crate) fn failed(finding: Finding) -> Self {
        Self { findings: vec![finding], ..Self::default() }
    }

    /// Returns whether rows of both tables went to one topic.
    pub(crate) fn share_a_topic(&self, tables: [&TableName; 2]) -> bool {
        let [Some(first), Some(second)] = tables.map(|table| self.topics_by_table.get(table)) else { return false };
        !first.is_disjoint(second)
    }

    /// Tries the rows of each outbox that names a table.
    pub(crate) async fn run(sql: &sql::Session, settings: &Settings) -> Result<Self, PostgresError> {
        let publications =
            if settings.is_polling() { Vec::new() } else { coverage::publications(sql, settings).await? };
        let deadline = Instant::now() + TIME_LIMIT;
        let mut trial = Self::default();
        for (index, outbox) in settings.outboxes().iter().enumerate() {
            if index >= ALWAYS_TRIED && Instant::now() > deadline {
                let total = settings.outboxes().len();
                let message = format!("there was time to try the rows of {index} of {total} tables");
                trial.findings.push(Finding::note(codes::ROWS_NOT_TRIED, "outboxes", message, ""));
                break;
            }
            let found = table_shape(sql, &outbox.table).await?;
            let Some(shape) = found.filter(|shape| matches!(shape.kind, 'r' | 'p')) else { continue };
            let table = TableTrial { settings, outbox, shape: &shape, subject: Subject::outbox(&outbox.table) };
            trial.findings.extend(table.large_object());
            match table.sample(sql, &publications).await? {
                Ok(Some(sample)) => {
                    trial.findings.extend(table.large_object_in_text(sql, &sample).await?);
                    trial.findings.extend(table.repeated_id(&sample));
                    trial.findings.extend(insert_order::finding(settings, &sample));
                    table.try_rows(&sample, Instant::now() + SCHEMA_LIMIT, &mut trial).await;
                }
                Ok(None) => {}
                Err(unsampled) => {
                    trial.is_denied |= unsampled == Unsampled::Denied;
                    trial.findings.push(table.not_tried(&unsampled));
                }
            }
        }
        Ok(trial)
    }
}

struct TableTrial<'a> {
    settings: &'a Settings,
    outbox: &'a Outbox,
    shape: &'a Table,
    subject: Subject,
}

impl TableTrial<'_> {
    /// Hibernate stores a `@Lob` outside the table, where neither the WAL nor a poller reads it.
    fn large_object(&self) -> Option<Finding> {
        let description = &self.shape.description;
        let column = description.column(&self.outbox.router.mapping().payload_column)?;
        let message = format!(
            "column \"{}\" has the type oid, so each record would hold the number of a large object instead of its \
             content",
            column.name
        );
        let remedy = "store the payload in a text, jsonb or bytea column";
        (description.base_of(column.type_id) == oid::OID)
            .then(|| Finding::error(codes::PAYLOAD_LARGE_OBJECT, &self.subject, message, remedy))
    }

    /// A `@Lob` that is mapped to a text column leaves only its number there.
    async fn large_object_in_text(
        &self,
        sql: &sql::Session,
        sample: &Sample<'_>,
    ) -> Result<Option<Finding>, PostgresError> {
        let name = &self.outbox.router.mapping().payload_column;
        let numbers: Vec<u32> = sample.values(name).filter_map(|value| value.parse().ok()).collect();
        if self.large_object().is_some() || !has_large_object(sql, &numbers).await? {
            return Ok(None);
        }
        let message = format!("column \"{name}\" holds the numbers of large objects, not their content");
        Ok(Some(Finding::error(
            codes::PAYLOAD_LARGE_OBJECT,
            &self.subject,
            message,
            "store the payload in the column; in Hibernate, remove @Lob",
        )))
    }

    fn repeated_id(&self, sample: &Sample<'_>) -> Option<Finding> {
        let router = &self.outbox.router;
        let mut seen = BTreeSet::new();
        let are_unique = sample.values(&router.mapping().id_column).all(|id| seen.insert(id));
        let message = "several rows have the same event ID";
        let remedy = "remove id_is_unique, or the destination discards such events";
        (router.mapping().id_is_unique && !are_unique)
            .then(|| Finding::warning(codes::EVENT_IDS_MAY_REPEAT, &self.subject, message, remedy))
    }

    /// Reads the rows. Returns `None` if a column is missing or unusable, which other checks report.
    async fn sample(
        &self,
        sql: &sql::Session,
        publications: &[Publication],
    ) -> Result<Result<Option<Sample<'_>>, Unsampled>, PostgresError> {
        let Self { settings, outbox, shape, .. } = *self;
        if !schema_check::mismatches(outbox, shape, publications).is_empty() {
            return Ok(Ok(None));
        }
        let mut columns = outbox.router.required_columns();
        columns.extend(outbox.router.optional_columns());
        columns.sort_unstable();
        columns.dedup();
        columns.retain(|column| tables::is_published(column, outbox, shape, publications));
        let routed = columns.len();
        columns.extend(insert_order::further_columns(settings, outbox, shape));
        let order_by = newest_first_by(settings, outbox, shape);
        let filter = tables::publication_filter(outbox, publications);
        let rows = newest_rows(sql, &outbox.table, shape, &columns, order_by, filter.as_deref()).await?;
        Ok(rows.map(|sampled| {
            Some(Sample { outbox, shape, columns, routed, description: sampled.description(), rows: sampled.rows })
        }))
    }

    fn not_tried(&self, unsampled: &Unsampled) -> Finding {
        match unsampled {
            Unsampled::Denied => {
                let message = "no rows were tried, because the role may not read the table";
                Finding::note(
                    codes::ROWS_NOT_TRIED,
                    &self.subject,
                    message,
                    "to try some, run this command as a role with SELECT on it",
                )
            }
            Unsampled::Failed(problem) => {
                Finding::warning(codes::ROWS_NOT_TRIED, &self.subject, "no rows were tried", "try again")
                    .because(problem)
            }
        }
    }

    async fn try_rows(&self, sample: &Sample<'_>, deadline: Instant, trial: &mut Trial) {
        if sample.rows.is_empty() {
            return;
        }
        let mut topics = BTreeSet::new();
        let mut failures: BTreeMap<&str, (usize, RowError)> = BTreeMap::new();
        let mut waiting = None;
        let mut passed = 0;
        let mut tombstones = 0;
        let mut keyless = 0;
        let mut filtered = 0;
        let mut timestamps = Vec::new();
        let matches_before = self.rule_matches();
        for result in sample.route(&self.outbox.router, deadline).await {
            match result.and_then(|record| self.fit_for_sink(record)) {
                Ok(record) => {
                    passed += 1;
                    tombstones += usize::from(record.value.is_none());
                    keyless += usize::from(record.key.is_none());
                    topics.insert(record.topic.to_string());
                    timestamps.push(record.timestamp_ms);
                }
                Err(RouteError::Rejected(error)) => {
                    failures.entry(error.problem.code.name()).or_insert((0, error)).0 += 1;
                }
                Err(RouteError::Pending(pending)) => waiting = Some(pending),
                Err(RouteError::Filtered) => filtered += 1,
            }
        }
        trial.findings.extend(self.filtered(sample, filtered));
        trial.findings.extend(self.dated_ahead(sample, &timestamps));
        let rows = &sample.description;
        let severity = if passed == 0 { Severity::Error } else { Severity::Warning };
        for (count, error) in failures.into_values().take(MAX_LISTED) {
            let message = format!("{count} of {rows} would fail");
            let finding = Finding::new(severity, codes::ROWS_WOULD_FAIL, &self.subject, message, "");
            trial.findings.push(finding.because(&*error.problem));
        }
        if let Some(pending) = waiting {
            let message = format!("some of {rows} would wait");
            let severity = if pending.is_missing { severity } else { Severity::Warning };
            let finding = Finding::new(severity, codes::ROWS_WOULD_WAIT, &self.subject, message, "");
            trial.findings.push(finding.because(&*pending.problem));
        }
        trial.findings.extend(self.tombstones(sample, tombstones));
        if keyless < passed {
            trial.findings.extend(self.without_key(sample, keyless));
        }
        if passed > 0 {
            let message = format!("{passed} of {rows} route to {}", listed(&topics));
            trial.findings.push(Finding::note(codes::ROWS_TRIED, &self.subject, message, ""));
            trial.findings.extend(self.unmatched_rules(sample, &matches_before));
        }
        trial.topics.extend(topics.clone());
        trial.topics_by_table.insert(self.outbox.table.clone(), topics);
        trial.findings.extend(self.unmatched_fields(sample));
    }

    /// Notes rows without a key among rows that have one. [`Self::unmatched_fields`] covers a key from a JSON field.
    fn without_key(&self, sample: &Sample<'_>, count: usize) -> Option<Finding> {
        let router = &self.outbox.router;
        let Source::Column(column) = router.source(&router.mapping().key_column) else { return None };
        let message = format!("{count} of {} have no key in column {column:?}, and so no order", sample.description);
        let hint = "fill that column, unless the order of those events does not matter";
        (count > 0).then(|| Finding::note(codes::ROWS_WITHOUT_KEY, &self.subject, message, hint))
    }

    fn tombstones(&self, sample: &Sample<'_>, count: usize) -> Option<Finding> {
        let rows = &sample.description;
        let message = format!("{count} of {rows} would have no value, which deletes the key from a compacted topic");
        let hint = "fill their payload, unless that is intended";
        (count > 0).then(|| Finding::warning(codes::ROWS_WITHOUT_PAYLOAD, &self.subject, message, hint))
    }

    /// Warns about records whose timestamps are in the future, as they are if the application writes its local time.
    fn dated_ahead(&self, sample: &Sample<'_>, timestamps_ms: &[i64]) -> Option<Finding> {
        let column = self.outbox.router.mapping().timestamp_column.as_deref()?;
        let now_ms = wall_clock().unix_millis();
        let leads = timestamps_ms.iter().map(|timestamp| timestamp.saturating_sub(now_ms));
        let ahead: Vec<i64> = leads.filter(|lead| *lead > MAX_LEAD_MS).collect();
        let minutes = ahead.iter().max()?.saturating_add(MINUTE_MS / 2) / MINUTE_MS;
        let mut message = format!(
            "{} of {} would get a timestamp in the future, because column \"{column}\" is up to {} h {} min ahead",
            ahead.len(),
            sample.description,
            minutes / 60,
            minutes % 60
        );
        if self.settings.kafka().is_some() {
            message += ". By default, Kafka 4 rejects a record that is more than an hour ahead";
        }
        let hint = match self.shape.kind_of(column) {
            Some(Kind::Timestamp) => {
                "set time_zone in [[outbox]] to the zone in which the application writes that column"
            }
            _ => "correct the time that the application writes, or remove \"table.field.event.timestamp\"",
        };
        Some(Finding::warning(codes::ROWS_DATED_AHEAD, &self.subject, message, hint))
    }

    /// A mistyped filter would otherwise skip every row without a sign.
    fn filtered(&self, sample: &Sample<'_>, count: usize) -> Option<Finding> {
        let message = format!("the filters exclude {count} of {}", sample.description);
        if count == sample.rows.len() {
            return Some(Finding::warning(
                codes::ROWS_FILTERED,
                &self.subject,
                message,
                "check their values, which are case-sensitive",
            ));
        }
        (count > 0).then(|| Finding::note(codes::ROWS_FILTERED, &self.subject, message, ""))
    }

    fn fit_for_sink(&self, record: Record) -> Result<Record, RouteError> {
        super::sink_check::validate(self.settings, &record)?;
        let parts = [&record.key, &record.value];
        let bytes: usize = parts.into_iter().flatten().map(bytes::Bytes::len).sum();
        match rows::size_limit(self.settings.sink()).filter(|limit| bytes > *limit) {
            None => Ok(record),
            Some(limit) => {
                let what = format!("a record has {bytes} bytes, but message.max.bytes is {limit}");
                let hint = "raise \"message.max.bytes\" under [sink.kafka], and the topic's max.message.bytes";
                Err(RowError::new(Problem::new(codes::RECORD_TOO_LARGE, what).hint(hint)).into())
            }
        }
    }

    /// Warns about each JSON field that no row has, and a key that some rows lack, because neither fails a row.
    fn unmatched_fields(&self, sample: &Sample<'_>) -> Vec<Finding> {
        let router = &self.outbox.router;
        let rows = &sample.description;
        let mut findings = Vec::new();
        for field in &router.mapping().json_fields {
            let name = &field.name;
            let missing = sample.rows.len() - sample.count_values(Source::Json(field));
            let message = if missing == sample.rows.len() {
                format!("none of {rows} has the field {name:?}")
            } else if missing > 0 && *name == router.mapping().key_column {
                format!("{missing} of {rows} lack the key {name:?}, and so have no order")
            } else {
                continue;
            };
            findings.push(Finding::warning(
                codes::JSON_FIELD_UNMATCHED,
                &self.subject,
                message,
                "check its path in [outbox.json_fields], unless it is optional",
            ));
        }
        findings
    }

    /// Returns the number of matches of each redaction rule so far. The tables of a pattern share their counts.
    fn rule_matches(&self) -> Vec<(&str, u64)> {
        let redaction = self.settings.redaction(&self.outbox.table);
        redaction.map(|(_, redactor)| redactor.matches().counts().collect()).unwrap_or_default()
    }

    fn unmatched_rules(&self, sample: &Sample<'_>, before: &[(&str, u64)]) -> Vec<Finding> {
        let warning = |(rule, _)| {
            let message = format!("the rule for {rule} matches nothing in {}", sample.description);
            Finding::warning(
                codes::REDACTION_UNMATCHED,
                &self.subject,
                message,
                "check its spelling, unless only other events have that value",
            )
        };
        self.rule_matches().into_iter().filter(|matches| before.contains(matches)).map(warning).collect()
    }
}

/// Tries each configured header on the destination, which needs no row.
pub(crate) fn constant_headers(settings: &Settings) -> Vec<Finding> {
    let mut findings = Vec::new();
    for outbox in settings.all_outboxes().iter() {
        let mapping = outbox.router.mapping();
        let constants = mapping.constant_headers.iter().map(|(name, value)| (name, value.as_str()));
        for (name, value) in constants.chain(mapping.shape.headers.iter().map(|(name, _)| (name, "1"))) {
            if let Err(error) = super::sink_check::validate_header(settings, name, value) {
                let subject = Subject::in_outbox(&outbox.table, format!("header {name}"));
                findings.push(
                    Finding::error(codes::ROWS_WOULD_FAIL, subject, "every event would fail", "")
                        .because(&*error.problem),
                );
            }
        }
    }
    findings
}

/// Returns the column whose index can find the newest rows.
fn newest_first_by<'a>(settings: &'a Settings, outbox: &'a Outbox, shape: &'a Table) -> Option<&'a str> {
    let id = settings.poll().id_of(shape);
    let is_polled = settings.is_polling() && shape.kind_of(id).is_some_and(|kind| kind.is_integer());
    if is_polled { Some(id) } else { tables::time_column(settings, outbox, shape, None).unwrap_or_default() }
}

fn listed(topics: &BTreeSet<String>) -> String {
    let names: Vec<&str> = topics.iter().take(MAX_LISTED).map(String::as_str).collect();
    match topics.len() {
        1 => format!("the topic {}", names.join("")),
        count if count <= MAX_LISTED => format!("the topics {}", names.join(", ")),
        count => format!("the topics {} and {} more", names.join(", "), count - MAX_LISTED),
    }
}

/// Lists the first values of a column for a message. Empty text stands for NULL too.
pub(crate) fn shown_values(values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = Vec::new();
    for value in values.into_iter().take(MAX_LISTED) {
        names.push(match value.as_ref() {
            "" => "NULL or empty".to_owned(),
            value if is_quotable(value) => format!("{value:?}"),
            _ => "text that may be event data".to_owned(),
        });
    }
    names.dedup();
    names.join(" or ")
}
