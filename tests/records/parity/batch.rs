//! Runs many cases at once, with one database, slot, publication and relay. Each case is one outbox.
//!
//! Starting a relay and creating topics take most of the time, so most cases share that work. Each case still has its
//! own schema, topics and options, and is compared in full.
//!
//! If the relay refuses to start because of a case, its error names the case's table. That counts as a difference
//! unless the case expects it. The relay is then started again without that outbox.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use walpost_core::diagnostics::failure::chain;
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::relay::{Config, Ended, Relay, Walpost};
use walpost_testkit::servers::{Database, OwnedTopics, shared_kafka, shared_postgres};

use super::case::{Case, PARTITIONS, worker_prefix};
use super::compare::Window;
use super::replay::{
    MARKER_COLUMNS, MARKER_ROW, STEP_TIMEOUT, STREAMING, compare, read_to_end, readings, script, topics, windows,
    with_outboxes,
};
use super::{CaseResult, Outcome, dead_letters};
use crate::support::rig::WALPOST;

/// The interval between checks of the relay's log.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The exit code for an invalid configuration.
const BAD_CONFIGURATION: i32 = 3;

/// A case and its progress within a batch.
struct Member<'a> {
    case: &'a Case,
    windows: Vec<Window>,
    /// The text that the relay's refusal must contain, until that refusal is seen.
    refusal: Option<&'a [String]>,
    /// Whether the case's outbox is still configured.
    is_configured: bool,
    difference: Option<String>,
}

/// Runs batches one after another and reuses their topics, because creating topics is the slowest step.
pub(super) struct BatchRunner {
    worker: usize,
    topics: BTreeSet<String>,
    consumer: Consumer,
    _topics: OwnedTopics,
}

/// A running batch.
struct Batch<'a> {
    name: String,
    database: Database,
    walpost: Walpost,
    members: Vec<Member<'a>>,
}

impl BatchRunner {
    pub(super) fn open(worker: usize) -> Outcome<Self> {
        let prefix = worker_prefix(worker);
        let consumer = Consumer::of_prefix(shared_kafka().bootstrap(), &prefix)?;
        let owned = OwnedTopics::new(shared_kafka(), move |topic| topic.starts_with(&prefix));
        Ok(Self { worker, topics: BTreeSet::new(), consumer, _topics: owned })
    }

    /// Runs cases that have the same publication options and already have their batch prefixes.
    pub(super) fn run(&mut self, cases: &[Case]) -> Vec<CaseResult> {
        match self.try_run(cases) {
            Ok(results) => results,
            Err(error) => {
                // Consume the failed batch's records, so that they do not count for the next batch.
                let _ = read_to_end(&mut self.consumer);
                CaseResult::differing(cases, &format!("cannot run its batch: {}", chain(&*error)))
            }
        }
    }

    fn try_run(&mut self, cases: &[Case]) -> Outcome<Vec<CaseResult>> {
        let name = worker_prefix(self.worker) + "all";
        let topics_of = |case: &Case| {
            let counted = topics(case).into_iter().map(|topic| (case.partitions(&topic), topic));
            counted.map(|(partitions, topic)| (topic, partitions)).collect::<Vec<_>>()
        };
        self.create_topics(cases.iter().flat_map(topics_of).chain([(marker(&name), 1)]))?;
        let older = self.consumer.records().len();
        let mut batch = Batch::prepare(name, cases)?;
        batch.run(self, older)?;
        let received = read_to_end(&mut self.consumer)?.get(older..).unwrap_or_default();
        Ok(batch.members.into_iter().map(|member| member.finish(received)).collect())
    }

    /// Reads until the condition holds. Meanwhile, creates any topic that the relay reports as missing, so that an
    /// unexpected record does not block the other cases.
    fn read_until(&mut self, relay: &Relay, holds: impl Fn(&[Received]) -> bool) -> Outcome {
        let since = Instant::now();
        while self.consumer.read_until("the relay", POLL_INTERVAL, &holds).is_err() {
            let log = relay.log();
            if since.elapsed() >= STEP_TIMEOUT {
                return Err(format!("timed out waiting for the relay; its log:\n{log}").into());
            }
            let reported = log.split("--create --topic ").skip(1).filter_map(|rest| rest.split_whitespace().next());
            let prefix = worker_prefix(self.worker);
            self.create_topics(
                reported.filter(|topic| topic.starts_with(&prefix)).map(|topic| (topic.to_owned(), PARTITIONS)),
            )?;
        }
        Ok(())
    }

    /// Creates the missing topics, each with the given number of partitions.
    fn create_topics(&mut self, topics: impl Iterator<Item = (String, i32)>) -> Outcome {
        let missing: BTreeMap<String, i32> = topics.filter(|(topic, _)| !self.topics.contains(topic)).collect();
        let new: Vec<(&str, i32)> = missing.iter().map(|(topic, partitions)| (topic.as_str(), *partitions)).collect();
        if !new.is_empty() {
            shared_kafka().create_topics(&new)?;
            self.consumer.wait_for(&new.iter().map(|&(topic, _)| topic).collect::<Vec<_>>(), STEP_TIMEOUT)?;
        }
        self.topics.extend(missing.into_keys());
        Ok(())
    }
}

impl<'a> Member<'a> {
    fn new(case: &'a Case) -> Self {
        let ours = case.ours();
        Self {
            case,
            windows: Vec::new(),
            refusal: ours.and_then(|ours| ours.refuses_start.as_deref()),
            is_configured: true,
            difference: None,
        }
    }

    /// Records a difference, unless the case already has one.
    fn record_difference(&mut self, difference: String) {
        self.difference.get_or_insert(difference);
    }

    /// Handles the relay's refusal to start because of this case's table.
    fn record_refusal(&mut self, errors: &str) {
        self.is_configured = false;
        match self.refusal.take() {
            None => self.record_difference(format!("the relay refuses to start:\n    {errors}")),
            Some(words) => {
                let mut missing = words.iter().filter(|word| !errors.to_lowercase().contains(&word.to_lowercase()));
                let missing = missing.next().map(|word| format!("the relay's error lacks {word:?}:\n    {errors}"));
                missing.into_iter().for_each(|difference| self.record_difference(difference));
            }
        }
    }

    fn finish(mut self, received: &[Received]) -> CaseResult {
        let own = received.iter().filter(|record| record.topic.starts_with(&self.case.prefix));
        self.compare(&own.cloned().collect::<Vec<_>>());
        CaseResult { name: self.case.name.clone(), difference: self.difference }
    }

    fn compare(&mut self, received: &[Received]) {
        if let Some(words) = self.refusal {
            self.record_difference(format!("the relay started, but should have refused with {words:?}"));
        }
        let compared = compare(self.case, &self.windows, self.case.expected(), received);
        compared.err().into_iter().for_each(|error| self.record_difference(error.to_string()));
    }
}

impl<'a> Batch<'a> {
    fn prepare(name: String, cases: &'a [Case]) -> Outcome<Self> {
        let database = shared_postgres().fresh_database("parity")?;
        let options = cases.first().map_or("", |case| &case.publication);
        let tables = cases.iter().map(|case| {
            let (prefix, ddl) = (&case.prefix, case.ddl.join("\n;\n"));
            format!("DISCARD ALL;\nCREATE SCHEMA {prefix};\nSET search_path = {prefix}, public;\n{ddl}\n;\n")
        });
        database.psql(&format!(
            "{}DISCARD ALL;\nCREATE TABLE parity_marker {MARKER_COLUMNS};\n\
             CREATE PUBLICATION {name} FOR TABLE parity_marker, {} WITH ({options})",
            tables.collect::<String>(),
            cases.iter().map(|case| case.table.as_str()).collect::<Vec<_>>().join(", ")
        ))?;
        let members: Vec<Member<'a>> = cases.iter().map(Member::new).collect();
        let walpost = Walpost::new(&*WALPOST, &config(&name, &database, &members))?;
        Ok(Self { name, database, walpost, members })
    }

    /// Runs until the marker arrives and the relay stops gracefully. The first `older` records belong to earlier
    /// batches.
    fn run(&mut self, runner: &mut BatchRunner, older: usize) -> Outcome {
        let relay = self.start()?;
        self.write()?;
        let topic = marker(&self.name);
        let count = |records: &[Received]| records.iter().skip(older).filter(|record| record.topic == topic).count();
        runner.read_until(&relay, |records| count(records) > 0 || !relay.is_running())?;
        relay.sigterm()?;
        runner.read_until(&relay, |_| !relay.is_running())?;
        let ended = relay.wait(STEP_TIMEOUT)?;
        match (ended.code(), count(read_to_end(&mut runner.consumer)?)) {
            (Some(0), 1) => self.compare_dead_letters(),
            (Some(0), count) => Err(format!("the marker arrived {count} times").into()),
            _ => Err(format!("the relay exited with {}; its log:\n{}", ended.status, ended.log).into()),
        }
    }

    /// Starts the relay, removing each outbox that it refuses.
    fn start(&mut self) -> Outcome<Relay> {
        loop {
            let relay = self.walpost.start()?;
            if relay.wait_for_log(STREAMING, STEP_TIMEOUT).is_ok() {
                return Ok(relay);
            }
            let ended = relay.wait(STEP_TIMEOUT)?;
            let configured = self.members.iter_mut().filter(|member| member.is_configured);
            // The first outbox is the marker's.
            let refused = configured.zip(1..).filter_map(|(member, index)| {
                let errors = errors_naming(&ended, &[&member.case.prefix, &format!(" outbox[{index}].")])?;
                Some((errors, member))
            });
            let count = refused.map(|(errors, member)| member.record_refusal(&errors)).count();
            // Exit code 1 means an unexpected error.
            if count == 0 || matches!(ended.code(), None | Some(0 | 1)) {
                return Err(format!("the relay exited with {}; its log:\n{}", ended.status, ended.log).into());
            }
            self.configure()?;
        }
    }

    /// Writes the rows of all cases, followed by the marker.
    fn write(&mut self) -> Outcome {
        let scripts = self.members.iter().map(|member| format!("DISCARD ALL;\n{}", script(member.case)));
        let scripts = scripts.collect::<String>();
        let rows = self.database.psql(&format!("{scripts}DISCARD ALL;\nINSERT INTO parity_marker {MARKER_ROW}"))?;
        let mut readings = readings(&rows)?.into_iter();
        for member in &mut self.members {
            member.windows = windows(member.case, &mut readings)?;
        }
        Ok(())
    }

    /// Compares each case's dead letters with its expectation.
    fn compare_dead_letters(&mut self) -> Outcome {
        let schemas = self.database.psql("SELECT DISTINCT outbox_schema FROM walpost.dead_letter")?;
        let schemas: BTreeSet<String> = schemas.into_iter().flatten().collect();
        for member in &mut self.members {
            if member.case.has_bad_rows() || schemas.contains(&member.case.prefix) {
                let differences = dead_letters::differences(&self.database, member.case)?;
                differences.into_iter().for_each(|difference| member.record_difference(difference));
            }
        }
        Ok(())
    }

    fn configure(&self) -> Outcome {
        Ok(self.walpost.configure(&config(&self.name, &self.database, &self.members))?)
    }
}

/// Returns the error lines of an exited relay that contain one of these names. Each configuration error is a plain line
/// without a log level.
fn errors_naming(ended: &Ended, names: &[&str]) -> Option<String> {
    let is_error = |line: &&str| ended.code() == Some(BAD_CONFIGURATION) || line.contains("ERROR");
    let lines = ended.log.lines().filter(is_error).filter(|line| names.iter().any(|name| line.contains(name)));
    let errors = lines.collect::<Vec<_>>().join("\n    ");
    (!errors.is_empty()).then_some(errors)
}

/// Returns the marker's topic.
fn marker(name: &str) -> String {
    format!("{name}.parity-marker")
}

fn config(name: &str, database: &Database, members: &[Member<'_>]) -> Config {
    let config = Config::new(&database.url(), name)
        .kafka(shared_kafka().bootstrap())
        .set("source", "create", "true")
        .set("retry", "max_ms", "1000")
        .set("dead_letter", "flood_limit", "1000")
        // The marker may arrive before records in other partitions.
        .set("stop", "timeout_ms", &STEP_TIMEOUT.as_millis().to_string())
        .outbox("public.parity_marker", &[("route.topic.replacement", &marker(name))]);
    members
        .iter()
        .filter(|member| member.is_configured)
        .fold(config, |config, member| with_outboxes(config, member.case))
}
