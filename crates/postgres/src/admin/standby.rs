//! Reads what another server of the cluster would offer the relay after a promotion.

use walpost_core::protocol::lsn::Lsn;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field, lsn};

// The columns that PostgreSQL 17 added are read through JSON.
const STATE: &str = "
SELECT pg_is_in_recovery() AS is_standby, (pg_control_system()).system_identifier AS system,
       current_setting('track_commit_timestamp')::bool AS tracks_commits,
       current_setting('wal_level') = 'logical' OR current_setting('server_version_num')::int >= 190000 AS is_logical,
       coalesce(s.temporary, false) AS is_temporary,
       coalesce(s.slot_name IS NOT NULL AND s.wal_status IS DISTINCT FROM 'lost'
                AND to_jsonb(s) ->> 'invalidation_reason' IS NULL, false) AS is_usable,
       coalesce((to_jsonb(s) ->> 'synced')::bool, false) AS is_synced, s.confirmed_flush_lsn AS confirmed
FROM (SELECT) AS one_row LEFT JOIN pg_replication_slots s ON s.slot_name = $1";

/// The relay's slot on a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotCopy {
    /// PostgreSQL synchronizes it with the primary's.
    Synchronized,
    /// Another tool has copied it, or it is left from the time when this server was the primary.
    Unmanaged,
    /// PostgreSQL has begun to synchronize it, but a promotion would still drop it.
    Pending,
    /// It is missing or invalid.
    None,
}

/// A server that may be a standby.
#[derive(Debug, Clone, Copy)]
pub struct Server {
    /// Whether it is in recovery.
    pub is_standby: bool,
    /// Its system identifier, as a signed number.
    pub system: i64,
    /// Its `track_commit_timestamp`.
    pub tracks_commits: bool,
    /// Whether its `wal_level` allows logical decoding.
    pub is_logical: bool,
    /// Its copy of the slot.
    pub slot: SlotCopy,
    /// The confirmed position of that slot.
    pub confirmed: Option<Lsn>,
}

/// Describes the session's server.
pub async fn read(session: &Session, slot: &SlotName) -> Result<Server, Error> {
    let row = session.query_one(STATE, &[&slot.as_str()]).await?;
    let slot = match (field(&row, "is_usable")?, field(&row, "is_synced")?) {
        (true, true) if field(&row, "is_temporary")? => SlotCopy::Pending,
        (true, true) => SlotCopy::Synchronized,
        (true, false) => SlotCopy::Unmanaged,
        (false, _) => SlotCopy::None,
    };
    Ok(Server {
        is_standby: field(&row, "is_standby")?,
        system: field(&row, "system")?,
        tracks_commits: field(&row, "tracks_commits")?,
        is_logical: field(&row, "is_logical")?,
        slot,
        confirmed: lsn(&row, "confirmed")?,
    })
}

/// An entry of `synchronized_standby_slots` that no standby uses.
#[derive(Debug)]
pub struct AbsentStandby {
    /// The name of its physical slot.
    pub slot: String,
    /// Whether that slot exists.
    pub has_slot: bool,
}

/// Returns the entries whose slot does not exist, or has been inactive for this long. A failover slot's stream waits
/// for them.
pub async fn absent_standbys(
    session: &Session,
    inactive_for: std::time::Duration,
) -> Result<Vec<AbsentStandby>, Error> {
    // The column inactive_since is new in PostgreSQL 17, and NULL for a slot that was never used.
    const QUERY: &str = "
SELECT named[1] AS slot, s.slot_name IS NOT NULL AS has_slot
FROM regexp_matches(lower(current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') AS named
LEFT JOIN pg_replication_slots s ON s.slot_name = named[1]
WHERE s.active IS NOT TRUE
    AND coalesce((to_jsonb(s) ->> 'inactive_since')::timestamptz < now() - make_interval(secs => $1), true)";
    let mut absent = Vec::new();
    for row in session.query(QUERY, &[&inactive_for.as_secs_f64()]).await? {
        absent.push(AbsentStandby { slot: field(&row, "slot")?, has_slot: field(&row, "has_slot")? });
    }
    Ok(absent)
}
