//! The one list of what is wrong with a relay. Readiness, the status page, the metrics and `walpost status` are views
//! of it, so they agree about which findings are the same, how serious each is, and which comes first.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use super::finding::Finding;
use crate::severity::Severity;

/// Where a finding comes from. That decides its severity, and what happens if the list already has the problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A check of this process.
    Check {
        /// Whether `walpost status` runs the same check, and so has a later result.
        is_rechecked: bool,
    },
    /// An older look at what a check of this process has seen since, such as a note from the relay's start. It adds
    /// only a code that is new.
    Earlier,
    /// A condition that the relay has raised.
    Condition,
    /// A reason why the relay is not ready. It is an error.
    Reason,
    /// Like [`Reason`](Self::Reason), for a state that is expected, such as standing by. It is a note.
    State,
    /// A problem that leaves the relay ready, but needs an operator now. It is an error, and it replaces the findings
    /// with its code, because the relay knows more than a check does.
    Alarm,
}

/// An entry of the list.
#[derive(Debug, Clone)]
pub struct Listed {
    /// What is wrong.
    pub finding: Finding,
    /// The first source that has reported it.
    pub origin: Origin,
}

/// Findings, the most urgent first: by severity, and then in the order of the table of codes.
#[derive(Debug, Clone, Default)]
pub struct FindingList(Vec<Listed>);

impl FindingList {
    /// Adds the findings of one source. A problem that an earlier source has reported keeps that source's words, and
    /// gets the higher severity. One source can report a problem several times, with different causes.
    pub fn add(&mut self, origin: Origin, findings: impl IntoIterator<Item = Finding>) {
        let mut findings = Vec::from_iter(findings);
        if findings.is_empty() {
            return;
        }
        match origin {
            Origin::Earlier => {
                let known: HashSet<&str> = self.iter().map(|known| known.code.name()).collect();
                findings.retain(|finding| !known.contains(finding.code.name()));
            }
            Origin::Alarm => self.0.retain(|known| findings.iter().all(|alarm| alarm.code != known.finding.code)),
            Origin::Check { .. } | Origin::Condition | Origin::Reason | Origin::State => {}
        }
        let mut positions = HashMap::new();
        for (position, known) in self.0.iter().enumerate() {
            positions.entry(key(&known.finding)).or_insert(position);
        }
        for mut finding in findings {
            match origin {
                Origin::Reason | Origin::Alarm => finding.severity = Severity::Error,
                Origin::State => finding.severity = Severity::Note,
                Origin::Check { .. } | Origin::Earlier | Origin::Condition => {}
            }
            if let Some(&position) = positions.get(&key(&finding)) {
                let known = &mut self.0[position].finding;
                known.severity = known.severity.max(finding.severity);
            } else {
                self.0.push(Listed { finding, origin });
            }
        }
        self.0.sort_by_cached_key(|Listed { finding, .. }| (Reverse(finding.severity), finding.code.position()));
    }

    /// Returns the entries.
    #[must_use]
    pub fn entries(&self) -> &[Listed] {
        &self.0
    }

    /// Returns the findings.
    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.0.iter().map(|listed| &listed.finding)
    }

    /// Returns copies of the findings.
    #[must_use]
    pub fn to_vec(&self) -> Vec<Finding> {
        self.iter().cloned().collect()
    }

    /// Returns whether nothing stops delivery or loses events.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.iter().any(Finding::is_error)
    }
}

/// The subject is compared as text, because a finding from another process has nothing else.
fn key(finding: &Finding) -> (&'static str, String) {
    (finding.code.name(), finding.subject.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes::{self, Code};

    const CHECK: Origin = Origin::Check { is_rechecked: false };

    fn warning(code: Code, subject: &'static str, what: &str) -> Finding {
        Finding::warning(code, subject, what, "")
    }

    fn shown(sources: &[(Origin, Vec<Finding>)]) -> Vec<(Severity, String)> {
        let mut list = FindingList::default();
        for (origin, findings) in sources {
            list.add(*origin, findings.clone());
        }
        list.iter().map(|finding| (finding.severity(), finding.what.clone())).collect()
    }

    #[test]
    fn order_does_not_depend_on_the_order_of_the_sources() {
        let mut sources = [
            (CHECK, vec![warning(codes::PRUNE_FAILED, "", "prune")]),
            (CHECK, vec![Finding::error(codes::TOPIC_MISSING, "", "topic", "")]),
            (Origin::Reason, vec![warning(codes::POSTGRES_SILENT, "", "silent")]),
            (Origin::State, vec![warning(codes::STANDING_BY, "", "standby")]),
        ];
        let expected = [
            (Severity::Error, "silent".to_owned()),
            (Severity::Error, "topic".to_owned()),
            (Severity::Warning, "prune".to_owned()),
            (Severity::Note, "standby".to_owned()),
        ];
        assert_eq!(shown(&sources), expected);
        sources.reverse();
        assert_eq!(shown(&sources), expected);
    }

    #[test]
    fn problem_of_two_sources_is_listed_once_with_the_higher_severity() {
        let checked = vec![warning(codes::PRUNE_FAILED, "a", "first"), warning(codes::PRUNE_FAILED, "a", "second")];
        let raised = vec![Finding::error(codes::PRUNE_FAILED, "a", "again", "")];
        let expected = [(Severity::Error, "first".to_owned()), (Severity::Warning, "second".to_owned())];
        assert_eq!(shown(&[(CHECK, checked), (Origin::Condition, raised)]), expected);
    }

    #[test]
    fn earlier_result_gives_way_and_an_alarm_replaces() {
        let checked = (CHECK, vec![warning(codes::GUARD_RETAINED_WAL, "guard", "now")]);
        let other = vec![Finding::error(codes::GUARD_RETAINED_WAL, "", "other", "")];
        assert_eq!(
            shown(&[checked.clone(), (Origin::Earlier, other.clone())]),
            [(Severity::Warning, "now".to_owned())]
        );
        assert_eq!(shown(&[checked, (Origin::Alarm, other)]), [(Severity::Error, "other".to_owned())]);
    }
}
