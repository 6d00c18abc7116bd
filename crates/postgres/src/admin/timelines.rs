//! Reads the server's timeline history, as far as the role may. Only a replication connection can request it.

use walpost_core::codes;
use walpost_core::position::Timeline;
use walpost_core::problem::Problem;
use walpost_core::wal::startup::ServerState;

use super::inspect::read_server;
use crate::client::connection::ConnectionSettings;
use crate::client::error::{Error, Phase, ServerError};
use crate::client::replication;
use crate::client::sql::Session;

/// PostgreSQL numbers timelines from 1.
pub(super) const UNKNOWN_TIMELINE: Timeline = Timeline(0);

/// What a role can see of the server.
#[derive(Debug, Clone)]
pub struct VisibleState {
    /// The state of the server.
    pub server: ServerState,
    /// Whether the server has a timeline history that the role may not read. No earlier timeline then counts as an
    /// ancestor, so the state is fit only for records of the current one.
    pub is_history_denied: bool,
}

impl VisibleState {
    /// Reads it. Requests the timeline history only if there is one.
    ///
    /// # Errors
    /// The session has ended, or a replication connection fails for another reason than the role.
    pub async fn read(session: &Session, settings: &ConnectionSettings) -> Result<Self, Error> {
        let (mut server, _) = read_server(session).await?;
        if server.timeline == UNKNOWN_TIMELINE {
            (server.system, server.timeline) = replication::identify_system(settings, session.endpoint()).await?;
        }
        let mut history = None;
        let mut is_history_denied = false;
        if server.timeline == Timeline(1) || server.in_recovery {
            history = Some(Vec::new());
        } else if session.is_observer() {
            is_history_denied = true;
        } else {
            match replication::timeline_history(settings, session.endpoint(), server.timeline).await {
                Err(error) if error.is_denied() => is_history_denied = true,
                result => history = result?,
            }
        }
        let server = ServerState {
            system: server.system,
            timeline: server.timeline,
            history,
            flushed: server.flushed,
            in_recovery: server.in_recovery,
            database: server.database,
        };
        Ok(Self { server, is_history_denied })
    }
}

/// Returns the error of a role that needs the timeline history, and may not read it.
#[must_use]
pub fn history_denied() -> Error {
    let what = "the server was promoted, and only a role with REPLICATION can check the relay's progress against the \
                timeline history";
    let hint = "Use the relay's role. Only if this is the relay's own role, give it REPLICATION";
    let error = ServerError::raised("WP001", Problem::new(codes::ROLE_LACKS_REPLICATION, what).hint(hint));
    Error::Server { phase: Phase::Query, error }
}
