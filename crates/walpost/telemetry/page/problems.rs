//! Turns the relay's reasons and warnings into problems with a next step, and summarizes them in one line.

use std::cmp::Reverse;

use walpost_core::internal::codes::{self, Advice};
use walpost_core::internal::{Diagnostic, Finding, Severity};

use super::Inputs;
use super::advice;
use super::report::{DeadLetters, Level, Problem, shortened};
use crate::telemetry::findings::Shown;

/// A ready relay with more lag than this gets a warning. The alert rule for lag has the same threshold.
const MAX_LAG_SECONDS: f64 = 60.0;

/// Returns the problems, most urgent first. A cause comes before its symptoms.
pub(super) fn collect(inputs: &Inputs<'_>) -> Vec<Problem> {
    let facts = inputs.facts;
    let mut reasons = [facts.reasons(), &facts.warnings()].concat();
    if facts.usage().and_then(|usage| usage.slot.as_ref()?.wal_status.as_deref()) == Some("unreserved") {
        let message = "PostgreSQL may remove WAL that the slot needs at its next checkpoint";
        reasons.push(Finding::error(codes::SLOT_UNRESERVED, "", message, ""));
    }
    let mut problems: Vec<Problem> = reasons.iter().map(|reason| explain(reason, inputs.has_details)).collect();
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
    let mut problems = Vec::new();
    for Shown { finding, .. } in inputs.facts.findings() {
        problems.push(Problem {
            codes: vec![finding.code.name().to_owned()],
            message: inputs.has_details.then(|| text(&finding)),
            ..from_advice(advice::for_finding(&finding))
        });
    }
    problems.sort_by_key(|problem| Reverse(problem.level));
    problems
}

fn has_known_cause(problem: &Problem) -> bool {
    problem.codes.len() > 1
}

fn explain(reason: &Finding, has_details: bool) -> Problem {
    let mut codes = vec![reason.code.name().to_owned()];
    let cause = advice::for_cause(reason);
    codes.extend(cause.map(|(code, _)| code.name().to_owned()));
    let advice = cause.map_or(advice::for_reason(reason.code), |(_, advice)| advice);
    Problem { codes, message: has_details.then(|| text(reason)), ..from_advice(advice) }
}

fn text(finding: &Finding) -> String {
    shortened(&Diagnostic::from(finding.clone()).without_code())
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
        (open, _) => (Level::Warning, format!("{activity}, with {open} open row{} in the DLQ", plural(open))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_cause_selects_the_next_step_without_revealing_the_message() {
        let problem = explain(
            &Finding::error(codes::ROWS_HELD, "", "a", "").cause("[topic_missing] no topic [private_name] exists"),
            false,
        );
        assert_eq!(problem.codes, ["rows_held", "topic_missing"]);
        assert!(problem.next_step.starts_with("Create the topic") && !format!("{problem:?}").contains("private"));
    }
}
