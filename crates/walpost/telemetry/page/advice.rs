//! The constant text for each problem: its title, and the next step for a caller that may not see its message.

use walpost_core::codes::{Advice, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;

const SEE_STATUS: &str = "Run `walpost status`, which shows the cause and the next step.";

const UNKNOWN: Advice = Advice::reason(Severity::Error, "The relay reports a problem", "no-relay-is-ready", SEE_STATUS);

pub(super) fn for_finding(finding: &Finding) -> Advice {
    let general = Advice::reason(finding.severity(), meaning(finding.code), "a-check-needs-attention", SEE_STATUS);
    own_advice(finding.code).map_or(general, |advice| Advice { severity: finding.severity(), ..advice })
}

/// Returns the first sentence of a code's entry in the manual, unless that needs Markdown beyond backticks.
fn meaning(code: Code) -> &'static str {
    let meaning = code.entry().meaning;
    let sentence = meaning.split_once(". ").map_or(meaning, |(first, _)| first).trim_end_matches('.');
    if sentence.contains("](") { UNKNOWN.title } else { sentence }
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
    use walpost_core::codes;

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
        for advice in codes::entries().filter_map(|entry| entry.advice).chain([UNKNOWN]) {
            assert!(anchors.iter().any(|anchor| anchor == advice.anchor), "{}", advice.anchor);
        }
    }
}
