//! The benchmark: walpost beside `pg_recvlogical`, a bare producer and Debezium, on the same servers in the same run.
//!
//! Figures of one machine say little, and of a busy one nothing at all. So contestants take turns, round after round, and
//! what counts is how they stand to each other within a round. `docs/benchmarks.md` tells the method.
//!
//! A figure of work that was not done is refused: each turn is checked for the events that came out.

mod contestant;
mod drain;
mod entry;
mod instructions;
mod machine;
mod meter;
mod options;
mod outbox;
mod peer;
mod report;
mod running;
mod stand;
mod steady;
mod topics;
mod workload;

use std::path::Path;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use contestant::Contestant;
pub use options::Options;
use outbox::{Backlog, Outbox};
use report::{Contest, Figures, Report, Turn};
use stand::Stand;
use walpost_testkit::servers::install;
use workload::{Pace, Plan, Shape, Task, Workload};

/// Longer than anything may take, or stand still, that is in order.
const LIMIT: Duration = Duration::from_secs(120);

/// Rounds beyond the least of a workload begin only within this time, so that a slow machine comes to an end too. Debezium's turns do not count.
const TIME_FOR_MORE_ROUNDS: Duration = Duration::from_secs(180);

/// After so many drains the broker's time an event has stopped falling.
const WARMING_DRAINS: usize = 10;

/// Measures what the options ask for, or reads what was measured before, and writes figures, page and charts.
///
/// # Errors
///
/// When the servers cannot be had, a file cannot be written, or a contestant does not do its work. The other workloads are
/// then still measured and written, but not published.
pub fn run(options: &Options) -> Result<()> {
    let report = options.render.as_deref().map_or_else(|| measure(options), Report::read)?;
    for folder in [Some(options.out()), options.publish.then(|| workspace().join("docs"))].into_iter().flatten() {
        report.write(&folder)?;
        println!("==> Figures, page and charts are in {}", folder.display());
    }
    Ok(())
}

fn measure(options: &Options) -> Result<Report> {
    let walpost = options.walpost()?;
    install(&options.needs())?;
    let since = Instant::now();
    println!("==> Starting a throw-away PostgreSQL and Kafka");
    let stand = Stand::start(walpost, options.scale)?;
    let mut report = Report::new(options, &stand)?;
    warm_up(&stand, options.scale).context("cannot warm the broker up")?;
    let mut failures = Vec::new();
    for plan in options.plans() {
        if plan.workload == Workload::Shards && !stand.has_row_filters()? {
            println!("==> Shards are left out: they need PostgreSQL 15");
            continue;
        }
        if plan.workload == Workload::Latency {
            warm_up_for_small_requests(&stand, options.scale).context("cannot warm the broker up")?;
        }
        match hold(&stand, &plan, options.peer_runs) {
            Ok(contest) => report.add(contest, &stand, since.elapsed()),
            Err(error) => {
                println!("    FAILED: {error:#}");
                failures.push(plan.workload.to_string());
            }
        }
        report.write(&options.out())?;
    }
    ensure!(
        failures.is_empty(),
        "some workloads failed, as told above: try them by --only {} --out DIR",
        failures.join(",")
    );
    Ok(report)
}

/// Turns that do not count. A new broker has yet to compile its code, for large requests and for many small ones, to fetch
/// its first producer ids and to load the coordinator of transactions.
fn warm_up(stand: &Stand, scale: f64) -> Result<()> {
    println!("==> Warming the broker up");
    warm_up_for_small_requests(stand, scale)?;
    // What it has compiled for one kind of turn it throws away at the first of another, and at the first topics that are deleted.
    let backlog = Outbox::create(stand)?.load(Shape::singles(150_000).scaled(scale))?;
    let turns = if scale < 0.1 { 2 } else { WARMING_DRAINS };
    for contestant in [Contestant::ExactlyOnce, Contestant::Kafka].into_iter().cycle().take(turns) {
        drain::whole(stand, &backlog, contestant)?;
    }
    Ok(())
}

/// Also after minutes of drains, or whoever goes first pays for what the broker compiles anew.
fn warm_up_for_small_requests(stand: &Stand, scale: f64) -> Result<()> {
    steady::turn(stand, Pace::new(2_000, 15).scaled(scale), Contestant::Producer).map(drop)
}

/// Prepares a workload and has all its turns taken.
fn hold(stand: &Stand, plan: &Plan, peer_rounds: usize) -> Result<Contest> {
    println!("==> {}", plan.task);
    let rounds = |turn: &dyn Fn(Contestant, usize) -> Result<Figures>| take_turns(plan, peer_rounds, turn);
    let drains = |backlog: Backlog| rounds(&|contestant, _| drain::whole(stand, &backlog, contestant));
    let turns = match plan.task {
        Task::Drain(shape) => drains(Outbox::create(stand)?.load(shape)?)?,
        Task::Shards(shape) => drains(Outbox::create_with_shards(stand)?.load(shape)?)?,
        Task::Kill(shape) => {
            let backlog = Outbox::create(stand)?.load(shape)?;
            rounds(&|contestant, round| drain::killed(stand, &backlog, contestant, round))?
        }
        Task::Steady(pace) => rounds(&|contestant, _| steady::turn(stand, pace, contestant))?,
        Task::Instructions(events) => {
            let backlogs = instructions::Backlogs::load(stand, events)?;
            rounds(&|contestant, _| backlogs.count(stand, contestant))?
        }
    };
    Ok(Contest { workload: plan.workload, task: plan.task, turns })
}

fn take_turns(
    plan: &Plan,
    peer_rounds: usize,
    take: impl Fn(Contestant, usize) -> Result<Figures>,
) -> Result<Vec<Turn>> {
    let (mut turns, mut spent) = (Vec::new(), Duration::ZERO);
    for round in 1..=*plan.rounds.end() {
        if round > *plan.rounds.start() && spent >= TIME_FOR_MORE_ROUNDS {
            break;
        }
        for contestant in plan.line_up(round).filter(|contestant| !contestant.is_peer() || round <= peer_rounds) {
            let since = Instant::now();
            let figures = take(contestant, round).with_context(|| format!("{contestant}, round {round}"))?;
            if !contestant.is_peer() {
                spent += since.elapsed();
            }
            println!("    round {round}  {contestant:<22} {figures}");
            turns.push(Turn { contestant, round, figures });
        }
    }
    Ok(turns)
}

/// The root of the workspace.
fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate lies in the workspace's `crates`")
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
