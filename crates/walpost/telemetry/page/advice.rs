//! The next step for each problem. The table of codes has it for every problem that has a code.

use walpost_core::internal::codes::{Advice, Code};
use walpost_core::internal::{Finding, Severity};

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

pub(super) fn for_finding(finding: &Finding) -> Advice {
    let title = match finding.severity {
        Severity::Note => "A setting is weak",
        Severity::Warning | Severity::Error => "A check needs attention",
    };
    let next_step = "Run `walpost status`, and look up the code in `docs/codes.md`.";
    let general = Advice::reason(finding.severity, title, "a-check-needs-attention", next_step);
    own_advice(finding.code).map_or(general, |advice| Advice { severity: finding.severity, ..advice })
}

pub(super) fn for_reason(code: Code) -> Advice {
    own_advice(code).unwrap_or(UNKNOWN)
}

fn own_advice(code: Code) -> Option<Advice> {
    code.entry().advice.filter(|advice| !advice.is_cause)
}

/// Finds the innermost known cause of a reason. It returns only constants, so it reveals nothing else about the reason.
pub(super) fn for_cause(reason: &Finding) -> Option<(Code, Advice)> {
    let advised = reason.codes_of_cause().filter_map(|code| Some((code, code.entry().advice?)));
    advised.filter(|(_, advice)| advice.is_cause).last()
}

#[cfg(test)]
mod tests {
    use walpost_core::internal::codes;

    use super::*;

    #[test]
    fn every_readiness_code_has_a_next_step() {
        let source = include_str!("../health.rs");
        let is_reason = |code: &Code| source.contains(&format!("reason(codes::{},", code.name().to_uppercase()));
        let codes: Vec<Code> = codes::entries().map(|entry| entry.code).filter(is_reason).collect();
        assert!(codes.len() > 10, "{codes:?}");
        for code in codes {
            assert_ne!(for_reason(code).title, UNKNOWN.title, "{code}");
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
