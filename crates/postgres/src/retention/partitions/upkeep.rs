//! Creates and drops partitions without reading a large table under a lock that blocks writers.

use walpost_core::table::TableName;

use super::Partition;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{Session, field};
use crate::horizon;

/// The server reads the whole default partition for each new partition, while it locks out all writers.
const MAX_DEFAULT_BYTES: i64 = 2 << 20;

// The names are those that walpost.add_partitions gives.
const MISSING_DAYS: &str = "
SELECT coalesce(pg_relation_size(nullif(p.partdefid, 0)), 0) AS default_bytes, p.partdefid = 0 AS lacks_default,
       ARRAY(SELECT to_char(day, 'YYYY-MM-DD')
             FROM generate_series(0, 7) AS ahead, LATERAL (SELECT (now() AT TIME ZONE 'UTC')::date + ahead) AS days(day)
             WHERE NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = c.relnamespace
                               AND relname = (left(c.relname, 50) || to_char(day, '_YYYYMMDD'))::name)) AS days,
       has_table_privilege(c.oid, 'SELECT') AS may_read
FROM pg_class c JOIN pg_partitioned_table p ON p.partrelid = c.oid WHERE c.oid = $1::text::regclass";

const CAN_DROP: &str = "
SELECT count(*) = 2 FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
WHERE n.nspname = 'walpost' AND p.proname IN ('watch_partition', 'drop_watched_partition')
  AND has_function_privilege(p.oid, 'EXECUTE')";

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

/// Finds out whether [`add_upcoming`](super::add_upcoming) is needed and harmless.
///
/// # Errors
/// The session has ended.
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
    if field::<i64>(&row, "default_bytes")? > MAX_DEFAULT_BYTES {
        return Ok(Upcoming::Blocked);
    }
    if !field::<bool>(&row, "may_read")? {
        return Ok(Upcoming::Missing);
    }
    for day in days {
        let start = format!("timestamptz '{day} 00:00Z'");
        let has_rows = format!(
            "SELECT EXISTS (SELECT FROM {outbox} WHERE created_at >= {start} AND created_at < {start} + interval '24 hours')"
        );
        if !field::<bool>(&session.query_one(&has_rows, &[]).await?, 0)? {
            return Ok(Upcoming::Missing);
        }
    }
    Ok(Upcoming::Complete)
}

/// Returns whether the role may run the functions that [`watch`] and [`drop_watched`] need.
///
/// # Errors
/// The session has ended.
pub async fn can_drop(session: &Session) -> Result<bool, Error> {
    session.query_value(CAN_DROP, &[]).await
}

/// Starts to count the writes to a partition, and returns the counter. Returns `None` if walpost may not drop it.
///
/// # Errors
/// An open transaction has written to the partition.
pub async fn watch(session: &Session, partition: &Partition) -> Result<Option<i64>, Error> {
    session.query_value("SELECT walpost.watch_partition($1::oid::regclass)", &[&partition.id]).await
}

/// Drops a partition, unless a row was written since [`watch`] returned this counter. Returns whether it did.
///
/// # Errors
/// An open transaction is using the outbox.
pub async fn drop_watched(session: &Session, partition: &Partition, counter: i64) -> Result<bool, Error> {
    let file: Option<u32> = session.query_value("SELECT pg_relation_filenode($1::oid)", &[&partition.id]).await?;
    let statement = "SELECT walpost.drop_watched_partition($1::oid::regclass, $2)";
    let is_dropped = session.query_value(statement, &[&partition.id, &counter]).await?;
    // An error must not hide the drop. The relay's next horizon lacks the file in any case.
    if let Some(file) = file.filter(|_| is_dropped) {
        let _ = horizon::forget_file(session, file).await;
        let _ = crate::continuity::forget_pruned_leaf(session, partition.id).await;
    }
    Ok(is_dropped)
}
