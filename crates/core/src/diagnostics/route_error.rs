//! Unstable: only walpost's own crates may use this path.
//!
//! Why a row has no record, or none yet.

use super::row_error::RowError;

/// The error of routing a row. [`RowError`] was released without room for a second kind, so the released functions
/// derive theirs from this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteError {
    /// The row can never become a record as it is.
    Rejected(RowError),
    /// The row's schema is unavailable. The caller must route the row again later, and must not publish later rows
    /// first.
    Pending(PendingSchema),
    /// A filter of the outbox excludes the row.
    Filtered,
}

/// Why a schema is unavailable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingSchema {
    /// The error message.
    pub reason: String,
    /// Whether the registry has answered, and has no usable schema.
    pub is_missing: bool,
}

impl RouteError {
    /// Converts the error of a released trait method, which code outside walpost may implement.
    #[must_use]
    pub fn from_released(error: RowError) -> Self {
        match error.pending_reason() {
            Some(reason) => Self::Pending(PendingSchema { reason: reason.to_owned(), is_missing: false }),
            None => Self::Rejected(error),
        }
    }

    /// Converts to the error of a released function.
    #[must_use]
    pub fn into_released(self) -> RowError {
        match self {
            Self::Rejected(error) => error,
            Self::Pending(pending) => RowError::pending(&pending.reason),
            Self::Filtered => RowError::new("[row_filtered] a filter of the outbox excludes the row"),
        }
    }
}

impl From<RowError> for RouteError {
    fn from(error: RowError) -> Self {
        Self::Rejected(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_errors_keep_their_kind() {
        for (released, is_pending) in [(RowError::pending("a"), true), (RowError::new("b"), false)] {
            let error = RouteError::from_released(released.clone());
            assert_eq!(matches!(error, RouteError::Pending(_)), is_pending);
            assert_eq!(error.into_released(), released);
        }
    }
}
