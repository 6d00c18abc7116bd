//! The chaos test of operations: an application, an administrator and an operator use one database at the same time.
//!
//! A run consists of short rounds. A round's seed determines its [`Plan`]: the mode, the tables, the settings and the
//! sequence of [`Action`]s. Each round has its own PostgreSQL server and topics. Writers record every outbox row in a
//! ledger table, in the same transaction. After the last action, the operator brings each relay up to date, and the
//! audit compares the ledger with the topics, the tables, the DLQ and the archive. [`Rule`] lists what must hold.
//!
//! Some rounds make [`routine`] changes instead, which must need no operator.
//!
//! In a plan, `&` marks a command that runs in the background, and `!` one that is killed. Most rounds also have a
//! move: a crash, a restore, `pg_upgrade`, logical replication to another server, a copy on the same server, or a
//! switch of mode. The operator takes the manual's steps for it.
//!
//! Rows that the operator dropped, erased or sent to stdout after confirming it are exempt, and so are commits that a
//! failover or a restore lost. A `BAD` round prints its findings, a timeline of its actions and commands, and the path
//! of its logs. Its seed repeats the plan, but not the timing, so a finding can need several attempts.
//!
//! A command may refuse to work, so the summary counts the outcomes of each action. The run is `INCONCLUSIVE` if an
//! action was tried four times without success, if no prune removed a row, or if over a tenth of the rounds are
//! `UNFINISHED`. A round is unfinished if a relay still refuses to run at its end, or if the harness itself fails.
//!
//! The suite `chaos` runs a few seeds. The rounds do not cover broker faults, exactly-once delivery, compacted topics,
//! failover slots, the guard, or transaction ID wraparound.

mod action;
mod administrator;
mod application;
mod audit;
mod commands;
mod database;
mod deployment;
mod evidence;
mod locks;
mod moves;
mod operator;
mod plan;
mod readers;
mod report;
mod round;
mod routine;
mod session;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

pub use action::Action;
pub use audit::{Rule, Violation};
use database::Template;
pub use plan::Plan;
pub use report::{Report, Summary};
use round::Round;
use routine::RoutineRound;

use crate::failure::Error;
use crate::servers::KafkaEndpoint;

/// The programs and the broker that a run uses.
#[derive(Clone, Debug)]
pub struct Options {
    /// The path of the `walpost` binary.
    pub program: PathBuf,
    /// The major version of PostgreSQL. The default is the installed one.
    pub postgres: Option<u32>,
    /// The broker, on which each round creates and deletes its own topics.
    pub kafka: KafkaEndpoint,
    /// The number of rounds that run at the same time.
    pub jobs: usize,
}

/// Runs one round for each seed, starts no round after `limit`, and passes each report to `on_round`.
///
/// # Errors
///
/// Fails if the harness cannot start. The [`Summary`] has the violations, and the rounds that could not finish.
pub fn run(
    options: &Options,
    seeds: impl Iterator<Item = u64> + Send,
    limit: Duration,
    on_round: impl Fn(&Report) + Sync,
) -> Result<Summary, Error> {
    let template = Template::create(options.postgres)?;
    let since = Instant::now();
    let seeds = Mutex::new(seeds.take_while(|_| since.elapsed() < limit));
    let next_seed = || lock(&seeds).next();
    let summary = Mutex::new(Summary::default());
    thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let plan = Plan::of_seed(seed);
                    let report = if plan.is_routine() {
                        RoutineRound::run(options, &template, &plan)
                    } else {
                        Round::run(options, &template, &plan)
                    };
                    on_round(&report);
                    lock(&summary).add(&report);
                }
            });
        }
    });
    Ok(summary.into_inner().unwrap_or_else(PoisonError::into_inner))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The time since a round began.
#[derive(Clone, Copy, Debug)]
struct Clock(Instant);

impl Clock {
    fn now(self) -> Duration {
        self.0.elapsed()
    }
}
