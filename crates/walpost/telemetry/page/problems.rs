//! Collects what the relay knows to be wrong, and gives each problem a title.

use walpost_core::codes::{self, Advice};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::{Hint, Part};
use walpost_core::problem::list::{FindingList, Origin};
use walpost_core::severity::Severity;

use super::advice;
use super::report::{Level, PageProblem, shortened};
use crate::output::Line;
use crate::report::label;
use crate::report::problems::{self, Detail};
use crate::telemetry::metrics::Facts;

/// Returns all that is wrong, and the state of an instance that is not ready for an expected reason.
pub(super) fn collect(facts: &Facts<'_>) -> (FindingList, Option<String>) {
    let mut list = facts.findings();
    let mut reasons = facts.reasons().to_vec();
    let is_expected = |reason: &mut Finding| advice::for_reason(reason.code).severity == Severity::Note;
    let states: Vec<Finding> = reasons.extract_if(.., is_expected).collect();
    let state = states.last().map(|state| advice::for_reason(state.code).title.to_lowercase());
    list.add(Origin::State, states);
    list.add(Origin::Reason, reasons);
    list.add(Origin::Alarm, facts.warnings());
    // A standby runs no checks.
    if facts.usage().and_then(|usage| usage.slot.as_ref()?.wal_status.as_deref()) == Some("unreserved") {
        let message = "PostgreSQL may remove WAL that the slot needs at its next checkpoint";
        let hint = advice::for_reason(codes::SLOT_UNRESERVED).next_step;
        list.add(Origin::Earlier, [Finding::error(codes::SLOT_UNRESERVED, "", message, hint)]);
    }
    (list, state)
}

/// Replaces all text of a finding with constants, for a caller that may see only counts and codes.
pub(super) fn without_details(finding: &Finding) -> Finding {
    let own = advice::for_finding(finding);
    let hidden = Finding::new(finding.severity(), finding.code, "", own.title, own.next_step);
    match advice::for_cause(finding) {
        Some((code, cause)) => hidden.because(Problem::new(code, cause.title).hint(cause.next_step)),
        None => hidden,
    }
}

/// Returns the problems, the most urgent first.
pub(super) fn describe(findings: &[Finding], has_details: bool) -> Vec<PageProblem> {
    let mut described: Vec<PageProblem> = Vec::new();
    for severity in [Severity::Error, Severity::Warning, Severity::Note] {
        for problem in problems::arrange(findings, severity, Detail::Short) {
            let lines = Vec::from_iter(problem.lines(label(severity), "status").into_iter().map(shortened_line));
            // Without names, the problems of two tables read the same.
            if described.iter().all(|known| known.lines != lines) {
                described.push(with_title(problem.finding, lines, has_details));
            }
        }
    }
    described
}

fn with_title(finding: &Finding, lines: Vec<Line>, has_details: bool) -> PageProblem {
    let mut codes = vec![finding.code.name().to_owned()];
    let mut advice: Advice = advice::for_finding(finding);
    if let Some((code, of_cause)) = advice::for_cause(finding) {
        codes.push(code.name().to_owned());
        // Other events flow beside these, which the runbook's entry for the cause denies.
        let anchor = match finding.code {
            codes::ROWS_DEFERRED => "events-are-deferred",
            codes::POLL_ROWS_RETRYING => "a-polled-table-does-not-drain",
            _ => of_cause.anchor,
        };
        advice = Advice { anchor, ..of_cause };
    }
    PageProblem {
        level: match finding.severity() {
            Severity::Note => Level::Info,
            Severity::Warning => Level::Warning,
            Severity::Error => Level::Error,
        },
        codes,
        title: advice.title.to_owned(),
        message: has_details.then(|| shortened(&finding.without_code())),
        next_step: advice.next_step.to_owned(),
        runbook: format!("docs/runbook.md#{}", advice.anchor),
        lines,
    }
}

fn shortened_line(line: Line) -> Line {
    let mut text = Hint::default();
    for part in line.text.parts() {
        text = match part {
            Part::Text(prose) => text.text(shortened(prose)),
            Part::Walpost(arguments) => text.walpost(shortened(arguments)),
            Part::Shell(command) | Part::Sql(command) => text.shell(shortened(command)),
        };
    }
    Line { text, ..line }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_cause_selects_the_next_step_without_revealing_the_message() {
        let held = Finding::error(codes::ROWS_HELD, "private", "private", "private")
            .because(Problem::new(codes::TOPIC_MISSING, "no topic [private_name] exists"));
        let [problem] = &describe(&[without_details(&held), without_details(&held)], false)[..] else { panic!() };
        assert_eq!(problem.codes, ["rows_held", "topic_missing"]);
        assert!(problem.next_step.starts_with("Create the topic") && !format!("{problem:?}").contains("private"));
    }

    #[test]
    fn deferred_events_are_titled_by_their_cause_and_need_no_replay() {
        let deferred =
            Finding::error(codes::ROWS_DEFERRED, "", "a", "create it").because(Problem::new(codes::TOPIC_MISSING, "b"));
        let problems = describe(std::slice::from_ref(&deferred), true);
        assert_eq!(problems[0].title, "A topic is missing");
        assert_eq!(problems[0].lines, Line::of_problem("problem", deferred));
    }
}
