//! Turns an inspection into findings, each with a remedy.
//!
//! These checks do no I/O: [`findings`] uses only what [`crate::admin::inspect`] has read. `walpost_core::wal::startup`
//! decides separately whether the slot and the checkpoint allow a start.

use walpost_core::codes;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::diagnostics::text_finding::TextFinding;
use walpost_core::problem::finding::released;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use super::checks;
pub use super::checks::{Change, Coverage};
use super::inspect::{InsertPath, InspectedTable, Inspection, Publication, Role, Subject};

/// Returns all findings for an inspection, the most severe first.
#[must_use]
pub fn findings(inspection: &Inspection, subject: &Subject) -> Vec<TextFinding> {
    released(checks::findings(inspection, subject))
}

/// Reports a database encoding whose text may not convert to UTF-8.
#[must_use]
pub fn encoding(name: &str) -> Option<TextFinding> {
    checks::encoding(name).map(Into::into)
}

/// Reports a role that cannot replicate.
#[must_use]
pub fn no_replication(role: &Role) -> Option<TextFinding> {
    checks::no_replication(role).map(Into::into)
}

/// Reports the first outbox whose rows a relay that has run before would skip.
#[must_use]
pub fn gap(publications: &[Publication], missing: &[TableName], subject: &Subject) -> Option<TextFinding> {
    checks::unpublished_outbox(publications, missing, subject).map(Into::into)
}

/// Like [`gap`], for a relay that has not run yet.
#[must_use]
pub fn unprepared(publications: &[Publication], missing: &[TableName], subject: &Subject) -> Option<TextFinding> {
    checks::unprepared(publications, missing, subject).map(Into::into)
}

/// Returns `remedy`, preceded by a suggestion if one of the `known` names is similar to `name`.
#[must_use]
pub fn meant_or(name: &str, known: &[String], key: &str, remedy: &str) -> String {
    checks::meant_or(name, known, key, Hint::new(remedy)).to_string()
}

/// Warns about the tables that inherit from an outbox, and are not outboxes themselves.
#[must_use]
pub fn heirs(tables: &[InspectedTable]) -> Vec<TextFinding> {
    released(checks::heirs(tables))
}

/// Reports an outbox whose rows a dead letter cannot reference.
#[must_use]
pub fn unreferable(inspected: &InspectedTable, publications: &[Publication]) -> Option<TextFinding> {
    checks::unreferable(inspected, publications).map(Into::into)
}

/// Returns a note for each row filter on an outbox.
#[must_use]
pub fn filters(publications: &[Publication], subject: &Subject) -> Vec<TextFinding> {
    released(checks::filters(publications, subject))
}

/// Returns every way in which the rows of the outboxes can miss the stream.
#[must_use]
pub fn bypasses(paths: &[InsertPath], publications: &[Publication]) -> Vec<Bypass> {
    let findings = checks::bypasses(paths, publications).into_iter();
    findings.map(|finding| Bypass { code: finding.code.name(), finding: finding.into() }).collect()
}

/// One way in which rows of an outbox can miss the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bypass {
    /// A stable name for the kind of bypass, for the log.
    pub code: &'static str,
    /// The description and the remedy.
    pub finding: TextFinding,
}

impl Bypass {
    /// Whether this bypass prevents the relay from running.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.finding.severity == Severity::Error
    }

    /// Whether [`findings`] reports the same problem.
    #[must_use]
    pub fn is_among_findings(&self) -> bool {
        let shared = [
            codes::OUTBOX_NOT_A_TABLE,
            codes::OUTBOX_UNLOGGED,
            codes::OUTBOX_PUBLISHED_AS_ANCESTOR,
            codes::OUTBOX_INHERITANCE_CHILD,
        ];
        shared.iter().any(|code| code.name() == self.code)
    }

    /// Whether [`heirs`] reports the same problem.
    #[must_use]
    pub fn is_inheritance(&self) -> bool {
        self.code == codes::OUTBOX_INHERITANCE_CHILD.name()
    }
}
