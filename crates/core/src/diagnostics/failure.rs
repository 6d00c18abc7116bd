//! Delivery failures, and the classes that determine how the relay handles them.
//!
//! Each adapter classifies its errors where they occur. The class alone decides what happens to a record.

use std::error::Error;
use std::sync::Arc;

use crate::problem::Problem;

/// The kind of a delivery failure, which determines whether and when a retry can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Class {
    /// The record itself is invalid. The broker will reject it on every retry.
    Row,
    /// The topic is missing, is not authorized, or rejects records of this age. Every record routed to it waits for an
    /// operator.
    Route,
    /// The broker is unreachable or overloaded, or returned an unexpected error. The relay logs the failure and
    /// retries.
    Sink,
    /// The sink gave the record back, because it was purged or because an earlier record failed.
    Withdrawn,
    /// The sink has failed permanently, for example on a closed pipe or a wrong password. The process must exit.
    Configuration,
}

/// One failed delivery, classified by the sink.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct Failure {
    /// Determines how the relay handles the failure.
    pub class: Class,
    /// What failed, where, and what to do. The records of a batch share it.
    pub problem: Arc<Problem>,
    /// Whether the sink knew that the route is closed, and did not send the record. It then needs no reset.
    pub is_untried: bool,
}

impl Failure {
    /// Creates a failure.
    pub fn new(class: Class, problem: impl Into<Problem>) -> Self {
        Self { class, problem: Arc::new(problem.into()), is_untried: false }
    }
}

impl From<&Failure> for Problem {
    fn from(failure: &Failure) -> Self {
        Self::clone(&failure.problem)
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Arc::unwrap_or_clone(failure.problem)
    }
}

/// Formats an error and its causes on one line, outermost first. Skips a cause if the text already ends with it.
#[must_use]
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let message = inner.to_string();
        if !text.ends_with(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Layer {
        text: &'static str,
        #[source]
        cause: Option<Box<Layer>>,
    }

    #[test]
    fn chain_includes_each_cause_once() {
        let of = |texts: [&'static str; 3]| {
            texts.into_iter().rev().fold(None, |cause, text| Some(Box::new(Layer { text, cause })))
        };
        for (texts, expected) in [
            (["it failed", "no network", "cable"], "it failed: no network: cable"),
            (["it failed: cable", "cable", "cable"], "it failed: cable"),
            (["it failed", "no network: cable", "cable"], "it failed: no network: cable"),
        ] {
            assert_eq!(chain(of(texts).as_deref().unwrap()), expected);
        }
    }
}
