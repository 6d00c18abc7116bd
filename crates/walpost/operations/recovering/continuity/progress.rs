//! Ends the proofs that a move to another server, or of the checkpoint, makes invalid.

use walpost_core::continuity::Occasion;
use walpost_core::position::Checkpoint;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::{erased, origin};

use super::apply;
use crate::backends::factory;
use crate::config::Settings;
use crate::operations::recovering::backfill;
use crate::operations::rows::changes;
use crate::operations::rows::origin::is_own;
use crate::operations::rows::sequences;

/// Makes the stored progress this server's, and discards what another one recorded. Call it before the checkpoint is
/// replaced.
pub(crate) async fn claim(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    checkpoint: Option<&Checkpoint>,
) -> Result<(), PostgresError> {
    if is_own(sql, settings, server, checkpoint).await? {
        erased::follow_renames(sql).await?;
        backfill::follow_renames(sql, settings).await?;
    } else {
        apply(sql, settings, Occasion::OtherServer).await?;
        origin::discard(sql, settings.name()).await?;
    }
    sequences::advance_own(sql).await?;
    origin::record(sql, settings.name(), server, "").await?;
    changes::observe(sql, settings).await
}

/// Prepares the records before a command moves the checkpoint to another reader's position. It opens a gap for a backlog
/// that the relay may not deliver, and ends the periods, so that no skipped row counts as published.
pub(crate) async fn take_over(settings: &Settings) -> Result<(), PostgresError> {
    let connection = settings.connection();
    let sql = sql::Session::connect(connection, connection.connect_timeout()).await?;
    let server = inspect::server_state(&sql, connection).await?;
    // A checkpoint that cannot be read may be replaced too.
    let stored = factory::readable_checkpoint(settings).await;
    claim(&sql, settings, &server, stored.as_ref()).await?;
    apply(&sql, settings, Occasion::Inspection { is_watched: false }).await?;
    apply(&sql, settings, Occasion::Skip).await.map(drop)
}
