//! The slot on standbys: whether the server can carry it over, whether it does, and what is missing for nothing to be lost.
//!
//! From PostgreSQL 17 on a slot can be a failover slot: standbys that set `sync_replication_slots` keep a copy of it. The copy is worth
//! something only if the standby has all that was published, and that is what `synchronized_standby_slots` on the primary is for: logical
//! walsenders then send nothing that those standbys lack. ("Logical Replication Failover" in PostgreSQL's manual.)
//!
//! What it does not do: look at a standby.

use std::time::{Duration, Instant};

use tokio_postgres::types::PgLsn;
use walpost_core::diagnostics::finding::Finding;

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::replication;
use crate::client::sql::{Session, field};

/// The first version that carries slots over.
pub const FIRST_VERSION: i32 = 170_000;

/// What is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// `server_version_num`.
    pub version: i32,
    /// Whether the slot is carried over; `None` where there is no slot.
    pub is_carried: Option<bool>,
    /// Standbys that stream from this server, or that it keeps log for.
    pub standbys: i64,
    /// `synchronized_standby_slots`; empty where there is none.
    pub waits_for: String,
}

// A walsender without a logical slot feeds a standby, or a base backup, which is not streaming.
const LOOK: &str = "
SELECT current_setting('server_version_num')::int AS version,
       (SELECT coalesce((to_jsonb(s) ->> 'failover')::bool, false) FROM pg_replication_slots s WHERE slot_name = $1) AS is_carried,
       greatest((SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary),
                (SELECT count(*) FROM pg_stat_replication r WHERE state = 'streaming' AND NOT EXISTS (
                    SELECT FROM pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical'))) AS standbys,
       coalesce(current_setting('synchronized_standby_slots', true), '') AS waits_for";

// As `StandbySlotsHaveCaughtup` in slot.c has it: a slot that is named and missing lags too.
const HAVE_CAUGHT_UP: &str = "
SELECT coalesce(bool_and(coalesce(s.restart_lsn >= $1, false)), true)
FROM regexp_matches(lower(current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') AS named
LEFT JOIN pg_replication_slots s ON s.slot_name = named[1]";

/// Between two looks at the slots of the standbys.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The end of all that is committed by now.
pub(crate) async fn flushed(session: &Session) -> Result<PgLsn, Error> {
    field(&session.query_one("SELECT pg_current_wal_flush_lsn()", &[]).await?, 0)
}

/// Waits until the standbys of `synchronized_standby_slots` have the log up to here; answers whether they do within `limit`.
pub(crate) async fn wait_for_standbys(session: &Session, flushed: PgLsn, limit: Duration) -> Result<bool, Error> {
    let since = Instant::now();
    while since.elapsed() < limit {
        if field(&session.query_one(HAVE_CAUGHT_UP, &[&flushed]).await?, 0)? {
            return Ok(true);
        }
        // The server tells nobody but its walsenders when a slot has moved.
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(false)
}

/// Looks at server and slot.
///
/// # Errors
/// The session has ended.
pub async fn look(session: &Session, slot: &SlotName) -> Result<Failover, Error> {
    let row = session.query_one(LOOK, &[&slot.as_str()]).await?;
    Ok(Failover {
        version: field(&row, "version")?,
        is_carried: field(&row, "is_carried")?,
        standbys: field(&row, "standbys")?,
        waits_for: field(&row, "waits_for")?,
    })
}

/// What is wrong with it. `is_wanted` is what the configuration says.
#[must_use]
pub fn findings(found: &Failover, is_wanted: bool) -> Vec<Finding> {
    let Failover { version, is_carried, standbys, waits_for } = found;
    let mut findings = Vec::new();
    if !is_wanted {
        if *version >= FIRST_VERSION && *standbys > 0 && *is_carried == Some(false) {
            let sentence = "[slot_not_on_standbys] the server has standbys, and the slot is not carried over to them: after a failover it is missing";
            let remedy =
                "set source.failover = true and run: walpost init; without it, after a failover run: walpost repair";
            findings.push(Finding::note("source.failover", sentence, remedy));
        }
        return findings;
    }
    if *version < FIRST_VERSION {
        return vec![Finding::error("source.failover", too_old(*version), WITHOUT)];
    }
    if *is_carried == Some(false) {
        let sentence = "[slot_failover_off] the slot is not a failover slot";
        findings.push(Finding::error(
            "source.failover",
            sentence,
            "stop the relay and run: walpost init, which changes it",
        ));
    }
    if *standbys > 0 && waits_for.trim().is_empty() {
        let sentence = "[standbys_not_synchronized] the server has standbys and does not wait for them: what is published may be lost with the primary, and its place in the WAL taken by other rows";
        let remedy = "run ALTER SYSTEM SET synchronized_standby_slots = '…' with the physical slots of the standbys that may take over, and SELECT pg_reload_conf()";
        findings.push(Finding::warning("synchronized_standby_slots", sentence, remedy));
    }
    findings
}

/// What to do where it cannot be had.
pub(crate) const WITHOUT: &str =
    "set source.failover = false; after a failover run: walpost repair, which fills the gap from the outbox tables";

/// Why a slot is not carried over.
pub(crate) fn too_old(version: i32) -> String {
    let (major, minor) = (version / 10_000, version % 10_000);
    format!(
        "[failover_slots_unsupported] the server is PostgreSQL {major}.{minor}, and slots are carried over to standbys from 17 on"
    )
}

/// The command that makes a slot one that is carried over.
pub(crate) fn command(slot: &SlotName) -> String {
    format!("ALTER_REPLICATION_SLOT \"{slot}\" (FAILOVER true)")
}

/// Makes a slot one that is carried over. SQL cannot; a replication session can.
///
/// # Errors
/// Somebody reads the slot, or no replication session can be had.
pub async fn carry_over(settings: &ConnectionSettings, endpoint: &Endpoint, slot: &SlotName) -> Result<(), Error> {
    let mut session = replication::Session::connect(settings, endpoint, "").await?;
    session.command(&command(slot), settings.connect_timeout()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use walpost_core::diagnostics::finding::Severity;

    use super::*;

    #[test]
    fn what_is_missing_for_a_failover_is_said_with_what_to_do() {
        let found = |version, is_carried, standbys, waits_for: &str| Failover {
            version,
            is_carried,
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
        for (found, is_wanted, expected) in cases {
            let findings = findings(&found, is_wanted);
            assert_eq!(findings.len(), expected.len(), "{found:?}");
            for (finding, (severity, words)) in findings.iter().zip(expected) {
                assert_eq!(finding.severity, severity);
                assert!(finding.sentence.contains(words) && !finding.remedy.is_empty(), "{finding}");
            }
        }
    }
}
