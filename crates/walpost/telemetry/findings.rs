//! The findings of the running relay. The metrics, the status page and `walpost status` show them.
//!
//! A check replaces its whole result. Any other code [raises](walpost_core::problem::lasting) a single condition.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use walpost_core::codes::{self, Code};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::list::{FindingList, Origin};
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;

use super::status::SharedStatus;

/// Rows choose some subjects, such as topics, so the oldest condition gives way at this number.
const MAX_CONDITIONS: usize = 200;

/// The conditions of this process, oldest first. The adapters raise them before and outside any session.
static CONDITIONS: Conditions = Conditions(Mutex::new(Vec::new()));

static CONFIGURATION: OnceLock<Vec<Finding>> = OnceLock::new();

struct Conditions(Mutex<Vec<Condition>>);

struct Condition {
    finding: Finding,
    expires_at: Option<Instant>,
}

impl Conditions {
    fn current(&self) -> MutexGuard<'_, Vec<Condition>> {
        let mut conditions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        conditions.retain(|condition| condition.expires_at.is_none_or(|at| now < at));
        conditions
    }
}

impl lasting::Findings for &Conditions {
    fn show(&self, finding: Finding, lifetime: Lifetime) {
        let expires_at = match lifetime {
            Lifetime::UntilCleared => None,
            Lifetime::For(duration) => Instant::now().checked_add(duration),
        };
        let mut conditions = self.current();
        conditions.retain(|known| !known.finding.is_same_problem(&finding));
        if conditions.len() >= MAX_CONDITIONS {
            // A flood of warnings must not push out an error.
            let lowest = conditions.iter().map(|known| known.finding.severity()).min();
            let oldest = conditions.iter().position(|known| Some(known.finding.severity()) == lowest);
            conditions.remove(oldest.unwrap_or_default());
        }
        conditions.push(Condition { finding, expires_at });
    }

    fn clear(&self, code: Code, subject: &Subject) {
        self.current().retain(|known| known.finding.code != code || !known.finding.subject.is_same(subject));
    }
}

/// Starts to keep the conditions that this process raises, after the notes about its configuration.
pub(crate) fn keep_conditions(configuration: Vec<Finding>) {
    CONFIGURATION.get_or_init(|| configuration);
    lasting::show_in(&CONDITIONS);
}

/// Returns whether a condition with this code and subject is shown.
pub(crate) fn is_raised(finding: &Finding) -> bool {
    CONDITIONS.current().iter().any(|known| known.finding.is_same_problem(finding))
}

/// Shows a finding, and logs it unless it is already shown.
pub(crate) fn raise_once(finding: Finding, lifetime: Lifetime) {
    if !is_raised(&finding) {
        log_finding!(&finding);
    }
    lasting::show(finding, lifetime);
}

/// The last result of each of the relay's checks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Findings {
    results: BTreeMap<&'static str, CheckResult>,
}

#[derive(Debug, Clone)]
struct CheckResult {
    findings: Vec<Finding>,
    is_rechecked: bool,
}

impl Findings {
    pub(super) fn replace(&mut self, check: &'static str, findings: Vec<Finding>, is_rechecked: bool) {
        self.results.insert(check, CheckResult { findings, is_rechecked });
    }

    /// Returns the results of the checks, the notes about the configuration, and the conditions.
    pub(crate) fn all(&self) -> FindingList {
        let mut list = FindingList::default();
        for result in self.results.values() {
            list.add(Origin::Check { is_rechecked: result.is_rechecked }, result.findings.clone());
        }
        list.add(Origin::Earlier, CONFIGURATION.get().into_iter().flatten().cloned());
        list.add(Origin::Condition, CONDITIONS.current().iter().map(|condition| condition.finding.clone()));
        list
    }
}

impl SharedStatus {
    /// Shows the result of a check in place of its last one. The caller logs what is new.
    pub(crate) fn show_findings(&self, check: &'static str, findings: Vec<Finding>, is_rechecked: bool) {
        self.lock().findings.replace(check, findings, is_rechecked);
    }

    /// Like [`raise_once`], for a problem that a check reports too.
    #[cfg(feature = "kafka")]
    pub(crate) fn raise_unless_shown(&self, finding: Finding, lifetime: Lifetime) {
        let shown = self.lock().findings.all();
        if !shown.iter().any(|known| known.is_same_problem(&finding)) {
            log_finding!(&finding);
        }
        lasting::show(finding, lifetime);
    }
}

/// The list of `/readyz` that has a finding as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum List {
    Reasons,
    Warnings,
    Findings,
}

/// A finding in `/readyz`, with its parts. The field names are a stable interface.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Detail {
    pub(crate) list: List,
    severity: String,
    code: String,
    subject: String,
    message: String,
    cause: Option<String>,
    /// The problems in `cause`, outermost first.
    #[serde(default)]
    causes: Vec<DetailCause>,
    #[serde(default)]
    topic: Option<String>,
    hint: Hint,
    pub(crate) rechecked: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct DetailCause {
    code: String,
    message: String,
}

impl Detail {
    pub(crate) fn new(list: List, finding: &Finding, is_rechecked: bool) -> Self {
        let mut causes = Vec::new();
        for cause in finding.causes() {
            let is_innermost = cause.causes().next().is_none();
            let message = if is_innermost { cause.without_code() } else { cause.summary() };
            causes.push(DetailCause { code: cause.code.name().to_owned(), message });
        }
        Self {
            list,
            severity: severity_name(finding.severity()).to_owned(),
            code: finding.code.name().to_owned(),
            subject: finding.subject.to_string(),
            message: finding.what.clone(),
            cause: finding.cause.as_ref().map(ToString::to_string),
            causes,
            topic: finding.topic.as_deref().map(str::to_owned),
            hint: finding.hint.clone(),
            rechecked: is_rechecked,
        }
    }

    pub(crate) fn into_finding(self) -> Finding {
        let Self { severity, code, subject, message, cause, causes, topic, hint, .. } = self;
        let mut known = [Severity::Note, Severity::Error].into_iter();
        let severity = known.find(|known| severity_name(*known) == severity).unwrap_or(Severity::Warning);
        let causes = causes.into_iter().rev().map(|cause| reported(&cause.code, cause.message));
        let problem = reported(&code, message);
        let problem = match (causes.reduce(|inner, outer| outer.because(inner)), cause) {
            (Some(cause), _) => problem.because(cause),
            (None, Some(text)) => problem.cause(text),
            (None, None) => problem,
        };
        Finding::of(severity, Subject::other(subject), Problem { topic: topic.map(Into::into), ..problem.hint(hint) })
    }
}

/// Returns a problem that another process reports. A later release can have a code that this one does not know.
fn reported(code: &str, message: String) -> Problem {
    match codes::find(code) {
        Some(entry) => Problem::new(entry.code, message),
        None => Problem::new(codes::RELAY_REPORTS, format!("{message} (code {code})")),
    }
}

pub(crate) fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Note => "note",
        Severity::Warning => "warning",
        Severity::Error => "error",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use walpost_core::problem::lasting::Findings as _;

    use super::*;

    fn warning(subject: &str) -> Finding {
        Finding::warning(codes::PRUNE_FAILED, Subject::other(subject), "a", Hint::run("check"))
    }

    fn subjects(conditions: &Conditions) -> Vec<String> {
        conditions.current().iter().map(|known| known.finding.subject.to_string()).collect()
    }

    #[test]
    fn condition_ends_when_it_is_cleared_or_expires() {
        let conditions = &Conditions(Mutex::default());
        for subject in ["a", "b", "a"] {
            conditions.show(warning(subject), Lifetime::UntilCleared);
        }
        conditions.show(warning("c"), Lifetime::For(Duration::ZERO));
        assert_eq!(subjects(conditions), ["b", "a"]);
        conditions.clear(codes::PRUNE_FAILED, &"a".into());
        conditions.clear(codes::ARCHIVE_FAILED, &"b".into());
        assert_eq!(subjects(conditions), ["b"]);
    }

    #[test]
    fn many_warnings_do_not_push_out_an_error() {
        let conditions = &Conditions(Mutex::default());
        conditions.show(Finding::of(Severity::Error, "", warning("error")), Lifetime::HOUR);
        for number in 0..2 * MAX_CONDITIONS {
            conditions.show(warning(&number.to_string()), Lifetime::HOUR);
        }
        let subjects = subjects(conditions);
        assert_eq!((subjects.len(), subjects[0].as_str()), (MAX_CONDITIONS, "error"));
    }

    #[test]
    fn detail_keeps_all_parts_and_the_code_of_a_later_release() {
        let inner = Problem::new(codes::TOPIC_MISSING, "c");
        let finding = warning("a").of_topic("orders").because(Problem::new(codes::ROWS_HELD, "b").because(inner));
        let detail = Detail::new(List::Findings, &finding, false);
        assert_eq!(detail.clone().into_finding(), finding);
        let later = Detail { code: "later_code".to_owned(), ..detail }.into_finding();
        assert_eq!((later.code, later.what.as_str()), (codes::RELAY_REPORTS, "a (code later_code)"));
    }
}
