//! Finds the sessions whose locks keep others from a table. It needs no privilege, and waits for no lock.

use walpost_core::table::TableName;

use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// A transaction that blocks a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocker {
    /// The table or partition.
    pub table: String,
    /// The process that has requested the lock. 0 stands for a prepared transaction.
    pub pid: i32,
    /// The processes that it waits for itself. Later statements queue behind its request.
    pub waits_for: Vec<i32>,
    /// Distinguishes the transaction from the next one of the same process.
    pub transaction: String,
}

/// What a lock must prevent to count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocked {
    /// Even reads.
    Reads,
    /// At least writes.
    Writes,
}

/// Returns the transactions that block these outboxes or walpost's own tables, the holders first.
pub async fn blockers(session: &Session, outboxes: &[&TableName], blocked: Blocked) -> Result<Vec<Blocker>, Error> {
    let query = format!(
        "WITH strong AS MATERIALIZED (
             SELECT pg_locks.*, coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = relation), relation) AS heap
             FROM pg_locks
             WHERE locktype = 'relation' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
               AND (mode = 'AccessExclusiveLock' OR $3 AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock')))
         SELECT heap::regclass::text AS name, coalesce(pid, 0) AS pid, virtualtransaction AS transaction,
                ARRAY(SELECT DISTINCT unnest(pg_blocking_pids(pid)) ORDER BY 1) AS waits_for
         FROM strong
         WHERE EXISTS (TABLE strong) AND heap IN (
             SELECT relid FROM pg_class AS class JOIN pg_namespace ON pg_namespace.oid = relnamespace,
                               LATERAL ({}) AS tree
             WHERE nspname = 'walpost' OR (nspname, relname) IN (SELECT * FROM unnest($1::text[], $2::text[])))
         ORDER BY granted DESC, 1, 2",
        partition_tree("class.oid")
    );
    let schemas: Vec<&str> = outboxes.iter().map(|table| table.schema.as_str()).collect();
    let names: Vec<&str> = outboxes.iter().map(|table| table.table.as_str()).collect();
    let mut blockers = Vec::new();
    for row in session.query(&query, &[&schemas, &names, &(blocked == Blocked::Writes)]).await? {
        blockers.push(Blocker {
            table: field(&row, "name")?,
            pid: field(&row, "pid")?,
            waits_for: field(&row, "waits_for")?,
            transaction: field(&row, "transaction")?,
        });
    }
    Ok(blockers)
}

/// A transaction that has a lock of any kind on a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockHolder {
    /// Its process. 0 stands for a prepared transaction.
    pub pid: i32,
    /// Distinguishes the transaction from the next one of the same process.
    transaction: String,
}

/// Returns the other transactions that have a lock on the table with this OID, or on one of its partitions.
pub async fn lock_holders(session: &Session, table: u32) -> Result<Vec<LockHolder>, Error> {
    let query = format!(
        "SELECT DISTINCT coalesce(pid, 0) AS pid, virtualtransaction AS transaction FROM pg_locks
         WHERE granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND relation IN ({}) AND pid IS DISTINCT FROM pg_backend_pid()
         ORDER BY 1, 2",
        partition_tree("$1::oid")
    );
    let mut holders = Vec::new();
    for row in session.query(&query, &[&table]).await? {
        holders.push(LockHolder { pid: field(&row, "pid")?, transaction: field(&row, "transaction")? });
    }
    Ok(holders)
}
