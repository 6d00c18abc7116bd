//! The error for a row that cannot become a record.

/// Marks a pending error. Only the released functions use it; walpost's own code uses `RouteError`.
const PENDING: &str = "pending: ";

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

    /// Creates an error that is not the row's fault: its schema has not arrived from the registry. The caller must
    /// route the row again later, and must not publish later rows first.
    #[must_use]
    pub fn pending(reason: &str) -> Self {
        Self::new([PENDING, reason].concat())
    }

    /// Returns the reason if this error is [pending](Self::pending).
    #[must_use]
    pub fn pending_reason(&self) -> Option<&str> {
        self.reason.strip_prefix(PENDING)
    }
}
