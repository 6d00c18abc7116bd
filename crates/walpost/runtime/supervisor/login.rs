//! Retries a PostgreSQL login that fails after a successful start.
//!
//! During a rotation, the server and the secret files change at different moments. Each attempt reads the files again,
//! so the relay recovers without a restart. At startup the same failure is a configuration error and ends the process.

use walpost_core::diagnostics::failure::chain;
use walpost_core::wal::session::Cause;
use walpost_postgres::Class;

use super::Supervisor;
use super::decide::{Decision, Trouble};
use crate::telemetry::events;

impl Supervisor {
    /// Returns the decision to retry if the attempt failed to log in and this relay has streamed or stood by before.
    pub(super) fn retry_login(&self, trouble: &Trouble) -> Option<Decision> {
        if !self.has_streamed && self.stands_by_for.is_none() {
            return None;
        }
        let (class, reason) = match trouble {
            Trouble::Postgres(error) | Trouble::Session { cause: Cause::SourceLost, source_error: Some(error), .. } => {
                (error.class(), chain(error))
            }
            Trouble::Checkpoint(error) => (error.class()?, error.message()),
            Trouble::Letters(error) => (error.class()?, error.message()),
            _ => return None,
        };
        match class {
            Class::NeedsOperator(remedy) if class.is_login_failure() => {
                tracing::error!(code = "login_failed", reason, "cannot log in to PostgreSQL; retrying");
                Some(Decision::Again(events::with_remedy(&reason, Some(remedy))))
            }
            _ => None,
        }
    }
}
