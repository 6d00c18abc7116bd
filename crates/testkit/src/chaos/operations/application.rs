//! The application: its tables, and writers that record each outbox row in a ledger, in the same transaction.
//!
//! A transaction locks its key before it writes. Within a key, the ledger's positions, the outbox's serial IDs and the
//! commits therefore have the same order.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;

use super::plan::{Mode, Shape};
use super::session::Session;
use super::{Clock, lock};
use crate::failure::Error;
use crate::workload::random::Random;

/// The index of the outbox that every round has.
pub(super) const MAIN: usize = 0;
/// The number of keys that the writers share in each table.
pub(super) const KEYS: u32 = 4;
/// The age of the oldest partition that exists from the start.
const OLD_PARTITION_DAYS: u32 = 3;

const LEDGER: &str = "CREATE TABLE public.ledger (position bigserial PRIMARY KEY, event_id text NOT NULL)";

/// The route that the filters of a round name.
pub(super) const FILTERED_ROUTE: &str = "invoice";

pub(super) fn route_of(key: &str) -> &'static str {
    if key.ends_with("-k3") { FILTERED_ROUTE } else { "order" }
}

/// What a table is to the relays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Main,
    /// It has rows before it becomes an outbox, which a backfill must publish.
    Legacy,
    Tenant,
}

/// A table named `outbox`, in a schema of its own.
#[derive(Clone, Debug)]
pub(super) struct Table {
    pub(super) kind: Kind,
    /// Every name that its schema has had. The last one is current.
    pub(super) schemas: Vec<String>,
}

impl Table {
    pub(super) fn schema(&self) -> &str {
        self.schemas.last().map_or("", String::as_str)
    }

    pub(super) fn name(&self) -> String {
        format!("{}.outbox", self.schema())
    }

    /// Returns whether the text has a present or former name of the table.
    pub(super) fn is_named_in(&self, text: &str) -> bool {
        self.schemas.iter().any(|schema| text.contains(&format!("{schema}.outbox")))
    }
}

/// How a row reached its outbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    #[default]
    Insert,
    /// It was in a table that was attached as a partition, or on PostgreSQL 14, was written to it just after that.
    Attached,
    /// It was written before the table had an outbox's name.
    Staged,
}

/// A row that a writer tried to commit. Only the ledger shows whether it did.
#[derive(Clone, Debug, Default)]
pub(super) struct Write {
    pub(super) table: usize,
    pub(super) key: String,
    pub(super) origin: Origin,
    /// When its transaction began and ended.
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) is_rolled_back: bool,
    pub(super) is_backdated: bool,
}

/// One transaction, which writes rows of one key.
#[derive(Clone, Debug, Default)]
pub(super) struct Transaction {
    pub(super) table: usize,
    pub(super) key: String,
    /// The number of rows in each insert.
    pub(super) rows: u32,
    /// A statement to run first.
    pub(super) prelude: String,
    /// The table to insert into, if it is not the outbox.
    pub(super) target: Option<String>,
    pub(super) origin: Origin,
    /// Gives the second row invalid headers.
    pub(super) has_bad_row: bool,
    /// How far back the rows are dated.
    pub(super) age_days: u32,
    /// The time between the start and the lock. It makes `now()` contradict the order of the key.
    pub(super) delay: Duration,
    /// The time between the last insert and the commit.
    pub(super) hold: Duration,
    /// Adds an insert that is rolled back to a savepoint, and one in a savepoint that is released.
    pub(super) has_savepoints: bool,
    pub(super) rolls_back: bool,
}

impl Transaction {
    /// Creates a plain transaction. Keys of different tables always differ.
    pub(super) fn new(table: usize, key: &str, rows: u32) -> Self {
        Self { table, key: format!("t{table}-{key}"), rows, ..Self::default() }
    }
}

/// The state that the writers share.
pub(super) struct Application {
    pub(super) url: String,
    shape: Shape,
    clock: Clock,
    tables: Mutex<Vec<Table>>,
    /// The rows by event ID. An ID is never used again, even after a failover.
    writes: Mutex<BTreeMap<String, Write>>,
    next_id: AtomicU64,
    /// The errors of writers that PostgreSQL chose as the victim of a deadlock.
    pub(super) deadlocks: Mutex<Vec<String>>,
    is_stopped: AtomicBool,
}

impl Application {
    /// Creates the ledger.
    pub(super) fn create(url: String, shape: Shape, clock: Clock) -> Result<Self, Error> {
        let application = Self {
            url,
            shape,
            clock,
            tables: Mutex::default(),
            writes: Mutex::default(),
            next_id: AtomicU64::new(1),
            deadlocks: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        };
        Session::open(&application.url, "administrator")?.run(LEDGER)?;
        Ok(application)
    }

    /// Returns the SQL that creates a schema and its outbox.
    pub(super) fn definition(&self, kind: Kind, schema: &str) -> String {
        let is_partitioned = self.shape.is_partitioned && kind == Kind::Main;
        let time = if self.shape.local_time.is_some() { "timestamp" } else { "timestamptz" };
        let state = match self.shape.mode {
            Mode::Wal => String::new(),
            Mode::Poll => format!("status text NOT NULL DEFAULT 'pending', next_attempt_at {time} DEFAULT now(),"),
        };
        let key = if is_partitioned { "id, created_at" } else { "id" };
        let table = format!(
            "CREATE SCHEMA {schema};
             CREATE TABLE {schema}.outbox (
                 id bigserial,
                 event_id text NOT NULL,
                 aggregatetype text NOT NULL DEFAULT 'order',
                 aggregateid text NOT NULL,
                 payload text,
                 headers json,
                 created_at {time} NOT NULL DEFAULT now(),
                 {state}
                 PRIMARY KEY ({key}))"
        );
        if !is_partitioned {
            return table;
        }
        format!(
            "{table} PARTITION BY RANGE (created_at);
             CREATE TABLE {schema}.outbox_default PARTITION OF {schema}.outbox DEFAULT;
             {}",
            old_partition()
        )
    }

    /// Tells the writers about a table, and returns its index. Their writes fail until the table is committed.
    pub(super) fn register(&self, kind: Kind, schema: &str) -> usize {
        let mut tables = lock(&self.tables);
        tables.push(Table { kind, schemas: vec![schema.to_owned()] });
        tables.len() - 1
    }

    pub(super) fn rename(&self, table: usize, schema: &str) {
        lock(&self.tables)[table].schemas.push(schema.to_owned());
    }

    pub(super) fn tables(&self) -> Vec<Table> {
        lock(&self.tables).clone()
    }

    pub(super) fn name_of(&self, table: usize) -> String {
        lock(&self.tables)[table].name()
    }

    pub(super) fn writes(&self) -> BTreeMap<String, Write> {
        lock(&self.writes).clone()
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Writes random transactions until the application stops.
    pub(super) fn keep_writing(&self, mut random: Random) {
        let mut connected = None;
        while !self.is_stopped() {
            sleep(random.millis(40, 200));
            let Some(session) = connected.take().or_else(|| Session::open(&self.url, "writer").ok()) else { continue };
            // A write fails during a failover or a rename. Closing the session rolls it back.
            if self.write(&session, &self.choose_transaction(&mut random)).is_ok() {
                connected = Some(session);
            }
        }
    }

    fn choose_transaction(&self, random: &mut Random) -> Transaction {
        let tables = lock(&self.tables).len();
        let table = if random.percent(30) { MAIN } else { random.index(tables) };
        let key = format!("k{}", random.below(KEYS));
        let rows = *random.pick(&[1, 1, 2, 4]);
        if table == MAIN && random.percent(15) {
            return Transaction { age_days: OLD_PARTITION_DAYS, ..Transaction::new(table, "old", rows) };
        }
        Transaction {
            delay: if random.percent(15) { random.millis(50, 250) } else { Duration::ZERO },
            has_savepoints: random.percent(20),
            rolls_back: random.percent(8),
            ..Transaction::new(table, &key, rows)
        }
    }

    /// Runs a transaction in a session of its own, and returns the event IDs.
    pub(super) fn write_once(&self, transaction: &Transaction) -> Result<Vec<String>, Error> {
        let role = if transaction.hold.is_zero() { "writer" } else { "long" };
        self.write(&Session::open(&self.url, role)?, transaction)
    }

    fn write(&self, session: &Session, transaction: &Transaction) -> Result<Vec<String>, Error> {
        let began = self.clock.now();
        let mut kept = self.new_ids(transaction.rows);
        let mut discarded = Vec::new();
        let mut sql = format!("SELECT pg_advisory_xact_lock(0, hashtext('{}'));", transaction.key);
        sql += &self.insert(transaction, &kept);
        if transaction.has_savepoints {
            discarded = self.new_ids(transaction.rows);
            let released = self.new_ids(transaction.rows);
            // This exceeds `logical_decoding_work_mem`, so the server streams the transaction.
            let filler = "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 66000));";
            sql += &format!("SAVEPOINT a; {} {filler} ROLLBACK TO a;", self.insert(transaction, &discarded));
            sql += &format!("SAVEPOINT b; {} RELEASE b;", self.insert(transaction, &released));
            kept.extend(released);
        }
        let result = execute(session, transaction, &sql);
        let write = Write {
            table: transaction.table,
            key: transaction.key.clone(),
            origin: transaction.origin,
            began,
            ended: self.clock.now(),
            is_rolled_back: transaction.rolls_back,
            is_backdated: transaction.age_days > 0,
        };
        let mut writes = lock(&self.writes);
        writes.extend(discarded.into_iter().map(|id| (id, Write { is_rolled_back: true, ..write.clone() })));
        writes.extend(kept.iter().map(|id| (id.clone(), write.clone())));
        if let Err(error) = &result
            && error.to_string().contains("deadlock detected")
        {
            lock(&self.deadlocks).push(format!("at {:.1?}, {error}", write.ended));
        }
        result.map(|()| kept)
    }

    fn new_ids(&self, count: u32) -> Vec<String> {
        let first = self.next_id.fetch_add(count.into(), Ordering::Relaxed);
        (first..first + u64::from(count)).map(|number| format!("e{number}")).collect()
    }

    fn insert(&self, transaction: &Transaction, ids: &[String]) -> String {
        let Transaction { key, age_days, .. } = transaction;
        let target = transaction.target.clone().unwrap_or_else(|| self.name_of(transaction.table));
        let route = route_of(key);
        let mut rows = Vec::new();
        for (index, id) in ids.iter().enumerate() {
            let headers = if transaction.has_bad_row && index == 1 { "'1'" } else { "NULL" };
            // Rows of different sizes fill the gaps in earlier pages, so physical order differs from statement order.
            let payload = format!("repeat('x', hashtext('{id}') & 1023)");
            rows.push(format!(
                "('{id}', '{route}', '{key}', {payload}, {headers}, now() - interval '{age_days} days')"
            ));
        }
        format!(
            "INSERT INTO {target} (event_id, aggregatetype, aggregateid, payload, headers, created_at) VALUES {};
             INSERT INTO public.ledger (event_id) VALUES ('{}');",
            rows.join(", "),
            ids.join("'), ('")
        )
    }
}

fn execute(session: &Session, transaction: &Transaction, inserts: &str) -> Result<(), Error> {
    session.run(&format!("BEGIN; {}", transaction.prelude))?;
    sleep(transaction.delay);
    session.run(inserts)?;
    sleep(transaction.hold);
    session.run(if transaction.rolls_back { "ROLLBACK" } else { "COMMIT" })
}

/// Returns the bounds of the partition for the day that lies this far back.
pub(super) fn day_bounds(age_days: u32) -> String {
    format!("FOR VALUES FROM (current_date - {age_days}) TO (current_date - {age_days} + 1)")
}

fn old_partition() -> String {
    format!("CREATE TABLE app.outbox_old PARTITION OF app.outbox {}", day_bounds(OLD_PARTITION_DAYS))
}

/// Returns the SQL that gives walpost's partitioned reference table the application's columns.
pub(super) fn adapt_reference_table() -> String {
    format!(
        "ALTER TABLE app.outbox
             DROP id,
             DROP type,
             ALTER aggregatetype SET DEFAULT 'order',
             ALTER payload TYPE text,
             ADD event_id text NOT NULL,
             ADD headers json;
         ALTER TABLE app.outbox ADD id bigserial;
         ALTER TABLE app.outbox ADD PRIMARY KEY (id, created_at);
         {}",
        old_partition()
    )
}
