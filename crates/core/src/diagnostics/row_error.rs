//! The error for a row that cannot become a record.

use std::sync::Arc;

use crate::problem::Problem;

/// A row cannot become a record, or the broker will never accept its record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct RowError {
    /// What is wrong with the row. It names the column or the value's type, never the value. All rows of a relation
    /// can share it, and the result of routing stays small.
    pub problem: Arc<Problem>,
}

impl RowError {
    /// Creates an error.
    #[cold]
    #[must_use]
    pub fn new(problem: Problem) -> Self {
        Self { problem: Arc::new(problem) }
    }
}

impl From<&RowError> for Problem {
    fn from(error: &RowError) -> Self {
        Self::clone(&error.problem)
    }
}

impl From<RowError> for Problem {
    fn from(error: RowError) -> Self {
        Arc::unwrap_or_clone(error.problem)
    }
}
