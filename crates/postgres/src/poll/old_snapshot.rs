//! Finds the snapshot that keeps the index entries of published rows alive.
//!
//! Each read then visits all of them. It cannot start after them, because a late commit, a replay or an operator's
//! update can make a row with any ID pending.

use super::PolledTable;
use super::sql::with_partitions;
use crate::client::error::Error;
use crate::client::sql::Session;

/// Fewer dead rows do not slow a read much.
const DEAD_ROWS: u32 = 50_000;

/// The age at which a snapshot is old. The time is unknown for slots, standbys and the sessions of other roles.
const OLD_TRANSACTIONS: u32 = 10_000;
const OLD_SECONDS: u32 = 30;

/// Returns the session, prepared transaction or slot with the oldest snapshot, if that slows the table's reads.
pub async fn old_snapshot(session: &Session, table: &PolledTable) -> Result<Option<String>, Error> {
    let tables = with_partitions(&table.outbox.table);
    // An open transaction holds back the snapshots of all others, so it comes first among holders of equal age.
    let query = format!(
        "WITH holder (name, age, is_writer, since) AS (
             SELECT format('process %s (%s)', pid, coalesce(nullif(application_name, ''), 'unnamed')),
                 greatest(age(backend_xmin), age(backend_xid)),
                 age(backend_xid) >= coalesce(age(backend_xmin), 0),
                 xact_start
             FROM pg_stat_activity
             WHERE (datname = current_database() OR datname IS NULL OR backend_xid IS NOT NULL)
                 AND pid <> pg_backend_pid()
                 AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
             UNION ALL
             SELECT format('prepared transaction %s', transaction), age(transaction), true, prepared
             FROM pg_prepared_xacts
             UNION ALL
             SELECT format('replication slot %s', slot_name), age(xmin), false, NULL
             FROM pg_replication_slots)
         SELECT name FROM holder
         WHERE (age >= {OLD_TRANSACTIONS} OR (age > 0 AND since < now() - interval '{OLD_SECONDS} s'))
             AND (SELECT sum(pg_stat_get_dead_tuples(oid)) FROM ({tables}) AS tables) >= {DEAD_ROWS}
         ORDER BY age DESC, is_writer IS TRUE DESC, since
         LIMIT 1"
    );
    let rows = session.text_rows(&query).await?;
    Ok(rows.first().and_then(|row| row.text(0)).map(str::to_owned))
}
