//! One round: sets up the servers, performs the steps, and lets every relay catch up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::application::{Application, KEYS, Kind, Transaction, adapt_reference_table};
use super::commands::Running;
use super::database::{Database, Template};
use super::deployment::{Configurations, Deployment, FIRST, Topics};
use super::evidence::{History, Outcome};
use super::locks::{self, Wait};
use super::operator::BadRow;
use super::plan::{Mode, Plan, Step};
use super::{Action, Clock, Options, Report};
use crate::clock::now_ms;
use crate::consumer::Consumer;
use crate::failure::Error;
use crate::servers::{KafkaEndpoint, Scratch};
use crate::workload::random::Random;

/// The timeout for a command or a wait. It is long enough for a busy but healthy machine.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

const WRITERS: u32 = 3;
/// The number of rows of each key that a backfill finds.
const LEGACY_ROWS: u32 = 400;
/// How often the operator tries to start a relay that refuses, with a remedy after each attempt.
const RECOVERY_ATTEMPTS: usize = 4;
/// How long a poller may leave due rows unchanged before the audit takes them for lost.
const POLL_STALL: Duration = Duration::from_secs(30);

pub(super) struct Round<'a> {
    pub(super) options: &'a Options,
    pub(super) plan: &'a Plan,
    pub(super) clock: Clock,
    pub(super) history: History,
    pub(super) relays: Vec<Deployment>,
    /// The operator's commands that run beside the steps.
    pub(super) background: Vec<Running>,
    /// The bad rows that the operator has not dealt with.
    pub(super) bad_rows: Vec<BadRow>,
    pub(super) configurations: Configurations,
    pub(super) application: Arc<Application>,
    /// The writers, the long transactions, and whatever else must end before the audit.
    threads: Vec<JoinHandle<()>>,
    monitor: Option<JoinHandle<Option<Wait>>>,
    pub(super) consumer: Consumer,
    pub(super) topics: Topics,
    pub(super) archive: Scratch,
    pub(super) database: Database,
}

impl<'a> Round<'a> {
    pub(super) fn run(options: &Options, template: &Template, plan: &Plan) -> Report {
        let mut report = Report::new(plan.clone());
        match Round::prepare(options, template, plan) {
            Ok(mut round) => {
                let result = round.play().and_then(|()| round.gather());
                // After a failure of the harness, the relays' logs are still worth keeping.
                for relay in 0..round.relays.len() {
                    let _ = round.stop_relay(relay);
                }
                let names: Vec<&str> = round.relays.iter().map(|relay| relay.name).collect();
                report.describe(&round.history, &names, &round.database.log());
                match result {
                    Ok(evidence) => report.add_audit(&evidence, &round.history),
                    Err(error) => report.unfinished.push(format!("the harness failed: {error}")),
                }
            }
            Err(error) => report.unfinished.push(format!("the harness could not start: {error}")),
        }
        report
    }

    fn prepare(options: &'a Options, template: &Template, plan: &'a Plan) -> Result<Self, Error> {
        static ROUNDS: AtomicU32 = AtomicU32::new(0);
        let prefix =
            format!("operations-{}-{}-{}", now_ms(), std::process::id(), ROUNDS.fetch_add(1, Ordering::Relaxed));
        let topics = Topics {
            first: format!("{prefix}.first"),
            second: format!("{prefix}.second"),
            legacy: format!("{prefix}.legacy"),
        };
        let clock = Clock(Instant::now());
        let database = Database::start(template, plan)?;
        let archive = Scratch::new("archive")?;
        Ok(Self {
            options,
            plan,
            clock,
            history: History::default(),
            relays: Vec::new(),
            background: Vec::new(),
            bad_rows: Vec::new(),
            configurations: Configurations::new(options, plan, &database.walpost_url(), archive.path())?,
            application: Arc::new(Application::create(database.application_url(), plan.shape, clock)?),
            threads: Vec::new(),
            monitor: None,
            consumer: Consumer::of_prefix(options.kafka.bootstrap(), &format!("{prefix}."))?,
            topics,
            archive,
            database,
        })
    }

    fn play(&mut self) -> Result<(), Error> {
        self.set_up()?;
        for step in &self.plan.steps {
            self.pause(step.pause)?;
            self.take_step(step)?;
        }
        // The last step's consequences need some rows too.
        self.pause(Duration::from_millis(500))?;
        self.application.stop();
        self.join_threads()?;
        self.finish_background()?;
        for relay in 0..self.relays.len() {
            let has_caught_up = match self.plan.shape.mode {
                Mode::Wal => self.drain_slot(relay)?,
                Mode::Poll => self.drain_table()?,
            };
            if !has_caught_up {
                self.history.stopped_relays.insert(relay);
            }
        }
        Ok(())
    }

    fn set_up(&mut self) -> Result<(), Error> {
        create_topic(&self.options.kafka, &self.topics.first)?;
        let config = self.configurations.of_relay("first", &self.topics.first);
        self.relays.push(Deployment::new(&self.options.program, "first", config, &self.topics.first)?);
        self.create_main_table()?;
        self.create_other_tables()?;
        self.must_succeed(self.init_line())?;
        self.relays[FIRST].replicas = 1;
        self.wait_for_start(FIRST, LIMIT)?;
        for writer in 0..WRITERS {
            let random = Random::for_writer(self.plan.seed, writer);
            self.spawn(move |application| application.keep_writing(random));
        }
        let application = Arc::clone(&self.application);
        let clock = self.clock;
        self.monitor = Some(thread::spawn(move || locks::watch(&application, clock)));
        self.pause(Duration::from_millis(500))
    }

    pub(super) fn must_succeed(&mut self, line: &str) -> Result<(), Error> {
        let command = self.call(FIRST, line)?;
        if command.is_success() {
            return Ok(());
        }
        Err(Error::Undone(format!("`walpost {line}` failed: {}{}", command.output, command.log)))
    }

    fn create_main_table(&mut self) -> Result<(), Error> {
        let session = self.database.session()?;
        self.application.register(Kind::Main, "app");
        if !(self.plan.shape.is_partitioned && self.plan.shape.mode == Mode::Wal) {
            return session.run(&self.application.definition(Kind::Main, "app"));
        }
        // walpost maintains and drops only the partitions of a table that it has created.
        session.run("CREATE SCHEMA app")?;
        let config = self.relays[FIRST].config.clone();
        self.relays[FIRST].walpost.configure(&config.clone().outbox("app.outbox", &[]))?;
        self.must_succeed("init --with-outbox --partitioned")?;
        self.relays[FIRST].walpost.configure(&config)?;
        session.run(&adapt_reference_table())
    }

    fn create_other_tables(&self) -> Result<(), Error> {
        let session = self.database.session()?;
        if self.plan.shape.has_tenants {
            session.run(&self.application.definition(Kind::Tenant, "tenant_first"))?;
            self.application.register(Kind::Tenant, "tenant_first");
        }
        if self.plan.has(Action::Backfill) {
            session.run(&self.application.definition(Kind::Legacy, "legacy"))?;
            let table = self.application.register(Kind::Legacy, "legacy");
            for key in 0..KEYS {
                let rows = Transaction::new(table, &format!("k{key}"), LEGACY_ROWS);
                self.application.write_once(&Transaction { age_days: 20, ..rows })?;
            }
        }
        Ok(())
    }

    pub(super) fn init_line(&self) -> &'static str {
        match self.plan.shape.mode {
            Mode::Wal => "init --with-prune --older-rows leave",
            Mode::Poll => "init",
        }
    }

    /// Runs `work` beside the steps. The round waits for it before the audit.
    pub(super) fn spawn(&mut self, work: impl FnOnce(&Application) + Send + 'static) {
        let application = Arc::clone(&self.application);
        self.threads.push(thread::spawn(move || work(&application)));
    }

    fn join_threads(&mut self) -> Result<(), Error> {
        let panicked = || Error::Undone("a thread of the application panicked".to_owned());
        while let Some(thread) = self.threads.pop() {
            while !thread.is_finished() {
                self.pause(Duration::from_millis(20))?;
            }
            thread.join().map_err(|_| panicked())?;
        }
        if let Some(monitor) = self.monitor.take() {
            self.history.longest_wait = monitor.join().map_err(|_| panicked())?;
        }
        Ok(())
    }

    fn take_step(&mut self, step: &Step) -> Result<(), Error> {
        let random = &mut Random::for_writer(step.seed, 0);
        self.history.begin_step(step.action, self.clock.now());
        match step.action {
            Action::LongTransaction => self.write_long_transaction(random),
            Action::BadRow => self.write_bad_row(random),
            Action::Migrate => self.migrate(random),
            Action::VacuumFull => self.vacuum_full(random),
            Action::NewTenant => self.create_tenant(random),
            Action::RestoreTenant => self.restore_tenant(),
            Action::RenameTenant => self.rename_tenant(random),
            Action::RenameSchema => self.rename_schema(random),
            Action::AttachPartition => self.attach_partition(),
            Action::ChangePublication => self.change_publication(random),
            Action::DropSlot => self.drop_slot(random),
            Action::Failover => self.fail_over(random),
            Action::Crash => self.crash(),
            Action::Restore => self.restore(),
            Action::Upgrade => self.upgrade(),
            Action::LogicalMove => self.move_logically(random),
            Action::CopyBeside => self.copy_beside(),
            Action::SwitchMode => self.switch_mode(),
            Action::Init => self.init_again(step.manner),
            Action::Prune => self.prune(step.manner, random),
            Action::Backfill => self.backfill(random),
            Action::Fill => self.fill(step.manner, random),
            Action::Reconcile => self.reconcile(step.manner, random),
            Action::Tail => self.tail(random),
            Action::Replay => self.replay(step.manner, random),
            Action::DlqReplay | Action::DlqDrop | Action::DlqUnmark | Action::DlqErase => self.resolve_bad_row(step),
            Action::KillRelay => self.kill_relay(random),
            Action::SecondInstance => {
                self.relays[FIRST].replicas += 1;
                self.history.end_step(Outcome::Succeeded, "");
                Ok(())
            }
            Action::SecondRelay => self.add_second_relay(),
            Action::ChangeSink => self.change_sink(random),
            routine => Err(Error::Undone(format!("{routine} needs the ordinary set-up"))),
        }
    }

    /// Publishes everything that is committed, with the remedies that the relay asks for. Returns whether it did.
    pub(super) fn drain_slot(&mut self, relay: usize) -> Result<bool, Error> {
        // Stopping the running instances early would hide what they do with the last rows.
        self.pause(Duration::from_millis(200))?;
        self.stop_relay(relay)?;
        let mut random = Random::for_writer(self.plan.seed, WRITERS);
        for _ in 0..RECOVERY_ATTEMPTS {
            let position = self.database.direct_session("postgres")?.value("SELECT pg_current_wal_flush_lsn()")?;
            let run = self.call(relay, &format!("run --until {position}"))?;
            if run.is_success() {
                return Ok(true);
            }
            if run.was_signalled {
                // It has not refused, so no remedy is known.
                return Ok(false);
            }
            if run.needs_repair() {
                self.fill_to_the_end(relay, "", &mut random)?;
            } else {
                self.call(relay, self.init_line())?;
            }
        }
        Ok(false)
    }

    /// Waits until no row is left to poll, or until none has changed for a long time. Returns whether a relay ran.
    fn drain_table(&mut self) -> Result<bool, Error> {
        // A parked row is due too, unless a dead row blocks its key.
        const DUE: &str = "
            SELECT count(*) FROM app.outbox
            WHERE status IN ('pending', 'processing')
              AND aggregateid NOT IN (SELECT aggregateid FROM app.outbox WHERE status = 'dead')";
        const UNPARKED: &str = "
            SELECT count(*) FROM app.outbox
            WHERE status IN ('pending', 'processing') AND next_attempt_at IS DISTINCT FROM 'infinity'";
        if self.history.has_failed_over && self.plan.has(Action::Init) {
            // The failover may have lost some of its statements.
            self.call(FIRST, self.init_line())?;
        }
        let session = self.database.session()?;
        let mut remaining = String::new();
        let mut changed_at = self.clock.now();
        let mut exits = 0;
        while remaining != "0" && self.clock.now() < changed_at + POLL_STALL {
            let count = session.value(&format!("SELECT ({DUE}) + ({UNPARKED})"))?;
            if count != remaining {
                remaining = count;
                changed_at = self.clock.now();
            }
            let before = self.history.processes.len();
            self.pause(Duration::from_millis(200))?;
            if self.history.processes.len() > before {
                exits += 1;
                self.call(FIRST, self.init_line())?;
            }
        }
        self.stop_relay(FIRST)?;
        Ok(remaining == "0" || exits < RECOVERY_ATTEMPTS)
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        self.application.stop();
        for topic in self.relays.iter().flat_map(|deployment| &deployment.topics) {
            // A leftover topic harms no other round.
            let _ = self.options.kafka.delete_topic(topic);
        }
    }
}

/// Creates a topic that keeps records of any age.
pub(super) fn create_topic(kafka: &KafkaEndpoint, topic: &str) -> Result<(), Error> {
    Ok(kafka.create_topic_with(topic, 1, &[("retention.ms", "-1")])?)
}
