//! The current problems of a relay in WAL mode, as it stores them for a `walpost status` that cannot reach its port.
//!
//! The record has no message, because a message can quote a row or a server, and more roles read this table.

use serde::{Deserialize, Serialize};
use walpost_core::codes::{self, Code};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::observation::Observation;

use crate::config::Settings;
use crate::operations::reconfiguring::publisher::source;
use crate::wall_clock::wall_clock;

const PROBLEMS: Observation<Record> = Observation::new("problems_1");

/// The field names are part of a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The process that streams to the instance. The record counts only while that holds the slot.
    pub(crate) walsender: u32,
    pub(crate) problems: Vec<StoredProblem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredProblem {
    pub(crate) code: String,
    /// The code of its innermost cause.
    pub(crate) cause: Option<String>,
    pub(crate) topic: Option<String>,
    /// When it began, in microseconds since 2000.
    pub(crate) since: i64,
}

pub(crate) async fn store(sql: &sql::Session, settings: &Settings, record: &Record) -> Result<(), PostgresError> {
    PROBLEMS.store(sql, &source(settings), record).await
}

/// Returns the problems of the instance that this process serves.
pub(crate) async fn findings(
    sql: &sql::Session,
    settings: &Settings,
    walsender: u32,
) -> Result<Vec<Finding>, PostgresError> {
    let record = PROBLEMS.load(sql, &source(settings)).await?;
    let current = record.filter(|record| record.walsender == walsender).unwrap_or_default();
    Ok(current.problems.iter().map(|problem| problem.finding(wall_clock())).collect())
}

impl StoredProblem {
    fn finding(&self, now: Timestamp) -> Finding {
        let known = |name: &str| codes::find(name).map(|entry| entry.code);
        let code = known(&self.code).unwrap_or(codes::RELAY_REPORTS);
        let cause = self.cause.as_deref().and_then(known);
        let seconds = now.since(Timestamp::from_postgres_micros(self.since)).unwrap_or_default().as_secs();
        let message = match code {
            codes::ROWS_HELD => format!("delivery has been stopped at one event for {seconds} s"),
            codes::SINK_UNREACHABLE => format!("the sink has been unavailable for {seconds} s"),
            codes::RELAY_REPORTS => format!("the relay has reported {:?} for {seconds} s", self.code),
            _ => format!("{}, as the relay has reported for {seconds} s", meaning(code)),
        };
        let subject = self.topic.as_ref().map(|topic| format!("the topic {topic:?}")).unwrap_or_default();
        let advice = cause.and_then(|cause| cause.entry().advice).or(code.entry().advice);
        let hint = advice.map_or("read the relay's log", |advice| advice.next_step);
        let mut finding = Finding::error(code, Subject::other(subject), message, hint);
        if let Some(cause) = cause {
            finding = finding.because(Problem::new(cause, meaning(cause)));
        }
        if let Some(topic) = &self.topic {
            finding = finding.of_topic(topic);
        }
        finding
    }
}

/// Returns the first statement of a code's entry in the manual.
fn meaning(code: Code) -> String {
    let entry = code.entry().meaning;
    let statement = entry.split_once(". ").map_or(entry, |(first, _)| first).trim_end_matches('.');
    let statement = statement.split("; ").next().unwrap_or(statement);
    match statement.split_once(' ') {
        Some((first @ ("The" | "A" | "An" | "No"), rest)) => format!("{} {rest}", first.to_lowercase()),
        _ => statement.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_version_1() {
        let stored = r#"{"walsender": 7, "problems": [
            {"code": "rows_held", "cause": "topic_missing", "topic": "orders", "since": 1000000},
            {"code": "of_a_later_release", "cause": null, "topic": null, "since": 0}]}"#;
        let record: Record = serde_json::from_str(stored).unwrap();
        let now = Timestamp::from_postgres_micros(6_000_000);
        let [held, later] = [0, 1].map(|index| record.problems[index].finding(now));
        assert_eq!(held.summary(), "the topic \"orders\": delivery has been stopped at one event for 5 s");
        assert_eq!(Vec::from_iter(held.codes_of_cause()), [codes::TOPIC_MISSING]);
        assert_eq!(later.what, "the relay has reported \"of_a_later_release\" for 6 s");
    }
}
