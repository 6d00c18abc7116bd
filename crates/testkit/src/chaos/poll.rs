//! The chaos test for poll mode: three relays share one outbox table while faults are injected.
//!
//! PostgreSQL runs with `wal_level = replica`, the relays use an ordinary role, and one of them connects through
//! PgBouncer. Writers call `walpost.enqueue`, and record each event in a second table in the same transaction. The
//! relays never touch that table, so it shows what was committed whatever they do to the outbox. An operator fixes and
//! replays, or drops, the rows that cannot be published.
//!
//! At the end, the writers stop, the relays drain the table, and an independent consumer's records are compared with
//! the recorded events. [`Findings`] lists the checks. Duplicates are counted, and must equal their originals.
//!
//! The run covers only `ordering = "key"` and `after_publish = "mark"`, and injects no network faults.

mod audit;
mod fault;
mod operator;
mod outcome;
mod relays;
mod stage;
pub(super) mod writers;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use audit::Findings;
pub use fault::Fault;
pub use operator::Commands;
use operator::Operator;
pub use outcome::{Injection, Outcome};
use relays::{RELAYS, Relays};
use stage::{PARTITIONS, Stage};
use writers::{TOPICS, Writers};

use super::inject::LIMIT;
use super::operator::FaultPhase;
use super::reader::TopicReader;
use super::{Error, Step};
use crate::clock::sleep_for;

/// The default pause between a writer's transactions, which gives several hundred rows a second.
pub const PAUSE: Duration = Duration::from_millis(10);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The path of the `walpost` binary.
    pub program: PathBuf,
    /// The seed for the writers.
    pub seed: u64,
    /// How long a writer waits between transactions.
    pub pause: Duration,
}

/// Runs the steps in order, starts no new step after `limit`, and reports progress to `on_progress`. The first step
/// that fails ends the run.
///
/// # Errors
///
/// Fails if the run cannot start, or its results cannot be read. Violations are reported in the [`Outcome`] instead.
pub fn run(
    options: &Options,
    steps: impl Iterator<Item = Step<Fault>>,
    limit: Duration,
    on_progress: impl Fn(&str),
) -> Result<Outcome, Error> {
    let mut run = Run::begin(options)?;
    on_progress(&format!("seed {}: {RELAYS} relays poll one table; relay 0 connects through PgBouncer", options.seed));
    let since = Instant::now();
    let (mut injections, mut violations) = (Vec::new(), Vec::new());
    for step in steps.take_while(|_| since.elapsed() < limit) {
        match run.run_step(step) {
            Ok(injection) => {
                on_progress(&format!("{:>5.0} s {injection}", since.elapsed().as_secs_f32()));
                injections.push(injection);
            }
            Err(error) => {
                violations.push(format!("step {}, {}: {error}", step.number, step.fault));
                break;
            }
        }
    }
    on_progress("stopping the writers and draining the table");
    run.finish(options.seed, injections, violations)
}

/// A run in progress. The fields are declared in the order in which they must be dropped.
struct Run {
    writers: Writers,
    operator: Operator,
    relays: Relays,
    reader: TopicReader,
    /// Marks the faults that make the database unreachable.
    database_outage: Arc<FaultPhase>,
    /// The highest row id that the relays are known to have passed.
    passed_id: u64,
    stage: Stage,
}

impl Run {
    fn begin(options: &Options) -> Result<Self, Error> {
        let stage = Stage::start(&options.program)?;
        let reader = TopicReader::start(stage.kafka.bootstrap(), &TOPICS.map(str::to_owned), PARTITIONS)?;
        let relays = Relays::start([&stage.pooled, &stage.direct, &stage.direct].map(Arc::clone))?;
        stage.wait_for_owners(RELAYS)?;
        let database_outage = Arc::new(FaultPhase::default());
        let operator = Operator::start(Arc::clone(&stage.pooled), stage.endpoint.clone(), Arc::clone(&database_outage));
        stage.sql(&writers::one_of_each_kind())?;
        let writers = Writers::start(&stage.url(), options.seed, options.pause);
        Ok(Self { writers, operator, relays, reader, database_outage, passed_id: 0, stage })
    }

    /// Injects one fault and heals it. Then waits until the backlog is published and all relays hold leases again.
    fn run_step(&mut self, step: Step<Fault>) -> Result<Injection, Error> {
        sleep_for(step.pause);
        let duplicates = self.reader.census().repeats().len();
        let is_database_outage = matches!(step.fault, Fault::PostgresFast | Fault::PostgresKill);
        if is_database_outage {
            self.database_outage.advance();
        }
        let details = fault::inject(self, step)?;
        let since = Instant::now();
        let recovered = self.recover();
        // An unexpected exit explains a failed recovery, so it is reported first.
        self.relays.ensure_running().and(recovered)?;
        let recovery = since.elapsed();
        if is_database_outage {
            self.stage.wait_for_pooler()?;
            self.database_outage.advance();
        }
        Ok(Injection { step, details, recovery, duplicates: self.reader.census().repeats().len() - duplicates })
    }

    fn recover(&mut self) -> Result<(), Error> {
        self.passed_id = self.stage.wait_for_backlog(self.passed_id)?;
        self.stage.wait_for_owners(RELAYS)
    }

    fn finish(mut self, seed: u64, injections: Vec<Injection>, mut violations: Vec<String>) -> Result<Outcome, Error> {
        self.stage.heal()?;
        self.relays.resume()?;
        let Self { writers, operator, relays, reader, stage, .. } = self;
        let rolled_back = writers.stop();
        violations.extend(stage.wait_until_drained().err().map(|error| error.to_string()));
        let commands = operator.stop();
        let (logs, exits) = relays.finish();
        violations.extend(exits);
        reader.read_to_end(LIMIT)?;
        let census = reader.finish();
        let duplicates = census.repeats().len();
        let findings = audit::audit(&stage.endpoint, stage::NAME, census)?;
        Ok(Outcome { seed, injections, rolled_back, duplicates, commands, findings, violations, logs })
    }
}
