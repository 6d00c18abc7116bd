//! Why a row has no record, or none yet.

use std::sync::Arc;

use super::row_error::RowError;
use crate::codes;
use crate::problem::Problem;

/// The error of routing a row.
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
    /// What is unavailable, and why.
    pub problem: Arc<Problem>,
    /// Whether the registry has answered, and has no usable schema.
    pub is_missing: bool,
}

impl RouteError {
    /// Returns the error that a dead letter stores, for a caller that cannot wait or skip the row.
    #[must_use]
    pub fn into_rejection(self) -> RowError {
        match self {
            Self::Rejected(error) => error,
            Self::Pending(pending) => RowError { problem: pending.problem },
            Self::Filtered => {
                RowError::new(Problem::new(codes::ROW_FILTERED, "a filter of the outbox excludes the row"))
            }
        }
    }
}

impl From<RowError> for RouteError {
    fn from(error: RowError) -> Self {
        Self::Rejected(error)
    }
}
