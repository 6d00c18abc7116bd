//! Creates and drops partitions without reading a large table under a lock that blocks writers.

use walpost_core::table::TableName;

use super::Partition;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{Session, field};
use crate::own_records::history::deletes::DeleteRecorder;
use crate::own_records::horizon;

/// The server reads the whole default partition for each new partition, while it locks out all writers.
const MAX_DEFAULT_BYTES: i64 = 2 << 20;

// The names are those that walpost.add_partitions gives.
const MISSING_DAYS: &str = "
SELECT p.partdefid AS default_partition, p.partdefid = 0 AS lacks_default,
       ARRAY(SELECT to_char(day, 'YYYY-MM-DD')
             FROM generate_series(0, 7) AS ahead, LATERAL (SELECT (now() AT TIME ZONE 'UTC')::date + ahead) AS days(day)
             WHERE NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = c.relnamespace
                               AND relname = (left(c.relname, 50) || to_char(day, '_YYYYMMDD'))::name)) AS days,
       has_table_privilege(c.oid, 'SELECT') AS may_read
FROM pg_class c JOIN pg_partitioned_table p ON p.partrelid = c.oid WHERE c.oid = $1::text::regclass";

// walpost's functions act only on their owner's tables, and find a partition by the name of its outbox.
const OBSTACLES: &str = r"
SELECT (SELECT proowner::regrole::text FROM pg_proc
        WHERE proname = 'add_partitions' AND pronamespace = to_regnamespace('walpost') AND proowner <> outbox.relowner
        LIMIT 1) AS other_owner,
       (SELECT string_agg(format('ALTER TABLE %s RENAME TO %I', part.oid::regclass, wanted), '; ' ORDER BY wanted)
        FROM pg_inherits JOIN pg_class AS part ON part.oid = inhrelid,
             substring(part.relname FROM '_(default|\d{8})$') AS suffix,
             CAST(left(outbox.relname, 50) || '_' || suffix AS name) AS wanted
        WHERE inhparent = outbox.oid AND part.relname <> wanted
          AND suffix >= to_char(now() AT TIME ZONE 'UTC', 'YYYYMMDD')) AS renames,
       (SELECT string_agg(format('ALTER TABLE %s SET SCHEMA %s', part.oid::regclass, outbox.relnamespace::regnamespace), '; ')
        FROM pg_inherits JOIN pg_class AS part ON part.oid = inhrelid
        WHERE inhparent = outbox.oid AND part.relnamespace <> outbox.relnamespace
          AND substring(part.relname FROM '_(default|\d{8})$') >= to_char(now() AT TIME ZONE 'UTC', 'YYYYMMDD')) AS moves
FROM pg_class AS outbox WHERE oid = $1::text::regclass";

const CAN_DROP: &str = "
SELECT count(*) = 2 FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
WHERE n.nspname = 'walpost' AND p.proname IN ('watch_partition', 'drop_watched_partition')
  AND has_function_privilege(p.oid, 'EXECUTE') AND has_schema_privilege(p.proowner, n.oid, 'USAGE')";

/// The state of the partitions for today and the next seven days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upcoming {
    /// Each day has its partition, or has rows in the default partition and therefore cannot get one.
    Complete,
    /// Some can be created.
    Missing,
    /// Some are missing, and the default partition is too large to create them without blocking writers.
    Blocked,
}

/// A change of an outbox after which walpost's functions cannot create its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The functions belong to this role, and the outbox to another.
    Owner(String),
    /// The outbox was renamed or moved. These statements do the same for its current and future partitions.
    Names(String),
}

/// Returns why no further partition can be created, if a migration is the cause.
pub async fn obstacle(session: &Session, table: &TableName) -> Result<Option<Obstacle>, Error> {
    let row = session.query_one(OBSTACLES, &[&quote_table(table)]).await?;
    if let Some(role) = field(&row, "other_owner")? {
        return Ok(Some(Obstacle::Owner(role)));
    }
    let renames: Option<String> = field(&row, "renames")?;
    Ok(renames.or(field(&row, "moves")?).map(Obstacle::Names))
}

/// Finds out whether [`add_upcoming`](super::add_upcoming) is needed and harmless.
pub async fn upcoming(session: &Session, table: &TableName) -> Result<Upcoming, Error> {
    let outbox = quote_table(table);
    let row = session.query_one(MISSING_DAYS, &[&outbox]).await?;
    let days: Vec<String> = field(&row, "days")?;
    if field(&row, "lacks_default")? {
        return Ok(Upcoming::Missing);
    }
    if days.is_empty() {
        return Ok(Upcoming::Complete);
    }
    let default_partition: u32 = field(&row, "default_partition")?;
    let default_bytes: i64 = session.query_value("SELECT pg_relation_size($1::oid)", &[&default_partition]).await?;
    if default_bytes > MAX_DEFAULT_BYTES {
        return Ok(Upcoming::Blocked);
    }
    if !field::<bool>(&row, "may_read")? {
        return Ok(Upcoming::Missing);
    }
    for day in days {
        let start = format!("timestamptz '{day} 00:00Z'");
        let has_rows = format!(
            "SELECT EXISTS (SELECT FROM {outbox} WHERE created_at >= {start} AND created_at < {start} + \
                     interval '24 hours')"
        );
        if !field::<bool>(&session.query_one(&has_rows, &[]).await?, 0)? {
            return Ok(Upcoming::Missing);
        }
    }
    Ok(Upcoming::Complete)
}

/// Returns whether the role may run the functions that [`watch`] and [`drop_watched`] need.
pub async fn can_drop(session: &Session) -> Result<bool, Error> {
    session.query_value(CAN_DROP, &[]).await
}

/// Returns the quoted owner of the functions that drop a partition, if it may not use their schema. `REASSIGN OWNED`
/// moves the functions, but not that privilege.
pub async fn owner_without_usage(session: &Session) -> Result<Option<String>, Error> {
    let query = "SELECT max(proowner::regrole::text) FROM pg_proc
                 WHERE pronamespace = to_regnamespace('walpost') AND proname IN ('watch_partition', 'drop_watched_partition')
                   AND NOT has_schema_privilege(proowner, pronamespace, 'USAGE')";
    session.query_value(query, &[]).await
}

/// Starts to count the writes to a partition, and returns the counter. Returns `None` if walpost may not drop it.
///
/// # Errors
/// An open transaction has written to the partition.
pub async fn watch(session: &Session, partition: &Partition) -> Result<Option<i64>, Error> {
    session.query_value("SELECT walpost.watch_partition($1::oid::regclass)", &[&partition.id]).await
}

/// Drops a partition with this many rows, unless a row was written since [`watch`] returned this counter. Returns
/// whether it did.
///
/// # Errors
/// An open transaction is using the outbox.
pub async fn drop_watched(
    session: &Session,
    partition: &Partition,
    counter: i64,
    rows: u64,
    recorder: &DeleteRecorder,
) -> Result<bool, Error> {
    let facts = "SELECT pg_relation_filenode($1::oid) AS file, pg_stat_get_tuples_deleted($1::oid) AS deletes";
    let facts = session.query_one(facts, &[&partition.id]).await?;
    let file: Option<u32> = field(&facts, "file")?;
    // The partition takes its own deletes out of the table's counter.
    let deletes: i64 = field(&facts, "deletes")?;
    let statement = format!(
        "WITH attempt AS MATERIALIZED (SELECT walpost.drop_watched_partition($1::oid::regclass, $2) AS is_dropped), {}
         SELECT is_dropped FROM attempt",
        recorder.queries(&format!("SELECT {rows}::int8, -{deletes}::int8 FROM attempt WHERE is_dropped"))
    );
    let is_dropped = session.query_value(&statement, &[&partition.id, &counter]).await?;
    // An error must not hide the drop. The relay's next horizon lacks the file in any case.
    if let Some(file) = file.filter(|_| is_dropped) {
        let _ = horizon::forget_file(session, file).await;
        let _ = crate::retention::stored_ranges::forget_pruned_leaf(session, partition.id).await;
    }
    Ok(is_dropped)
}
