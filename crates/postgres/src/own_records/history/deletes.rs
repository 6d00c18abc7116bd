//! Records walpost's own deletes of outbox rows, so that the rest of a table's counter shows those of other programs.
//!
//! The transaction that deletes the rows also adds them to an entry of the audit trail, so no stop or crash can
//! separate the two. The entry's progress says how its events relate to the counter. These names are part of a stored
//! format:
//!
//! - `relation` is the OID of the table, whose counter survives a rename but not a replacement.
//! - `uncounted` is by how many the events exceed the growth of the counter. Dropping a partition counts no delete, and
//!   a delete that was rolled back counts all the same.
//! - `counters_1` says which counters those are: `reset_at` is the time of their last reset, and `timeline` is the
//!   server's. Each server has its own counters, and those of a standby can be older than a prune that they lack.

use walpost_core::position::Timeline;

use super::facts::progress_with;
use super::{FORMAT_VERSION, Start, optional, optional_time};
use crate::admin::inspect::read_server;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, field};
use crate::own_records::earlier;
use crate::own_records::statistics::RESET_AT;

/// The operation by which an operator acknowledges deletes. Its subject is the table.
pub const ACCEPT_DELETES: &str = "repair --accept-deletes";

/// The key of the advisory lock that a prune of the table with the OID `$1` holds.
pub(crate) const PRUNE_LOCK: &str = "hashtextextended('walpost prune of ' || $1::oid::text, 0)";

pub(in crate::own_records) const RELATION: &str = "(progress ->> 'relation')::oid";
const UNCOUNTED: &str = "coalesce((progress ->> 'uncounted')::int8, 0)";
const COUNTERS: &str = "progress -> 'counters_1'";

/// The entry that gets the deletes.
#[derive(Debug, Clone, Copy)]
pub enum Account<'a> {
    /// That of a running command.
    Entry(i64),
    /// That of a recurring operation on this UTC day. The first delete creates it.
    Daily(Start<'a>),
}

/// Adds deletes to an entry. The default records nothing, for a role that cannot write the audit trail.
#[derive(Debug, Clone, Default)]
pub struct DeleteRecorder {
    queries: String,
}

impl DeleteRecorder {
    /// Prepares the recording of deletes in the table with this OID.
    pub async fn new(session: &Session, account: Account<'_>, relation: u32) -> Result<Self, Error> {
        let counters = current_counters(timeline(session).await?);
        let progress = |uncounted: &str| {
            format!("jsonb_build_object('relation', {relation}, 'counters_1', {counters}, 'uncounted', {uncounted})")
        };
        // After a reset, the counter lacks all the earlier events of the entry.
        let uncounted_so_far =
            format!("CASE WHEN {COUNTERS} = {counters} THEN {UNCOUNTED} ELSE coalesce(events, 0) END");
        let update = format!(
            "UPDATE walpost.history SET events = coalesce(events, 0) + removed,
                 progress = coalesce(progress, '{{}}') || {}",
            progress(&format!("{uncounted_so_far} + removed - counted"))
        );
        let start = match account {
            Account::Entry(id) => {
                return Ok(Self {
                    queries: format!(", walpost_updated AS ({update} FROM walpost_counts WHERE id = {id})"),
                });
            }
            Account::Daily(start) => start,
        };
        let names = [start.relay, start.operation, start.subject].map(quote_literal).join(", ");
        let pruned_before = optional_time(start.pruned_before);
        let queries = format!(
            ", walpost_updated AS (
                 {update}, finished_at = now(), pruned_before = greatest(pruned_before, {pruned_before})
                 FROM walpost_counts
                 WHERE (removed, counted) <> (0, 0) AND id = (
                     SELECT max(id) FROM walpost.history
                     WHERE (relay, operation, subject) = ({names}) AND started_at >= date_trunc('day', now(), 'UTC')
                       AND {RELATION} = {relation} AND {COUNTERS} = {counters})
                 RETURNING id),
             walpost_inserted AS (
                 INSERT INTO walpost.history
                     (format_version, relay, operation, subject, operator, note, pruned_before,
                      finished_at, events, progress)
                 SELECT {FORMAT_VERSION}, {names}, {operator}, {note}, {pruned_before}, now(), removed, {first_progress}
                 FROM walpost_counts WHERE (removed, counted) <> (0, 0) AND NOT EXISTS (TABLE walpost_updated))",
            operator = quote_literal(start.operator),
            note = optional(start.note),
            first_progress =
                format_args!("coalesce({}, '{{}}') || {}", progress_with(start.facts), progress("removed - counted")),
        );
        Ok(Self { queries })
    }

    /// Records that `removed` rows are gone, and that the table's counter has changed by `counted`.
    ///
    /// # Errors
    /// The audit trail cannot be written.
    pub async fn add(&self, session: &Session, removed: u64, counted: i64) -> Result<(), Error> {
        let queries = self.queries(&format!("SELECT {removed}::int8, ({counted})::int8"));
        session.execute_batch(&format!("SET LOCAL lock_timeout = '10s'; WITH {queries} SELECT")).await
    }

    /// Returns the queries of a `WITH` clause that record the result of `counts`. That has at most one row, with the
    /// arguments of [`add`](Self::add).
    pub(crate) fn queries(&self, counts: &str) -> String {
        format!("walpost_counts (removed, counted) AS ({counts}){}", self.queries)
    }

    /// Returns a statement that runs a `DELETE`, records it, and selects the number of its rows.
    pub(crate) fn around(&self, delete: &str) -> String {
        let queries = self.queries("SELECT count(*), count(*) FROM walpost_deleted");
        format!("WITH walpost_deleted AS ({delete} RETURNING 1), {queries} SELECT removed FROM walpost_counts")
    }

    /// Returns the statement that takes the lock for a later recording, which then cannot fail for that reason.
    pub(crate) fn lock(&self) -> &'static str {
        if self.queries.is_empty() { "" } else { "LOCK TABLE walpost.history IN ROW EXCLUSIVE MODE" }
    }
}

/// Returns how many of the `deletes` in a table's counter the entries account for. Read the counter first.
///
/// The result is negative if a prune has dropped a partition with deletes that nothing explained.
///
/// Entries from before a promotion normally have another `reset_at`, and account for nothing. A server that was stopped
/// cleanly keeps its counters, however. A former primary then has all deletes of those entries, and a copy of its files
/// has only some. So such entries count only if the counter is high enough for all of them.
///
/// # Errors
/// The audit trail cannot be read.
pub async fn explained_deletes(session: &Session, table: &str, oid: u32, deletes: i64) -> Result<i64, Error> {
    let timeline = timeline(session).await?;
    let is_promoted = timeline > Timeline(1);
    let counters = current_counters(timeline);
    let query = format!(
        "SELECT coalesce(sum(deletes) FILTER (WHERE is_current), 0)::int8 AS current,
                coalesce(sum(deletes) FILTER (WHERE NOT is_current), 0)::int8 AS earlier,
                EXISTS (SELECT FROM {locks}) AS is_being_pruned
         FROM (SELECT events - {UNCOUNTED} AS deletes,
                      coalesce({COUNTERS} = {counters}, NOT {is_promoted}) AS is_current
               FROM walpost.history AS entry
               WHERE CASE WHEN {COUNTERS} IS NULL THEN {is_of_earlier_release}
                          ELSE {RELATION} = $1 AND {COUNTERS} -> 'reset_at' = {counters} -> 'reset_at' END) AS entries",
        locks = prune_locks(),
        is_of_earlier_release = earlier::counts_without_counters(session, is_promoted).await?,
    );
    let row = session.query_one(&query, &[&oid, &table]).await?;
    let current: i64 = field(&row, "current")?;
    let all = current + field::<i64>(&row, "earlier")?;
    // The counter lags behind a running prune.
    Ok(if deletes >= all || field(&row, "is_being_pruned")? { all } else { current })
}

/// Returns the `FROM` list and the condition for the lock that a prune of the table with the OID `$1` holds.
fn prune_locks() -> String {
    format!(
        "pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND (classid::int8 << 32 | objid::int8) = {PRUNE_LOCK}
                    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    )
}

async fn timeline(session: &Session) -> Result<Timeline, Error> {
    Ok(read_server(session).await?.0.timeline)
}

/// Returns an expression for the value of `counters_1` that stands for this server's counters.
fn current_counters(timeline: Timeline) -> String {
    format!("jsonb_build_object('reset_at', {}, 'timeline', {})", reset_micros(), timeline.0)
}

/// Returns an expression for the time of the last reset in microseconds since 2000, or NULL if the server counts
/// nothing.
pub(in crate::own_records) fn reset_micros() -> String {
    format!(
        "(SELECT (extract(epoch FROM ({RESET_AT}) - timestamptz '2000-01-01Z') * 1000000)::int8
          WHERE current_setting('track_counts')::bool)"
    )
}
