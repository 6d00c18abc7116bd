//! Asks what only the user knows about an existing table, once, before its first event.
//!
//! A relay that has published keeps its reading of the table. One that takes over a connector's slot is asked only about
//! what walpost would treat differently.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_postgres::admin::inspect::Table;
use walpost_postgres::poll::{Columns, Options};

use super::schema_check::local_time;
use super::status_words::may_delay_or_cancel;
use crate::config::Settings;
use crate::operations::rows::tables;

/// The column by which WAL mode recognizes a scheduled row, unless the file names another.
const USUAL_SCHEDULE: &str = "next_attempt_at";

/// How a table comes to the relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// The set-up creates its slot, adds it to the publication, or prepares it for polling.
    New,
    /// It is in the stream of an existing slot.
    Handover,
}

/// Returns an error for each question that the file does not answer.
pub(crate) fn unanswered(settings: &Settings, outbox: &Outbox, shape: &Table, arrival: Arrival) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut columns = doubtful_columns(shape, settings.is_polling());
    let explained = explained_columns(settings, outbox, shape);
    columns.retain(|name| !explained.contains(name) && (arrival == Arrival::New || *name == USUAL_SCHEDULE));
    if !columns.is_empty() {
        findings.push(undecided_columns(settings, &outbox.table, shape, &columns));
    }
    let local_columns = match arrival {
        Arrival::New => local_time::local_columns(settings, outbox, shape),
        Arrival::Handover => Vec::from_iter(local_time::local_schedule(outbox, shape)),
    };
    if settings.time_zone(&outbox.table).is_none() && !local_columns.is_empty() {
        findings.push(local_time::unset_zone(&outbox.table, &local_columns));
    }
    if arrival == Arrival::New && !settings.is_polling() {
        findings.extend(unlisted_child(settings, &outbox.table, shape));
    }
    findings
}

/// Returns the columns that walpost has not created, and whose names suggest that they delay or cancel a row.
pub(crate) fn doubtful_columns(shape: &Table, is_polling: bool) -> Vec<&str> {
    let is_own_table = shape.kind_of(Options::OWN_ID).is_some() || shape.has_reference_columns();
    let mut doubtful = Vec::new();
    for column in shape.columns.iter().filter(|column| !column.is_generated) {
        let name = column.name.as_str();
        let is_own = name.starts_with("walpost_") || (is_own_table && [USUAL_SCHEDULE, "due_at"].contains(&name));
        // A previous poller may have started it in the future, which would make every row a dead letter.
        let may_be_retry_time = name == USUAL_SCHEDULE && !is_polling;
        if !is_own && (may_be_retry_time || may_delay_or_cancel(name)) {
            doubtful.push(name);
        }
    }
    doubtful
}

/// Returns the columns to which the file gives a meaning.
fn explained_columns<'a>(settings: &'a Settings, outbox: &'a Outbox, shape: &'a Table) -> Vec<&'a str> {
    let mapping = outbox.router.mapping();
    let mut names = outbox.router.required_columns();
    names.extend(mapping.ignored_columns.iter().map(String::as_str));
    names.extend(tables::time_column(settings, outbox, shape, None).unwrap_or_default());
    names.extend(mapping.wal_schedule_column.as_deref().filter(|_| mapping.names_schedule_column));
    if settings.is_polling() {
        let Options { columns: Columns { status, next_attempt_at, sent_at, .. }, due_column, .. } = settings.poll();
        names.extend([status, next_attempt_at, sent_at].map(String::as_str));
        names.extend(due_column.as_deref());
    }
    names
}

fn undecided_columns(settings: &Settings, table: &TableName, shape: &Table, columns: &[&str]) -> Finding {
    let names = Vec::from_iter(columns.iter().map(|name| format!("{name:?}"))).join(", ");
    let message = format!("walpost cannot know whether {names} delays or cancels a row");
    let mut hint = Hint::new(format!("to publish each row at once, set ignored_columns = [{names}] in [[outbox]]"));
    let is_time = |name: &&&str| matches!(shape.kind_of(name), Some(Kind::Timestamp | Kind::Timestamptz));
    if let Some(name) = columns.iter().find(is_time) {
        let mut wait = format!("to let a row wait for that time, set next_attempt_at = {name:?} under [poll.columns]");
        if !settings.is_polling() {
            wait += ", and use poll mode, because WAL mode makes such a row a dead letter";
        }
        hint = hint.also(wait);
    }
    if !columns.iter().all(|name| is_time(&name)) {
        hint = hint.also("walpost cannot cancel a row by such a column, so the application must delete that row");
    }
    Finding::error(codes::COLUMN_UNDECIDED, Subject::outbox(table), message, hint)
}

/// Every query shows the rows of such a child in the outbox, but the stream has them under the child's name.
fn unlisted_child(settings: &Settings, table: &TableName, shape: &Table) -> Option<Finding> {
    let is_listed = |child: &TableName| {
        settings.outboxes().iter().any(|outbox| outbox.table == *child) || settings.pattern_of(child).is_some()
    };
    let child = shape.heirs.iter().find(|child| !is_listed(child))?;
    if settings.accepts(codes::OUTBOX_INHERITANCE_CHILD) {
        return None;
    }
    let message = format!("{child} inherits from the outbox, and the relay would skip its rows");
    let hint = Hint::new("configure each child table as an outbox of its own, or use PARTITION BY instead of INHERITS")
        .also("if it gets no new events, as an archive, set accepted_warnings = [\"outbox_inheritance_child\"]");
    Some(Finding::error(codes::OUTBOX_INHERITANCE_CHILD, Subject::outbox(table), message, hint))
}
