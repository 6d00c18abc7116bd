//! The error of an operation, and its conversion to the error of a command.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::wal::startup::StartState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::checkpoint::Error as StoreError;

use crate::backends::checkpoint::Error as CheckpointError;
use crate::backends::dlq::Error as DlqError;
use crate::exit::{CommandError, Exit};

/// An error from the setup or another operation.
#[derive(Debug)]
pub(crate) enum SetupError {
    /// PostgreSQL is unreachable or rejected a statement.
    Postgres(PostgresError),
    /// The checkpoint store is unreachable or rejected a request.
    Checkpoint(CheckpointError),
    /// The DLQ store is unreachable or rejected a request.
    Dlq(DlqError),
    /// A problem that the operator must fix prevents the setup.
    Refused(CommandError),
}

impl SetupError {
    pub(crate) fn problem(&self) -> Problem {
        match self {
            Self::Postgres(error) => error.problem(),
            Self::Checkpoint(error) => error.problem(),
            Self::Dlq(error) => error.problem(),
            Self::Refused(error) => error.problem(),
        }
    }

    /// Returns whether the same request may succeed later without an operator.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Postgres(error) => error.class().is_retried(),
            Self::Checkpoint(error) => error.is_retried(),
            Self::Dlq(error) => error.exit() == Exit::Unreachable,
            Self::Refused(error) => error.exit == Exit::Unreachable,
        }
    }
}

walpost_core::error_with_problem!(SetupError);

impl From<PostgresError> for SetupError {
    fn from(error: PostgresError) -> Self {
        Self::Postgres(error)
    }
}

impl From<CheckpointError> for SetupError {
    fn from(error: CheckpointError) -> Self {
        Self::Checkpoint(error)
    }
}

impl From<DlqError> for SetupError {
    fn from(error: DlqError) -> Self {
        Self::Dlq(error)
    }
}

impl From<StoreError> for SetupError {
    fn from(error: StoreError) -> Self {
        Self::Checkpoint(error.into())
    }
}

impl From<CommandError> for SetupError {
    fn from(error: CommandError) -> Self {
        Self::Refused(error)
    }
}

impl From<&PostgresError> for CommandError {
    fn from(error: &PostgresError) -> Self {
        Self::new(Exit::of_source(error.class()), error)
    }
}

impl From<PostgresError> for CommandError {
    fn from(error: PostgresError) -> Self {
        Self::from(&error)
    }
}

impl From<CheckpointError> for CommandError {
    fn from(error: CheckpointError) -> Self {
        Self::new(error.exit(), error)
    }
}

impl From<SetupError> for CommandError {
    fn from(error: SetupError) -> Self {
        match error {
            SetupError::Postgres(error) => error.into(),
            SetupError::Checkpoint(error) => error.into(),
            SetupError::Dlq(error) => error.into(),
            SetupError::Refused(error) => error,
        }
    }
}

/// Returns the error of a relay that cannot start in this state.
pub(crate) fn start_error(state: &StartState) -> CommandError {
    CommandError::new(Exit::of_start(state), start_problem(state))
}

/// Returns why a relay cannot start. Only a plain resume has no problem, and no caller refuses that state.
pub(crate) fn start_problem(state: &StartState) -> Problem {
    state.problem().unwrap_or_else(|| Problem::new(codes::UNEXPECTED, "the slot and the checkpoint agree"))
}

/// Fails if any finding is an error.
pub(crate) fn refuse_errors(findings: &[Finding]) -> Result<(), CommandError> {
    let errors = Vec::from_iter(findings.iter().filter(|finding| finding.is_error()).cloned());
    if errors.is_empty() { Ok(()) } else { Err(CommandError::of_all(Exit::SourceRefused, errors)) }
}
