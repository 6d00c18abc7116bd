//! The next step for each problem. The table of codes has it for every problem that has a code.

use walpost_core::diagnostics::finding::Severity;
use walpost_core::internal::codes::{self, Advice, Code};

pub(super) const CIRCUIT_OPEN: Advice = Advice::reason(
    Severity::Warning,
    "The circuit breaker has paused delivery",
    "the-circuit-breaker-is-open",
    "Fix any other problem shown here, or check the brokers. The relay probes them and resumes by itself.",
);

pub(super) const LATE: Advice = Advice::reason(
    Severity::Warning,
    "Events are late",
    "events-are-late",
    "The relay is draining a backlog, a rate limit applies, or the network is slow. If the lag does not fall, find the \
     bottleneck, and compare the clocks of relay and database.",
);

const UNKNOWN: Advice = Advice::reason(
    Severity::Error,
    "The relay reports a problem",
    "no-relay-is-ready",
    "Run `walpost status`, and look up the code in `docs/codes.md`.",
);

pub(super) fn for_finding(severity: Severity) -> Advice {
    let title = if severity == Severity::Note { "A server has a weak setting" } else { "A check needs attention" };
    let next_step = "Run `walpost status`, and look up the code in `docs/codes.md`.";
    Advice::reason(severity, title, "a-check-needs-attention", next_step)
}

pub(super) fn for_reason(code: Option<&str>) -> Advice {
    let advice = code.and_then(codes::find).and_then(|entry| entry.advice);
    advice.filter(|advice| !advice.is_cause).unwrap_or(UNKNOWN)
}

/// Finds the innermost known cause in a message. It returns only constants, so it reveals nothing else about the
/// message.
pub(super) fn for_cause(message: &str) -> Option<(Code, Advice)> {
    let advised = codes::in_message(message).filter_map(|entry| Some((entry.code, entry.advice?)));
    advised.filter(|(_, advice)| advice.is_cause).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_readiness_code_has_a_next_step() {
        let codes = include_str!("../health.rs").split("\"[").skip(1).filter_map(|rest| Some(rest.split_once("] ")?.0));
        let codes: Vec<&str> = codes.collect();
        assert!(codes.len() > 10, "{codes:?}");
        for code in codes {
            assert_ne!(for_reason(Some(code)).title, UNKNOWN.title, "{code}");
        }
    }

    #[test]
    fn runbook_entries_exist() {
        let headings = include_str!("../../../../docs/runbook.md").lines().filter_map(|line| line.strip_prefix("## "));
        let anchors: Vec<String> =
            headings.map(|text| text.to_lowercase().replace(',', "").replace(' ', "-")).collect();
        for advice in codes::entries().filter_map(|entry| entry.advice).chain([CIRCUIT_OPEN, LATE, UNKNOWN]) {
            assert!(anchors.iter().any(|anchor| anchor == advice.anchor), "{}", advice.anchor);
        }
    }
}
