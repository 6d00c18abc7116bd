//! Records what a real Debezium publishes for each test case, as the reference for walpost's output.
//!
//! A case is one line of JSON that holds an outbox table, its SQL statements, the router and connector options, and the
//! converters. Debezium runs the case against a real Kafka broker, and the records that arrive are written back into
//! the case. This module knows nothing about walpost's behaviour and corrects nothing. If Debezium's task fails, its
//! error is recorded as the result.

mod case;
mod outcome;
mod stage;

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError, mpsc};
use std::{fmt, thread};

pub use case::Case;
pub use outcome::Outcome;
use serde_json::Value;
use stage::Stage;

use crate::{consumer, servers};

/// How many connectors run concurrently. This exceeds the number of CPUs, because connectors mostly wait.
const CONCURRENCY: usize = 8;

/// An error that prevents recording a case.
#[derive(thiserror::Error)]
pub enum Error {
    /// The case lacks a required part.
    #[error("the case has no {0}")]
    Incomplete(&'static str),
    /// A server could not be installed, started or controlled.
    #[error("{}", with_cause(.0))]
    Server(#[from] servers::Error),
    /// The topics could not be read.
    #[error(transparent)]
    Consumer(#[from] consumer::Error),
    /// PostgreSQL rejected a statement.
    #[error("cannot run `{statement}`: {}", reason(.source))]
    Statement {
        /// The statement.
        statement: String,
        /// The error from PostgreSQL.
        source: tokio_postgres::Error,
    },
}

/// Same as `Display`, because the error is printed to the terminal.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn with_cause(error: &servers::Error) -> String {
    let cause = std::error::Error::source(error).map(|source| format!(": {source}"));
    format!("{error}{}", cause.unwrap_or_default())
}

fn reason(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string)
}

/// A case that was run, with its result.
pub struct Recorded {
    /// The case's index in the input.
    pub number: usize,
    /// The unmodified case.
    pub case: Case,
    /// What Debezium published, or why the case could not be run.
    pub outcome: Result<Outcome, Error>,
}

/// Runs all cases, several at a time, and calls `done` as each one finishes.
///
/// # Errors
///
/// Fails if the servers cannot be started. An error in a single case is reported in its [`Recorded`] instead.
pub fn record(cases: Vec<Case>, mut done: impl FnMut(Recorded)) -> Result<(), Error> {
    let stage = Stage::set()?;
    let queue: Mutex<VecDeque<(usize, Case)>> = Mutex::new(cases.into_iter().enumerate().collect());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    let (sender, results) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            let (sender, stage) = (sender.clone(), &stage);
            scope.spawn(move || {
                while let Some((number, case)) = next() {
                    let outcome = stage.run(number, &case);
                    if sender.send(Recorded { number, case, outcome }).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for recorded in results {
            done(recorded);
        }
    });
    Ok(())
}

/// Returns a copy of `value` with `from` replaced by `to` in all strings and keys.
fn replaced(value: &Value, from: &str, to: &str) -> Value {
    match value {
        Value::String(text) => Value::String(text.replace(from, to)),
        Value::Array(items) => items.iter().map(|item| replaced(item, from, to)).collect(),
        Value::Object(members) => {
            Value::Object(members.iter().map(|(key, item)| (key.replace(from, to), replaced(item, from, to))).collect())
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    #[test]
    fn recorded_cases_parse_and_have_debezium_records() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/conformance/recorded.jsonl");
        let text = fs::read_to_string(path).unwrap();
        let mut names = BTreeSet::new();
        for line in text.lines() {
            let case = Case::parse(line).unwrap();
            assert!(names.insert(case.name().to_owned()), "{} appears twice", case.name());
            let records = case.part("debezium_records").and_then(Value::as_array);
            assert!(records.is_some(), "{} has no records", case.name());
        }
        assert!(names.len() > 1_000, "{} cases", names.len());
    }
}
