//! Arranges findings for a reader: one cause reads as one problem, and a repeated problem is stated once.

use std::collections::BTreeMap;

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;

use super::repeats;
use crate::output::{self, Line};

/// Fewer findings with the same gist are listed one by one, because each has a command of its own.
const MIN_REPEATS: usize = 3;

/// Each cause with the findings that follow from it, the most specific cause first.
const EFFECTS: [(Code, &[Code]); 17] = [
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
    (codes::WAITING_FOR_LOCK, &[codes::RECONNECTING, codes::POLL_ROWS_STUCK, codes::ROWS_NOT_TRIED]),
    (
        codes::KAFKA_BROKER_UNREACHABLE,
        &[codes::SINK_UNREACHABLE, codes::SINK_STALLED, codes::DELIVERY_STALLED, codes::POLL_ROWS_STUCK],
    ),
    (codes::STATUS_LIMITED, &[codes::DLQ_UNREADABLE]),
    (codes::STANDBY_LAGGING, &[codes::WAL_NOT_SENT, codes::DELIVERY_STALLED]),
    (codes::TOPIC_TOO_FEW_REPLICAS, &[codes::SINK_STALLED, codes::PARTITION_STALLED, codes::DELIVERY_STALLED]),
    (
        codes::SINK_UNREACHABLE,
        &[
            codes::ROWS_HELD,
            codes::SINK_STALLED,
            codes::POLL_ROWS_STUCK,
            codes::POLL_NO_INSTANCE,
            codes::DELIVERY_STALLED,
        ],
    ),
    (codes::DLQ_FLOOD_LIMIT, &[codes::ROWS_HELD, codes::SINK_STALLED]),
    (codes::ROWS_HELD, &[codes::SINK_STALLED, codes::POLL_ROWS_STUCK, codes::DELIVERY_STALLED]),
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

/// How much a report says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Short,
    /// With `--verbose`.
    Full,
}

/// A finding, and those that are listed with it.
#[derive(Debug)]
pub(crate) struct ProblemGroup<'a> {
    pub(crate) finding: &'a Finding,
    effects: Vec<&'a Finding>,
    /// The subjects of the findings that say the same.
    others: Vec<String>,
}

impl ProblemGroup<'_> {
    /// Returns its lines. `command` is the one whose `--verbose` lists each of the others.
    pub(crate) fn lines(&self, label: &str, command: &str) -> Vec<Line> {
        let mut lines = Line::of_problem(label, self.finding.clone());
        for effect in &self.effects {
            let line = Line::new("effect", effect_line(effect, self.finding));
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        if !self.others.is_empty() {
            let others = format!("the same for {} more: {}", self.others.len(), repeats::first_few(&self.others));
            let text = Hint::new(others).also("to see each, run: ").walpost(format!("{command} --verbose"));
            lines.push(Line::new("also", text));
        }
        lines
    }
}

/// Returns the problems of one severity, each with its effects.
pub(crate) fn arrange(findings: &[Finding], severity: Severity, detail: Detail) -> Vec<ProblemGroup<'_>> {
    let causes: Vec<Option<&Finding>> = findings.iter().map(|finding| first_cause(findings, finding)).collect();
    let mut problems = Vec::new();
    for (finding, cause) in findings.iter().zip(&causes) {
        if finding.severity() != severity || cause.is_some() {
            continue;
        }
        let mut effects = Vec::new();
        for (effect, cause) in findings.iter().zip(&causes) {
            if cause.is_some_and(|cause| std::ptr::eq(cause, finding)) {
                effects.push(effect);
            }
        }
        problems.push(ProblemGroup { finding, effects, others: Vec::new() });
    }
    if detail == Detail::Full { problems } else { without_repeats(problems) }
}

/// Keeps the problems of the first subject that has each gist, and only the names of the other subjects.
fn without_repeats(problems: Vec<ProblemGroup<'_>>) -> Vec<ProblemGroup<'_>> {
    let gists: Vec<String> = problems.iter().map(|problem| repeats::gist(problem.finding)).collect();
    let mut subjects: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (problem, gist) in problems.iter().zip(&gists) {
        let known = subjects.entry(gist).or_default();
        let subject = problem.finding.subject.to_string();
        if !known.contains(&subject) {
            known.push(subject);
        }
    }
    let mut kept = Vec::new();
    for (problem, gist) in problems.into_iter().zip(&gists) {
        let subjects = &subjects[gist.as_str()];
        // The same advice for each topic is noise, even for two.
        let is_advice_on_topic = !problem.finding.is_error() && problem.finding.topic.is_some();
        if subjects.len() < MIN_REPEATS && !is_advice_on_topic {
            kept.push(problem);
        } else if subjects[0] == problem.finding.subject.to_string() {
            kept.push(ProblemGroup { others: subjects[1..].to_vec(), ..problem });
        }
    }
    kept
}

/// Prints findings that `walpost check` reports too, for a command without `--verbose`.
pub(crate) fn print(findings: &[Finding], label: &str, print_problem: fn(&output::ProblemLines)) {
    let alone = |finding| ProblemGroup { finding, effects: Vec::new(), others: Vec::new() };
    for problem in without_repeats(findings.iter().map(alone).collect()) {
        print_problem(&output::ProblemLines::of_lines(0, &problem.lines(label, "check")));
    }
}

/// Counts the findings of one severity that are no effects.
pub(crate) fn count(findings: &[Finding], severity: Severity) -> u64 {
    let is_problem = |finding: &&Finding| finding.severity() == severity && first_cause(findings, finding).is_none();
    findings.iter().filter(is_problem).count() as u64
}

/// Returns the finding that explains another one, and that nothing else explains.
fn first_cause<'a>(findings: &'a [Finding], effect: &Finding) -> Option<&'a Finding> {
    let cause = listed_cause(findings, effect)
        .or_else(|| missing_topic(findings, effect))
        .or_else(|| hold_with_same_cause(findings, effect))?;
    Some(first_cause(findings, cause).unwrap_or(cause))
}

fn listed_cause<'a>(findings: &'a [Finding], effect: &Finding) -> Option<&'a Finding> {
    for (code, _) in EFFECTS.iter().filter(|(_, effects)| effects.contains(&effect.code)) {
        let cause = findings.iter().find(|finding| finding.code == *code && finding.severity() >= effect.severity());
        if cause.is_some() {
            return cause;
        }
    }
    None
}

/// A poller's hold and its retrying rows are one problem, unless those rows have another cause.
fn hold_with_same_cause<'a>(findings: &'a [Finding], effect: &Finding) -> Option<&'a Finding> {
    if effect.code != codes::POLL_ROWS_RETRYING {
        return None;
    }
    findings.iter().find(|hold| hold.code == codes::ROWS_HELD && hold.cause.is_some() && hold.cause == effect.cause)
}

/// Returns the error about the topic whose absence keeps rows waiting.
fn missing_topic<'a>(findings: &'a [Finding], effect: &Finding) -> Option<&'a Finding> {
    if effect.topic.is_none() || effect.codes_of_cause().all(|code| code != codes::TOPIC_MISSING) {
        return None;
    }
    let mut topics = findings.iter().filter(|finding| finding.code == codes::TOPIC_MISSING && finding.is_error());
    topics.find(|topic| topic.topic == effect.topic)
}

/// Includes the effect's own cause only if that adds a code.
fn effect_line(effect: &Finding, cause: &Finding) -> String {
    let is_shown = |code| cause.code == code || cause.codes_of_cause().any(|known| known == code);
    let message = if effect.codes_of_cause().all(is_shown) { effect.what.clone() } else { effect.message_with_cause() };
    format!("{} {message}", effect.code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use walpost_core::problem::Problem;
    use walpost_core::problem::subject::Subject;

    fn errors(codes: &[Code]) -> Vec<Finding> {
        codes.iter().map(|code| Finding::error(*code, "", "a", "")).collect()
    }

    fn causes(findings: &[Finding]) -> Vec<Option<Code>> {
        findings.iter().map(|finding| first_cause(findings, finding).map(|cause| cause.code)).collect()
    }

    fn text(findings: &[Finding], detail: Detail) -> String {
        let problems = arrange(findings, Severity::Error, detail);
        let lines = Vec::from_iter(problems.iter().flat_map(|problem| problem.lines("error", "check")));
        output::ProblemLines::of_lines(0, &lines).into_text().to_string()
    }

    #[test]
    fn repeated_finding_is_stated_once_and_hides_no_other() {
        let of = |number, message| {
            Finding::error(codes::COLUMN_MISSING, Subject::other(format!("t{number}.outbox")), message, "")
        };
        let mut findings = Vec::from_iter((0..500).map(|number| of(number, "it lacks a column")));
        findings.push(of(7, "it has a generated column"));
        let expected = [
            "error: [column_missing] t0.outbox: it lacks a column",
            "also: the same for 499 more: t1.outbox, t2.outbox, t3.outbox and 496 more; to see each, run: walpost \
             check --verbose",
            "error: [column_missing] t7.outbox: it has a generated column",
        ];
        assert_eq!(text(&findings, Detail::Short), expected.join("\n"));
        assert_eq!(text(&findings, Detail::Full).lines().count(), 501);
        assert_eq!(text(&findings[..2], Detail::Short).matches("it lacks a column").count(), 2);
    }

    #[test]
    fn effects_follow_their_first_cause() {
        let outage = errors(&[codes::ROWS_HELD, codes::SINK_STALLED, codes::SINK_UNREACHABLE, codes::SLOT_NEAR_LIMIT]);
        let unreachable = Some(codes::SINK_UNREACHABLE);
        assert_eq!(causes(&outage), [unreachable, unreachable, None, None]);
        assert_eq!(arrange(&outage, Severity::Error, Detail::Short).len(), 2);
    }

    #[test]
    fn error_is_never_the_effect_of_a_warning() {
        let mut findings = errors(&[codes::ROWS_HELD, codes::SINK_STALLED]);
        findings[0] = findings[0].clone().at_most(Severity::Warning);
        assert_eq!(causes(&findings), [None, None]);
    }

    #[test]
    fn deferred_rows_follow_only_their_own_topic() {
        let missing = |topic| Problem::new(codes::TOPIC_MISSING, "").of_topic(topic);
        let deferred = |topic| Problem::new(codes::ROWS_DEFERRED, "").because(missing(topic));
        let findings =
            [missing("a"), deferred("a"), deferred("ab")].map(|problem| Finding::of(Severity::Error, "", problem));
        assert_eq!(causes(&findings), [None, Some(codes::TOPIC_MISSING), None]);
    }

    #[test]
    fn one_warning_names_all_topics_with_the_same_advice() {
        let weak = |topic: &str| {
            Finding::warning(codes::TOPIC_MIN_INSYNC_ONE, Subject::topic(topic), "it is weak", "").of_topic(topic)
        };
        let findings = [weak("orders"), weak("billing")];
        let groups = arrange(&findings, Severity::Warning, Detail::Short);
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.others.clone())), [["topic \"billing\""]]);
    }

    #[test]
    fn every_finding_is_shown_whatever_else_is_found() {
        let all: Vec<Code> = EFFECTS.iter().flat_map(|(cause, effects)| [&[*cause], *effects].concat()).collect();
        let text = text(&errors(&all), Detail::Short);
        for code in all {
            assert!(text.contains(&code.to_string()), "{code}");
        }
    }
}
