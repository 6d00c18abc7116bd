//! Lists a finding that follows from another one below that one, so that one cause reads as one problem.

use walpost_core::internal::codes::{self, Code};
use walpost_core::internal::{Finding, Severity};

use crate::output::Problem;

/// Each cause with the findings that follow from it, the most specific cause first.
const EFFECTS: [(Code, &[Code]); 16] = [
    (
        codes::DATABASE_UNAVAILABLE,
        &[
            codes::RECONNECTING,
            codes::POSTGRES_SILENT,
            codes::CHECKPOINT_OVERDUE,
            codes::PRUNE_FAILED,
            codes::SLOT_METRICS_FAILED,
        ],
    ),
    (codes::WAITING_FOR_LOCK, &[codes::POLL_ROWS_STUCK, codes::ROWS_NOT_TRIED]),
    (codes::STATUS_LIMITED, &[codes::DLQ_UNREADABLE]),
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
    (codes::POLL_NEWEST_ROWS_DEAD, &[codes::POLL_KEYS_BLOCKED]),
    (codes::OUTBOX_DELETE_DENIED, &[codes::PRUNE_FAILED]),
    (codes::DLQ_TABLE_DENIED, &[codes::ROWS_HELD, codes::SINK_STALLED]),
    // The relay exits with these.
    (codes::COLUMN_MISSING, &[codes::SLOT_INACTIVE]),
    (codes::OUTBOX_TABLE_MISSING, &[codes::SLOT_INACTIVE]),
    (codes::OUTBOX_NOT_PUBLISHED, &[codes::SLOT_INACTIVE]),
];

/// Lays out the findings of one severity, each with its effects.
pub(super) fn laid_out(findings: &[&Finding], severity: Severity, column: usize, label: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    for &finding in findings {
        if finding.severity != severity || first_cause(findings, finding).is_some() {
            continue;
        }
        let mut problem = Problem::aligned(column, label, finding.clone());
        for &effect in findings {
            if first_cause(findings, effect).is_some_and(|cause| std::ptr::eq(cause, finding)) {
                problem = problem.line("effect", effect_line(effect, finding));
            }
        }
        problems.push(problem);
    }
    problems
}

/// Counts the findings of one severity that are no effects.
pub(super) fn count(findings: &[&Finding], severity: Severity) -> u64 {
    let is_problem = |finding: &&&Finding| finding.severity == severity && first_cause(findings, finding).is_none();
    findings.iter().filter(is_problem).count() as u64
}

/// Returns the finding that explains another one, and that nothing else explains.
fn first_cause<'a>(findings: &[&'a Finding], effect: &Finding) -> Option<&'a Finding> {
    let cause = listed_cause(findings, effect).or_else(|| missing_topic(findings, effect))?;
    Some(first_cause(findings, cause).unwrap_or(cause))
}

fn listed_cause<'a>(findings: &[&'a Finding], effect: &Finding) -> Option<&'a Finding> {
    for (code, _) in EFFECTS.iter().filter(|(_, effects)| effects.contains(&effect.code)) {
        let cause = findings.iter().find(|finding| finding.code == *code && finding.severity >= effect.severity);
        if cause.is_some() {
            return cause.copied();
        }
    }
    None
}

/// Returns the error about the topic whose absence keeps rows waiting.
fn missing_topic<'a>(findings: &[&'a Finding], effect: &Finding) -> Option<&'a Finding> {
    if effect.code == codes::TOPIC_MISSING || effect.missing_topic.is_none() {
        return None;
    }
    let mut topics = findings.iter().filter(|finding| finding.code == codes::TOPIC_MISSING && finding.is_error());
    topics.find(|topic| topic.missing_topic == effect.missing_topic).copied()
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

    fn errors(codes: &[Code]) -> Vec<Finding> {
        codes.iter().map(|code| Finding::error(*code, "", "a", "")).collect()
    }

    fn causes(findings: &[Finding]) -> Vec<Option<Code>> {
        let all = Vec::from_iter(findings);
        findings.iter().map(|finding| first_cause(&all, finding).map(|cause| cause.code)).collect()
    }

    #[test]
    fn effects_follow_their_first_cause() {
        let outage = errors(&[codes::ROWS_HELD, codes::SINK_STALLED, codes::SINK_UNREACHABLE, codes::SLOT_NEAR_LIMIT]);
        let unreachable = Some(codes::SINK_UNREACHABLE);
        assert_eq!(causes(&outage), [unreachable, unreachable, None, None]);
        assert_eq!(laid_out(&Vec::from_iter(&outage), Severity::Error, 0, "problem").len(), 2);
    }

    #[test]
    fn error_is_never_the_effect_of_a_warning() {
        let mut findings = errors(&[codes::ROWS_HELD, codes::SINK_STALLED]);
        findings[0].severity = Severity::Warning;
        assert_eq!(causes(&findings), [None, None]);
    }

    #[test]
    fn deferred_rows_follow_only_their_own_topic() {
        let findings = [(codes::TOPIC_MISSING, "a"), (codes::ROWS_DEFERRED, "a"), (codes::ROWS_DEFERRED, "ab")].map(
            |(code, topic)| Finding {
                missing_topic: Some(walpost_core::internal::TopicId::of(topic)),
                ..Finding::error(code, "", "", "")
            },
        );
        assert_eq!(causes(&findings), [None, Some(codes::TOPIC_MISSING), None]);
    }

    #[test]
    fn every_finding_is_shown_whatever_else_is_found() {
        let all: Vec<Code> = EFFECTS.iter().flat_map(|(cause, effects)| [&[*cause], *effects].concat()).collect();
        let text = format!("{:?}", laid_out(&Vec::from_iter(&errors(&all)), Severity::Error, 0, "problem"));
        for code in all {
            assert!(text.contains(&code.to_string()), "{code}");
        }
    }
}
