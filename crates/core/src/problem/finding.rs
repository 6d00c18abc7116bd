//! A problem that a check or the running relay has found.

use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::Problem;
use super::hint::Hint;
use crate::codes::Code;
use crate::diagnostics::finding::Severity;

/// One problem of one subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// The stable code.
    pub code: Code,
    /// The affected object, as the configuration, the server or the broker names it. Empty for the relay as a whole.
    pub subject: String,
    /// What is wrong.
    pub message: String,
    /// Why, if another error says so. It may start with that error's code.
    pub cause: Option<String>,
    /// The next step. It may be empty.
    pub hint: Hint,
    /// The missing topic that it is about, or that causes it.
    pub missing_topic: Option<TopicId>,
}

/// Links the findings about one topic. It is a hash, because many functions return a finding, which must stay small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicId([u8; 6]);

impl TopicId {
    /// Returns the ID of the topic with this name.
    #[must_use]
    pub fn of(name: &str) -> Self {
        let [id @ .., _, _] = BuildHasherDefault::<DefaultHasher>::default().hash_one(name).to_be_bytes();
        Self(id)
    }
}

impl Finding {
    /// Creates a finding without a cause.
    pub fn new(
        severity: Severity,
        code: Code,
        subject: impl Into<String>,
        message: impl Into<String>,
        hint: impl Into<Hint>,
    ) -> Self {
        Self {
            severity,
            code,
            subject: subject.into(),
            message: message.into(),
            cause: None,
            hint: hint.into(),
            missing_topic: None,
        }
    }

    /// Creates a finding that stops delivery or loses events.
    pub fn error(code: Code, subject: impl Into<String>, message: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Severity::Error, code, subject, message, hint)
    }

    /// Creates a finding about a risk, or about upkeep that fails.
    pub fn warning(code: Code, subject: impl Into<String>, message: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Severity::Warning, code, subject, message, hint)
    }

    /// Creates an informational finding.
    pub fn note(code: Code, subject: impl Into<String>, message: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Severity::Note, code, subject, message, hint)
    }

    /// Gives a diagnostic a severity and a subject.
    pub fn of(severity: Severity, subject: impl Into<String>, problem: Problem) -> Self {
        let Problem { code, what, cause, hint } = problem;
        Self { severity, code, subject: subject.into(), message: what, cause, hint, missing_topic: None }
    }

    /// Adds the cause.
    #[must_use]
    pub fn cause(self, cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// Adds a further next step.
    #[must_use]
    pub fn also(self, hint: impl Into<Hint>) -> Self {
        Self { hint: self.hint.also(hint), ..self }
    }

    /// Returns whether it stops delivery or loses events.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// Returns whether both are about the same problem. The numbers in a message can change while the problem stays.
    #[must_use]
    pub fn is_same_problem(&self, other: &Self) -> bool {
        self.code == other.code && self.subject == other.subject
    }

    /// Returns the subject and the message.
    #[must_use]
    pub fn summary(&self) -> String {
        let names_subject = self.subject.is_empty() || self.message.starts_with(&format!("{} ", self.subject));
        if names_subject { self.message.clone() } else { format!("{}: {}", self.subject, self.message) }
    }

    /// Returns the line that `Display` writes, with its commands still typed.
    #[must_use]
    pub fn to_line(&self) -> Hint {
        Problem::from(self.clone()).to_line()
    }

    /// Returns the message and the cause.
    #[must_use]
    pub fn message_with_cause(&self) -> String {
        match &self.cause {
            Some(cause) => format!("{}: {cause}", self.message),
            None => self.message.clone(),
        }
    }
}

/// Writes one line without the severity, `[code] subject: message: cause; hint`.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Problem::from(self.clone()).fmt(f)
    }
}

impl From<Finding> for Problem {
    fn from(finding: Finding) -> Self {
        Self { code: finding.code, what: finding.summary(), cause: finding.cause, hint: finding.hint }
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
