//! Builds a database in which one thing is numerous: partitions, tables, tenants or entries of the DLQ.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{LIMIT, Metered};
use crate::failure::Error;
use crate::ordinary::{ROUTE, Role};
use crate::relay::toml_string;
use crate::servers::wait_until;

/// The published rows that a prune can remove, in every shape. They fill one batch.
pub(super) const EXPIRED_ROWS: u32 = 5000;

/// The key of the events that a command looks for, and their number.
pub(super) const SOUGHT_KEY: &str = "sought";
pub(super) const SOUGHT_ROWS: u32 = 3;

/// The old rows of each partition.
const ROWS_OF_A_DAY: u32 = 10;

/// The expired rows are this many days old, so there must be partitions for that day.
const EXPIRED_DAYS: u32 = 9;

const FORGET_SET_UP: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots;
                             DROP PUBLICATION walpost; DROP SCHEMA walpost CASCADE";

/// What is numerous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// walpost's own daily partitions, each with published rows.
    OwnPartitions,
    /// A team's daily partitions, which each had rows before `init`.
    AdoptedPartitions,
    /// walpost's own daily partitions, after a switch to poll mode.
    PolledOwnPartitions,
    /// A team's daily partitions, in poll mode.
    PolledAdoptedPartitions,
    /// Tables that the publication lists beside the outbox.
    ListedTables,
    /// Tables in the schema that the publication lists. This needs PostgreSQL 15.
    TablesInSchema,
    /// Outboxes that match a `table_pattern`.
    Tenants,
    /// `[[outbox]]` sections.
    Sections,
    /// Dead letters, each with its own key.
    DeadLetters,
    /// Deferred rows, each with its own key.
    DeferredRows,
}

impl Shape {
    /// All shapes, each with its usual size.
    pub const USUAL: [(Self, u32); 10] = [
        (Self::OwnPartitions, 40),
        (Self::AdoptedPartitions, 40),
        (Self::PolledOwnPartitions, 40),
        (Self::PolledAdoptedPartitions, 40),
        (Self::ListedTables, 100),
        (Self::TablesInSchema, 100),
        (Self::Tenants, 50),
        (Self::Sections, 50),
        (Self::DeadLetters, 2000),
        (Self::DeferredRows, 2000),
    ];

    /// The smallest size that every shape can have.
    pub const MIN_SIZE: u32 = EXPIRED_DAYS + 3;

    /// Returns the outbox that gets the expired and the sought rows.
    pub(super) fn outbox(self) -> &'static str {
        match self {
            Self::Tenants | Self::Sections => "tenant_1.outbox",
            _ => "outbox",
        }
    }

    pub(super) fn is_polled(self) -> bool {
        matches!(self, Self::PolledOwnPartitions | Self::PolledAdoptedPartitions)
    }

    pub(super) fn has_partitions(self) -> bool {
        self.is_polled() || matches!(self, Self::OwnPartitions | Self::AdoptedPartitions)
    }

    pub(super) fn has_dlq_entries(self) -> bool {
        matches!(self, Self::DeadLetters | Self::DeferredRows)
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OwnPartitions => "of walpost's own partitions",
            Self::AdoptedPartitions => "adopted partitions",
            Self::PolledOwnPartitions => "of walpost's own partitions, in poll mode",
            Self::PolledAdoptedPartitions => "adopted partitions, in poll mode",
            Self::ListedTables => "tables that the publication lists",
            Self::TablesInSchema => "tables in the published schema",
            Self::Tenants => "tenants of a pattern",
            Self::Sections => "`[[outbox]]` sections",
            Self::DeadLetters => "dead letters",
            Self::DeferredRows => "deferred rows",
        })
    }
}

impl Metered {
    /// Replaces the set-up with one of this shape, and publishes its rows.
    pub(super) fn build(&mut self, shape: Shape, size: u32) -> Result<(), Error> {
        self.administer(FORGET_SET_UP)?;
        match shape {
            Shape::OwnPartitions => self.build_own_partitions(size)?,
            Shape::AdoptedPartitions => self.build_adopted_partitions(size)?,
            Shape::PolledOwnPartitions => {
                self.create_own_partitioned_table()?;
                self.administer(FORGET_SET_UP)?;
                self.build_polled_partitions(size)?;
            }
            Shape::PolledAdoptedPartitions => {
                self.create_partitioned_table()?;
                self.build_polled_partitions(size)?;
            }
            Shape::ListedTables | Shape::TablesInSchema => self.build_tables(shape, size)?,
            Shape::Tenants | Shape::Sections => self.build_tenants(shape, size)?,
            Shape::DeadLetters | Shape::DeferredRows => self.allow_dlq_entries(size)?,
        }
        self.drain()?;
        let expired = format!("current_date - {EXPIRED_DAYS}");
        self.administer(&insert(shape.outbox(), EXPIRED_ROWS, ROUTE, "'key-' || n", &expired))?;
        self.administer(&insert(shape.outbox(), SOUGHT_ROWS, ROUTE, &format!("'{SOUGHT_KEY}'"), "now()"))?;
        self.drain()?;
        match shape {
            Shape::DeadLetters => self.fill_dlq(size, "not a topic")?,
            Shape::DeferredRows => self.fill_dlq(size, "missing")?,
            _ => {}
        }
        self.administer("VACUUM ANALYZE")
    }

    fn create_own_partitioned_table(&self) -> Result<(), Error> {
        self.administer("DROP TABLE outbox")?;
        self.init(&["--with-prune", "--with-outbox", "--partitioned"])
    }

    fn build_own_partitions(&self, size: u32) -> Result<(), Error> {
        self.create_own_partitioned_table()?;
        self.administer(&daily_partitions(size))?;
        self.drain()?;
        self.administer(&rows_of_past_days(size))
    }

    fn create_partitioned_table(&self) -> Result<(), Error> {
        self.administer(
            "CREATE TABLE split (LIKE outbox INCLUDING DEFAULTS, PRIMARY KEY (id, created_at))
                 PARTITION BY RANGE (created_at);
             DROP TABLE outbox; ALTER TABLE split RENAME TO outbox",
        )
    }

    fn build_polled_partitions(&mut self, size: u32) -> Result<(), Error> {
        self.shop.configure(|config| {
            let polling = config.set("source", "mode", "'poll'").set("poll.columns", "id", "'walpost_id'");
            polling.outbox_key("layout", "'debezium'")
        })?;
        self.init(&[])?;
        self.administer(&daily_partitions(size))?;
        self.administer(&rows_of_past_days(size))
    }

    fn build_adopted_partitions(&self, size: u32) -> Result<(), Error> {
        self.create_partitioned_table()?;
        self.administer(&daily_partitions(size))?;
        self.administer(&rows_of_past_days(size))?;
        self.init(&["--with-prune"])
    }

    fn build_tables(&self, shape: Shape, size: u32) -> Result<(), Error> {
        let mut script = String::new();
        let mut tables = "TABLE outbox".to_owned();
        for number in 1..=size {
            script += &format!("CREATE TABLE other_{number} (id int PRIMARY KEY, name text);");
            tables += &format!(", other_{number}");
        }
        let published = if shape == Shape::ListedTables { &tables } else { "TABLES IN SCHEMA public" };
        self.administer(&format!("{script} CREATE PUBLICATION walpost FOR {published}"))?;
        self.init(&["--with-prune"])
    }

    fn build_tenants(&mut self, shape: Shape, size: u32) -> Result<(), Error> {
        let mut tables = String::new();
        let mut rows = String::new();
        for tenant in 1..=size {
            let outbox = format!("tenant_{tenant}.outbox");
            tables += &format!(
                "CREATE SCHEMA tenant_{tenant}; CREATE TABLE {outbox} (LIKE outbox INCLUDING DEFAULTS, PRIMARY KEY (id));"
            );
            rows += &insert(&outbox, 1, ROUTE, &format!("'key-of-{tenant}'"), "now()");
        }
        self.administer(&format!("{tables} DROP TABLE outbox; GRANT pg_read_all_data TO walpost"))?;
        let topic = toml_string(&self.shop.topic("{route}"));
        if shape == Shape::Tenants {
            self.shop.configure(|config| config.outbox_key("table_pattern", "'tenant_*.outbox'"))?;
            self.init(&[])?;
        } else {
            let mut config = self.shop.config().outbox_table(shape.outbox());
            for tenant in 2..=size {
                config = config.outbox(&format!("tenant_{tenant}.outbox"), &[]).outbox_key("topic", &topic);
            }
            self.shop.configure(|_| config)?;
            self.init(&["--with-prune"])?;
        }
        self.drain()?;
        self.administer(&rows)
    }

    fn allow_dlq_entries(&mut self, size: u32) -> Result<(), Error> {
        let limit = (2 * size).to_string();
        self.shop.configure(|config| {
            config.set("dead_letter", "flood_limit", &limit).set("dead_letter", "on_closed_route", "'defer'")
        })?;
        self.init(&["--with-prune"])
    }

    fn fill_dlq(&self, size: u32, route: &str) -> Result<(), Error> {
        self.administer(&insert("outbox", size, route, "'failed-' || n", "now()"))?;
        let relay = self.shop.start_instance()?;
        let is_filled =
            || self.shop.value("SELECT count(*) FROM walpost.dead_letter").is_ok_and(|rows| rows == size.to_string());
        wait_until("the entries of the DLQ", LIMIT, is_filled)?;
        relay.stop(LIMIT)?;
        Ok(())
    }

    /// Inserts events of today, each with its own key.
    pub(super) fn insert_new_rows(&self, rows: u32) -> Result<(), Error> {
        self.administer(&insert("outbox", rows, ROUTE, "'new-' || n", "now()"))
    }

    fn init(&self, options: &[&str]) -> Result<(), Error> {
        let arguments = [&["init", "--grant-to", Role::Relay.name()], options].concat();
        let mut ended = self.shop.call_as(Role::Administrator, &arguments)?;
        if ended.log.contains("--older-rows") {
            ended = self.shop.call_as(Role::Administrator, &[&arguments[..], &["--older-rows", "leave"]].concat())?;
        }
        if !ended.status.success() {
            return Err(Error::Refused { command: "init", status: ended.status, log: ended.log });
        }
        Ok(())
    }

    fn administer(&self, script: &str) -> Result<(), Error> {
        self.shop.sql(Role::Administrator, &format!("SET TIME ZONE 'UTC'; {script}")).map(drop)
    }
}

/// Returns the statement that inserts rows. `key` and `time` are SQL expressions, in which `n` counts the rows.
fn insert(table: &str, rows: u32, route: &str, key: &str, time: &str) -> String {
    format!(
        "INSERT INTO {table} (aggregatetype, aggregateid, type, payload, created_at)
         SELECT '{route}', {key}, 'Placed', '1', {time} FROM generate_series(1, {rows}) AS n;"
    )
}

/// Returns the statement that creates the partitions from tomorrow backwards, with the names that walpost gives them.
fn daily_partitions(count: u32) -> String {
    format!(
        "DO $$ DECLARE day date; BEGIN
             FOR day IN SELECT current_date + 2 - n FROM generate_series({count}, 1, -1) AS n LOOP
                 EXECUTE format('CREATE TABLE IF NOT EXISTS outbox_%s PARTITION OF outbox FOR VALUES FROM (%L) TO (%L)',
                                to_char(day, 'YYYYMMDD'), day, day + 1);
                 EXECUTE format('ALTER TABLE outbox_%s OWNER TO %s', to_char(day, 'YYYYMMDD'),
                                (SELECT relowner::regrole FROM pg_class WHERE oid = 'outbox'::regclass));
             END LOOP;
         END $$"
    )
}

fn rows_of_past_days(partitions: u32) -> String {
    let days = partitions - 2;
    insert("outbox", days * ROWS_OF_A_DAY, ROUTE, "'old-' || n", &format!("current_date - 1 - n % {days}"))
}
