//! The chaos test: injects faults into a supervised relay under load, then checks what reached Kafka.
//!
//! Six writers continuously commit and roll back small and large transactions in three outbox tables. The rows stay in
//! the tables, so the database shows what was committed even if a writer never got a response. A consumer reads all
//! partitions from the beginning. A seeded schedule injects one [`Fault`] at a time into the relay, its servers or the
//! network between them. At the end, all faults are healed, the writers stop, and the relay drains and shuts down
//! cleanly. The checker then compares the rows with the records.
//!
//! **The run fails** on any of these:
//! - a lost row
//! - a record whose row was rolled back, with its transaction or to a savepoint
//! - a record that is out of order for its key
//! - a record that differs from its row in any byte
//! - a valid row that was dead-lettered as failed, not merely parked
//!
//! **Duplicates** are checked against `docs/guarantees.md`. The relay may resend only records that it had published but
//! not checkpointed before a crash, or that it abandoned while their delivery was in doubt. A duplicate must be
//! byte-identical to the original. [`Window`] describes the check, and [`Repeats::Forbidden`] allows no duplicates at
//! all.
//!
//! **A fault that misses**, because no rows were in flight or it had no effect, is injected again. If it misses
//! [`ATTEMPTS`] times, the run is inconclusive: it does not pass, but it has not found a bug in the relay.
//!
//! **On a cluster**, an at-least-once relay sends through several clients. Each fault waits a while for that, and the
//! run is inconclusive if no fault met more than one. The proxies count the producer IDs on the wire.
//!
//! A run reports what went wrong, but not why. It prints its seed, which reproduces the schedule and the writers'
//! requests. The exact moment at which a fault hits a process depends on the machine.
//!
//! Odd seeds use the table checkpoint store, and even seeds use the file. Disk faults need root. PostgreSQL runs
//! without fsync, so no run covers a power loss.

pub mod destination;
mod disk;
mod dlq;
pub mod failover;
mod fault;
mod inject;
pub mod operations;
mod operator;
mod outcome;
pub mod poll;
mod probe;
mod reader;
mod refused_batches;
mod schedule;
mod stage;
mod supervisor;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dlq::{DlqWatcher, list_dead_letters};
pub use fault::Fault;
use inject::{Effect, LIMIT, inject};
pub use operator::Deeds;
use operator::{FaultPhase, Operator};
pub use outcome::{Act, Outcome};
use reader::TopicReader;
pub use schedule::{Schedule, Step};
use stage::{MAX_DUPLICATES, PARTITIONS, Stage};
use supervisor::{RelayExit, Supervisor};

use crate::checker::{Audit, Repeats, Verdict, Window, excuse, for_each_row};
use crate::clock::{now_ms, sleep_for};
pub use crate::failure::Error;
use crate::servers::{Scratch, tail, wait_until};
use crate::workload::{Misfit, Outbox, Running};

/// How many times a fault is injected before the run gives up on making it hit.
pub const ATTEMPTS: usize = 4;

/// The number of rows that must be pending before a fault is injected.
const MIN_PENDING: i64 = 3;

/// How long the relay may take to reach the rows committed after a fault. After a bad row it sends records one at a
/// time, which is slow on a busy machine.
const RECOVERY_LIMIT: Duration = Duration::from_secs(240);
/// The largest lag at which the relay counts as keeping up.
const MAX_LAG_MS: i64 = 2_000;
/// How long to wait for the relay to keep up before injecting the next fault.
const KEEP_UP_LIMIT: Duration = Duration::from_secs(60);

/// How long a fault waits for the relay to send through this many clients. Each refused batch returns it to one.
const POOL_LIMIT: Duration = Duration::from_secs(20);
const WANTED_CLIENTS: usize = 3;

/// Where the relay keeps its checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// In the source database.
    Postgres,
    /// In a file.
    File,
    /// In Kafka, in the transactions that carry the events.
    Kafka,
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The path of the `walpost` binary.
    pub program: PathBuf,
    /// The seed for the schedule and the writers.
    pub seed: u64,
    /// Where the relay keeps its checkpoint.
    pub store: Store,
    /// Whether Kafka is a cluster of three brokers instead of a single one.
    pub is_cluster: bool,
    /// Whether duplicates are allowed at all.
    pub repeats: Repeats,
    /// How long a writer waits between transactions. Use [`PAUSE`] to saturate the relay.
    pub pause: Duration,
}

impl Options {
    /// Returns whether the relay should send through several clients.
    fn expects_pool(&self) -> bool {
        self.is_cluster && self.store != Store::Kafka
    }
}

/// The pause between a writer's transactions that saturates the relay.
pub const PAUSE: Duration = Duration::from_millis(4);

/// Returns the faults that can be injected with this store and this kind of Kafka on this machine.
#[must_use]
pub fn faults_of(store: Store, is_cluster: bool) -> Vec<Fault> {
    let has_disk = store == Store::File && has_disk();
    let is_possible = |fault: &Fault| match fault {
        Fault::RelayKill | Fault::RelayStop => true,
        Fault::ClusterCoordinator => is_cluster && store == Store::Kafka,
        Fault::LateCommitRequest => !is_cluster && store == Store::Kafka,
        _ if is_cluster || fault.needs_cluster() => is_cluster && fault.needs_cluster(),
        _ => (store == Store::File || !fault.needs_file()) && (has_disk || !fault.needs_disk()),
    };
    Fault::ALL.iter().copied().filter(is_possible).collect()
}

fn has_disk() -> bool {
    Scratch::new("disk").is_ok_and(|scratch| disk::Disk::can_mount(scratch.path()))
}

/// Runs the steps in order, starts no new step after `limit`, and reports progress to `on_progress`.
///
/// # Errors
///
/// Fails if the harness cannot continue. Violations by the relay are reported in the [`Outcome`] instead.
pub fn run(
    options: &Options,
    steps: impl Iterator<Item = Step>,
    limit: Duration,
    on_progress: impl Fn(&str),
) -> Result<Outcome, Error> {
    let mut run = Run::begin(options)?;
    on_progress(&format!("seed {}: six writers, three outboxes, checkpoint store {:?}", options.seed, options.store));
    let since = Instant::now();
    let mut acts = Vec::new();
    'steps: for step in steps.take_while(|_| since.elapsed() < limit) {
        for _ in 0..ATTEMPTS {
            let act = run.run_step(step, options)?;
            on_progress(&format!("{:>5.0} s {act}", since.elapsed().as_secs_f32()));
            let (is_hit, has_recovered) = (act.is_hit, act.caught_up.is_some());
            // A miss is recorded too, because it may have crashed the relay or withheld acknowledgements.
            acts.push(act);
            if !has_recovered {
                break 'steps;
            }
            if is_hit {
                break;
            }
        }
    }
    on_progress("all faults healed; stopping the writers and draining the relay");
    run.finish(options, acts)
}

/// A run in progress. The fields are declared in the order in which they must be dropped.
struct Run {
    writers: Running,
    operator: Operator,
    supervisor: Supervisor,
    dlq_watcher: DlqWatcher,
    reader: TopicReader,
    phase: Arc<FaultPhase>,
    violations: Vec<String>,
    /// Duplicate windows opened by freezing the relay.
    freeze_windows: Vec<Window>,
    stage: Stage,
}

/// A snapshot of the run's progress.
#[derive(Clone, Copy, Debug)]
struct Counts {
    /// Rows that are known to be committed.
    committed: u64,
    /// Rows whose record was read. Replayed dead letters do not count, because they arrive even while the WAL stream is
    /// stalled.
    delivered: usize,
    /// Rows whose record was read, plus rows that were dead-lettered.
    accounted: usize,
    /// Transactions that a fault interrupted.
    interrupted: u64,
    /// Transactions in progress.
    open: i64,
}

impl Counts {
    /// Returns the number of committed rows that were neither read nor dead-lettered.
    fn pending(self) -> i64 {
        signed(self.committed) - i64::try_from(self.accounted).unwrap_or(i64::MAX)
    }
}

fn signed(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

impl Run {
    fn begin(options: &Options) -> Result<Self, Error> {
        let has_disk = options.store == Store::File && has_disk();
        let stage = Stage::set(options, has_disk)?;
        let reader = TopicReader::start(stage.kafka.bootstrap(), &stage.topics(), PARTITIONS)?;
        let supervisor = Supervisor::start(Arc::clone(&stage.walpost), stage.probe()?);
        supervisor.wait_until_running()?;
        let dlq_watcher = DlqWatcher::start(stage.dlq_location(), reader.shared_census())?;
        let phase = Arc::new(FaultPhase::default());
        let (walpost, bootstrap) = (Arc::clone(&stage.walpost), stage.kafka.bootstrap());
        let operator = Operator::start(walpost, bootstrap, stage.topics(), Arc::clone(&phase), options.seed);
        let writers = stage.workload(options.seed, options.pause).start();
        let (violations, freeze_windows) = (Vec::new(), Vec::new());
        Ok(Self { writers, operator, supervisor, dlq_watcher, reader, phase, violations, freeze_windows, stage })
    }

    fn counts(&self) -> Counts {
        let report = self.writers.report();
        let census = self.reader.census();
        let (delivered, accounted) = (census.streamed(), census.accounted());
        let (interrupted, open) = (report.failed + report.in_doubt, signed(report.open));
        Counts { committed: report.committed_rows, delivered, accounted, interrupted, open }
    }

    /// Returns how many of `committed` rows were neither read nor dead-lettered, after a fresh poll of the DLQ.
    fn pending_of(&self, committed: u64) -> i64 {
        self.dlq_watcher.catch_up();
        Counts { committed, ..self.counts() }.pending()
    }

    fn sql(&self, script: &str) -> Result<(), Error> {
        self.stage.postgres.endpoint().psql("chaos", script).map(drop).map_err(Error::from)
    }

    /// Waits for the right moment to inject a fault: rows are being delivered, and some are pending. Returns the number
    /// of pending rows.
    fn wait_for_pending_rows(&self) -> Result<i64, Error> {
        let before = self.counts();
        let mut pending = 0;
        wait_until("pending rows", LIMIT, || {
            let now = self.counts();
            pending = now.pending();
            now.delivered > before.delivered && pending >= MIN_PENDING
        })?;
        Ok(pending)
    }

    /// Waits a limited time for the relay's lag to drop. A fault tests little while the relay is sending records one at
    /// a time to isolate a bad row.
    fn wait_for_low_lag(&self) {
        // On a slow machine the lag may never drop, so a timeout is not an error.
        let _ = wait_until("the relay to keep up", KEEP_UP_LIMIT, || {
            self.reader.census().latest_ms() > now_ms() - MAX_LAG_MS
        });
    }

    fn sending_clients(&self) -> usize {
        self.stage.kafka.proxy(1).sending_producers()
    }

    /// Injects one fault, heals it, and waits for the relay to recover.
    fn run_step(&mut self, step: Step, options: &Options) -> Result<Act, Error> {
        sleep_for(step.pause);
        self.wait_for_low_lag();
        if options.expects_pool() {
            // The outcome reports a run in which this never happens.
            let _ = wait_until("several clients", POOL_LIMIT, || self.sending_clients() >= WANTED_CLIENTS);
        }
        let clients = self.sending_clients();
        self.phase.advance();
        let (checkpoint_ms, struck_ms) = (self.supervisor.checkpoint_ms(), now_ms());
        let effect = inject(self, &step)?;
        let (healed_ms, delivered) = (now_ms(), self.counts().delivered);
        let since = Instant::now();
        let first = wait_until("a new row", LIMIT, || self.counts().delivered > delivered);
        // A commit's timestamp is taken before the commit returns, so a row from this same millisecond may predate the
        // heal.
        let caught_up = wait_until("a row committed after the fault", RECOVERY_LIMIT, || {
            self.reader.census().latest_ms() > healed_ms
        });
        let caught_up = caught_up.ok().map(|_| since.elapsed());
        if caught_up.is_none() {
            self.violations.push(format!(
                "the relay did not recover from {}; the relay's log:\n{}",
                step.fault,
                self.supervisor.log()
            ));
        } else if wait_until("a checkpoint", LIMIT, || self.supervisor.checkpoint_ms() > healed_ms).is_err() {
            self.violations.push(format!(
                "the relay wrote no checkpoint after {}:\n{}",
                step.fault,
                self.supervisor.log()
            ));
        }
        self.phase.advance();
        let is_hit = effect.succeeded && effect.pending > 0;
        let Effect { evidence, pending, .. } = effect;
        Ok(Act {
            step,
            struck_ms,
            checkpoint_ms,
            healed_ms,
            settled_ms: now_ms(),
            is_hit,
            facts: evidence,
            owed: pending,
            clients,
            first_delivery: first.ok(),
            caught_up,
        })
    }

    fn finish(mut self, options: &Options, acts: Vec<Act>) -> Result<Outcome, Error> {
        self.stage.heal()?;
        let Self {
            writers, mut operator, supervisor, dlq_watcher, reader, mut violations, freeze_windows, stage, ..
        } = self;
        let writers = writers.stop();
        operator.stop();
        let total = count_rows(&stage)?;
        // A timeout is not an error here, because the checker reports missing rows as lost.
        let _ =
            wait_until("all rows to be delivered or dead-lettered", 2 * LIMIT, || reader.census().accounted() >= total);
        let tidy = operator.clean_up();
        violations.extend(tidy.err().map(|error| format!("{error}; the relay's log:\n{}", supervisor.log())));
        drop(dlq_watcher);
        supervisor.hold();
        let earlier_exits = supervisor.exits().len();
        let last = supervisor.stop("the final stop")?;
        if last.code != Some(0) {
            violations.push(format!(
                "the relay exited with {:?} at the final stop; its log:\n{}",
                last.code,
                tail(&last.log)
            ));
        }
        reader.read_to_end(LIMIT)?;
        let (starts, peak_memory) = (supervisor.starts(), supervisor.peak());
        let mut exits = supervisor.exits();
        let logs: Vec<String> = exits.iter().map(|exit| exit.log.clone()).collect();
        exits.truncate(earlier_exits);
        violations.extend(supervisor.start_error());
        violations.extend(exits.iter().filter_map(violation));
        let mut windows = windows_of(
            &exits,
            [freeze_windows, refused_batches::windows(&acts, &stage.kafka.proxy(1).abandoned())].concat(),
        );
        let (census, dead_letters) = (reader.finish(), list_dead_letters(&stage.walpost)?);
        let (repeats, mut unexcused) = (census.repeats().len(), excuse(census.repeats(), &mut windows));
        let others = unexcused.len();
        unexcused.retain(|repeat| !dead_letters.excuse(repeat, &mut windows));
        let repeated_letters = others - unexcused.len();
        // When duplicates are forbidden, no window allows a row to be both a record and a dead letter.
        let allowed_windows = if options.repeats == Repeats::Allowed { &*windows } else { &[] };
        let verdict = audit_rows(census.audit(PARTITIONS).with_letters(dead_letters, allowed_windows), &stage)?;
        let misfits = count_bad_rows(&stage)?;
        let deeds = operator.deeds();
        violations.extend(deeds.violations.iter().cloned());
        Ok(Outcome {
            seed: options.seed,
            repeats_allowed: options.repeats,
            expects_pool: options.expects_pool(),
            acts,
            writers,
            misfits,
            deeds,
            verdict,
            repeats,
            repeated_letters,
            unexcused,
            windows,
            violations,
            starts,
            peak_memory,
            logs,
        })
    }
}

/// The exit code of a relay that stopped with pending rows.
const STOP_INCOMPLETE: i32 = 9;

/// Whether the broker rejected a record after SIGTERM. A stopping relay then leaves the pending rows to the next start.
fn was_rejected_while_stopping(log: &str) -> bool {
    let after_signal = log.rsplit_once(r#"code="stopping""#).map_or("", |(_, rest)| rest);
    after_signal.contains(r#"code="record_retried""#) || after_signal.contains(r#"code="record_refused""#)
}

/// Describes the violation if the relay exited on its own, or with a non-zero code.
fn violation(exit: &RelayExit) -> Option<String> {
    let (RelayExit { cause, code, .. }, log) = (exit, tail(&exit.log));
    match (cause, code) {
        (Some(_), None | Some(0)) => None,
        (Some(_), Some(STOP_INCOMPLETE)) if was_rejected_while_stopping(&exit.log) => None,
        (Some(cause), Some(code)) => Some(format!("{cause}: the relay exited with code {code}; its log:\n{log}")),
        (None, code) => Some(format!("the relay exited unexpectedly with {code:?}; its log:\n{log}")),
    }
}

/// Returns one duplicate window for each crash, together with `others`, in time order.
fn windows_of(exits: &[RelayExit], others: Vec<Window>) -> Vec<Window> {
    let crashes = exits.iter().filter(|exit| exit.code != Some(0)).map(window);
    let mut windows: Vec<Window> = crashes.chain(others).collect();
    windows.sort_by_key(|window| window.crash_ms);
    windows
}

fn window(exit: &RelayExit) -> Window {
    let cause = exit.cause.clone().unwrap_or_else(|| "an unexpected exit".to_owned());
    let most = (!exit.is_store_unwritable).then_some(MAX_DUPLICATES);
    Window { cause, checkpoint_ms: exit.checkpoint_ms, crash_ms: exit.at_ms, until_ms: None, most, count: 0 }
}

/// Compares every committed row with the records and the dead letters.
fn audit_rows(mut audit: Audit, stage: &Stage) -> Result<Verdict, Error> {
    for history in stage.outboxes.iter().map(Outbox::history) {
        for_each_row(&stage.url(), &history, |row| audit.take(row))?;
    }
    Ok(audit.finish())
}

fn count_rows(stage: &Stage) -> Result<usize, Error> {
    let tables: Vec<String> =
        stage.outboxes.iter().map(|outbox| format!("(SELECT count(*) FROM {})", outbox.table())).collect();
    let count = stage.postgres.endpoint().value("chaos", &format!("SELECT {}", tables.join(" + ")))?;
    Ok(count.parse().unwrap_or(0))
}

/// Counts the committed bad rows of each kind.
fn count_bad_rows(stage: &Stage) -> Result<Vec<(Misfit, usize)>, Error> {
    let queries: Vec<String> = stage.outboxes.iter().map(Outbox::misfits).collect();
    let rows = stage.postgres.endpoint().psql("chaos", &queries.join(" UNION ALL "))?;
    let count_of = |row: &Vec<String>| row.get(1).and_then(|count| count.parse::<usize>().ok()).unwrap_or(0);
    let count = |kind: &Misfit| {
        let of_kind = rows.iter().filter(|row| row.first().is_some_and(|name| name == kind.name()));
        of_kind.map(count_of).sum()
    };
    Ok(Misfit::ALL.iter().map(|kind| (*kind, count(kind))).collect())
}
