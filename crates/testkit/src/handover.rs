//! Tests a handover from a real Debezium to walpost under load, and counts lost and duplicate records.
//!
//! Writers commit outbox rows continuously. Debezium publishes them until it is stopped or killed. walpost then takes
//! over its slot and publication. At the end, every committed row must have arrived in order. The only duplicates
//! allowed are records that Debezium had published but not confirmed, which the test reads from the slot before walpost
//! starts.
//!
//! A partitioned outbox and a shared publication need a publication of the relay's own. The test creates it as the manual
//! says. In every case, the relay must then be healthy, and no step may report a gap.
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
use crate::servers::{Database, Kafka, Postgres, postgres_of, wait_until};
use crate::workload::{Outbox, Workload};

/// A timeout that no step reaches on a healthy machine, even a busy one.
const LIMIT: Duration = Duration::from_secs(120);
/// The minimum number of rows that Debezium and walpost each handle.
const ROWS: usize = 1_500;
/// The number of partitions in each topic.
const PARTITIONS: i32 = 3;

/// The relay's own publication, as the manual names it.
const OWN_PUBLICATION: &str = "walpost";
const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/handover.md");
/// The common start of the codes that report a gap, or a possible one.
const GAP: &str = "[outbox_rows_";

/// What Debezium reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// A plain table, in a publication that walpost takes over.
    Plain,
    /// A partitioned table, whose rows the publication sends under the names of the partitions.
    Partitioned,
    /// A plain table, in a publication for all tables that walpost leaves to other readers.
    SharedPublication,
}

/// One handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    /// What Debezium reads.
    pub layout: Layout,
    /// How it is shut down.
    pub end: End,
    /// The position from which walpost resumes.
    pub way: Way,
}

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
    /// The handover.
    pub case: Case,
    /// The number of records that Debezium had published.
    pub published: usize,
    /// The number of those records that the slot would send again.
    pub unconfirmed: usize,
    /// The checker's result.
    pub verdict: Verdict,
    /// The lines in which the takeover or the relay reported a gap, and those in which `status` reported anything.
    pub alarms: Vec<String>,
}

impl Act {
    /// Returns the number of duplicates allowed. After a clean stop, Debezium's offsets cover everything that it
    /// published. After a kill, they do not. With another publication, the stream may lack the offset's transaction.
    #[must_use]
    pub fn allowed(&self) -> usize {
        match self.case {
            Case { layout: Layout::Plain, end: End::Stopped, way: Way::Offsets } => 0,
            _ => self.unconfirmed,
        }
    }

    /// Returns whether no row was lost, reordered or altered, the duplicates are within the limit, and there was no alarm.
    #[must_use]
    pub fn is_good(&self) -> bool {
        let has_few_duplicates = self.verdict.repeated.count() <= self.allowed();
        self.verdict.is_clean(Repeats::Allowed) && has_few_duplicates && self.alarms.is_empty()
    }
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { case: Case { layout, end, way }, published, unconfirmed, verdict, alarms } = self;
        let word = if self.is_good() { "GOOD" } else { "BAD" };
        writeln!(f, "{word}: {layout:?} outbox, Debezium {end:?}, walpost resumed from {way:?}")?;
        for alarm in alarms {
            writeln!(f, "  {alarm}")?;
        }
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
    /// Starts Kafka and PostgreSQL 18, which silently skips the rows that are older than their publication.
    ///
    /// # Errors
    ///
    /// Fails if a server cannot be started.
    pub fn set() -> Result<Self, Error> {
        let postgres = Postgres::builder().programs(&postgres_of(18)?).start()?;
        Ok(Self { postgres, kafka: Kafka::start()? })
    }

    /// Runs one handover with the `walpost` binary at this path, and reports progress to `on_progress`.
    ///
    /// # Errors
    ///
    /// Fails if a step cannot be completed. Incorrect deliveries are reported in the [`Act`] instead.
    pub fn play(&self, walpost: &Path, case: Case, on_progress: impl Fn(&str)) -> Result<Act, Error> {
        let Case { layout, end, way } = case;
        let scenario = Scenario::new(self, layout)?;
        let mut predecessor = Predecessor::start(self, &scenario)?;
        on_progress("Debezium is reading the slot; starting four writers");
        let writers = scenario.workload.start();
        predecessor.publish(&mut scenario.consumer()?, ROWS)?;
        let mut prepared = scenario.prepare(walpost, way, &predecessor)?;
        predecessor.end(end)?;
        scenario.wait_until_slot_is_free()?;
        let (published, unconfirmed) = scenario.published_and_unconfirmed()?;
        on_progress(&format!(
            "Debezium was {end:?}; it had published {} records, of which the slot would send {} again",
            published.len(),
            published.intersection(&unconfirmed).count()
        ));
        let (successor, takeover_output) = scenario.take_over(way, &predecessor, &prepared)?;
        on_progress("walpost has taken over");
        writers.wait_for_more_rows(u64::try_from(ROWS).unwrap_or(u64::MAX), LIMIT)?;
        let _ = writers.stop();
        let mut alarms = lines_with(&(takeover_output + &successor.log()), &[GAP]);
        alarms.extend(problems_of_status(&mut prepared, &successor)?);
        let verdict = scenario.finish(successor)?;
        let unconfirmed = published.intersection(&unconfirmed).count();
        Ok(Act { case, published: published.len(), unconfirmed, verdict, alarms })
    }
}

/// The database, outbox and workload of one handover.
struct Scenario {
    layout: Layout,
    database: Database,
    outbox: Outbox,
    workload: Workload,
    bootstrap: String,
}

impl Scenario {
    fn new(stage: &Stage, layout: Layout) -> Result<Self, Error> {
        let database = stage.postgres.endpoint().fresh_database("handover")?;
        let outbox = Outbox::new("public.outbox", database.name());
        for topic in outbox.topics() {
            stage.kafka.endpoint().create_topic(&topic, PARTITIONS)?;
        }
        // The writers also emit logical decoding messages, which Debezium publishes without routing them.
        stage.kafka.endpoint().create_topic(&format!("{}.message", database.name()), 1)?;
        let workload = Workload::new(&database.url(), std::slice::from_ref(&outbox)).pause(Duration::from_millis(20));
        if layout == Layout::Partitioned {
            database.psql(&format!(
                "{} PARTITION BY HASH (id);
                 CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0);
                 CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
                outbox.definition()
            ))?;
        }
        workload.create()?;
        Ok(Self { layout, database, outbox, workload, bootstrap: stage.kafka.bootstrap().to_owned() })
    }

    /// Returns the database name, which is also the slot name, the publication name and the topic prefix.
    fn name(&self) -> &str {
        self.database.name()
    }

    /// Returns the publication that the relay reads.
    fn publication(&self) -> &str {
        if self.layout == Layout::Plain { self.name() } else { OWN_PUBLICATION }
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
        let publication = self.publication();
        let waiting = self.database.psql(&format!(
            "SELECT convert_from(substr(data, 14, 36), 'UTF8') FROM pg_logical_slot_peek_binary_changes(
                 '{name}', NULL, NULL, 'proto_version', '1', 'publication_names', '{publication}')
             WHERE get_byte(data, 0) = ascii('I')"
        ))?;
        Ok((published, waiting.into_iter().flatten().collect()))
    }

    /// Performs the operator's steps while Debezium is still running.
    fn prepare(&self, program: &Path, way: Way, predecessor: &Predecessor) -> Result<Walpost, Error> {
        let by_hand = Config::new(&self.database.url(), self.name())
            .outbox(self.outbox.table(), &[("route.topic.replacement", &self.outbox.route())])
            .kafka(&self.bootstrap);
        let mut walpost = Walpost::new(program, &by_hand)?;
        walpost.set_variable("WALPOST_HTTP__LISTEN", "127.0.0.1:0");
        if way != Way::ByHand {
            let imported = predecessor.imported(program)?;
            // The importer cannot know the root of the tables that the connector's pattern matches.
            let decided: Vec<&str> = imported.lines().filter(|line| !line.starts_with("\"decide.")).collect();
            walpost.configure_as(&decided.join("\n"))?;
        }
        if self.layout != Layout::Plain {
            self.add_own_publication(&mut walpost)?;
        } else if way != Way::ByHand {
            succeed(&walpost, "init")?;
        }
        Ok(walpost)
    }

    /// Follows the manual: creates the publication, and waits until Debezium has moved the slot past it.
    fn add_own_publication(&self, walpost: &mut Walpost) -> Result<(), Error> {
        let manual = std::fs::read_to_string(MANUAL).map_err(Error::io("read the manual"))?;
        let statement = manual.lines().find(|line| line.starts_with("CREATE PUBLICATION"));
        self.database.psql(statement.ok_or_else(|| Error::Undone("the manual creates no publication".to_owned()))?)?;
        walpost.set_variable("WALPOST_SOURCE__PUBLICATION", OWN_PUBLICATION);
        let first = walpost.call(&["check"])?;
        if !first.output.contains(GAP) {
            return Err(walpost_failed("`check` does not warn of the new publication", &first.output));
        }
        let has_passed = || walpost.call(&["check"]).is_ok_and(|check| !check.output.contains(GAP));
        wait_until("the slot to pass the new publication", LIMIT, has_passed)?;
        Ok(())
    }

    /// Performs the operator's steps after Debezium has exited, and starts the relay. Also returns what they have printed.
    fn take_over(&self, way: Way, predecessor: &Predecessor, walpost: &Walpost) -> Result<(Relay, String), Error> {
        let ended = match way {
            // `init` cannot run earlier, because it checkpoints the slot's position, which Debezium was still
            // advancing.
            Way::ByHand => walpost.call(&["init"])?,
            Way::Checkpoint => predecessor.import_position(walpost, &["--checkpoint"])?,
            Way::Offsets => predecessor.import_position(walpost, &["--offsets", &predecessor.offsets()])?,
        };
        if ended.code() != Some(0) {
            return Err(walpost_failed(format_args!("it did not take over ({})", ended.status), &ended.log));
        }
        let relay = walpost.start()?;
        if let Err(error) = self.wait_until_slot_is("t") {
            return Err(walpost_failed(error, &relay.log()));
        }
        Ok((relay, ended.output + &ended.log))
    }

    /// Stops the relay, and compares the committed rows with the records.
    fn finish(&self, relay: Relay) -> Result<Verdict, Error> {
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
        // An idle slot would hold back the `catalog_xmin` of the next handover's slot.
        self.wait_until_slot_is_free()?;
        self.database.psql(&format!("SELECT pg_drop_replication_slot('{}')", self.name()))?;
        let mut received = consumer.read_to_end(LIMIT)?.to_vec();
        for record in &mut received {
            record.timestamp_ms = None;
        }
        Ok(check(&truth, &received))
    }
}

/// Waits until the relay has caught up, and returns what `status` then reports.
fn problems_of_status(walpost: &mut Walpost, relay: &Relay) -> Result<Vec<String>, Error> {
    walpost.set_variable("WALPOST_HTTP__LISTEN", &relay.http_address(LIMIT)?.to_string());
    succeed(walpost, "wait")?;
    let status = walpost.call(&["status"])?;
    let mut problems = lines_with(&status.output, &["problem:", "warning:"]);
    if status.code() != Some(0) {
        problems.push(format!("`walpost status` failed ({})", status.status));
    }
    Ok(problems)
}

fn lines_with(text: &str, parts: &[&str]) -> Vec<String> {
    let lines = text.lines().filter(|line| parts.iter().any(|part| line.contains(part)));
    lines.map(str::to_owned).collect()
}

/// Returns the error for a relay that did not take over or did not stop cleanly.
fn walpost_failed(reason: impl fmt::Display, log: &str) -> Error {
    Error::Undone(format!("walpost failed: {reason}; its log:\n{log}"))
}
