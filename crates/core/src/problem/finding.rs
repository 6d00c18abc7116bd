//! A problem that a check or the running relay has found.

use std::fmt;
use std::ops::{Deref, DerefMut};

use super::Problem;
use super::hint::Hint;
use super::subject::Subject;
use crate::codes::Code;
use crate::severity::Severity;

/// A problem, and how serious it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Only the [list](super::list) can raise it, so that all views agree about what stops the relay.
    pub(super) severity: Severity,
    /// What is wrong.
    pub problem: Problem,
}

impl Finding {
    /// Creates a finding without a cause.
    pub fn new(
        severity: Severity,
        code: Code,
        subject: impl Into<Subject>,
        what: impl Into<String>,
        hint: impl Into<Hint>,
    ) -> Self {
        Self::of(severity, subject, Problem::new(code, what).hint(hint))
    }

    /// Creates a finding that stops delivery or loses events.
    pub fn error(code: Code, subject: impl Into<Subject>, what: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Severity::Error, code, subject, what, hint)
    }

    /// Creates a finding about a risk, or about upkeep that fails.
    pub fn warning(code: Code, subject: impl Into<Subject>, what: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Severity::Warning, code, subject, what, hint)
    }

    /// Creates an informational finding.
    pub fn note(code: Code, subject: impl Into<Subject>, what: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Severity::Note, code, subject, what, hint)
    }

    /// Gives a problem a severity and a subject.
    pub fn of(severity: Severity, subject: impl Into<Subject>, problem: impl Into<Problem>) -> Self {
        Self { severity, problem: problem.into().about(subject) }
    }

    /// Sets a cause that has no code.
    #[must_use]
    pub fn cause(self, cause: impl fmt::Display) -> Self {
        Self { problem: self.problem.cause(cause), ..self }
    }

    /// Sets another problem as the cause, as [`Problem::because`] does.
    #[must_use]
    pub fn because(self, cause: impl Into<Problem>) -> Self {
        Self { problem: self.problem.because(cause), ..self }
    }

    /// Replaces the next step.
    #[must_use]
    pub fn hint(self, hint: impl Into<Hint>) -> Self {
        Self { problem: self.problem.hint(hint), ..self }
    }

    /// Adds a further next step.
    #[must_use]
    pub fn also(self, hint: impl Into<Hint>) -> Self {
        Self { problem: self.problem.also(hint), ..self }
    }

    /// Says which topic it is about.
    #[must_use]
    pub fn of_topic(self, topic: &str) -> Self {
        Self { problem: self.problem.of_topic(topic), ..self }
    }

    /// Lowers its severity, for a reader to whom it matters less.
    #[must_use]
    pub fn at_most(self, highest: Severity) -> Self {
        Self { severity: self.severity.min(highest), ..self }
    }

    /// Returns how serious it is.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.severity
    }

    /// Returns whether it stops delivery or loses events.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl Deref for Finding {
    type Target = Problem;

    fn deref(&self) -> &Problem {
        &self.problem
    }
}

impl DerefMut for Finding {
    fn deref_mut(&mut self) -> &mut Problem {
        &mut self.problem
    }
}

/// Writes the problem's line, without the severity.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem.fmt(f)
    }
}

impl From<Finding> for Problem {
    fn from(finding: Finding) -> Self {
        finding.problem
    }
}

impl From<&Finding> for Problem {
    fn from(finding: &Finding) -> Self {
        finding.problem.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes;

    #[test]
    fn formats_as_one_line() {
        let finding = Finding::error(codes::SLOT_MISSING, "source.slot", "it is gone", Hint::run("repair")).cause("a");
        let line = "[slot_missing] source.slot: it is gone: a; run: walpost repair";
        assert_eq!(finding.to_string(), line);
        assert_eq!(finding.to_line().to_string(), line);
        assert!(finding.to_line().parts().ends_with(finding.hint.parts()));
        assert_eq!(Finding::note(codes::STARTING, "", "wait", "").to_string(), "[starting] wait");
    }
}
