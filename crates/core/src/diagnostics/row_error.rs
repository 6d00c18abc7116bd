//! The error for a row that cannot become a record.

/// A row cannot become a record, or the broker will never accept its record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct RowError {
    /// What is wrong with the row. It names the column or the value's type, never the value.
    pub reason: String,
}

impl RowError {
    /// Creates an error with this message.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}
