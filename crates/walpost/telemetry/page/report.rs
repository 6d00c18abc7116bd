//! The JSON document behind the status page. `script.js` declares the same types.
//!
//! Names and text from users or servers appear only for a caller that gets the [`Details`]. Payloads never appear.

use serde::{Deserialize, Serialize};

use crate::output::Line;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) version: String,
    /// `wal` or `poll`.
    pub(crate) mode: String,
    pub(crate) uptime_seconds: u64,
    /// The same as in `/readyz`.
    pub(crate) state: String,
    pub(crate) level: Level,
    /// The state in one line.
    pub(crate) summary: String,
    pub(crate) problems: Vec<PageProblem>,
    /// The lines that `walpost status` has too: about failed events, about the relay, and about its notes.
    #[serde(default)]
    pub(crate) failed: Vec<Line>,
    #[serde(default)]
    pub(crate) overview: Vec<Line>,
    #[serde(default)]
    pub(crate) note: Option<Line>,
    /// The events that are due, and go out by themselves. They include the deferred ones.
    #[serde(default)]
    pub(crate) waiting_events: Option<u64>,
    pub(crate) circuit_breaker: String,
    pub(crate) delivered_events: u64,
    pub(crate) oldest_pending_seconds: Option<f64>,
    pub(crate) gauges: Gauges,
    /// Oldest first.
    pub(crate) history: Vec<Point>,
    pub(crate) dead_letters: DeadLetters,
    /// `None` if the caller may see only counts and codes.
    pub(crate) details: Option<Details>,
}

/// How urgently an operator must act, in increasing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    Ok,
    /// The relay is not ready for an expected reason, such as standing by.
    Info,
    Warning,
    Error,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageProblem {
    pub(crate) level: Level,
    /// The message's code, followed by the code of its cause if that has a next step of its own.
    pub(crate) codes: Vec<String>,
    pub(crate) title: String,
    /// `None` if the caller may see only counts and codes.
    pub(crate) message: Option<String>,
    /// Backticks enclose commands and settings.
    pub(crate) next_step: String,
    /// The path and anchor of the runbook entry.
    pub(crate) runbook: String,
    /// The problem, its cause and its next step, in the words of `walpost status`.
    pub(crate) lines: Vec<Line>,
}

/// The charted values other than throughput. Each is `None` while it is unknown.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Gauges {
    pub(crate) lag_seconds: Option<f64>,
    pub(crate) retained_wal_bytes: Option<u64>,
    pub(crate) pending_events: Option<f64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) age_seconds: f64,
    /// Acknowledged events since the previous point.
    pub(crate) events_per_second: f64,
    pub(crate) gauges: Gauges,
}

/// The counts are `None` until the relay has read the DLQ.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DeadLetters {
    pub(crate) open: Option<u64>,
    pub(crate) parked_keys: Option<u64>,
    /// In poll mode, failed rows that wait for another attempt.
    pub(crate) retrying: Option<u64>,
}

impl DeadLetters {
    /// Returns whether there are failed rows to list.
    pub(crate) fn exist(&self) -> bool {
        self.open.max(self.retrying) > Some(0)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) relay: String,
    pub(crate) database: String,
    pub(crate) slot: Option<String>,
    /// The busiest topics, busiest first.
    pub(crate) topics: Vec<Topic>,
    pub(crate) topic_count: usize,
    /// `None` if there are no failed rows, or while they are being read.
    pub(crate) failed_rows: Option<Listing>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) events: u64,
    pub(crate) events_per_second: f64,
    pub(crate) bytes_per_second: f64,
    /// Why its events wait, and how many do, in words.
    #[serde(default)]
    pub(crate) waiting: Option<String>,
}

/// The oldest failed rows, without the rows that are parked behind them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) rows: Vec<FailedRow>,
    /// Why the list is missing or incomplete.
    pub(crate) error: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FailedRow {
    pub(crate) id: i64,
    /// The same as in `walpost dlq list --json`.
    pub(crate) state: String,
    /// The same as in the table of `walpost dlq list`.
    #[serde(default)]
    pub(crate) state_name: String,
    /// Whether it is deferred or retrying, and so needs no decision.
    #[serde(default)]
    pub(crate) leaves_by_itself: bool,
    pub(crate) age_seconds: Option<u64>,
    /// The topic, or else the value that selects it.
    pub(crate) destination: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) reason: Option<String>,
}

/// Shortens text from users or servers, so that the report stays small.
pub(crate) fn shortened(text: &str) -> String {
    const MAX_CHARACTERS: usize = 1000;
    text.char_indices().nth(MAX_CHARACTERS).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortens_at_a_character_boundary() {
        assert_eq!(shortened(&"東".repeat(1000)), "東".repeat(1000));
        assert_eq!(shortened(&"東".repeat(1001)), "東".repeat(1000) + "…");
    }
}
