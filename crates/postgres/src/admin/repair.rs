//! Provides the queries for `walpost repair`: privileges, the rows of a gap, and dropping and creating the slot.
//!
//! The WAL of a lost slot is gone, but its rows may still be in the outbox tables. This module only collects the facts,
//! such as [`Outbox`]. The command decides what they mean.
//!
//! # Commit timestamps
//!
//! With `track_commit_timestamp`, the server records the time of each commit from the restart that enabled the setting,
//! and keeps it until the transaction is frozen. The known timestamps therefore cover one contiguous range of
//! transaction ids, and a row without a timestamp is older than that whole range. If any known timestamp is before the
//! gap, so is every unknown one ([`TracksCommits::reaches`]).

use std::sync::LazyLock;

use tokio_postgres::Row;
use walpost_core::fill::Counts;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::catalog_sql::{for_each_table, partition_tree};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};
pub use crate::snapshot::fill_scan::Tally;
use crate::snapshot::fill_scan::{FillTable, tally_of};
use crate::snapshot::{Table, Time};

/// Which commit timestamps the server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TracksCommits {
    /// None, because `track_commit_timestamp` is off.
    No,
    /// All from this time on. `None` if no timestamp was found.
    Since(Option<Timestamp>),
}

impl TracksCommits {
    /// Whether the timestamps of all commits since `since` are known.
    #[must_use]
    pub fn reaches(self, since: Timestamp) -> bool {
        matches!(self, Self::Since(Some(first)) if first <= since)
    }
}

/// The facts that determine whether a gap can be filled from an outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outbox {
    /// Its OID.
    pub id: u32,
    /// Whether the table is partitioned.
    pub is_partitioned: bool,
    /// Whether the role has SELECT on the table.
    pub may_be_read: bool,
    /// Whether row-level security would hide rows from the role.
    pub hides_rows: bool,
    /// The changes since the server's statistics were last reset. A crash or a promotion also resets them.
    pub changes: Changes,
}

/// Row counts from `pg_stat_user_tables`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Changes {
    /// Rows inserted.
    pub inserts: i64,
    /// Rows updated.
    pub updates: i64,
    /// Rows deleted. TRUNCATE and DROP of a partition are not counted.
    pub deletes: i64,
}

// Statistics are kept for each partition; the root has none.
static OUTBOX: LazyLock<String> = LazyLock::new(|| {
    format!("
SELECT c.oid, c.relkind = 'p' AS is_partitioned, has_table_privilege(c.oid, 'SELECT') AS may_be_read,
       row_security_active(c.oid) AS hides_rows,
       s.inserts, s.updates, s.deletes
FROM pg_class c
CROSS JOIN LATERAL (
    SELECT sum(pg_stat_get_tuples_inserted(relid))::int8 AS inserts, sum(pg_stat_get_tuples_updated(relid))::int8 AS updates,
           sum(pg_stat_get_tuples_deleted(relid))::int8 AS deletes
    FROM ({}) AS tables) AS s
WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text) AND c.relname = $2::text AND c.relkind IN ('r', 'p')", partition_tree("c.oid"))
});

// The oldest tracked transaction may have rolled back or written nothing, so the next 10,000 are searched too.
const OLDEST_COMMIT_TIME: &str = "
SELECT min((extract(epoch FROM pg_xact_commit_timestamp(id::text::xid)) * 1000000)::int8 - 946684800000000)
FROM pg_control_checkpoint(), generate_series(oldest_commit_ts_xid::text::int8, oldest_commit_ts_xid::text::int8 + 10000) AS id
WHERE oldest_commit_ts_xid::text::int8 > 2 AND id < 4294967296";

/// The key of the advisory lock for a slot's repairs.
const KEY: &str = "hashtextextended('walpost repair of ' || $1::text, 0)";

/// Reads the privileges and statistics of an outbox. Returns `None` if the table does not exist.
pub async fn outbox(session: &Session, name: &TableName) -> Result<Option<Outbox>, Error> {
    let rows = session.query_prepared(&OUTBOX, &[&name.schema, &name.table]).await?;
    rows.first().map(outbox_from).transpose()
}

/// Like [`outbox`], for several tables in one statement. It leaves out those that do not exist.
pub async fn outboxes(session: &Session, names: &[&TableName]) -> Result<Vec<Outbox>, Error> {
    static QUERY: LazyLock<String> = LazyLock::new(|| for_each_table(&OUTBOX));
    session.query_for_each(&QUERY, names).await?.iter().flatten().map(outbox_from).collect()
}

fn outbox_from(row: &Row) -> Result<Outbox, Error> {
    Ok(Outbox {
        id: field(row, "oid")?,
        is_partitioned: field(row, "is_partitioned")?,
        may_be_read: field(row, "may_be_read")?,
        hides_rows: field(row, "hides_rows")?,
        changes: Changes {
            inserts: field(row, "inserts")?,
            updates: field(row, "updates")?,
            deletes: field(row, "deletes")?,
        },
    })
}

/// Returns whether the server tracks commit timestamps and, if so, the oldest one that it has.
pub async fn tracks_commits(session: &Session) -> Result<TracksCommits, Error> {
    if !has_commit_timestamps(session).await? {
        return Ok(TracksCommits::No);
    }
    let row = session.query_one(OLDEST_COMMIT_TIME, &[]).await?;
    let first: Option<i64> = field(&row, 0)?;
    Ok(TracksCommits::Since(first.map(Timestamp::from_postgres_micros)))
}

/// Returns whether `track_commit_timestamp` is on. Only a restart of the server changes that.
pub async fn has_commit_timestamps(session: &Session) -> Result<bool, Error> {
    field(&session.query_one_fact("SELECT current_setting('track_commit_timestamp')::bool").await?, 0)
}

/// Counts the rows of an outbox before and after `since`. `id` is the event id column.
pub async fn tally(session: &Session, table: &Table, id: &str, since: Timestamp) -> Result<Tally, Error> {
    let mut gap = FillTable::new(table.clone(), since);
    gap.columns.id = table.columns.iter().any(|column| column.name == id).then(|| id.to_owned());
    Ok(tally_of(&count(session, &gap).await?))
}

async fn count(session: &Session, gap: &FillTable) -> Result<Counts, Error> {
    let scan = gap.scan(session).await?;
    Ok(if gap.table.time == Time::Commit { scan.by_commit } else { scan.by_column })
}

/// Returns whether the session's role has USAGE on a schema. Returns false if the schema does not exist.
pub async fn may_use_schema(session: &Session, schema: &str) -> Result<bool, Error> {
    let query =
        "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1::text AND has_schema_privilege(oid, 'USAGE'))";
    field(&session.query_one_prepared(query, &[&schema]).await?, 0)
}

/// Takes a session-level advisory lock that prevents concurrent repairs of the slot. If another session holds the lock,
/// the inner error contains its pid.
pub async fn lock(session: &Session, slot: &SlotName) -> Result<Result<(), Option<i32>>, Error> {
    session.require_own_backend("a repair")?;
    let name = slot.as_str();
    let row = session.query_one(&format!("SELECT pg_try_advisory_lock({KEY})"), &[&name]).await?;
    if field(&row, 0)? {
        return Ok(Ok(()));
    }
    lock_holder(session, slot).await.map(Err)
}

/// Returns the process that is repairing the slot.
pub async fn lock_holder(session: &Session, slot: &SlotName) -> Result<Option<i32>, Error> {
    let holder = format!(
        "SELECT max(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1 AND \
                          (classid::int8 << 32) | objid::int8 = {KEY} AND database = (SELECT oid FROM pg_database \
                          WHERE datname = current_database())"
    );
    session.query_value(&holder, &[&slot.as_str()]).await
}

/// Drops the slot, if it belongs to this database.
///
/// # Errors
/// The slot is active, or the session has ended.
pub async fn drop_slot(session: &Session, slot: &SlotName) -> Result<(), Error> {
    // Slot names are unique in a server, so a copy of the database has the same name in its configuration.
    let statement = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
                     WHERE slot_name = $1 AND database = current_database()";
    session.query(statement, &[&slot.as_str()]).await.map(drop)
}

/// Returns the server's current time.
///
/// # Errors
/// The server does not answer.
pub async fn now(session: &Session) -> Result<Timestamp, Error> {
    let row = session.query_one("SELECT clock_timestamp() AS now", &[]).await?;
    Ok(field::<ServerTime>(&row, "now")?.0)
}

/// Creates the slot.
///
/// # Errors
/// The server rejects the statement, or running transactions do not end in time.
pub async fn create_slot(session: &mut Session, slot: &SlotName, failover: bool) -> Result<(), Error> {
    crate::wal::slot::create(session, &crate::wal::slot::creation_sql(slot, failover)).await
}
