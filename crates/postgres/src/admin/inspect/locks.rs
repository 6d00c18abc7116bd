//! Reads `pg_locks` to explain a wait. Needs no privilege and takes no lock on a user's table.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// A lock that a walpost session is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockWait {
    /// The locked table or index. `None` if the session waits for a transaction to end, or for another kind of lock.
    pub relation: Option<TableName>,
    /// The server processes that block the session. 0 stands for a prepared transaction.
    /// Empty if the session's commit waits for a synchronous standby.
    pub blockers: Vec<i32>,
}

impl LockWait {
    /// Returns what the session waits for.
    #[must_use]
    pub fn problem(&self) -> Problem {
        if self.blockers.is_empty() {
            return Problem::new(codes::WAITING_FOR_STANDBY, "a commit is waiting for a synchronous database replica")
                .hint("connect one, or change synchronous_standby_names");
        }
        let blockers = describe_processes(&self.blockers);
        let what = match &self.relation {
            Some(relation) => format!("waiting for a lock on {relation}, blocked by {blockers}"),
            None => format!("waiting for an open transaction to end, blocked by {blockers}"),
        };
        Problem::new(codes::WAITING_FOR_LOCK, what)
    }
}

/// A transaction that has written to a table and is still open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    /// Its server process. 0 stands for a prepared transaction.
    pub pid: i32,
    /// Its virtual transaction id, which distinguishes it from the next transaction of the same process.
    transaction: String,
}

/// Names server processes for a message, with the view in which an operator finds them.
#[must_use]
pub fn describe_processes(pids: &[i32]) -> String {
    let processes: Vec<String> = pids.iter().filter(|pid| **pid != 0).map(i32::to_string).collect();
    let processes = (!processes.is_empty()).then(|| format!("pid {} (see pg_stat_activity)", processes.join(", ")));
    let prepared = pids.contains(&0).then(|| "a prepared transaction (see pg_prepared_xacts)".to_owned());
    processes.into_iter().chain(prepared).collect::<Vec<_>>().join(" and ")
}

const WAITS: &str = "
SELECT n.nspname::text AS schema, c.relname::text AS name,
       ARRAY(SELECT DISTINCT unnest(pg_blocking_pids(l.pid)) ORDER BY 1) AS blockers
FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid
LEFT JOIN pg_class c ON c.oid = l.relation LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE NOT l.granted AND a.datname = current_database() AND a.usename = session_user
  AND a.application_name = current_setting('application_name')
  AND a.backend_start >= clock_timestamp() - make_interval(secs => $1)
ORDER BY a.backend_start";

const WAITS_FOR_STANDBY: &str = "
SELECT EXISTS (SELECT FROM pg_stat_activity
               WHERE wait_event = 'SyncRep' AND datname = current_database() AND usename = session_user
                 AND application_name = current_setting('application_name')
                 AND backend_start >= clock_timestamp() - make_interval(secs => $1)
                 AND state_change < clock_timestamp() - interval '1 second')";

// The listed modes are those that conflict with SHARE, except the one that VACUUM holds.
const WRITERS: &str = "
WITH RECURSIVE target(oid) AS (
    SELECT c.oid FROM unnest($1::text[], $2::text[]) AS wanted(schema, name)
    JOIN LATERAL (SELECT * FROM pg_class c WHERE c.relname = wanted.name::name
                  AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = wanted.schema::name) LIMIT 1) AS c ON true
    UNION
    SELECT i.inhrelid FROM target t JOIN pg_inherits i ON i.inhparent = t.oid
)
SELECT DISTINCT coalesce(l.pid, 0) AS pid, l.virtualtransaction AS transaction
FROM pg_locks l JOIN target t ON t.oid = l.relation
WHERE l.granted AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND l.mode IN ('RowExclusiveLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
ORDER BY 1, 2";

/// Finds a blocked session among those that were opened in the last `age` with this session's role, database and
/// application name.
pub async fn lock_wait(session: &Session, age: Duration) -> Result<Option<LockWait>, Error> {
    for row in session.query_prepared(WAITS, &[&age.as_secs_f64()]).await? {
        let (schema, table): (Option<String>, Option<String>) = (field(&row, "schema")?, field(&row, "name")?);
        let blockers: Vec<i32> = field(&row, "blockers")?;
        // Without blockers, the lock was granted while the query ran.
        if !blockers.is_empty() {
            let relation = schema.zip(table).map(|(schema, table)| TableName { schema, table });
            return Ok(Some(LockWait { relation, blockers }));
        }
    }
    let waits_for_standby: bool =
        field(&session.query_one_prepared(WAITS_FOR_STANDBY, &[&age.as_secs_f64()]).await?, 0)?;
    Ok(waits_for_standby.then_some(LockWait { relation: None, blockers: Vec::new() }))
}

/// Lists the open transactions that have written to these tables or their partitions.
pub async fn writers(session: &Session, tables: &[TableName]) -> Result<Vec<Writer>, Error> {
    let schemas: Vec<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let names: Vec<&str> = tables.iter().map(|table| table.table.as_str()).collect();
    let rows = session.query_prepared(WRITERS, &[&schemas, &names]).await?;
    rows.iter().map(|row| Ok(Writer { pid: field(row, "pid")?, transaction: field(row, "transaction")? })).collect()
}
