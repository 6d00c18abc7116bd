//! What an operator has paused, as far as the session and the poller must know it.
//!
//! A paused relay reads nothing, so it has no pending row, counts no attempt and makes no dead letter. The rows of a
//! paused topic wait like those of a closed one, but are never tried.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::codes;
use crate::problem::Problem;

/// The events that must not be published.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Paused {
    /// Whether the whole relay is paused.
    pub everything: bool,
    /// The paused topics.
    pub topics: BTreeSet<Arc<str>>,
}

/// Returns the reason that is stored with a row of a paused topic. A poller finds its rows by that text, of which a
/// short column keeps only the start.
#[must_use]
pub fn row_reason(topic: &str) -> Problem {
    Problem::new(codes::PAUSED, format!("{topic:?} is paused")).of_topic(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reason_keeps_its_format() {
        assert_eq!(row_reason("billing").to_stored(), "[paused] \"billing\" is paused");
    }
}
