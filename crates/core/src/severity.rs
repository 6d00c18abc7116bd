//! The severity of a finding.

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
