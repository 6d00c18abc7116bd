//! Writes the sections that tell poll mode where a table keeps its state.

use walpost_core::connect::postgres_text::Kind;
use walpost_postgres::objects::outboxes::REFERENCE_COLUMNS;
use walpost_postgres::poll::Options;
use walpost_postgres::set_up::reference_table;

use super::draft::{Draft, listed};
use super::facts::Facts;
use super::file::Outbox;
use super::state::{self, Marking, State};
use super::status::{Meaning, Statuses};
use crate::operations::checking::marker_indexes;
use crate::operations::rows::tables::is_timestamp;

/// The relay's columns that a table may already have.
pub(super) const OWN_COLUMNS: [&str; 4] = ["attempt_count", "next_attempt_at", "last_error", "claim_token"];

/// Returns whether the table has Debezium's columns, and beside them only those that poll mode has added.
pub(super) fn is_debezium_table(facts: &Facts) -> bool {
    let reference = reference_table().columns;
    let Some(others) = facts.table.columns.strip_prefix(reference.as_slice()) else { return false };
    let is_own = |name: &str| [Options::OWN_ID, "status", "sent_at"].contains(&name) || OWN_COLUMNS.contains(&name);
    facts.serial.as_deref() == Some(Options::OWN_ID) && others.iter().all(|column| is_own(&column.name))
}

/// Returns the column for due times that walpost has added to a table that it has polled.
pub(super) fn own_due_column(facts: &Facts) -> Option<&'static str> {
    let was_polled = ["attempt_count", "next_attempt_at", "last_error"].iter().all(|name| is_usable(facts, name));
    let is_due_column = |name: &&str| facts.kind(name) == Some(Kind::Timestamptz) && facts.is_nullable(name);
    // On another table, `due_at` may be the application's, which the relay must not overwrite.
    let has_own_columns = REFERENCE_COLUMNS.iter().all(|name| facts.kind(name).is_some());
    let names: &[&str] = if has_own_columns { &["walpost_due_at", "due_at"] } else { &["walpost_due_at"] };
    names.iter().copied().find(is_due_column).filter(|_| was_polled)
}

/// Starts the section `[poll]`.
pub(super) fn due_column(draft: &mut Draft, name: &str) {
    draft
        .section("[poll]", "`walpost init` adds this column, which keeps the time at which a scheduled event was due.");
    draft.key("due_column", name);
}

/// Writes `[poll]`, `[poll.columns]`, and `[poll.statuses]` if the status column needs it. `question` asks the user to
/// confirm that column.
pub(super) fn write(draft: &mut Draft, outbox: &Outbox<'_>, question: Option<&str>) {
    let facts = outbox.facts;
    if is_debezium_table(facts) {
        draft.section("[poll.columns]", "");
        return draft.key("id", Options::OWN_ID);
    }
    let is_own_table = outbox.mapping.layout.is_some() && question.is_none();
    match own_due_column(facts) {
        Some(name) => due_column(draft, name),
        None if is_own_table => {}
        None => due_column(draft, &free_name(facts, "due_at")),
    }
    if is_own_table {
        return;
    }
    if outbox.library.is_some_and(|library| library.deletes) {
        draft.comment("The library deletes its published rows too.");
        draft.key("after_publish", "delete");
    }
    draft.section("[poll.columns]", "`walpost init` adds the columns that the table lacks.");
    id(draft, outbox);
    if let Some(question) = question {
        let remedy = match outbox.state {
            Some(_) => "Confirm or correct the status below.",
            None => "Name a column as status below, or let `walpost init` ask whether to send all rows.",
        };
        draft.decide("status", &format!("{question} {remedy}"));
    }
    draft.key("status", &status_column(outbox));
    match sent_at(outbox) {
        Some(column) => draft.key("sent_at", column),
        None if facts.kind("sent_at").is_some() => draft.key("sent_at", "walpost_sent_at"),
        None => {}
    }
    for name in OWN_COLUMNS {
        if facts.kind(name).is_some() && !is_usable(facts, name) {
            draft.key(name, &free_name(facts, name));
        }
    }
    if let Some(State { column, marking: Marking::Values(statuses) }) = &outbox.state {
        write_statuses(draft, facts, column, statuses);
    }
}

fn status_column(outbox: &Outbox<'_>) -> String {
    outbox.state.as_ref().map_or_else(|| free_name(outbox.facts, "status"), |state| state.column.clone())
}

/// Returns what a relay with this file does to a published row.
pub(super) fn marking(outbox: &Outbox<'_>) -> marker_indexes::Marking {
    if outbox.library.is_some_and(|library| library.deletes) {
        return marker_indexes::Marking::Deletes;
    }
    let sent = match &outbox.state {
        Some(State { column, marking: Marking::Values(statuses) }) => {
            StatusValues::of(outbox.facts, column, statuses).sent
        }
        _ => "sent".to_owned(),
    };
    let sent_at = sent_at(outbox).map_or_else(|| free_name(outbox.facts, "sent_at"), str::to_owned);
    marker_indexes::Marking::Sets { status: status_column(outbox), sent, sent_at }
}

/// Returns the existing column for the time of publication. Beside a new status column, it would make published rows
/// look pending.
pub(super) fn sent_at<'a>(outbox: &'a Outbox<'_>) -> Option<&'a str> {
    let state = outbox.state.as_ref()?;
    match (&state.marking, outbox.library) {
        (Marking::Time, _) => Some(&state.column),
        (_, Some(library)) => outbox.facts.resolve(library.state.as_ref()?.sent_at.as_ref()?),
        (_, None) => state::sent_time(outbox.facts),
    }
}

/// Returns whether the table has this one of [`OWN_COLUMNS`], with a type that the relay can use.
pub(super) fn is_usable(facts: &Facts, name: &str) -> bool {
    match name {
        "next_attempt_at" => is_timestamp(&facts.table, name) && facts.is_nullable(name),
        "last_error" => facts.kind(name) == Some(Kind::Text) && facts.is_nullable(name),
        _ => facts.is_integer(name),
    }
}

/// Returns this name, or a variant if the table already has such a column.
fn free_name(facts: &Facts, name: &str) -> String {
    if facts.kind(name).is_some() { format!("walpost_{name}") } else { name.to_owned() }
}

/// The table's own ID never serves, even if a sequence fills it. A writer draws it before its commit, and walpost must
/// not change it.
fn id(draft: &mut Draft, outbox: &Outbox<'_>) {
    let facts = outbox.facts;
    if facts.has_rows && facts.serial.is_none() && outbox.time_column().is_none() {
        draft.check("no timestamp column orders the existing rows, so let the previous relay publish them first.");
    }
    draft.key("id", Options::OWN_ID);
}

/// The values of `[poll.statuses]`.
pub(super) struct StatusValues {
    pub(super) pending: String,
    pub(super) processing: String,
    pub(super) sent: String,
    pub(super) dead: String,
}

impl StatusValues {
    /// Invents each value that the column does not show.
    pub(super) fn of(facts: &Facts, column: &str, statuses: &Statuses) -> Self {
        let first = |meaning: Meaning| statuses.with(&[meaning]).first().map(|value| (*value).to_owned());
        let invented = |word: &str, number: i64| match facts.is_integer(column) {
            true => unused_number(statuses, number),
            false => in_same_case(statuses, word),
        };
        let pending = first(Meaning::Pending).unwrap_or_else(|| invented("Pending", 0));
        Self {
            processing: first(Meaning::Processing).unwrap_or_else(|| pending.clone()),
            pending,
            sent: first(Meaning::Sent).unwrap_or_else(|| invented("Sent", 1)),
            dead: first(Meaning::Dead).unwrap_or_else(|| invented("Failed", -1)),
        }
    }
}

fn write_statuses(draft: &mut Draft, facts: &Facts, column: &str, statuses: &Statuses) {
    let StatusValues { pending, processing, sent, dead } = StatusValues::of(facts, column, statuses);
    let is_new = |value: &&str| statuses.all.iter().all(|status| status.value != *value);
    let new_values = listed([pending.as_str(), &sent, &dead].into_iter().filter(is_new));
    draft.section("[poll.statuses]", "");
    if statuses.is_closed && !new_values.is_empty() {
        draft.decide("statuses", &format!("the type or a constraint of \"{column}\" must also allow {new_values}."));
    } else if !new_values.is_empty() {
        draft.check(&format!("no row has {new_values} yet. The application must be able to read such rows."));
    }
    let is_listed = |value: &String| [&pending, &processing, &sent, &dead].contains(&value);
    let unread = statuses.all.iter().filter(|status| !is_listed(&status.value) && status.meaning != Meaning::Skipped);
    let unread = listed(unread.map(|status| status.value.as_str()));
    if !unread.is_empty() {
        let text = format!(
            "the relay never sends a row with {unread}, and later events of its key overtake it. If such rows must go \
             out, name their status below, or update them first. Otherwise set poll.ignored_statuses."
        );
        draft.decide("other_statuses", &text);
    }
    if statuses.all.iter().any(|status| status.value == dead && status.is_used) {
        draft
            .check(&format!("each row with \"{dead}\" blocks its key until you replay or drop it with `walpost dlq`."));
    }
    for (key, value) in [("pending", pending), ("processing", processing), ("sent", sent), ("dead", dead)] {
        draft.key(key, &value);
    }
}

/// Returns the first number from `start` that has no meaning yet. The search moves away from zero.
fn unused_number(statuses: &Statuses, start: i64) -> String {
    let is_free = |number: &String| {
        statuses.all.iter().all(|status| status.value != *number || status.meaning == Meaning::Unknown)
    };
    let step = if start < 0 { -1 } else { 1 };
    (0..).map(|distance| (start + step * distance).to_string()).find(is_free).unwrap_or_default()
}

/// Spells a capitalised word like the column's other values.
fn in_same_case(statuses: &Statuses, word: &str) -> String {
    let example = statuses.all.first().map_or("", |status| status.value.as_str());
    match (example.contains(char::is_uppercase), example.contains(char::is_lowercase)) {
        (true, true) => word.to_owned(),
        (true, false) => word.to_uppercase(),
        (false, _) => word.to_lowercase(),
    }
}
