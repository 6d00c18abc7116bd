//! Lets a role without REPLICATION, such as the outbox's owner, work on a server that was promoted.
//!
//! That role cannot read the timeline history. It does not need to once the relay has run on the promoted server,
//! because the relay's progress is then on the current timeline.

use walpost_core::position::Checkpoint;
use walpost_core::wal::startup::{ServerState, Switch};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::timelines::{VisibleState, history_denied};
use walpost_postgres::client::sql;
use walpost_postgres::own_records::origin;

use crate::config::Settings;

/// The state of the server, for a comparison with the relay's progress.
#[derive(Debug)]
pub(crate) enum Lineage {
    /// The comparison is valid.
    Known(ServerState),
    /// The progress is from before a promotion, and the role cannot see whether the server has it. The state assumes
    /// that it has the checkpoint. That is enough to find other problems, but nothing may be written because of it.
    Assumed(ServerState),
}

impl Lineage {
    pub(crate) async fn read(
        sql: &sql::Session,
        settings: &Settings,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<Self, PostgresError> {
        let VisibleState { mut server, is_history_denied } = VisibleState::read(sql, settings.connection()).await?;
        if !is_history_denied {
            return Ok(Self::Known(server));
        }
        let of_checkpoint = checkpoint.map(|checkpoint| checkpoint.timeline);
        let of_records = origin::timeline(sql, settings.name()).await?;
        if [of_checkpoint, of_records].into_iter().flatten().all(|timeline| timeline >= server.timeline) {
            return Ok(Self::Known(server));
        }
        server.history = of_checkpoint.map(|timeline| vec![Switch { timeline, end: server.flushed }]);
        Ok(Self::Assumed(server))
    }

    /// Returns the state, unless it rests on an assumption.
    pub(crate) fn known(self) -> Result<ServerState, PostgresError> {
        match self {
            Self::Known(server) => Ok(server),
            Self::Assumed(_) => Err(history_denied()),
        }
    }

    /// Returns the state in either case.
    pub(crate) fn known_or_assumed(self) -> ServerState {
        let (Self::Known(server) | Self::Assumed(server)) = self;
        server
    }
}
