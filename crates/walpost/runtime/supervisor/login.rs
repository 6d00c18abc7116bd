//! Retries a PostgreSQL login that fails after a successful start.
//!
//! During a rotation, the server and the secret files change at different moments. Each attempt reads the files again,
//! so the relay recovers without a restart. At startup the same failure is a configuration error and ends the process.
//! A failing password command is always retried, because its secrets agent may start after the relay.

use walpost_core::problem::logged;
use walpost_core::wal::session::Cause;
use walpost_postgres::Error;

use super::Supervisor;
use super::decide::{AttemptEnd, Decision};
use crate::backends::{checkpoint, dlq};

impl Supervisor {
    /// Returns the decision to retry if the attempt failed to log in and this relay has streamed or stood by before.
    pub(super) fn retry_login(&self, ending: &AttemptEnd) -> Option<Decision> {
        let is_command =
            matches!(ending, AttemptEnd::Postgres(Error::PasswordCommand { .. } | Error::LoginToken { .. }));
        if !is_command && !self.milestones.has_streamed && !self.waits.has_reason() {
            return None;
        }
        let (is_login_failure, reason) = match ending {
            AttemptEnd::Postgres(error)
            | AttemptEnd::Session { cause: Cause::SourceLost, source_error: Some(error), .. } => {
                (error.is_login_failure(), error.problem())
            }
            AttemptEnd::Checkpoint(checkpoint::Error::Own(error)) => (error.is_login_failure(), error.problem()),
            AttemptEnd::Dlq(dlq::Error::Table(error)) => (error.is_login_failure(), error.problem()),
            _ => return None,
        };
        if !is_login_failure {
            return None;
        }
        tracing::error!(
            code = "login_failed",
            reason = logged::reason(&reason),
            "cannot log in to PostgreSQL; retrying"
        );
        Some(Decision::Retry(reason))
    }
}
