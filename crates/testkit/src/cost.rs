//! Counts what walpost costs PostgreSQL, on an [ordinary set-up](crate::ordinary) with a server of its own.

mod backend_memory;
mod growth;
mod jobs;
mod shapes;

use std::ops::Sub;
use std::path::Path;
use std::time::Duration;

pub use growth::{Cost, Grown, Work};
pub use jobs::{Job, JobCosts};
pub use shapes::Shape;

use crate::failure::Error;
use crate::ordinary::{Mode, Ordinary, Role};
use crate::servers::{KafkaEndpoint, Postgres, wait_until};

const LIMIT: Duration = Duration::from_secs(300);

/// SQL for a payload of about 200 bytes, with the time of its insert in milliseconds.
pub const PAYLOAD: &str =
    "jsonb_build_object('at', extract(epoch FROM clock_timestamp()) * 1000, 'note', repeat('pearl ', 28))";

const SETTINGS: [(&str, &str); 7] = [
    ("shared_preload_libraries", "pg_stat_statements"),
    ("pg_stat_statements.track_planning", "on"),
    ("pg_stat_statements.max", "50000"),
    ("log_connections", "on"),
    ("autovacuum", "off"),
    ("max_parallel_workers_per_gather", "0"),
    ("max_wal_size", "4GB"),
];

const COUNTS: &str = "
SELECT coalesce(sum(calls), 0), coalesce(sum(plans), 0), coalesce(sum(wal_bytes), 0),
       (SELECT blks_hit + blks_read FROM pg_stat_database WHERE datname = 'shop')
FROM pg_stat_statements WHERE userid = 'walpost'::regrole";

/// What the relay's role has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Its connections, including those for replication.
    pub logins: u64,
    /// The statements that it has run.
    pub statements: u64,
    /// How often the server has planned one.
    pub plans: u64,
    /// The WAL that they have written, without commit records.
    pub wal_bytes: u64,
    /// The pages that all roles have read. It is exact only after their sessions have ended.
    pub buffers: u64,
}

impl Sub for Counts {
    type Output = Self;

    /// `pg_stat_statements` forgets statements when it is full, so a count can fall.
    fn sub(self, before: Self) -> Self {
        Self {
            logins: self.logins - before.logins,
            statements: self.statements.saturating_sub(before.statements),
            plans: self.plans.saturating_sub(before.plans),
            wal_bytes: self.wal_bytes.saturating_sub(before.wal_bytes),
            buffers: self.buffers - before.buffers,
        }
    }
}

/// A set-up whose server counts. No instance runs at first.
#[derive(Debug)]
pub struct Metered {
    /// The set-up.
    pub shop: Ordinary,
    mode: Mode,
}

impl Metered {
    /// Starts the server, and sets walpost up.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn prepare(program: impl AsRef<Path>, mode: Mode, kafka: &KafkaEndpoint) -> Result<Self, Error> {
        let postgres = SETTINGS.iter().fold(Postgres::builder(), |builder, (name, value)| builder.setting(name, value));
        let shop = Ordinary::prepare_long_form(program.as_ref(), mode, postgres, kafka)?;
        shop.postgres.psql("postgres", "CREATE EXTENSION pg_stat_statements")?;
        Ok(Self { shop, mode })
    }

    /// Returns the totals so far.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn counts(&self) -> Result<Counts, Error> {
        let [statements, plans, wal_bytes, buffers] = self.numbers(COUNTS)?;
        let logins = self.shop.postgres.log().matches("connection authorized: user=walpost").count() as u64;
        Ok(Counts { logins, statements, plans, wal_bytes, buffers })
    }

    /// Returns the number of connections that the relay's role has open.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn connections(&self) -> Result<u64, Error> {
        let [count] = self.numbers("SELECT count(*) FROM pg_stat_activity WHERE usename = 'walpost'")?;
        Ok(count)
    }

    /// Inserts events of 10,000 keys, with this age.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn load(&self, rows: u32, age: &str) -> Result<(), Error> {
        let time = if self.mode == Mode::Wal { "created_at" } else { "occurred_at" };
        let insert = format!(
            "INSERT INTO outbox ({}, {time})
             SELECT 'order', n % 10000, 'Placed', {PAYLOAD}, clock_timestamp() - interval '{age}'
             FROM generate_series(1, {rows}) AS n",
            self.mode.columns()
        );
        self.shop.sql(Role::Application, &insert).map(drop)
    }

    /// Returns the bytes of WAL for each event between two checkpoints, five minutes apart, if a week has this many rows.
    ///
    /// # Errors
    ///
    /// Fails if a server or a command fails.
    pub fn wal_for_an_event(&self, rows: u32) -> Result<u64, Error> {
        const POSITION: &str = "SELECT pg_current_wal_insert_lsn() - '0/0'";
        let events = rows.div_ceil(7 * 24 * 12);
        let insert =
            format!("INSERT INTO outbox ({}) VALUES ('order', 'order-1', 'Placed', {PAYLOAD});", self.mode.columns());
        self.load(rows, "0")?;
        self.shop.sql(Role::Administrator, "CHECKPOINT")?;
        let [before] = self.numbers(POSITION)?;
        self.shop.sql(Role::Application, &insert.repeat(events as usize))?;
        let [after] = self.numbers(POSITION)?;
        Ok((after - before) / u64::from(events))
    }

    /// Ends all sessions, so that they report their buffers, and returns the totals.
    fn final_counts(&self) -> Result<Counts, Error> {
        const END: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = 'shop'";
        wait_until("the sessions to end", LIMIT, || matches!(self.numbers(END), Ok([0])))?;
        self.counts()
    }

    /// Runs a query in another database, so that it is not counted.
    fn numbers<const N: usize>(&self, query: &str) -> Result<[u64; N], Error> {
        let rows = self.shop.postgres.psql("postgres", query)?;
        let numbers: Vec<u64> = rows.iter().flatten().filter_map(|text| text.parse().ok()).collect();
        numbers.try_into().map_err(|_| Error::Undone(format!("expected {N} numbers, but got {rows:?}")))
    }
}
