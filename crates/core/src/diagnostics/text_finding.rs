//! Unstable: only walpost's own crates may use this path.
//!
//! A finding whose parts are already text. The released functions return it, under the name `Finding`.

use std::fmt;

use super::code;
use super::finding::Severity;

/// One result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextFinding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The affected object, as the configuration, the server or the broker names it.
    pub subject: String,
    /// The description of the problem. It starts with a [code].
    pub sentence: String,
    /// The next step, or an empty string if no action is needed.
    pub remedy: String,
}

impl TextFinding {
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

impl TextFinding {
    /// Formats the finding without its severity, for output that shows the severity separately, such as a log level.
    #[must_use]
    pub fn without_severity(&self) -> String {
        let Self { subject, sentence, remedy, .. } = self;
        let message = code::in_context(subject, sentence);
        if remedy.is_empty() { message } else { format!("{message}; {remedy}") }
    }
}

impl fmt::Display for TextFinding {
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
        assert_eq!(TextFinding::error("slot", "it is gone", "make it").to_string(), "error: slot: it is gone; make it");
        assert_eq!(TextFinding::error("slot", "it is gone", "make it").without_severity(), "slot: it is gone; make it");
        assert_eq!(TextFinding::note("brokers", "[a_code] three", "").to_string(), "note: [a_code] brokers: three");
        assert!(Severity::Error > Severity::Warning && Severity::Warning > Severity::Note);
    }
}
