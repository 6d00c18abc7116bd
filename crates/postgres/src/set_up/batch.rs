//! Runs the steps of poll mode's setup so that no write of the application waits for more than two seconds.
//!
//! A statement that waits for a strong lock blocks every later writer. A step therefore gives up quickly, and the
//! caller tries again once the transactions in its way have ended.

use walpost_core::table::TableName;

use super::Step;
use super::step::{Execution, Lock};
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{BULK_TIMEOUT, Session};
use crate::poll::sql::with_partitions;

/// Starts each statement that may run for long, so that another session can find it.
const TAG: &str = "/* walpost setup */";

const LIMIT_LOCK_WAIT: &str = "SET LOCAL lock_timeout = 1500";

/// The lock modes that conflict with a running index build, and that make writers queue.
const MIGRATION_MODES: &str = "'ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'";

impl Lock {
    /// Returns the statements that take the lock.
    fn statements(self, table: &TableName) -> String {
        let table = quote_table(table);
        // This lock blocks no writer. Waiting for it beyond `deadlock_timeout` makes autovacuum give way.
        let maintenance = format!("{LIMIT_LOCK_WAIT};\nLOCK {table} IN SHARE UPDATE EXCLUSIVE MODE");
        let (mode, work_ms) = match self {
            Self::Maintenance => return maintenance,
            Self::Writers => ("SHARE", 900),
            Self::All => ("ACCESS EXCLUSIVE", 900),
            Self::Rewrite => ("ACCESS EXCLUSIVE", BULK_TIMEOUT.as_millis()),
        };
        // `lock_timeout` applies to each partition, and `statement_timeout` to all of them.
        format!(
            "{maintenance};
SET LOCAL lock_timeout = 500; SET LOCAL statement_timeout = 700;
LOCK {table} IN {mode} MODE;
SET LOCAL statement_timeout = {work_ms}"
        )
    }

    /// Returns the modes that other transactions may hold at the same time.
    fn compatible_modes(self) -> &'static str {
        match self {
            Self::Maintenance => "'{AccessShareLock,RowShareLock,RowExclusiveLock}'",
            Self::Writers => "'{AccessShareLock,RowShareLock}'",
            Self::All | Self::Rewrite => "'{}'",
        }
    }
}

/// Steps that run together: one transaction, or one statement that cannot be part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The steps. There is at least one.
    pub steps: Vec<Step>,
    pub(super) execution: Execution,
}

impl Batch {
    /// Groups steps. An object is created in the same transaction that gives it its owner and its grants, so an
    /// interrupted setup leaves nothing that the next one would take for finished.
    #[must_use]
    pub fn of(steps: impl IntoIterator<Item = Step>) -> Vec<Self> {
        let mut batches: Vec<Self> = Vec::new();
        for step in steps {
            match batches.last_mut() {
                Some(last) if last.execution == Execution::Shared && step.execution == Execution::Shared => {
                    last.steps.push(step);
                }
                _ => batches.push(Self { execution: step.execution.clone(), steps: vec![step] }),
            }
        }
        batches
    }

    /// Runs the steps.
    ///
    /// # Errors
    /// The role lacks a privilege, or an open transaction keeps the table locked.
    pub async fn apply(&self, session: &Session) -> Result<(), Error> {
        let tag = if self.may_scan() { TAG } else { "" };
        let sql = Vec::from_iter(self.steps.iter().map(|step| step.sql.as_str())).join(";\n");
        if self.is_concurrent() {
            return session.execute_without_timeouts(&format!("{tag} {sql}")).await;
        }
        let lock = self.lock_statements().unwrap_or_else(|| LIMIT_LOCK_WAIT.to_owned());
        // The advisory lock makes instances that start together take turns.
        let statements = format!(
            "{tag} {};
             SELECT set_config('transaction_timeout', '0', true)
             WHERE current_setting('transaction_timeout', true) IS NOT NULL;
             SELECT pg_advisory_xact_lock(hashtext('walpost setup'));
             {lock};
             {sql}",
            session.local_settings()
        );
        session.execute_batch(&statements).await?;
        session.forget_own_tables();
        Ok(())
    }

    /// Returns the statements that lock an existing table, if it changes one in a transaction.
    pub(super) fn lock_statements(&self) -> Option<String> {
        let Execution::Locked(table, lock) = &self.execution else { return None };
        Some(lock.statements(table))
    }

    /// Returns whether the table's writers must wait for it.
    #[must_use]
    pub fn blocks_writers(&self) -> bool {
        matches!(self.execution, Execution::Locked(_, Lock::Writers | Lock::All | Lock::Rewrite))
    }

    /// Returns whether it runs outside a transaction. A failure can leave an invalid index, or unnumbered rows.
    #[must_use]
    pub fn is_concurrent(&self) -> bool {
        self.execution == Execution::Concurrent
    }

    /// Returns whether it changes the columns or the indexes of an existing table.
    #[must_use]
    pub fn changes_existing_table(&self) -> bool {
        matches!(self.execution, Execution::Concurrent | Execution::Locked(..))
    }

    /// Returns whether the table's readers and writers must wait for a copy of all its rows.
    #[must_use]
    pub fn rewrites_table(&self) -> bool {
        matches!(self.execution, Execution::Locked(_, Lock::Rewrite))
    }

    /// Returns whether it may scan the table for long, while writers continue.
    #[must_use]
    pub fn may_scan(&self) -> bool {
        matches!(self.execution, Execution::Concurrent | Execution::Locked(_, Lock::Maintenance))
    }

    /// Returns whether a migration waits for the [scanning](Self::may_scan) step of another session. The
    /// writers then wait for the migration.
    pub async fn blocks_migration(session: &Session) -> Result<bool, Error> {
        Ok(!session.text_rows(&format!("SELECT pid {}", blocking_steps())).await?.is_empty())
    }

    /// Cancels the steps that [block a migration](Self::blocks_migration).
    pub async fn give_way(session: &Session) -> Result<(), Error> {
        session.visit(&format!("SELECT pg_cancel_backend(pid) {}", blocking_steps()), drop).await
    }

    /// Returns the process ID and the virtual ID of each transaction that holds a lock in the step's way.
    /// A prepared transaction has the process ID 0. Autovacuum, which has no user, gives way by itself.
    pub async fn blockers(&self, session: &Session) -> Result<Vec<(i32, String)>, Error> {
        let Execution::Locked(table, lock) = &self.execution else { return Ok(Vec::new()) };
        let statement = format!(
            "SELECT DISTINCT coalesce(pid, 0), virtualtransaction
             FROM pg_locks LEFT JOIN pg_stat_activity USING (pid)
             WHERE granted AND relation IN ({}) AND mode <> ALL ({})
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
                 AND (pid IS NULL OR usesysid IS NOT NULL)
             ORDER BY 1",
            with_partitions(table),
            lock.compatible_modes()
        );
        let rows = session.text_rows(&statement).await?;
        rows.iter().map(|row| Ok((row.number(0)?, row.text(1).unwrap_or_default().to_owned()))).collect()
    }
}

/// Returns the clauses that select the role's sessions whose scanning step blocks a migration.
fn blocking_steps() -> String {
    format!(
        "FROM pg_stat_activity
         WHERE datname = current_database() AND usename = session_user AND starts_with(query, '{TAG}')
             AND pid IN (SELECT unnest(pg_blocking_pids(pid)) FROM pg_locks
                         WHERE NOT granted AND locktype = 'relation' AND mode IN ({MIGRATION_MODES}))"
    )
}
