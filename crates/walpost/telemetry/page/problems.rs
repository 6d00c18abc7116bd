//! Turns the relay's reasons and warnings into problems with a next step, and summarizes them in one line.

use std::cmp::Reverse;

use walpost_core::diagnostics::code;
use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::internal::codes::Advice;

use super::Inputs;
use super::advice;
use super::report::{DeadLetters, Level, Problem, shortened};

/// A ready relay with more lag than this gets a warning. The alert rule for lag has the same threshold.
const MAX_LAG_SECONDS: f64 = 60.0;

/// Returns the problems, most urgent first. A cause comes before its symptoms.
pub(super) fn collect(inputs: &Inputs<'_>) -> Vec<Problem> {
    let facts = inputs.facts;
    let mut messages = [facts.health().unready.clone(), facts.warnings()].concat();
    if facts.usage().and_then(|usage| usage.slot.as_ref()?.wal_status.as_deref()) == Some("unreserved") {
        messages
            .push("[slot_unreserved] PostgreSQL may remove WAL that the slot needs at its next checkpoint".to_owned());
    }
    // While the stream is down, its reason already describes the same outage.
    if let Some(reason) = inputs.snapshot.server.failure.as_ref().filter(|_| inputs.snapshot.link.is_some()) {
        messages.push(format!("[slot_metrics_failed] cannot query the slot metrics: {reason}"));
    }
    let mut problems: Vec<Problem> = messages.iter().map(|message| explain(message, inputs.has_details)).collect();
    // A known cause, such as a missing topic, has better advice than the breaker's.
    if facts.circuit_breaker() != "closed" && !problems.iter().any(has_known_cause) {
        problems.push(from_advice(advice::CIRCUIT_OPEN));
    }
    if facts.health().is_ready() && facts.behind_seconds() > Some(MAX_LAG_SECONDS) {
        problems.push(from_advice(advice::LATE));
    }
    problems.sort_by_key(|problem| Reverse((problem.level, has_known_cause(problem))));
    problems
}

/// Returns the relay's findings, the most severe first.
pub(super) fn findings(inputs: &Inputs<'_>) -> Vec<Problem> {
    let problem = |finding: &Finding| {
        let message = finding.without_severity();
        let (code, text) = code::split(&message);
        Problem {
            codes: Vec::from_iter(code.map(str::to_owned)),
            message: inputs.has_details.then(|| shortened(text)),
            ..from_advice(advice::for_finding(finding.severity))
        }
    };
    let mut problems: Vec<Problem> = inputs.facts.findings().map(problem).collect();
    problems.sort_by_key(|problem| Reverse(problem.level));
    problems
}

fn has_known_cause(problem: &Problem) -> bool {
    problem.codes.len() > 1
}

fn explain(message: &str, has_details: bool) -> Problem {
    let (code, text) = code::split(message);
    let reason = advice::for_reason(code);
    let cause = advice::for_cause(text);
    Problem {
        codes: code.into_iter().chain(cause.map(|(code, _)| code.name())).map(str::to_owned).collect(),
        message: has_details.then(|| shortened(text)),
        ..from_advice(cause.map_or(reason, |(_, advice)| advice))
    }
}

fn from_advice(advice: Advice) -> Problem {
    Problem {
        level: match advice.severity {
            Severity::Note => Level::Info,
            Severity::Warning => Level::Warning,
            Severity::Error => Level::Error,
        },
        codes: Vec::new(),
        title: advice.title.to_owned(),
        message: None,
        next_step: advice.next_step.to_owned(),
        runbook: format!("docs/runbook.md#{}", advice.anchor),
    }
}

/// Returns the overall level, and the state in one line.
pub(super) fn summarize(problems: &[Problem], dead_letters: &DeadLetters, is_polling: bool) -> (Level, String) {
    if let Some(worst) = problems.first() {
        return (worst.level, worst.title.clone());
    }
    let activity = if is_polling { "Polling" } else { "Streaming" };
    let plural = |count: u64| if count == 1 { "" } else { "s" };
    match (dead_letters.open.unwrap_or(0), dead_letters.retrying.unwrap_or(0)) {
        (0, 0) => (Level::Ok, format!("{activity} normally")),
        (0, rows) => (Level::Warning, format!("{activity}, and retrying {rows} row{}", plural(rows))),
        (open, _) => (Level::Warning, format!("{activity}, with {open} open dead letter{}", plural(open))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_cause_selects_the_next_step_without_revealing_the_message() {
        let problem = explain("[rows_held] rows are held: [topic_missing] no topic [private_name] exists", false);
        assert_eq!(problem.codes, ["rows_held", "topic_missing"]);
        assert!(problem.next_step.starts_with("Create the topic") && !format!("{problem:?}").contains("private"));
    }
}
