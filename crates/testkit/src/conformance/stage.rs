//! The servers that run the cases, and the steps of running one case.

use std::time::{Duration, Instant};

use super::{Case, Error, Outcome};
use crate::consumer::{Consumer, Received};
use crate::servers::{Database, Debezium, Kafka, Postgres, Task, wait_until};
use crate::workload::connection::{block_on, connect};

/// The timeout for a connector to start streaming, and for a row to become a record, on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);
/// A running connector that publishes nothing for this long counts as stuck.
const STUCK: Duration = Duration::from_secs(40);
/// If a case cannot use a marker, it is complete once no record has arrived for this long.
const SILENCE: Duration = Duration::from_secs(4);
/// The time between checks of a task, each of which costs a process or a connection.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The prefix of the logical decoding message that follows all rows. The router passes it through to a separate topic.
const MARKER: &str = "walpost-marker";

/// PostgreSQL, Kafka Connect, and a broker that auto-creates topics with three partitions.
pub(super) struct Stage {
    debezium: Debezium,
    kafka: Kafka,
    postgres: Postgres,
}

/// The state of a running case.
struct Run<'a> {
    stage: &'a Stage,
    case: Case,
    prefix: String,
    database: Database,
    consumer: Consumer,
}

impl Stage {
    pub(super) fn set() -> Result<Self, Error> {
        let postgres = Postgres::start()?;
        let kafka = Kafka::builder()
            .property("auto.create.topics.enable", "true")
            .property("num.partitions", "3")
            // Disable retention, because a case may take record timestamps from rows, and those can be very old.
            .property("log.retention.ms", "-1")
            .start()?;
        let debezium = Debezium::builder(kafka.bootstrap()).property("offset.flush.interval.ms", "1000").start()?;
        Ok(Self { debezium, kafka, postgres })
    }

    /// Runs a case under a prefix derived from its number.
    pub(super) fn run(&self, number: usize, case: &Case) -> Result<Outcome, Error> {
        // The fixed width ensures that no prefix starts with another.
        let prefix = format!("rec{number:05}");
        let database = self.postgres.endpoint().fresh_database("conformance")?;
        let consumer = Consumer::of_prefix(self.kafka.bootstrap(), &prefix)?;
        let case = case.with_prefix(&prefix);
        let outcome = Run { stage: self, case, prefix: prefix.clone(), database, consumer }.run();
        self.delete_topics(&prefix)?;
        outcome
    }

    /// Each consumer lists all topics repeatedly, so those of thousands of finished cases would slow the run.
    fn delete_topics(&self, prefix: &str) -> Result<(), Error> {
        let mut topics = self.kafka.endpoint().topics()?;
        topics.retain(|topic| topic.starts_with(prefix));
        if !topics.is_empty() {
            self.kafka.endpoint().request_deletion(&topics)?;
        }
        Ok(())
    }
}

impl Run<'_> {
    fn run(mut self) -> Result<Outcome, Error> {
        self.prepare()?;
        if let Err(refused) = self.start() {
            return Ok(Outcome::new(&self.case, Vec::new(), Some(&refused), &self.prefix));
        }
        let watched = self.watch();
        self.stage.debezium.connectors().remove(&self.prefix)?;
        let trace = watched?;
        // The task's producer is closed, so everything that it sent has arrived.
        let records = self.consumer.read_to_end(LIMIT)?.iter().filter(|record| !is_marker(record)).cloned().collect();
        Ok(Outcome::new(&self.case, records, trace.as_deref(), &self.prefix))
    }

    fn prepare(&self) -> Result<(), Error> {
        let prefix = &self.prefix;
        if let Some(partitions) = self.case.partitions() {
            self.stage.kafka.endpoint().create_topic(&format!("{prefix}.order"), partitions)?;
        }
        let mut statements = vec![format!("CREATE SCHEMA {prefix}")];
        statements.extend(self.case.statements("ddl"));
        statements.push(self.case.publication(prefix));
        statements.push(format!("SELECT pg_create_logical_replication_slot('{prefix}', 'pgoutput')"));
        self.execute(&statements)
    }

    /// Creates the connector. Returns Connect's error message if that fails.
    fn start(&self) -> Result<(), String> {
        let endpoint = self.stage.postgres.endpoint();
        let mut options = self.case.options(&self.prefix);
        for (key, value) in [
            ("database.hostname", endpoint.host()),
            ("database.port", &endpoint.port().to_string()),
            ("database.user", "postgres"),
            ("database.password", "postgres"),
            ("database.dbname", self.database.name()),
        ] {
            options.push((key.to_owned(), value.to_owned()));
        }
        let connectors = self.stage.debezium.connectors();
        connectors.put(&self.prefix, &options).map_err(|refused| refused.to_string())
    }

    /// Runs the case's DML and waits until all records have arrived. Returns the stack trace if the task fails.
    fn watch(&mut self) -> Result<Option<String>, Error> {
        if let Some(trace) = self.wait_until_streaming()? {
            return Ok(Some(trace));
        }
        self.execute(&self.case.statements("dml"))?;
        if !self.case.accepts_any_record() {
            let end = self.database.value("SELECT pg_current_wal_lsn()")?;
            return self.wait_for_silence(&end);
        }
        // A broker error fails the task only when it sends the next record, so a second marker is needed.
        for markers in 1..=2 {
            self.execute(&[format!("SELECT pg_logical_emit_message(true, '{MARKER}', '')")])?;
            let trace = self.wait_for_markers(markers)?;
            if trace.is_some() {
                return Ok(trace);
            }
        }
        Ok(None)
    }

    fn wait_until_streaming(&self) -> Result<Option<String>, Error> {
        let query = format!("SELECT active FROM pg_replication_slots WHERE slot_name = '{}'", self.prefix);
        let mut trace = None;
        let mut checked_at = Instant::now();
        wait_until("the connector to read its slot", LIMIT, || {
            if checked_at.elapsed() < POLL_INTERVAL {
                return false;
            }
            checked_at = Instant::now();
            trace = self.trace();
            trace.is_some() || self.database.value(&query).is_ok_and(|active| active == "t")
        })?;
        Ok(trace)
    }

    /// Waits until `count` markers have arrived, the task has failed, or no record has arrived for too long.
    fn wait_for_markers(&mut self, count: usize) -> Result<Option<String>, Error> {
        let mut quiet = Quiet::from_now();
        let mut trace = None;
        let Self { consumer, stage, prefix, .. } = self;
        consumer.read_until("the marker after the rows", LIMIT + STUCK, |records| {
            let is_quiet = quiet.exceeds(STUCK, records.len());
            if records.iter().filter(|record| is_marker(record)).count() >= count {
                return true;
            }
            if quiet.is_check_due() {
                // The fixture `recorded.jsonl` stores this text, so changing it changes a recorded outcome.
                let stuck = || format!("stuck: the task runs, and nothing has come for {} s", STUCK.as_secs());
                trace = failure(stage, prefix).or_else(|| is_quiet.then(stuck));
            }
            trace.is_some()
        })?;
        Ok(trace)
    }

    /// Waits until the server has sent all WAL up to `end` and no record has arrived for a while, or until the task has
    /// failed.
    fn wait_for_silence(&mut self, end: &str) -> Result<Option<String>, Error> {
        let is_sent = format!(
            "SELECT coalesce(bool_and(sent_lsn >= '{end}'), true) FROM pg_stat_replication
             JOIN pg_replication_slots ON active_pid = pid WHERE slot_name = '{}'",
            self.prefix
        );
        let mut quiet = Quiet::from_now();
        let mut trace = None;
        let Self { consumer, stage, prefix, database, .. } = self;
        consumer.read_until("the records of the case", LIMIT, |records| {
            let is_quiet = quiet.exceeds(SILENCE, records.len());
            if !quiet.is_check_due() {
                return false;
            }
            trace = failure(stage, prefix);
            trace.is_some() || is_quiet && database.value(&is_sent).is_ok_and(|sent| sent == "t")
        })?;
        Ok(trace)
    }

    fn trace(&self) -> Option<String> {
        failure(self.stage, &self.prefix)
    }

    /// Runs each statement in its own transaction.
    fn execute(&self, statements: &[String]) -> Result<(), Error> {
        let path = format!("SET search_path = {}, public", self.prefix);
        block_on(async {
            let failed = |statement: &str| {
                let statement = statement.to_owned();
                |source| Error::Statement { statement, source }
            };
            let client = connect(&self.database.url()).await.map_err(failed("the connection"))?;
            for statement in std::iter::once(&path).chain(statements) {
                client.batch_execute(statement).await.map_err(failed(statement))?;
            }
            Ok(())
        })
    }
}

/// Tracks when the last record arrived and when the task was last checked.
struct Quiet {
    count: usize,
    since: Instant,
    checked_at: Instant,
}

impl Quiet {
    fn from_now() -> Self {
        Self { count: 0, since: Instant::now(), checked_at: Instant::now() }
    }

    /// Returns whether the record count has stayed at `count` for longer than `limit`.
    fn exceeds(&mut self, limit: Duration, count: usize) -> bool {
        if count != self.count {
            (self.count, self.since) = (count, Instant::now());
        }
        self.since.elapsed() > limit
    }

    /// Returns whether the next check of the task is due, and restarts the interval if it is.
    fn is_check_due(&mut self) -> bool {
        let is_due = self.checked_at.elapsed() >= POLL_INTERVAL;
        if is_due {
            self.checked_at = Instant::now();
        }
        is_due
    }
}

/// Returns the stack trace of the connector's task if it has failed.
fn failure(stage: &Stage, connector: &str) -> Option<String> {
    match stage.debezium.connectors().task(connector) {
        Ok(Task::Failed(trace)) => Some(trace),
        _ => None,
    }
}

fn is_marker(record: &Received) -> bool {
    record.topic.ends_with(".message") && record.key_text().contains(MARKER)
}
