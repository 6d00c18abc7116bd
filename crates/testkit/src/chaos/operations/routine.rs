//! A round of routine changes: a team deploys to the [ordinary set-up](crate::ordinary) while its application writes.
//!
//! Nobody orders the steps, and nobody repairs, replays or restarts anything to make events flow.
//!
//! Seeds that end in 0, 4 or 7 make routine changes under two writers. `--routine` runs only those. Each round has a
//! rolling update and its rollback, and some of these changes: a new outbox (in WAL mode), a new topic, a recreated
//! topic, a new header column, and a new password or user. Their steps come in random order. An old instance stays if
//! its replacement refuses to start, and nobody repairs or replays anything.
//!
//! - Between the steps, each event of an unrelated topic must arrive within 20 seconds. Other events get a minute, once
//!   their topic exists and every instance has their outbox.
//! - `status` must fail if the slot has passed an event that Kafka lacks, or after a minute of waiting for one. It runs
//!   beside each instance, and with only the database.
//! - A round can also lock and rewrite the outbox, and alter its publication. No step may raise an alarm about lost events.
//! - No running instance may exit, and no write may fail.
//! - At the end, `wait` must succeed. Kafka must then have every event in the order of its key, except those from
//!   before their topic was deleted, and `status` must become healthy.
//!
//! The first two checks pause while the relay's credentials are invalid. The new outbox is created and published in one
//! step. With one broker, a recreated topic keeps its leader. The suite `chaos` runs one round in each mode.

mod changes;
mod checks;
mod ledger;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use changes::Release;
use ledger::{Ledger, Stream};
use writers::Writers;

use super::audit::Findings;
use super::commands::Finished;
use super::database::Template;
use super::evidence::History;
use super::round::LIMIT;
use super::{Action, Clock, Options, Plan, Report, Rule};
use crate::consumer::Consumer;
use crate::failure::Error;
use crate::ordinary::{INSTANCES, Ordinary, Role};
use crate::relay::{Config, Ended, Relay};

/// How long the application writes before the first step and after the last one.
const WRITING_TIME: Duration = Duration::from_millis(500);

struct Instance {
    process: Relay,
    release: Release,
    began: Duration,
}

pub(super) struct RoutineRound<'a> {
    plan: &'a Plan,
    clock: Clock,
    history: History,
    findings: Findings,
    /// The actions so far.
    taken: BTreeSet<Action>,
    /// The file before any change.
    first_file: Config,
    /// The release with every change so far. After a rollback, no instance has it.
    latest: Release,
    /// Oldest first.
    instances: Vec<Instance>,
    /// One for each topic that exists.
    consumers: BTreeMap<Stream, Consumer>,
    ledger: Ledger,
    writers: Writers,
    shop: Ordinary,
}

impl<'a> RoutineRound<'a> {
    pub(super) fn run(options: &Options, template: &Template, plan: &'a Plan) -> Report {
        let mut report = Report::new(plan.clone());
        match Self::prepare(options, template, plan) {
            Ok(round) => round.play_into(&mut report),
            Err(error) => report.unfinished.push(format!("the harness could not start: {error}")),
        }
        report
    }

    fn prepare(options: &Options, template: &Template, plan: &'a Plan) -> Result<Self, Error> {
        let shop = Ordinary::prepare_long_form(&options.program, plan.shape.mode, template.version(), &options.kafka)?;
        let clock = Clock(Instant::now());
        Ok(Self {
            plan,
            clock,
            history: History::default(),
            findings: Findings::default(),
            taken: BTreeSet::new(),
            first_file: shop.config(),
            latest: Release::default(),
            instances: Vec::new(),
            consumers: BTreeMap::from([(Stream::Unrelated, shop.consumer(Stream::Unrelated.route())?)]),
            ledger: Ledger::default(),
            writers: Writers::start(&shop.url(Role::Application), plan, clock),
            shop,
        })
    }

    fn play_into(mut self, report: &mut Report) {
        if let Err(error) = self.play() {
            report.unfinished.push(format!("the harness failed: {error}"));
        }
        while let Some(instance) = self.instances.pop() {
            if let Err(error) = self.stop(instance) {
                report.unfinished.push(format!("an instance did not stop: {error}"));
            }
        }
        self.findings.add_crashes(&self.history);
        report.committed = self.ledger.len();
        report.describe(&self.history, &["relay"], &self.shop.postgres.log());
        report.set_violations(self.findings.into_violations());
    }

    fn play(&mut self) -> Result<(), Error> {
        self.set_up()?;
        for step in &self.plan.steps {
            // Without a pause, a step meets whatever the previous one has set off.
            if !step.pause.is_zero() {
                sleep(step.pause);
                self.check_progress()?;
            }
            self.take_step(step)?;
        }
        sleep(WRITING_TIME);
        self.writers.stop()?;
        self.check_end()
    }

    fn set_up(&mut self) -> Result<(), Error> {
        if self.plan.has(Action::LeaseUser) {
            self.read_url_from_file()?;
        }
        for _ in 0..INSTANCES {
            if !self.start(Release::default())? {
                return Err(Error::Undone("an instance refused its first file".to_owned()));
            }
        }
        self.writers.add(Stream::Unrelated);
        if self.plan.has(Action::DeleteTopic) {
            self.create_topic(Stream::RecreatedTopic)?;
            self.writers.add(Stream::RecreatedTopic);
        }
        sleep(WRITING_TIME);
        Ok(())
    }

    /// Starts an instance, and returns whether it runs.
    fn start(&mut self, release: Release) -> Result<bool, Error> {
        self.use_file(release)?;
        let began = self.clock.now();
        match self.shop.start_instance() {
            Ok(process) => {
                self.instances.push(Instance { process, release, began });
                Ok(true)
            }
            Err(Error::Refused { status, log, .. }) => {
                self.history.processes.push(Finished {
                    line: format!("run {release}"),
                    began,
                    ended: self.clock.now(),
                    code: status.code(),
                    log,
                    ..Finished::default()
                });
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn stop(&mut self, instance: Instance) -> Result<(), Error> {
        let Instance { process, release, began } = instance;
        let ended = if process.is_running() {
            process.stop(LIMIT)?
        } else {
            self.findings.add(Rule::InstancesKeepRunning, format!("the one that started at {began:.2?} {release}"));
            process.wait(LIMIT)?
        };
        self.record(&format!("run {release}"), began, ended);
        Ok(())
    }

    /// Adds a process to the timeline, and returns whether it succeeded.
    fn record(&mut self, line: &str, began: Duration, ended: Ended) -> bool {
        self.history.processes.push(Finished {
            line: line.to_owned(),
            began,
            ended: self.clock.now(),
            code: ended.code(),
            output: ended.output,
            log: ended.log,
            ..Finished::default()
        });
        ended.status.success()
    }
}
