//! Waits for the transactions whose locks keep a prune from removing rows.
//!
//! A waiting `DROP TABLE` blocks every writer, so a prune asks for that lock only briefly. Between its attempts, it
//! polls `pg_locks`, which blocks nobody.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_postgres::admin::blockers::{LockHolder, lock_holders};
use walpost_postgres::admin::inspect::describe_processes;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Table;

use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;

/// The shortest pause between attempts, in which the application writes undisturbed.
const PAUSE: Duration = Duration::from_secs(1);

/// The waiting for one partition or one batch.
pub(super) struct LockWait<'a> {
    sql: &'a sql::Session,
    table: &'a Table,
    deadline: Instant,
}

impl<'a> LockWait<'a> {
    pub(super) fn new(sql: &'a sql::Session, table: &'a Table, limit: Duration) -> Self {
        Self { sql, table, deadline: Instant::now() + limit }
    }

    /// Waits until the transactions that use the table now have ended. Fails at the deadline.
    pub(super) async fn for_holders(&self) -> Result<(), SetupError> {
        let mut holders = lock_holders(self.sql, self.table.id).await?;
        loop {
            sleep(PAUSE).await;
            let current = lock_holders(self.sql, self.table.id).await?;
            holders.retain(|holder| current.contains(holder));
            if Instant::now() >= self.deadline {
                return Err(locked(&self.table.name, &holders));
            }
            if holders.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Adds the next step to the error of a prune, if that is a lock timeout.
pub(super) fn explain(table: &TableName, error: SetupError) -> SetupError {
    match error {
        SetupError::Postgres(conflict) if conflict.is_lock_timeout() => locked(table, &[]),
        other => other,
    }
}

/// Returns the error of a prune that has given up. `holders` are the transactions in its way, if they are known.
fn locked(table: &TableName, holders: &[LockHolder]) -> SetupError {
    let mut cause = "the prune has reached its lock timeout beside another transaction".to_owned();
    if !holders.is_empty() {
        let pids: Vec<i32> = holders.iter().map(|holder| holder.pid).collect();
        cause += &format!(", such as {}", describe_processes(&pids));
    }
    let failure = Problem::new(codes::WAITING_FOR_LOCK, format!("cannot finish pruning {table}"))
        .cause(cause)
        .hint("end that transaction, or let it finish; the next prune then removes the remaining rows");
    CommandError::new(Exit::Unreachable, failure).into()
}
