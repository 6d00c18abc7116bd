//! The results of checking a database or a broker: severity, subject, description and next step.

use std::fmt;

use crate::diagnostics::code;

/// How serious a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Information only.
    Note,
    /// The relay can run, but a problem that walpost cannot prevent may occur later.
    Warning,
    /// The relay cannot run, or would lose rows.
    Error,
}

/// One result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The affected object, as the configuration, the server or the broker names it.
    pub subject: String,
    /// The description of the problem. It starts with a [code].
    pub sentence: String,
    /// The next step, or an empty string if no action is needed.
    pub remedy: String,
}

impl Finding {
    /// Creates a finding with the given severity.
    pub fn new(
        severity: Severity,
        subject: impl Into<String>,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { severity, subject: subject.into(), sentence: message.into(), remedy: remedy.into() }
    }

    /// Creates a finding that prevents the relay from running.
    pub fn error(subject: impl Into<String>, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(Severity::Error, subject, message, remedy)
    }

    /// Creates a finding about a problem that may occur later.
    pub fn warning(subject: impl Into<String>, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(Severity::Warning, subject, message, remedy)
    }

    /// Creates an informational finding.
    pub fn note(subject: impl Into<String>, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(Severity::Note, subject, message, remedy)
    }
}

impl Finding {
    /// Formats the finding without its severity, for output that shows the severity separately, such as a log level.
    #[must_use]
    pub fn without_severity(&self) -> String {
        let Self { subject, sentence, remedy, .. } = self;
        let message = code::in_context(subject, sentence);
        if remedy.is_empty() { message } else { format!("{message}; {remedy}") }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        write!(f, "{severity}: {}", self.without_severity())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_as_one_line_with_optional_remedy() {
        assert_eq!(Finding::error("slot", "it is gone", "make it").to_string(), "error: slot: it is gone; make it");
        assert_eq!(Finding::error("slot", "it is gone", "make it").without_severity(), "slot: it is gone; make it");
        assert_eq!(Finding::note("brokers", "[a_code] three", "").to_string(), "note: [a_code] brokers: three");
        assert!(Severity::Error > Severity::Warning && Severity::Warning > Severity::Note);
    }
}
