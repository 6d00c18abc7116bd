//! The error of a row that cannot become a record.

/// A row that cannot become a record, or that the broker will never take.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct RowError {
    /// What is wrong with the row, and where: it names the column or the value's kind, never its content.
    pub reason: String,
}

impl RowError {
    /// A fault for this reason.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}
