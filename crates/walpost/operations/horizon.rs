//! Stores the relay's horizon: the transaction ID before which it has settled all events.

use walpost_core::position::SystemIdentifier;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::internal::horizon::{self, Horizon};
use walpost_postgres::internal::retention::leaves;

use crate::config::Settings;

/// Stores the horizon. With `releases`, other relays may prune the older rows.
pub(crate) async fn store(
    sql: &sql::Session,
    settings: &Settings,
    system: SystemIdentifier,
    xid: i64,
    releases: bool,
) -> Result<(), PostgresError> {
    let horizon = Horizon { xid, files: files(sql, settings).await? };
    horizon::store(sql, settings.name(), system, &horizon, releases).await
}

/// Returns the `relfilenode` of each outbox table and partition.
pub(crate) async fn files(sql: &sql::Session, settings: &Settings) -> Result<Vec<u32>, PostgresError> {
    let mut files = Vec::new();
    for outbox in settings.outboxes().iter() {
        files.extend(leaves(sql, &outbox.table).await?.iter().map(|leaf| leaf.file));
    }
    Ok(files)
}
