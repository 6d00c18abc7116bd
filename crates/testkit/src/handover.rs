//! Tests a handover from a real Debezium to walpost under load, and counts lost and duplicate records.
//!
//! Writers commit outbox rows continuously. Debezium publishes them until it is stopped or killed. walpost then takes
//! over its slot and publication. At the end, every committed row must have arrived in order. The only duplicates
//! allowed are records that Debezium had published but not confirmed, which the test reads from the slot before walpost
//! starts.
//!
//! Timestamps are not compared, because Debezium takes them from its own clock.

mod debezium;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use debezium::Predecessor;

use crate::checker::{Repeats, Truth, Verdict, check};
use crate::consumer::{Consumer, Received};
pub use crate::failure::Error;
use crate::failure::succeed;
use crate::relay::{Config, Relay, Walpost};
use crate::servers::{Database, Kafka, Postgres, wait_until};
use crate::workload::{Outbox, Running, Workload};

/// A timeout that no step reaches on a healthy machine, even a busy one.
const LIMIT: Duration = Duration::from_secs(120);
/// The minimum number of rows that Debezium and walpost each handle.
const ROWS: usize = 1_500;
/// The number of partitions in each topic.
const PARTITIONS: i32 = 3;

/// How Debezium is shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// With SIGTERM, so it flushes its offsets.
    Stopped,
    /// With SIGKILL.
    Killed,
}

/// The position from which walpost resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The slot's confirmed position, with a manually written configuration and no import.
    ByHand,
    /// The slot's confirmed position, through `walpost import debezium --checkpoint`.
    Checkpoint,
    /// Debezium's own offsets, through `walpost import debezium --offsets`.
    Offsets,
}

/// The result of one handover.
#[derive(Debug)]
pub struct Act {
    /// How Debezium was shut down.
    pub end: End,
    /// The position from which walpost resumed.
    pub way: Way,
    /// The number of records that Debezium had published.
    pub published: usize,
    /// The number of those records that the slot would send again.
    pub unconfirmed: usize,
    /// The checker's result.
    pub verdict: Verdict,
}

impl Act {
    /// Returns the number of duplicates allowed. After a clean stop, Debezium's offsets cover everything that it
    /// published. After a kill, they do not.
    #[must_use]
    pub fn allowed(&self) -> usize {
        match (self.way, self.end) {
            (Way::Offsets, End::Stopped) => 0,
            _ => self.unconfirmed,
        }
    }

    /// Returns whether no row was lost, reordered or altered, and the duplicates are within the limit.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.verdict.is_clean(Repeats::Allowed) && self.verdict.repeated.count() <= self.allowed()
    }
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { end, way, published, unconfirmed, verdict } = self;
        let word = if self.is_good() { "GOOD" } else { "BAD" };
        writeln!(f, "{word}: Debezium {end:?}, walpost resumed from {way:?}")?;
        writeln!(f, "  {} rows committed, {} lost", verdict.committed, verdict.lost.count())?;
        writeln!(f, "  {published} published by Debezium, {unconfirmed} of them unconfirmed")?;
        write!(f, "  {} duplicates, at most {} allowed", verdict.repeated.count(), self.allowed())?;
        // Duplicates alone are not an error, so they need no examples.
        if verdict.is_clean(Repeats::Allowed) { Ok(()) } else { write!(f, "\n{verdict}") }
    }
}

/// The servers that all handovers share.
pub struct Stage {
    postgres: Postgres,
    kafka: Kafka,
}

impl Stage {
    /// Starts PostgreSQL and Kafka.
    ///
    /// # Errors
    ///
    /// Fails if a server cannot be started.
    pub fn set() -> Result<Self, Error> {
        Ok(Self { postgres: Postgres::start()?, kafka: Kafka::start()? })
    }

    /// Runs one handover with the `walpost` binary at this path, and reports progress to `on_progress`.
    ///
    /// # Errors
    ///
    /// Fails if a step cannot be completed. Incorrect deliveries are reported in the [`Act`] instead.
    pub fn play(&self, walpost: &Path, end: End, way: Way, on_progress: impl Fn(&str)) -> Result<Act, Error> {
        let scenario = Scenario::new(self)?;
        let mut predecessor = Predecessor::start(self, &scenario)?;
        on_progress("Debezium is reading the slot; starting four writers");
        let writers = scenario.workload.start();
        predecessor.publish(&mut scenario.consumer()?, ROWS)?;
        let prepared = scenario.prepare(walpost, way, &predecessor)?;
        predecessor.end(end)?;
        scenario.wait_until_slot_is_free()?;
        let (published, unconfirmed) = scenario.published_and_unconfirmed()?;
        on_progress(&format!(
            "Debezium was {end:?}; it had published {} records, of which the slot would send {} again",
            published.len(),
            published.intersection(&unconfirmed).count()
        ));
        let successor = scenario.take_over(walpost, way, &predecessor, &prepared)?;
        on_progress("walpost has taken over");
        let verdict = scenario.finish(writers, successor)?;
        let unconfirmed = published.intersection(&unconfirmed).count();
        Ok(Act { end, way, published: published.len(), unconfirmed, verdict })
    }
}

/// The database, outbox and workload of one handover.
struct Scenario {
    database: Database,
    outbox: Outbox,
    workload: Workload,
    bootstrap: String,
}

impl Scenario {
    fn new(stage: &Stage) -> Result<Self, Error> {
        let database = stage.postgres.endpoint().fresh_database("handover")?;
        let outbox = Outbox::new("public.outbox", database.name());
        for topic in outbox.topics() {
            stage.kafka.endpoint().create_topic(&topic, PARTITIONS)?;
        }
        // The writers also emit logical decoding messages, which Debezium publishes without routing them.
        stage.kafka.endpoint().create_topic(&format!("{}.message", database.name()), 1)?;
        let workload = Workload::new(&database.url(), std::slice::from_ref(&outbox)).pause(Duration::from_millis(20));
        workload.create()?;
        Ok(Self { database, outbox, workload, bootstrap: stage.kafka.bootstrap().to_owned() })
    }

    /// Returns the database name, which is also the slot name, the publication name and the topic prefix.
    fn name(&self) -> &str {
        self.database.name()
    }

    fn consumer(&self) -> Result<Consumer, Error> {
        let [even, odd] = self.outbox.topics();
        Ok(Consumer::of_topics(&self.bootstrap, &[&even, &odd])?)
    }

    fn wait_until_slot_is(&self, active: &str) -> Result<(), Error> {
        let query = format!("SELECT active FROM pg_replication_slots WHERE slot_name = '{}'", self.name());
        let has_state = || self.database.value(&query).is_ok_and(|found| found == active);
        wait_until("the slot to be acquired or released", LIMIT, has_state).map(drop).map_err(Error::from)
    }

    fn wait_until_slot_is_free(&self) -> Result<(), Error> {
        self.wait_until_slot_is("f")
    }

    /// Returns the ids of the published rows, and the ids of the rows that the slot would send to its next client. The
    /// id is the first column of an `Insert` message, and its text starts after 13 bytes.
    fn published_and_unconfirmed(&self) -> Result<(BTreeSet<String>, BTreeSet<String>), Error> {
        let mut consumer = self.consumer()?;
        let published = consumer.read_to_end(LIMIT)?.iter().filter_map(Received::id).map(str::to_owned).collect();
        let name = self.name();
        let waiting = self.database.psql(&format!(
            "SELECT convert_from(substr(data, 14, 36), 'UTF8') FROM pg_logical_slot_peek_binary_changes(
                 '{name}', NULL, NULL, 'proto_version', '1', 'publication_names', '{name}')
             WHERE get_byte(data, 0) = ascii('I')"
        ))?;
        Ok((published, waiting.into_iter().flatten().collect()))
    }

    /// Performs the operator's steps while Debezium is still running: writes the configuration and creates walpost's
    /// tables.
    fn prepare(&self, program: &Path, way: Way, predecessor: &Predecessor) -> Result<Walpost, Error> {
        let by_hand = Config::new(&self.database.url(), self.name())
            .outbox(self.outbox.table(), &[("route.topic.replacement", &self.outbox.route())])
            .kafka(&self.bootstrap);
        let walpost = Walpost::new(program, &by_hand)?;
        if way != Way::ByHand {
            walpost.configure_as(&predecessor.imported(program, &[])?)?;
            succeed(&walpost, "init")?;
        }
        Ok(walpost)
    }

    /// Performs the operator's steps after Debezium has exited, and starts the relay.
    fn take_over(
        &self,
        program: &Path,
        way: Way,
        predecessor: &Predecessor,
        walpost: &Walpost,
    ) -> Result<Relay, Error> {
        match way {
            // `init` cannot run earlier, because it checkpoints the slot's position, which Debezium was still
            // advancing.
            Way::ByHand => succeed(walpost, "init")?,
            Way::Checkpoint => drop(predecessor.imported(program, &["--checkpoint"])?),
            Way::Offsets => drop(predecessor.imported(program, &["--offsets", &predecessor.offsets()])?),
        }
        let relay = walpost.start()?;
        if let Err(error) = self.wait_until_slot_is("t") {
            return Err(walpost_failed(error, &relay.log()));
        }
        Ok(relay)
    }

    /// Lets the writers run for a while longer, then compares the committed rows with the records.
    fn finish(&self, writers: Running, relay: Relay) -> Result<Verdict, Error> {
        writers.wait_for_more_rows(u64::try_from(ROWS).unwrap_or(u64::MAX), LIMIT)?;
        let _ = writers.stop();
        let mut truth = Truth::read(&self.database.url(), &self.outbox.truth())?;
        for topic in self.outbox.topics() {
            truth = truth.with_partitions(&topic, PARTITIONS);
        }
        let ids = truth.rows().map(|row| row.id.clone()).collect();
        let mut consumer = self.consumer()?;
        // A timeout is not an error here, because the checker reports missing rows as lost.
        let _ = consumer.read_ids(&ids, LIMIT);
        let ended = relay.stop(LIMIT)?;
        if ended.code() != Some(0) {
            return Err(walpost_failed(format_args!("it did not stop cleanly ({})", ended.status), &ended.log));
        }
        let mut received = consumer.read_to_end(LIMIT)?.to_vec();
        for record in &mut received {
            record.timestamp_ms = None;
        }
        Ok(check(&truth, &received))
    }
}

/// Returns the error for a relay that did not take over or did not stop cleanly.
fn walpost_failed(reason: impl fmt::Display, log: &str) -> Error {
    Error::Undone(format!("walpost failed: {reason}; its log:\n{log}"))
}
