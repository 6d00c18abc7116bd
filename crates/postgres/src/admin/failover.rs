//! Checks whether the slot would survive a failover without losing rows.
//!
//! PostgreSQL 17 added failover slots, which standbys with `sync_replication_slots` keep a copy of. The copy is safe to
//! use only if the standby has every row that was published. `synchronized_standby_slots` on the primary ensures this,
//! because logical walsenders then send only WAL that those standbys have received. See "Logical Replication Failover"
//! in the PostgreSQL manual.
//!
//! This module reads only the primary.

use std::time::{Duration, Instant};

use tokio_postgres::types::PgLsn;

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::replication;
use crate::client::sql::{Session, field};

/// The first `server_version_num` that supports failover slots.
pub const FIRST_VERSION: i32 = 170_000;

/// The failover configuration of the server and the slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// `server_version_num`.
    pub version: i32,
    /// Whether the slot is a failover slot. `None` if the slot does not exist.
    pub is_failover_slot: Option<bool>,
    /// The number of standbys that stream from this server or have a physical slot on it.
    pub standbys: i64,
    /// `synchronized_standby_slots`, or an empty string if it is not set.
    pub waits_for: String,
}

// A walsender without a logical slot serves either a standby or a base backup. Only a standby is `streaming`.
const FAILOVER_STATE: &str = "
SELECT current_setting('server_version_num')::int AS version,
       (SELECT coalesce((to_jsonb(s) ->> 'failover')::bool, false) FROM pg_replication_slots s WHERE slot_name = $1) AS is_failover_slot,
       greatest((SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary),
                (SELECT count(*) FROM pg_stat_replication r WHERE state = 'streaming' AND NOT EXISTS (
                    SELECT FROM pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical'))) AS standbys,
       coalesce(current_setting('synchronized_standby_slots', true), '') AS waits_for";

// As in `StandbySlotsHaveCaughtup` in slot.c, a listed slot that does not exist counts as lagging.
const HAVE_CAUGHT_UP: &str = "
SELECT coalesce(bool_and(coalesce(s.restart_lsn >= $1, false)), true)
FROM regexp_matches(lower(current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') AS named
LEFT JOIN pg_replication_slots s ON s.slot_name = named[1]";

/// The interval between polls of the standbys' slots.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the current WAL flush position, which is the end of everything committed so far.
pub(crate) async fn flushed(session: &Session) -> Result<PgLsn, Error> {
    session.query_value("SELECT pg_current_wal_flush_lsn()", &[]).await
}

/// Waits until the standbys in `synchronized_standby_slots` have received the WAL up to `flushed`. Returns false if
/// that takes longer than `limit`.
pub(crate) async fn wait_for_standbys(session: &Session, flushed: PgLsn, limit: Duration) -> Result<bool, Error> {
    let since = Instant::now();
    while since.elapsed() < limit {
        if session.query_value(HAVE_CAUGHT_UP, &[&flushed]).await? {
            return Ok(true);
        }
        // The server notifies only its walsenders when a slot advances, so we have to poll.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

/// Reads the failover configuration of the server and the slot.
pub async fn look(session: &Session, slot: &SlotName) -> Result<Failover, Error> {
    let row = session.query_one(FAILOVER_STATE, &[&slot.as_str()]).await?;
    Ok(Failover {
        version: field(&row, "version")?,
        is_failover_slot: field(&row, "is_failover_slot")?,
        standbys: field(&row, "standbys")?,
        waits_for: field(&row, "waits_for")?,
    })
}

/// Returns the replication command that turns a slot into a failover slot.
pub(crate) fn command(slot: &SlotName) -> String {
    format!("ALTER_REPLICATION_SLOT \"{slot}\" (FAILOVER true)")
}

/// Turns a slot into a failover slot. This uses a replication connection, because there is no SQL function for it.
///
/// # Errors
/// The slot is active, or the replication connection fails.
pub async fn enable(settings: &ConnectionSettings, endpoint: &Endpoint, slot: &SlotName) -> Result<(), Error> {
    let mut session = replication::Session::connect(settings, endpoint, "").await?;
    session.command(&command(slot), settings.connect_timeout()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use walpost_core::severity::Severity;

    use super::*;

    #[test]
    fn reports_failover_problems_with_remedies() {
        let found = |version, is_failover_slot, standbys, waits_for: &str| Failover {
            version,
            is_failover_slot,
            standbys,
            waits_for: waits_for.to_owned(),
        };
        let cases = [
            (found(160_011, Some(false), 1, ""), true, vec![(Severity::Error, "16.11")]),
            (found(170_007, Some(true), 1, "s"), true, vec![]),
            (found(170_007, None, 0, ""), true, vec![]),
            (found(170_007, Some(false), 0, ""), true, vec![(Severity::Error, "[slot_failover_off]")]),
            (found(180_001, Some(true), 1, ""), true, vec![(Severity::Warning, "[standbys_not_synchronized]")]),
            (found(180_001, Some(false), 1, ""), false, vec![(Severity::Note, "[slot_not_on_standbys]")]),
            (found(160_011, Some(false), 1, ""), false, vec![]),
            (found(180_001, Some(false), 0, ""), false, vec![]),
        ];
        for (found, is_enabled, expected) in cases {
            let findings = crate::admin::checks::failover(&found, is_enabled);
            assert_eq!(findings.len(), expected.len(), "{found:?}");
            for (finding, (severity, part)) in findings.iter().zip(expected) {
                assert_eq!(finding.severity(), severity);
                assert!(finding.to_string().contains(part) && !finding.hint.is_empty(), "{finding}");
            }
        }
    }
}
