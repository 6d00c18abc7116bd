//! The error of an operation, and its conversion to the error of a command.

use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::finding::Finding;
use walpost_core::wal::startup::StartState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::checkpoint::Error as StoreError;

use crate::backends::checkpoint::Error as CheckpointError;
use crate::backends::dlq::Error as DlqError;
use crate::exit::{CommandError, Exit};
use crate::telemetry::events;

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
        let message = events::with_remedy(&chain(error), error.remedy());
        Self::with_message(Exit::of_source(error.class()), message)
    }
}

impl From<PostgresError> for CommandError {
    fn from(error: PostgresError) -> Self {
        Self::from(&error)
    }
}

impl From<CheckpointError> for CommandError {
    fn from(error: CheckpointError) -> Self {
        Self::with_message(error.exit(), error.with_remedy())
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
    let message = events::with_remedy(&state.message(), state.remedy().as_deref());
    CommandError::with_message(Exit::of_start(state), message)
}

/// Fails if any finding is an error.
pub(crate) fn refuse_errors(findings: &[Finding]) -> Result<(), CommandError> {
    let errors = Vec::from_iter(findings.iter().filter(|finding| finding.is_error()).cloned());
    if errors.is_empty() { Ok(()) } else { Err(CommandError::of_findings(Exit::SourceRefused, errors)) }
}
