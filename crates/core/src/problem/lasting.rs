//! Reports a lasting condition from any crate.
//!
//! `raise!` logs a finding, and adds it to those of the running relay. The status page, `walpost status`, the metric
//! `walpost_findings` and its alerts all read that list. A command has no list, so there the finding is only logged.

use std::sync::OnceLock;
use std::time::Duration;

use super::finding::Finding;
use super::subject::Subject;
use crate::codes::Code;
use crate::severity::Severity;
pub use crate::{log_finding, raise};

/// How long a condition is shown after it was last raised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// Until [`clear`] reports the end of its cause.
    UntilCleared,
    /// For this time at most. It suits a condition whose end the relay cannot see.
    For(Duration),
}

impl Lifetime {
    /// The lifetime of a finding about something that has happened, and that no check can see again.
    pub const HOUR: Self = Self::For(Duration::from_hours(1));

    /// The lifetime of a finding that is raised again about once a minute while its cause lasts.
    pub const UNLESS_RENEWED: Self = Self::For(Duration::from_mins(3));
}

/// The list of the relay's findings.
pub trait Findings: Send + Sync {
    /// Adds a finding, or replaces the one with the same code and subject.
    fn show(&self, finding: Finding, lifetime: Lifetime);

    /// Removes the finding with this code and subject, if there is one.
    fn clear(&self, code: Code, subject: &Subject);
}

static FINDINGS: OnceLock<Box<dyn Findings>> = OnceLock::new();

static ACCEPTED: OnceLock<Vec<Code>> = OnceLock::new();

/// Records the codes of the advice that the operator has accepted.
pub fn accept(codes: &[Code]) {
    ACCEPTED.get_or_init(|| codes.to_vec());
}

/// Returns whether an adapter must leave out this advice about a weak setting.
#[must_use]
pub fn is_accepted(advice: &Finding) -> bool {
    !advice.is_error() && ACCEPTED.get().is_some_and(|codes| codes.contains(&advice.code))
}

/// Sends the conditions of this process to a list. Only the first call has an effect.
pub fn show_in(findings: impl Findings + 'static) {
    FINDINGS.get_or_init(|| Box::new(findings));
}

/// Shows a condition that is already logged.
pub fn show(finding: Finding, lifetime: Lifetime) {
    if let Some(findings) = FINDINGS.get() {
        findings.show(finding, lifetime);
    }
}

/// Shows a weak setting that is already logged. It becomes a note, because the operator may have chosen it.
pub fn show_setting(finding: Finding, lifetime: Lifetime) {
    show(finding.at_most(Severity::Note), lifetime);
}

/// Reports that a condition has ended.
pub fn clear(code: Code, subject: impl Into<Subject>) {
    if let Some(findings) = FINDINGS.get() {
        findings.clear(code, &subject.into());
    }
}
