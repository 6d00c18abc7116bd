//! Runs the same small jobs beside a table or a number of tenants of any size.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Counts, LIMIT, Metered};
use crate::failure::{Error, succeed};
use crate::ordinary::Role;
use crate::relay::Says as _;
use crate::servers::wait_until;

/// The number of rows that a job concerns.
const ROWS: u32 = 200;

/// A command, or a part of the relay's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are those of the commands")]
pub enum Job {
    Start,
    Check,
    Status,
    Wait,
    Explain,
    Tail,
    Replay,
    Reconcile,
    Prune,
    Retention,
}

/// The cost of each job, or `None` if it did not end in time.
pub type JobCosts = BTreeMap<Job, Option<Counts>>;

impl Metered {
    /// Fills the table with published rows, and runs jobs that concern only a few older or newer ones.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn jobs_beside_rows(mut self, rows: u32) -> Result<JobCosts, Error> {
        const NOW: &str = r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#;
        self.shop.sql(Role::Owner, "GRANT DELETE ON outbox TO walpost")?;
        self.drain()?;
        self.load(ROWS, "15 days")?;
        self.load(ROWS, "8 days")?;
        self.load(rows, "3 days")?;
        self.drain()?;
        let since = self.shop.value(NOW)?;
        self.load(ROWS, "0")?;
        for _ in 0..2 {
            self.shop.sql(Role::Administrator, "VACUUM ANALYZE outbox; CHECKPOINT")?;
            self.drain()?;
        }
        let mut costs = JobCosts::new();
        for (job, line) in [
            (Job::Check, "check"),
            (Job::Status, "status"),
            (Job::Tail, "tail --last 5 --no-follow"),
            (Job::Reconcile, &format!("reconcile --since {since}")),
            (Job::Replay, "replay --since 1h --yes"),
            (Job::Prune, "prune --older-than 14d --yes"),
        ] {
            costs.insert(job, self.command(line, LIMIT)?);
        }
        self.expect_rows(rows + 2 * ROWS)?;
        self.shop.configure(|config| config.set("retention", "older_than", "'7d'"))?;
        costs.insert(Job::Retention, self.run_until("removed published rows", LIMIT)?);
        self.expect_rows(rows + ROWS)?;
        Ok(costs)
    }

    /// Adds a schema with an outbox and one row for each tenant, and runs jobs for at most `limit` each.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn jobs_beside_tenants(self, tenants: u32, limit: Duration) -> Result<JobCosts, Error> {
        let mut script = String::new();
        for tenant in 1..=tenants {
            script += &format!(
                "CREATE SCHEMA tenant_{tenant};
                 CREATE TABLE tenant_{tenant}.outbox (LIKE outbox INCLUDING DEFAULTS, PRIMARY KEY (id));
                 INSERT INTO tenant_{tenant}.outbox ({}) VALUES ('order', 'key-{tenant}', 'Placed', '1');",
                self.mode.columns()
            );
        }
        script += "GRANT pg_read_all_data TO walpost; VACUUM ANALYZE;
                   SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots;
                   DROP PUBLICATION walpost; DROP SCHEMA walpost CASCADE; DROP TABLE outbox";
        self.shop.sql(Role::Administrator, &script)?;
        let text =
            self.shop.config().to_string().replace(r#""table" = "public.outbox""#, "table_pattern = 'tenant_*.outbox'");
        self.shop.walpost.configure_as(&text)?;
        let migration = self.shop.call(&["config", "sql", "--grant-to", "walpost"])?;
        self.shop.sql(Role::Administrator, &format!("BEGIN; {} COMMIT", migration.output))?;
        succeed(&self.shop.walpost, "init")?;
        let mut costs = JobCosts::new();
        // The relay logs this note after it has inspected all tables.
        costs.insert(Job::Start, self.run_until("[wal_retention_unlimited]", limit)?);
        for (job, line) in [
            (Job::Check, "check"),
            (Job::Status, "status"),
            (Job::Wait, "wait --timeout 1h"),
            (Job::Explain, "explain --key key-1"),
            (Job::Tail, "tail --last 5 --no-follow"),
        ] {
            costs.insert(job, self.command(line, limit)?);
        }
        Ok(costs)
    }

    /// Publishes the events so far.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn drain(&self) -> Result<(), Error> {
        let ended = self.shop.walpost.begin(&["run", "--drain"])?.wait(LIMIT)?;
        if !ended.status.success() {
            return Err(Error::Refused { command: "run --drain", status: ended.status, log: ended.log });
        }
        Ok(())
    }

    fn command(&self, line: &str, limit: Duration) -> Result<Option<Counts>, Error> {
        let before = self.final_counts()?;
        let command = self.shop.walpost.begin(&Vec::from_iter(line.split(' ')))?;
        let Ok(ended) = command.wait(limit) else { return Ok(None) };
        // No relay runs, which is a problem for `status`.
        if ended.code() != Some(if line == "status" { 10 } else { 0 }) {
            return Err(Error::Undone(format!("`walpost {line}` failed:\n{}{}", ended.output, ended.log)));
        }
        Ok(Some(self.final_counts()? - before))
    }

    fn run_until(&self, logged: &str, limit: Duration) -> Result<Option<Counts>, Error> {
        let before = self.final_counts()?;
        let relay = self.shop.start_instance()?;
        let has_logged = wait_until(logged, limit, || relay.log().says(logged)).is_ok();
        // The relay's first checks must count at every size.
        std::thread::sleep(Duration::from_secs(2));
        relay.stop(LIMIT)?;
        let counts = self.final_counts()? - before;
        Ok(has_logged.then_some(counts))
    }

    fn expect_rows(&self, expected: u32) -> Result<(), Error> {
        let rows = self.shop.value("SELECT count(*) FROM outbox")?;
        if rows != expected.to_string() {
            return Err(Error::Undone(format!("the outbox has {rows} rows, not {expected}")));
        }
        Ok(())
    }
}
