//! Finds the column in which the previous relay marks the rows that it has published.

use walpost_core::connect::postgres_text::Kind;
use walpost_postgres::admin::inspect::Table;

use super::candidates::{self, Candidate};
use super::draft::listed;
use super::facts::{Facts, normalized};
use super::library::{Library, LibraryState};
use super::mapping::Mapping;
use super::status::Statuses;
use crate::operations::rows::tables::is_timestamp;

/// The names of a status column, in order of preference.
const STATUSES: &[&str] = &[
    "outboxstatus",
    "outboxstate",
    "publishstatus",
    "publicationstatus",
    "deliverystatus",
    "dispatchstatus",
    "sendstatus",
    "processingstatus",
    "status",
    "state",
    "statusname",
    "messagestatus",
    "eventstatus",
];

/// The words in the name of a column that is set once the row is published, in order of preference.
const DONE: &str = "published processed sent dispatched delivered relayed forwarded emitted exported completed \
                    completion acked acknowledged handled done";
const NOT_DONE: &str = "pending unpublished unsent unprocessed";
const TIME_SUFFIXES: [&str; 7] = ["at", "on", "datetime", "date", "timestamp", "time", "ts"];

/// How a table shows whether a row is published.
#[derive(Debug)]
pub(super) enum State {
    /// By this column. `doubt` says why another one may be meant.
    Column { column: String, marking: Marking, doubt: Option<String> },
    /// It does not, and the previous relay deletes published rows.
    Deleted,
    /// It probably does not.
    Unmarked,
    /// It may, for this reason.
    Unknown(String),
}

#[derive(Debug)]
pub(super) enum Marking {
    /// True means published.
    Flag,
    /// False means published.
    InvertedFlag,
    /// A timestamp that is NULL until the row is published.
    Time,
    /// A time of another type, such as milliseconds in an integer.
    OtherTime,
    Values(Statuses),
}

/// The parts of a name such as `is_published` or `ProcessedOnUtc`.
struct MarkName {
    /// The position of its word in `DONE`.
    rank: usize,
    is_time: bool,
}

fn mark_name(column: &str, words: &str) -> Option<MarkName> {
    let name = normalized(column);
    let name =
        ["utc", "flag", "tokafka"].iter().fold(name.as_str(), |name, end| name.strip_suffix(end).unwrap_or(name));
    let name = ["is", "was"].iter().fold(name, |name, start| name.strip_prefix(start).unwrap_or(name));
    words.split(' ').enumerate().find_map(|(rank, word)| {
        let is_time = name.strip_prefix(word).is_some_and(|rest| TIME_SUFFIXES.contains(&rest))
            || name.strip_suffix(word) == Some("date");
        (is_time || name == word).then_some(MarkName { rank, is_time })
    })
}

/// Returns whether a column may be a status with a few values.
pub(super) fn may_hold_values(table: &Table, column: &str) -> bool {
    let is_flag = mark_name(column, DONE).is_some_and(|name| !name.is_time);
    let has_type = table.kind_of(column).is_some_and(|kind| match kind {
        Kind::Json | Kind::Jsonb | Kind::Uuid => false,
        kind => kind.is_textual() || kind.is_integer(),
    });
    has_type && (is_flag || STATUSES.contains(&normalized(column).as_str()))
}

pub(super) fn find(facts: &Facts, mapping: &Mapping, library: Option<&Library>) -> State {
    if library.is_some_and(|library| library.deletes) {
        return State::Deleted;
    }
    if let Some(state) = library.and_then(|library| of_library(facts, library.state.as_ref()?)) {
        return state;
    }
    let status = facts.find(STATUSES, |column| may_hold_values(&facts.table, column));
    let status =
        status.map(|column| Candidate { column, marking: Marking::Values(Statuses::read(facts, column, false)) });
    if let Some(state) = candidates::choose(facts, status, marks(facts)) {
        return state;
    }
    if let Some(reason) = library.and_then(|library| library.unknown_state.clone()) {
        return State::Unknown(reason);
    }
    let is_suspect = |column: &&str| mapping.names().all(|name| name != *column) && may_mark(facts, column);
    let suspects: Vec<&str> = facts.columns().filter(is_suspect).collect();
    if suspects.is_empty() {
        return State::Unmarked;
    }
    State::Unknown(format!("one of these columns may mark the published rows: {}.", listed(suspects)))
}

fn of_library(facts: &Facts, state: &LibraryState) -> Option<State> {
    let column = facts.resolve(&state.column)?;
    let marking = if is_timestamp(&facts.table, column) {
        Marking::Time
    } else if facts.kind(column) == Some(Kind::Boolean) {
        Marking::Flag
    } else {
        let mut statuses = Statuses::read(facts, column, false);
        for (value, meaning) in &state.values {
            statuses.define(value, *meaning);
        }
        Marking::Values(statuses)
    };
    Some(State::Column { column: column.to_owned(), marking, doubt: None })
}

/// Returns the columns with names such as `published` and `sent_at`, the most likely first.
fn marks(facts: &Facts) -> Vec<Candidate<'_>> {
    let mut marks = Vec::new();
    for column in facts.columns() {
        let is_boolean = facts.kind(column) == Some(Kind::Boolean);
        let Some(name) = mark_name(column, DONE) else {
            if is_boolean && mark_name(column, NOT_DONE).is_some() {
                marks.push((usize::MAX, column, Marking::InvertedFlag));
            }
            continue;
        };
        let marking = if is_boolean {
            Marking::Flag
        } else if may_hold_values(&facts.table, column) {
            Marking::Values(Statuses::read(facts, column, true))
        } else if !starts_as_null(facts, column) {
            continue;
        } else if is_timestamp(&facts.table, column) {
            Marking::Time
        } else {
            Marking::OtherTime
        };
        marks.push((name.rank, column, marking));
    }
    // Beside a flag, a time such as `published_at` may be that of the insert.
    marks.sort_by_key(|(rank, _, marking)| (matches!(marking, Marking::Time | Marking::OtherTime), *rank));
    marks.into_iter().map(|(_, column, marking)| Candidate { column, marking }).collect()
}

/// Returns the timestamp column that records when a row was published.
pub(super) fn sent_time(facts: &Facts) -> Option<&str> {
    marks(facts).into_iter().find(|mark| matches!(mark.marking, Marking::Time)).map(|mark| mark.column)
}

/// Returns whether a new row has NULL in this column, unless its writer sets it.
fn starts_as_null(facts: &Facts, column: &str) -> bool {
    facts.description(column).is_some_and(|column| !column.not_null && column.default.is_none())
}

/// Returns whether a column without a usual name looks like a mark.
fn may_mark(facts: &Facts, column: &str) -> bool {
    let name = normalized(column);
    let is_partly_set = facts.has_nulls(column) && !facts.is_unused(column);
    let is_named = ["status", "state"].iter().any(|part| name.contains(part)) && !name.starts_with("trace");
    is_named
        || mark_name(column, DONE).is_some()
        || facts.kind(column) == Some(Kind::Boolean)
        || (is_timestamp(&facts.table, column) && is_partly_set)
}
