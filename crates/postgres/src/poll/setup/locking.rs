//! Runs the steps of a setup so that no write of the application waits for more than two seconds.
//!
//! A statement that waits for a strong lock blocks every later writer. A step therefore gives up quickly, and the
//! caller tries again once the transactions in its way have ended.

use walpost_core::table::TableName;

use super::{Step, Target};
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{BULK_TIMEOUT, Session};
use crate::poll::sql::with_partitions;

/// Starts each statement that may run for long, so that another session can find it.
const TAG: &str = "/* walpost setup */";

/// The lock modes that conflict with a running index build, and that make writers queue.
const MIGRATION_MODES: &str = "'ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'";

/// How a step locks a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lock {
    /// Blocks only migrations and vacuum, for as long as the step needs.
    Maintenance,
    /// Blocks writers for a moment.
    Writers,
    /// Blocks readers and writers for a moment.
    All,
    /// Blocks readers and writers until the table is rewritten.
    Rewrite,
}

impl Lock {
    /// Returns the statements that take the lock.
    fn statements(self, table: &TableName) -> String {
        let table = quote_table(table);
        // This lock blocks no writer. Waiting for it beyond `deadlock_timeout` makes autovacuum give way.
        let maintenance = format!("LOCK {table} IN SHARE UPDATE EXCLUSIVE MODE");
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

impl Step {
    /// Runs the step.
    ///
    /// # Errors
    /// The role lacks a privilege, or an open transaction keeps the table locked.
    pub async fn apply(&self, session: &Session) -> Result<(), Error> {
        let tag = if self.may_scan() { TAG } else { "" };
        if self.target == Target::Index {
            return session.execute_without_timeouts(&format!("{tag} {}", self.sql)).await;
        }
        let lock = self.lock.as_ref().map(|(table, lock)| lock.statements(table)).unwrap_or_default();
        // The advisory lock makes instances that start together take turns.
        let statements = format!(
            "{tag} {};
             SELECT set_config('transaction_timeout', '0', true)
             WHERE current_setting('transaction_timeout', true) IS NOT NULL;
             SELECT pg_advisory_xact_lock(hashtext('walpost setup'));
             SET LOCAL lock_timeout = 1500;
             {lock};
             {}",
            session.local_settings(),
            self.sql
        );
        session.execute_batch(&statements).await
    }

    /// Unstable. Returns whether the step may scan the table for long, while writers continue.
    #[doc(hidden)]
    #[must_use]
    pub fn may_scan(&self) -> bool {
        self.target == Target::Index || matches!(self.lock, Some((_, Lock::Maintenance)))
    }

    /// Unstable. Returns whether a migration waits for the [scanning](Self::may_scan) step of another session. The
    /// writers then wait for the migration.
    ///
    /// # Errors
    /// The statement failed.
    #[doc(hidden)]
    pub async fn blocks_migration(session: &Session) -> Result<bool, Error> {
        Ok(!session.text_rows(&format!("SELECT pid {}", blocking_steps())).await?.is_empty())
    }

    /// Unstable. Cancels the steps that [block a migration](Self::blocks_migration).
    ///
    /// # Errors
    /// The statement failed.
    #[doc(hidden)]
    pub async fn give_way(session: &Session) -> Result<(), Error> {
        session.visit(&format!("SELECT pg_cancel_backend(pid) {}", blocking_steps()), drop).await
    }

    /// Unstable. Returns the process ID and the virtual ID of each transaction that holds a lock in the step's way.
    /// A prepared transaction has the process ID 0. Autovacuum, which has no user, gives way by itself.
    ///
    /// # Errors
    /// The statement failed.
    #[doc(hidden)]
    pub async fn blockers(&self, session: &Session) -> Result<Vec<(i32, String)>, Error> {
        let Some((table, lock)) = &self.lock else { return Ok(Vec::new()) };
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
