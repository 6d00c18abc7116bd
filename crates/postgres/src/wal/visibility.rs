//! Reads which commits other sessions can see.

use walpost_core::position::Timeline;
use walpost_core::table::name_lookup::Snapshot;

use crate::client::error::Error;
use crate::client::sql::{Session, field, lsn};

// Transaction IDs are cast to `oid`, which is the unsigned 32-bit type that the client can read.
const SNAPSHOT: &str = "
SELECT pg_current_wal_lsn() AS position,
       ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int::oid AS timeline,
       pg_snapshot_xmax(pg_current_snapshot())::xid::text::oid AS snapshot_xmax,
       ARRAY(SELECT id::xid::text::oid FROM pg_snapshot_xip(pg_current_snapshot()) AS id) AS in_progress
WHERE NOT pg_is_in_recovery()";

/// Takes a snapshot on the primary of this timeline. Returns `None` if another server answers, as one can behind a
/// pooler after a failover. Its snapshot would include the IDs of the transactions that the failover has undone.
pub async fn snapshot(session: &Session, timeline: Timeline) -> Result<Option<Snapshot>, Error> {
    let Some(row) = session.query_prepared(SNAPSHOT, &[]).await?.pop() else { return Ok(None) };
    if Timeline(field(&row, "timeline")?) != timeline {
        return Ok(None);
    }
    let Some(position) = lsn(&row, "position")? else { return Ok(None) };
    Ok(Some(Snapshot { position, xmax: field(&row, "snapshot_xmax")?, in_progress: field(&row, "in_progress")? }))
}
