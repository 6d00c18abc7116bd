//! Retries a PostgreSQL login that fails after a successful start.
//!
//! During a rotation, the server and the secret files change at different moments. Each attempt reads the files again,
//! so the relay recovers without a restart. At startup the same failure is a configuration error and ends the process.
//! A failing password command is always retried, because its secrets agent may start after the relay.

use walpost_core::diagnostics::failure::chain;
use walpost_core::wal::session::Cause;
use walpost_postgres::{Class, Error};

use super::Supervisor;
use super::decide::{AttemptEnd, Decision};
use crate::telemetry::events;

impl Supervisor {
    /// Returns the decision to retry if the attempt failed to log in and this relay has streamed or stood by before.
    pub(super) fn retry_login(&self, ending: &AttemptEnd) -> Option<Decision> {
        let is_command =
            matches!(ending, AttemptEnd::Postgres(Error::PasswordCommand { .. } | Error::LoginToken { .. }));
        if !is_command && !self.milestones.has_streamed && !self.waits.has_reason() {
            return None;
        }
        let (class, reason) = match ending {
            AttemptEnd::Postgres(error)
            | AttemptEnd::Session { cause: Cause::SourceLost, source_error: Some(error), .. } => {
                (error.class(), chain(error))
            }
            AttemptEnd::Checkpoint(error) => (error.class()?, error.message()),
            AttemptEnd::Dlq(error) => (error.class()?, error.message()),
            _ => return None,
        };
        match class {
            Class::NeedsOperator(remedy) if class.is_login_failure() => {
                tracing::error!(code = "login_failed", reason, "cannot log in to PostgreSQL; retrying");
                Some(Decision::Retry(events::with_remedy(&reason, Some(remedy))))
            }
            _ => None,
        }
    }
}
