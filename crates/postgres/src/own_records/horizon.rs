//! Stores in `walpost.horizon` up to which transaction a relay has settled the events.
//!
//! The checkpoint is a WAL position, which a table row does not show. The horizon is a transaction ID, which it does.
//! It counts only on a server that has its [origin] in its history.

use walpost_core::position::SystemIdentifier;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::ServerState;

use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_literal};
use crate::client::sql::{Session, field, lsn};
use crate::objects::RelayTable;
use crate::own_records::origin;
use crate::xid;

/// The format version of a row. A row of another version proves nothing.
pub(crate) const FORMAT_VERSION: i32 = 1;

const LOAD: &str = "
SELECT settled_xid, released_xid, files FROM walpost.horizon WHERE (relay, format_version, system_identifier) = ($1, $2, $3)";

/// A transaction ID, and a WAL position before which all older transactions have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// The oldest running transaction, or else the next one.
    pub xid: i64,
    /// Once the relay has settled all events before this position, `xid` is its horizon.
    pub position: Lsn,
    /// The transaction after the last one that has ended.
    pub next_xid: i64,
}

/// A relay's progress, in terms that a table shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Horizon {
    /// The events of all older transactions are settled.
    pub xid: i64,
    /// The `relfilenode` of each known outbox table and partition that can have rows of later transactions.
    pub files: Vec<u32>,
    /// Whether other relays may prune the older rows. They may not while the relay has open dead letters in Kafka.
    pub is_released: bool,
}

/// Takes a sample.
pub async fn sample(session: &Session) -> Result<Sample, Error> {
    let query = format!(
        "SELECT {} AS oldest, {} AS next, pg_current_wal_insert_lsn() AS position",
        xid::OLDEST_RUNNING,
        xid::NEXT
    );
    let row = session.query_one(&query, &[]).await?;

    Ok(Sample {
        xid: field(&row, "oldest")?,
        position: lsn(&row, "position")?.unwrap_or(Lsn::new(u64::MAX)),
        next_xid: field(&row, "next")?,
    })
}

/// Returns the relay's horizon, unless it has none for this cluster or the role cannot use the table.
pub async fn load(session: &Session, relay: &str, system: SystemIdentifier) -> Result<Option<Horizon>, Error> {
    if !RelayTable::Horizon.is_usable(session).await? {
        return Ok(None);
    }
    let rows = session.query(LOAD, &[&relay, &FORMAT_VERSION, &system.0.to_string()]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let xid = field(row, "settled_xid")?;
    let is_released = field::<i64>(row, "released_xid")? >= xid;
    Ok(Some(Horizon { xid, files: field(row, "files")?, is_released }))
}

/// Stores the relay's horizon, unless the role cannot use the table.
///
/// # Errors
/// The session has ended, or the table is locked.
pub async fn store(session: &Session, relay: &str, server: &ServerState, horizon: &Horizon) -> Result<(), Error> {
    if !RelayTable::Horizon.is_usable(session).await? {
        return Ok(());
    }
    let name = quote_literal(relay);
    let system = server.system.0;
    let xid = horizon.xid;
    let releases = horizon.is_released;
    let released = if releases { xid } else { 0 };
    let files = horizon.files.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    // Keeping the stored array avoids writing a large one to the TOAST table again.
    let statements = format!(
        "INSERT INTO walpost.horizon AS stored
         VALUES ({name}, {FORMAT_VERSION}, '{system}', {xid}, {released}, '{{{files}}}')
         ON CONFLICT (relay) DO UPDATE
         SET format_version = excluded.format_version, system_identifier = excluded.system_identifier,
             settled_xid = excluded.settled_xid,
             files = CASE WHEN stored.files = excluded.files THEN stored.files ELSE excluded.files END,
             released_xid = CASE WHEN {releases} OR stored.system_identifier <> excluded.system_identifier
                                 THEN excluded.released_xid ELSE stored.released_xid END"
    );
    origin::record(session, relay, server, &statements).await
}

/// Removes the file of a pruned partition from the horizons, so that a fill does not take its absence for a loss.
///
/// # Errors
/// The session has ended, or the table is locked.
pub(crate) async fn forget_file(session: &Session, file: u32) -> Result<(), Error> {
    if !RelayTable::Horizon.is_usable(session).await? {
        return Ok(());
    }
    let update = "UPDATE walpost.horizon SET files = array_remove(files, $1) WHERE $1 = ANY (files)";
    session.query(update, &[&file]).await.map(drop)
}

/// What a slot shows about the transactions that its reader has not confirmed.
#[derive(Debug, Clone, Copy)]
pub struct Backlog {
    /// The bytes of WAL after the confirmed position.
    pub bytes: i64,
    /// The slot's `catalog_xmin`, or 0. No unconfirmed transaction is older.
    pub oldest_xid: i64,
}

/// Reads the backlog of a slot without decoding it. Returns `None` if the slot does not exist.
pub async fn backlog(session: &Session, slot: &SlotName) -> Result<Option<Backlog>, Error> {
    let query = format!(
        "SELECT coalesce(pg_current_wal_insert_lsn() - confirmed_flush_lsn, 0)::int8 AS bytes,
                coalesce({}, 0) AS oldest_xid
         FROM pg_replication_slots WHERE slot_name = $1",
        xid::widened("catalog_xmin")
    );
    let rows = session.query(&query, &[&slot.as_str()]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    Ok(Some(Backlog { bytes: field(row, "bytes")?, oldest_xid: field(row, "oldest_xid")? }))
}

/// Returns the 64-bit form of a recent transaction ID.
pub async fn widen(session: &Session, recent: u32) -> Result<i64, Error> {
    session.query_value(&format!("SELECT {}", xid::widened(&recent.to_string())), &[]).await
}
