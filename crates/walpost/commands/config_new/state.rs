//! Finds the column in which the previous relay marks the rows that it has published.
//!
//! Only a library's column is known. Any other is a proposal, which the user must confirm.

use walpost_core::connect::postgres_text::Kind;
use walpost_postgres::admin::inspect::Table;

use super::facts::{Facts, normalized};
use super::library::{Library, LibraryState};
use super::status::{Meaning, Statuses};
use crate::operations::checking::status_words::{is_mark_name, means_sent};
use crate::operations::rows::tables::is_timestamp;

#[derive(Debug)]
pub(super) struct State {
    pub(super) column: String,
    pub(super) marking: Marking,
}

#[derive(Debug)]
pub(super) enum Marking {
    /// True means published.
    Flag,
    /// A timestamp that is NULL until the row is published.
    Time,
    Values(Statuses),
}

/// Returns whether a column may be a status with a few values.
pub(super) fn may_hold_values(table: &Table, column: &str) -> bool {
    let name = normalized(column);
    let has_type = table.kind_of(column).is_some_and(|kind| match kind {
        Kind::Json | Kind::Jsonb | Kind::Uuid => false,
        kind => kind.is_textual() || kind.is_integer(),
    });
    has_type && (means_sent(column) || name.contains("status") || (name.ends_with("state") && name != "tracestate"))
}

pub(super) fn find(facts: &Facts, library: Option<&Library>) -> Option<State> {
    match library {
        Some(library) => of_library(facts, library.state.as_ref()?),
        None => propose(facts),
    }
}

fn of_library(facts: &Facts, known: &LibraryState) -> Option<State> {
    let mut state = State::of(facts, facts.resolve(&known.column)?);
    if let Marking::Values(statuses) = &mut state.marking {
        for status in &mut statuses.all {
            status.meaning = Meaning::Unknown;
        }
        for (value, meaning) in &known.values {
            statuses.define(value, *meaning);
        }
    }
    Some(state)
}

fn propose(facts: &Facts) -> Option<State> {
    let flag = facts.columns().find(|column| is_mark_name(column) && facts.kind(column) == Some(Kind::Boolean));
    let statuses = facts.columns().filter(|column| may_hold_values(&facts.table, column));
    let states = flag.into_iter().chain(statuses).chain(sent_time(facts)).map(|column| State::of(facts, column));
    states.min_by_key(
        |state| matches!(&state.marking, Marking::Values(values) if values.with(&[Meaning::Sent]).is_empty()),
    )
}

/// Returns a timestamp column that may record when a row was published.
pub(super) fn sent_time(facts: &Facts) -> Option<&str> {
    let starts_as_null =
        |column: &str| facts.description(column).is_some_and(|column| !column.not_null && column.default.is_none());
    facts.columns().find(|column| is_mark_name(column) && is_timestamp(&facts.table, column) && starts_as_null(column))
}

impl State {
    fn of(facts: &Facts, column: &str) -> Self {
        let marking = if is_timestamp(&facts.table, column) {
            Marking::Time
        } else if facts.kind(column) == Some(Kind::Boolean) {
            Marking::Flag
        } else {
            Marking::Values(Statuses::read(facts, column))
        };
        Self { column: column.to_owned(), marking }
    }
}
