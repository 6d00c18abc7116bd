//! Merges what the checks have found with what the relay reports, so that each problem is listed once.

use walpost_core::internal::codes::{self, Code};
use walpost_core::internal::{Finding, Severity};

use crate::operations::endpoint::{Readiness, Reported};
use crate::output::Problem;
use crate::telemetry::findings::List;

/// Each cause with the findings that follow from it, the most specific cause first.
const EFFECTS: [(Code, &[Code]); 8] = [
    (codes::DATABASE_UNAVAILABLE, &[codes::RECONNECTING, codes::POSTGRES_SILENT, codes::CHECKPOINT_OVERDUE]),
    (codes::STANDBY_LAGGING, &[codes::WAL_NOT_SENT, codes::DELIVERY_STALLED]),
    (codes::TOPIC_TOO_FEW_REPLICAS, &[codes::SINK_STALLED, codes::PARTITION_STALLED, codes::DELIVERY_STALLED]),
    (
        codes::SINK_UNREACHABLE,
        &[codes::ROWS_HELD, codes::SINK_STALLED, codes::POLL_ROWS_STUCK, codes::POLL_NO_INSTANCE],
    ),
    (codes::DLQ_FLOOD_LIMIT, &[codes::ROWS_HELD, codes::SINK_STALLED]),
    (codes::ROWS_HELD, &[codes::SINK_STALLED, codes::POLL_ROWS_STUCK]),
    (codes::PARTITION_STALLED, &[codes::SINK_STALLED, codes::DELIVERY_STALLED]),
    (codes::POLL_ROWS_RETRYING, &[codes::POLL_KEYS_BLOCKED]),
];

/// This command looks for these itself, and they can end at any moment.
const RECHECKED: [Code; 5] = [
    codes::ROWS_DEFERRED,
    codes::POLL_ROWS_RETRYING,
    codes::OUTBOX_ROWS_SKIPPED,
    codes::OUTBOX_TABLE_MISSING,
    codes::OUTBOX_NOT_PUBLISHED,
];

#[derive(Debug, Default)]
pub(super) struct Problems(Vec<Entry>);

#[derive(Debug, Clone)]
struct Entry {
    finding: Finding,
    /// Whether it is a reason why the relay is not ready.
    is_reason: bool,
}

impl Problems {
    pub(super) fn add(&mut self, finding: Finding) {
        self.0.push(Entry { finding, is_reason: false });
    }

    pub(super) fn add_reasons(&mut self, relay: &Readiness) {
        let is_reason = matches!(relay, Readiness::Responded { .. });
        self.0.extend(relay.reasons().into_iter().map(|finding| Entry { finding: as_error(finding), is_reason }));
    }

    pub(super) fn add_relay(&mut self, relay: &Readiness) {
        if !relay.is_standby() {
            self.add_reasons(relay);
        }
        // The relay's warning of the guard also has an estimate of the time left.
        for Reported { finding, .. } in relay.list(List::Warnings) {
            self.0.retain(|known| known.finding.code != finding.code);
            self.add(as_error(finding.clone()));
        }
        let checked = self.0.len();
        for Reported { finding, is_rechecked, .. } in relay.list(List::Findings) {
            let is_known = self.0[..checked].iter().any(|known| match is_rechecked {
                Some(false) => known.finding.is_same_problem(finding),
                _ => known.finding.code == finding.code,
            });
            // This command has printed the warnings about its own configuration.
            let is_printed = *is_rechecked == Some(true) && finding.severity == Severity::Note;
            if is_known || is_printed || (*is_rechecked != Some(false) && RECHECKED.contains(&finding.code)) {
                continue;
            }
            // The relay's result of a check can be a minute old, and this command has not found the same.
            let highest = if *is_rechecked == Some(false) { Severity::Error } else { Severity::Warning };
            self.add(Finding { severity: finding.severity.min(highest), ..finding.clone() });
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.count(Severity::Error) == 0
    }

    pub(super) fn count(&self, severity: Severity) -> usize {
        self.0.iter().filter(|entry| entry.finding.severity == severity).count()
    }

    pub(super) fn has_error(&self, code: Code) -> bool {
        self.0.iter().any(|entry| entry.finding.code == code && entry.finding.is_error())
    }

    /// Returns one line for each finding, for the JSON report.
    pub(super) fn messages(&self, severity: Severity) -> Vec<String> {
        let message = |Entry { finding, is_reason }: &Entry| match is_reason {
            true => format!("the relay reports: {finding}"),
            false => finding.to_string(),
        };
        self.0.iter().filter(|entry| entry.finding.severity == severity).map(message).collect()
    }

    /// Lays out the findings of one severity. An error's effects follow it, instead of being problems of their own.
    pub(super) fn laid_out(&self, severity: Severity, column: usize, label: &str) -> Vec<Problem> {
        let mut problems = Vec::new();
        for Entry { finding, .. } in &self.0 {
            if finding.severity != severity || self.cause_of(finding).is_some() {
                continue;
            }
            let mut problem = Problem::aligned(column, label, finding.clone());
            for Entry { finding: effect, .. } in &self.0 {
                if self.cause_of(effect).is_some_and(|cause| std::ptr::eq(cause, finding)) {
                    problem = problem.line("effect", effect_line(effect, finding));
                }
            }
            problems.push(problem);
        }
        problems
    }

    /// Returns the error that explains a finding, and that no other error explains.
    fn cause_of(&self, effect: &Finding) -> Option<&Finding> {
        let mut causes = EFFECTS.iter().filter(|(_, effects)| effects.contains(&effect.code));
        let cause = causes.find_map(|(code, _)| {
            self.0.iter().map(|entry| &entry.finding).find(|finding| finding.code == *code && finding.is_error())
        })?;
        Some(self.cause_of(cause).unwrap_or(cause))
    }
}

fn as_error(finding: Finding) -> Finding {
    Finding { severity: Severity::Error, ..finding }
}

/// Includes the effect's own cause only if that adds a code.
fn effect_line(effect: &Finding, cause: &Finding) -> String {
    let is_shown = |code| cause.code == code || cause.codes_of_cause().any(|known| known == code);
    let message =
        if effect.codes_of_cause().all(is_shown) { effect.message.clone() } else { effect.message_with_cause() };
    format!("{} {message}", effect.code)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(codes: &[Code]) -> Problems {
        let mut problems = Problems::default();
        for code in codes {
            problems.add(Finding::error(*code, "", "a", ""));
        }
        problems
    }

    #[test]
    fn effects_follow_their_first_cause() {
        let outage =
            problems(&[codes::ROWS_HELD, codes::SINK_STALLED, codes::SINK_UNREACHABLE, codes::SLOT_NEAR_LIMIT]);
        let causes = outage.0.iter().map(|entry| outage.cause_of(&entry.finding).map(|cause| cause.code));
        let unreachable = Some(codes::SINK_UNREACHABLE);
        assert_eq!(Vec::from_iter(causes), [unreachable, unreachable, None, None]);
        assert_eq!(outage.laid_out(Severity::Error, 0, "problem").len(), 2);
        assert_eq!(outage.messages(Severity::Error).len(), 4);
    }

    #[test]
    fn every_finding_is_shown_whatever_else_is_found() {
        let all: Vec<Code> = EFFECTS.iter().flat_map(|(cause, effects)| [&[*cause], *effects].concat()).collect();
        let text = format!("{:?}", problems(&all).laid_out(Severity::Error, 0, "problem"));
        for code in all {
            assert!(text.contains(&code.to_string()), "{code}");
        }
    }
}
