//! Applies an operator's [pauses](walpost_postgres::own_records::pause) in WAL mode.
//!
//! A session has fixed pauses, which the relay reads once it has the slot. When they change, the session stops as it
//! does for a shutdown, so that no event is duplicated and no Kafka transaction stays open. The next one confirms them.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::chain;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::pause::Pauses;

use crate::config::Settings;
use crate::operations::pausing;
use crate::operations::reconfiguring::publisher::source;
use crate::operations::setting_up::schema::Schema;
use crate::telemetry::status::SharedStatus;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Follows the pauses of one connection.
pub(super) struct PauseWatch<'a> {
    pub(super) sql: &'a sql::Session,
    pub(super) settings: &'a Settings,
    pub(super) status: &'a SharedStatus,
    /// The pauses with which the connection began.
    pub(super) applied: &'a Pauses,
    pub(super) schema: &'a Schema,
    pub(super) walsender: Option<u32>,
}

impl PauseWatch<'_> {
    /// Confirms each revision that needs no other session, and completes at the first one that does. It also
    /// completes if the role loses one of the relay's tables. The next connection then waits for that table.
    pub(super) async fn changed(&self) {
        let mut current = self.applied.clone();
        while current.paused() == self.applied.paused() && !self.schema.has_lost_a_table(self.sql).await {
            self.status.show_pauses(&current);
            if let Some(pid) = self.walsender
                && let Err(error) = current.confirm(self.sql, &source(self.settings), &pid.to_string(), true).await
            {
                tracing::debug!(reason = chain(&error), "cannot confirm the pause; retrying");
            }
            sleep(CHECK_INTERVAL).await;
            match pausing::follow(self.sql, self.settings, &current).await {
                Ok(stored) => current = stored,
                // The next connection reports it.
                Err(PostgresError::DamagedRecord(_)) => break,
                // The session's watcher reports a lost connection.
                Err(_) => {}
            }
        }
        self.status.lock().is_changing_pause = true;
    }
}
