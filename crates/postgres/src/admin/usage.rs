//! Reads how much WAL a slot retains, and what holds it back. The results serve the metrics and the guard.
//!
//! Every role can run the query, but one column needs `pg_monitor` or `pg_read_all_stats`. Without these, the server
//! hides when other roles' transactions started, so the oldest visible transaction may not be the oldest.
//!
//! # Sources
//!
//! See `pg_replication_slots` in the PostgreSQL manual. `restart_lsn` is where decoding would restart, which is before
//! the oldest transaction that was in progress in any database. `safe_wal_size` is how much WAL can be written before
//! the slot is in danger of being lost. It is NULL if `max_slot_wal_keep_size` is -1 or the slot is lost.

use tokio_postgres::types::PgLsn;
use walpost_core::protocol::lsn::Lsn;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};

// A transaction without an id has written nothing, so it retains no WAL.
const USAGE: &str = "
SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn()
            -- Aurora rejects this function.
            WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END AS flushed,
       s.slot_name IS NOT NULL AS exists, CASE WHEN s.active THEN coalesce(s.active_pid, 0) END AS active_pid,
       s.restart_lsn AS restart, s.confirmed_flush_lsn AS confirmed, s.wal_status, s.safe_wal_size,
       age(s.catalog_xmin)::int8 AS catalog_age, pg_size_bytes(setting.keep_size) AS limit_bytes,
       (SELECT extract(epoch FROM clock_timestamp() - min(began))::float8 FROM (
           SELECT xact_start AS began FROM pg_stat_activity WHERE backend_xid IS NOT NULL
           UNION ALL SELECT prepared FROM pg_prepared_xacts) AS writers) AS oldest_writer_s
FROM current_setting('max_slot_wal_keep_size') AS setting(keep_size)
LEFT JOIN pg_replication_slots s ON s.slot_name = $1";

/// The server's WAL position and the WAL that a slot retains.
#[derive(Debug, Clone, PartialEq)]
pub struct Usage {
    /// The flushed LSN, or the replayed LSN on a standby.
    pub flushed: Lsn,
    /// `max_slot_wal_keep_size` in bytes, if there is a limit.
    pub limit: Option<u64>,
    /// The age in seconds of the oldest transaction that is prepared, or is open and has written something.
    pub oldest_writer_s: Option<f64>,
    /// The slot, if it exists.
    pub slot: Option<SlotUsage>,
}

/// The state of a slot, from `pg_replication_slots`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotUsage {
    /// The process that is reading the slot.
    pub active_pid: Option<u32>,
    /// `restart_lsn`: where decoding would restart.
    pub restart: Option<Lsn>,
    /// `confirmed_flush_lsn`.
    pub confirmed: Option<Lsn>,
    /// `wal_status`: `reserved`, `extended`, `unreserved` or `lost`.
    pub wal_status: Option<String>,
    /// How many bytes of WAL can be written before the slot may be lost. Negative if the limit is already exceeded.
    pub safe_bytes: Option<i64>,
    /// The age of `catalog_xmin` in transactions. VACUUM cannot remove catalog rows that were deleted since then.
    pub catalog_age: Option<i64>,
}

impl Usage {
    /// Returns the bytes of WAL that the slot retains on the server's disk.
    #[must_use]
    pub fn retained(&self) -> Option<u64> {
        Some(self.flushed.bytes_since(self.slot.as_ref()?.restart?))
    }

    /// Returns the bytes of WAL after the confirmed LSN.
    #[must_use]
    pub fn unconfirmed(&self) -> Option<u64> {
        Some(self.flushed.bytes_since(self.slot.as_ref()?.confirmed?))
    }
}

/// Ends the walsender of a slot and drops the slot, if it is a `pgoutput` slot of this database that retains at least
/// `bytes` of WAL. Returns whether it did.
///
/// # Errors
/// The role lacks a privilege, a relay acquired the slot again first, or the session has ended.
pub async fn drop_slot_if_retaining(session: &Session, slot: &SlotName, bytes: u64) -> Result<bool, Error> {
    const SLOT: &str = "FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database() \
                        AND plugin = 'pgoutput' AND pg_current_wal_flush_lsn() - restart_lsn >= $2::int8";
    // One statement, because the relay reconnects within a fraction of a second.
    let statement = format!(
        "WITH ended AS MATERIALIZED (SELECT slot_name, pg_terminate_backend(active_pid, 3000) {SLOT}) \
         SELECT pg_drop_replication_slot(slot_name) FROM ended"
    );
    Ok(!session.query(&statement, &[&slot.as_str(), &i64::try_from(bytes).unwrap_or(i64::MAX)]).await?.is_empty())
}

/// Reads the current WAL usage of a slot.
///
/// # Errors
/// The session has ended, or the server did not answer in time.
pub async fn usage(session: &Session, slot: &SlotName) -> Result<Usage, Error> {
    let row = session.query_one_prepared(USAGE, &[&slot.as_str()]).await?;
    let lsn = |column| field::<Option<PgLsn>>(&row, column).map(|lsn| lsn.map(|lsn| Lsn::new(lsn.into())));
    let limit_bytes: i64 = field(&row, "limit_bytes")?;
    let slot = if field(&row, "exists")? {
        Some(SlotUsage {
            active_pid: field::<Option<i32>>(&row, "active_pid")?.map(i32::cast_unsigned),
            restart: lsn("restart")?,
            confirmed: lsn("confirmed")?,
            wal_status: field(&row, "wal_status")?,
            safe_bytes: field(&row, "safe_wal_size")?,
            catalog_age: field(&row, "catalog_age")?,
        })
    } else {
        None
    };
    Ok(Usage {
        flushed: lsn("flushed")?.unwrap_or(Lsn::INVALID),
        limit: u64::try_from(limit_bytes).ok(),
        oldest_writer_s: field(&row, "oldest_writer_s")?,
        slot,
    })
}
