//! Stores in `walpost.statistics` for which transactions the server's counters show every update.
//!
//! A crash, a promotion and `pg_stat_reset` set the counters to zero. They also change the time of the last reset, which
//! a clean restart keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::admin::repair::Outbox;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::server_time::ServerTime;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;
use crate::xid;

const FORMAT_VERSION: i32 = 1;

/// Stands for the first transaction of a period that has not begun.
const NEVER: i64 = i64::MAX;

// Without track_counts, every read looks like a reset.
pub(crate) const RESET_AT: &str = "
SELECT CASE WHEN current_setting('track_counts')::bool
            THEN greatest(pg_stat_get_bgwriter_stat_reset_time(), pg_stat_get_db_stat_reset_time(oid), '2000-01-01Z')
            ELSE clock_timestamp() END
FROM pg_database WHERE datname = current_database()";

const LOAD: &str = "
SELECT reset_at, own_oid = tableoid AS is_original, first_xid, since_xid, updated::text
FROM walpost.statistics WHERE (relay, format_version) = ($1, $2)";

// A session that goes idle reports its counts after at most ten seconds (PGSTAT_IDLE_INTERVAL in pgstat.c). The server
// hides the state of other roles' sessions.
const DELAY: &str = "
SELECT greatest(0.5, 11 - extract(epoch FROM now() - max(coalesce(state_change, now()))))::float8
FROM pg_stat_activity
WHERE datname = current_database() AND usesysid IS NOT NULL AND application_name <> current_setting('application_name')
          AND application_name NOT LIKE 'walpost:%'";

/// What a relay has seen of the statistics.
#[derive(Debug, Clone)]
pub struct Statistics {
    reset_at: i64,
    /// The transaction at which the relay began to follow its outboxes.
    pub(crate) first_xid: i64,
    since_xid: i64,
    /// For each outbox with updates, their number and the transaction since which it has not grown.
    updated: BTreeMap<u32, (i64, i64)>,
    /// The outboxes that had updates before the counters were reset.
    updated_before_reset: BTreeSet<u32>,
    /// Whether the stored record says the same.
    is_stored: bool,
}

impl Statistics {
    /// Compares the relay's record with the time of the last reset. Read the outboxes' counters first.
    pub async fn read(session: &Session, relay: &str) -> Result<Self, Error> {
        let reset: ServerTime = session.query_value(RESET_AT, &[]).await?;
        let reset_at = reset.0.postgres_micros();
        let mut statistics = Self {
            reset_at,
            first_xid: NEVER,
            since_xid: NEVER,
            updated: BTreeMap::new(),
            updated_before_reset: BTreeSet::new(),
            is_stored: false,
        };
        if RelayTable::Statistics.is_usable(session).await?
            && let Some(row) = session.query(LOAD, &[&relay, &FORMAT_VERSION]).await?.first()
        {
            statistics.first_xid = field(row, "first_xid")?;
            let updated: BTreeMap<u32, _> = serde_json::from_str(field(row, "updated")?).unwrap_or_default();
            if field::<i64>(row, "reset_at")? == reset_at && field(row, "is_original")? {
                statistics.since_xid = field(row, "since_xid")?;
                statistics.updated = updated;
                statistics.is_stored = true;
            } else {
                statistics.updated_before_reset = updated.into_keys().collect();
            }
        } else if let Some((began_at, first_xid)) = first_coverage(session, relay).await? {
            statistics.first_xid = first_xid;
            statistics.since_xid = if reset_at <= began_at { first_xid } else { NEVER };
        }
        Ok(statistics)
    }

    /// Returns whether the counters are known to have been kept since this transaction.
    #[must_use]
    pub fn cover(&self, xid: i64) -> bool {
        self.since_xid <= xid
    }

    /// Returns whether the counters show an update of an outbox, or did before they were last reset.
    #[must_use]
    pub fn has_seen_updates(&self, outbox: &Outbox) -> bool {
        outbox.changes.updates > 0 || self.updated_before_reset.contains(&outbox.id)
    }

    /// Returns the transaction since which no row of an outbox was updated.
    #[must_use]
    pub fn unchanged_since(&self, outbox: &Outbox) -> i64 {
        match self.updated.get(&outbox.id) {
            _ if outbox.changes.updates == 0 => self.since_xid,
            Some((updates, since_xid)) if *updates == outbox.changes.updates => *since_xid,
            _ => NEVER,
        }
    }

    /// Returns the transactions that may have updated a row after the relay had applied its filter to that row.
    #[must_use]
    pub fn suspects(&self, outbox: &Outbox) -> Range<i64> {
        self.first_xid..self.unchanged_since(outbox)
    }

    /// Begins a new period after a reset, and for each outbox that was updated.
    ///
    /// # Errors
    /// The session has ended, or the table is locked.
    pub async fn store(&self, session: &Session, relay: &str, outboxes: &[Outbox]) -> Result<(), Error> {
        let is_current = self.is_stored && outboxes.iter().all(|outbox| self.unchanged_since(outbox) != NEVER);
        if is_current || !RelayTable::Statistics.is_usable(session).await? {
            return Ok(());
        }
        let next: i64 = session.query_value(&format!("SELECT {}", xid::NEXT), &[]).await?;
        let mut updated = BTreeMap::new();
        for outbox in outboxes.iter().filter(|outbox| outbox.changes.updates > 0) {
            updated.insert(outbox.id, (outbox.changes.updates, self.unchanged_since(outbox).min(next)));
        }
        let statements = format!(
            "{BACKGROUND_WRITE};
             INSERT INTO walpost.statistics VALUES ({}, {FORMAT_VERSION}, {}, 'walpost.statistics'::regclass, {}, {}, {})
             ON CONFLICT (relay) DO UPDATE
             SET format_version = excluded.format_version, reset_at = excluded.reset_at, own_oid = excluded.own_oid,
                 since_xid = excluded.since_xid, updated = excluded.updated",
            quote_literal(relay),
            self.reset_at,
            self.first_xid.min(next),
            self.since_xid.min(next),
            quote_literal(&serde_json::json!(updated).to_string())
        );
        session.execute_batch(&statements).await
    }
}

/// Returns the transactions that other clients have open. Their sessions report no counts until they end.
pub async fn open_transactions(session: &Session) -> Result<BTreeSet<String>, Error> {
    const OPEN: &str = "
        SELECT virtualxid FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE virtualxid = virtualtransaction AND datname = current_database() AND usesysid IS NOT NULL
          AND application_name <> current_setting('application_name')
          AND application_name NOT LIKE 'walpost:%'
          AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE active)";
    session.query_values(OPEN, &[]).await.map(BTreeSet::from_iter)
}

/// Returns how long it can take until the counters include the transactions that have ended.
pub async fn delay(session: &Session) -> Result<Duration, Error> {
    let seconds: f64 = session.query_value(DELAY, &[]).await?;
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or_default())
}

/// Returns the time and the transaction at which a relay without a record began to follow its outboxes.
async fn first_coverage(session: &Session, relay: &str) -> Result<Option<(i64, i64)>, Error> {
    let mut starts = Vec::new();
    let places = [(RelayTable::Coverage, "since", "since_xid"), (RelayTable::CoverageRange, "began_at", "period_xid")];
    for (table, time, xid) in places {
        if !table.is_usable(session).await? {
            continue;
        }
        let table = table.name();
        let query = format!("SELECT {time}, {xid} FROM walpost.{table} WHERE relay = $1 ORDER BY 2, 1 LIMIT 1");
        if let Some(row) = session.query(&query, &[&relay]).await?.first() {
            starts.push((field::<ServerTime>(row, time)?.0.postgres_micros(), field(row, xid)?));
        }
    }
    Ok(starts.into_iter().min())
}
