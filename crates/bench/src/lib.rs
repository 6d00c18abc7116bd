//! Benchmarks walpost against `pg_recvlogical`, a direct producer and Debezium, on the same servers in the same run.
//! It compares poll mode with the textbook claim-and-mark loop and namastack outbox.
//!
//! Absolute numbers depend on the machine and its load, so contestants are compared within a round. A *turn* is one
//! contestant's run of one workload, and a *round* gives each contestant one turn. `crates/bench/RESULTS.md` describes
//! the method.
//!
//! Each turn verifies the events that were published, and fails if any are missing.

mod bulk;
mod cluster;
mod contestant;
mod contracts;
mod database;
mod deferral;
mod destinations;
mod drain;
mod fill;
mod growth;
mod instructions;
mod machine;
mod meter;
mod network;
mod options;
mod outbox;
mod peer;
mod poll;
mod pubsub;
mod report;
mod running;
mod setup;
mod steady;
mod testbed;
mod topics;
mod workload;

use std::path::Path;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use contestant::Contestant;
use network::Network;
pub use options::Options;
use outbox::{Backlog, Outbox};
use report::{Contest, Measurements, Report, Turn};
use testbed::Testbed;
use walpost_testkit::destinations::Emulator;
use walpost_testkit::servers::install;
use workload::{Pace, Plan, Rows, Shape, Task, Workload};

/// The timeout for any operation or stall. A healthy run never reaches it.
const TIMEOUT: Duration = Duration::from_secs(120);

/// After a workload has run this long, only its minimum number of rounds is completed. This bounds the run time on a
/// slow machine. The peers' turns do not count.
const TIME_FOR_MORE_ROUNDS: Duration = Duration::from_secs(180);

/// The number of drains after which the broker's CPU time per event stops falling.
const WARM_UP_DRAINS: usize = 10;

/// Runs the benchmark, or reads earlier results, and writes the results, the page and the charts.
///
/// # Errors
///
/// Fails if the servers cannot be installed or started, a file cannot be written, or a workload fails. If a workload
/// fails, the others are still measured and written, but not published.
pub fn run(options: &Options) -> Result<()> {
    let report = options.render.as_deref().map_or_else(|| measure(options), Report::read)?;
    report.write(&options.out())?;
    println!("==> Wrote the results, page and charts to {}", options.out().display());
    if options.publish {
        report.publish()?;
        println!("==> Published them in docs and crates/bench/RESULTS.md");
    }
    Ok(())
}

/// A run in progress.
struct Run<'a> {
    options: &'a Options,
    since: Instant,
    report: Report,
    /// The names of the workloads that have failed.
    failures: Vec<String>,
}

impl Run<'_> {
    /// Measures a plan, and writes the results so far.
    fn measure(&mut self, testbed: &Testbed, plan: &Plan) -> Result<()> {
        let network = plan.network.map(|network| format!(": {network}"));
        println!("==> {}{}", plan.task, network.unwrap_or_default());
        if let Err(error) = self.add_results(testbed, plan) {
            println!("    FAILED: {error:#}");
            self.failures.push(plan.workload.to_string());
        }
        self.report.write(&self.options.out())
    }

    fn add_results(&mut self, testbed: &Testbed, plan: &Plan) -> Result<()> {
        match plan.task {
            Task::Growth(case) if case.needs_postgres_15() && !testbed.has_row_filters()? => {
                println!("    skipped, because it requires PostgreSQL 15 or later");
            }
            Task::Pubsub(case) if case.lacks_emulator() => {
                println!("    skipped, because the package {} is not installed", Emulator::PACKAGE);
            }
            Task::Growth(case) => {
                let comparisons = case.measure(testbed)?;
                self.report.add_growth(case, comparisons, self.since.elapsed());
            }
            _ => {
                let contest = run_workload(testbed, plan)?;
                self.report.add(contest, testbed, self.since.elapsed());
            }
        }
        Ok(())
    }
}

fn measure(options: &Options) -> Result<Report> {
    // A missing binary should fail before the downloads.
    options.walpost()?;
    install(&options.needs())?;
    let since = Instant::now();
    let (on_cluster, on_one_broker): (Vec<Plan>, Vec<Plan>) =
        options.plans().partition(|plan| plan.workload == Workload::Cluster);
    let mut testbed = start_testbed(options, if on_one_broker.is_empty() { cluster::BROKERS } else { 1 })?;
    let mut run = Run { options, since, report: Report::new(options, &testbed)?, failures: Vec::new() };
    measure_on_one_broker(&mut run, &testbed, &on_one_broker)?;
    if !on_cluster.is_empty() {
        if !testbed.is_cluster() {
            drop(testbed);
            testbed = start_testbed(options, cluster::BROKERS)?;
        }
        cluster::warm_up(&testbed, &on_cluster, options.scale.min(1.0)).context("cannot warm up the cluster")?;
        for plan in &on_cluster {
            run.measure(&testbed, plan)?;
        }
    }
    run.failures.dedup();
    ensure!(
        run.failures.is_empty(),
        "some workloads failed (see above); rerun them with --only {} --out DIR",
        run.failures.join(",")
    );
    Ok(run.report)
}

fn start_testbed(options: &Options, brokers: i32) -> Result<Testbed> {
    let kafka = if brokers == 1 { "broker" } else { "cluster" };
    println!("==> Starting a temporary PostgreSQL server and Kafka {kafka}");
    let mut testbed = Testbed::start(options.walpost()?, brokers, options.scale)?;
    testbed.baseline =
        options.baseline.as_deref().map(Path::canonicalize).transpose().context("cannot find the baseline")?;
    Ok(testbed)
}

fn measure_on_one_broker(run: &mut Run<'_>, testbed: &Testbed, plans: &[Plan]) -> Result<()> {
    let options = run.options;
    let is_only_polling = plans.iter().all(|plan| plan.workload.is_polling());
    let warm_up = if is_only_polling { warm_up_for_polling } else { warm_up };
    if plans.iter().any(|plan| {
        !matches!(
            plan.workload,
            Workload::Destinations
                | Workload::Pubsub
                | Workload::Database
                | Workload::Growth
                | Workload::Fill
                | Workload::Soak
        )
    }) {
        warm_up(testbed, options.scale.min(1.0)).context("cannot warm up the broker")?;
    }
    let mut is_warm_for_network = false;
    let mut was_steady = false;
    for plan in plans {
        if plan.workload == Workload::Shards && !testbed.has_row_filters()? {
            println!("==> Skipping the shards workload, which requires PostgreSQL 15 or later");
            continue;
        }
        if plan.network.is_some() && !std::mem::replace(&mut is_warm_for_network, true) {
            warm_up_for_network(testbed, plan, options.scale).context("cannot warm up for the network")?;
        }
        if let (Workload::ManyTopics, Task::Drain(shape)) = (plan.workload, plan.task) {
            warm_up_for_many_topics(testbed, shape).context("cannot warm up for many topics")?;
        }
        let is_steady = matches!(plan.task, Task::Steady(_) | Task::Deferral(_) | Task::Database(_));
        if is_steady && !was_steady {
            warm_up_for_small_requests(testbed, options.scale).context("cannot warm up the broker")?;
        }
        was_steady = is_steady;
        run.measure(testbed, plan)?;
    }
    Ok(())
}

/// Runs unmeasured turns. A new broker must JIT-compile its code for large and small requests, allocate its first
/// producer IDs, and load the transaction coordinator.
fn warm_up(testbed: &Testbed, scale: f64) -> Result<()> {
    println!("==> Warming up the broker");
    warm_up_for_small_requests(testbed, scale)?;
    // The JVM discards compiled code at the first turn of a different kind and at the first topic deletion.
    let backlog = Outbox::create(testbed)?.load(Shape::singles(150_000).scaled(scale))?;
    let turns = if scale < 0.1 { 2 } else { WARM_UP_DRAINS };
    for contestant in [Contestant::ExactlyOnce, Contestant::Kafka].into_iter().cycle().take(turns) {
        drain::whole(testbed, &backlog, contestant, None)?;
    }
    Ok(())
}

/// Warms up the broker for a run that has only polling workloads.
fn warm_up_for_polling(testbed: &Testbed, scale: f64) -> Result<()> {
    println!("==> Warming up the broker");
    warm_up_for_small_requests(testbed, scale)?;
    for _ in 0..2 {
        let outbox = poll::table::create(testbed, Contestant::TextbookParallel)?;
        poll::drain(testbed, &outbox, Rows::many_keys(scale), Contestant::TextbookParallel)?;
    }
    Ok(())
}

/// Warms up the broker for small requests. This is repeated after the drain workloads, because otherwise the first
/// contestant would pay for the broker's recompilation.
fn warm_up_for_small_requests(testbed: &Testbed, scale: f64) -> Result<()> {
    steady::turn(testbed, Pace::new(2_000, 15).scaled(scale), Contestant::Producer, None).map(drop)
}

/// Warms up the broker for many small batches. Until it has compiled that code, it uses several times the CPU time.
fn warm_up_for_many_topics(testbed: &Testbed, shape: Shape) -> Result<()> {
    let backlog = Outbox::create(testbed)?.load(shape)?;
    for contestant in [Contestant::ExactlyOnce, Contestant::Kafka].repeat(2) {
        let figures = drain::whole(testbed, &backlog, contestant, None)?;
        println!("    warm-up  {contestant:<22} {figures}");
    }
    Ok(())
}

/// Warms up the broker for many partitions, and starts and warms up Debezium's worker if it takes part.
fn warm_up_for_network(testbed: &Testbed, plan: &Plan, scale: f64) -> Result<()> {
    println!("==> Warming up for the network workloads");
    let network = Network { round_trip_ms: 0, partitions: 240 };
    let shape = Shape { topics: network.topics(), ..Shape::fifties(400_000) };
    let backlog = Outbox::create(testbed)?.load(shape.scaled(scale))?;
    for contestant in plan.contestants.repeat(2).into_iter().filter(|contestant| *contestant != Contestant::Producer) {
        let figures = drain::whole(testbed, &backlog, contestant, Some(network))?;
        println!("    warm-up  {contestant:<22} {figures}");
    }
    Ok(())
}

/// Prepares a workload and runs all its turns.
fn run_workload(testbed: &Testbed, plan: &Plan) -> Result<Contest> {
    let network = plan.network;
    let rounds = |turn: &dyn Fn(Contestant, usize) -> Result<Measurements>| take_turns(plan, turn);
    let drains = |backlog: Backlog| rounds(&|contestant, _| drain::whole(testbed, &backlog, contestant, network));
    let turns = match plan.task {
        Task::Drain(shape) => drains(Outbox::create(testbed)?.load(shape)?)?,
        Task::Contracts(shape) => drains(Outbox::create(testbed)?.load_rows(shape, contracts::ROW)?)?,
        Task::Shards(shape) => drains(Outbox::create_with_shards(testbed)?.load(shape)?)?,
        Task::Kill(shape) => {
            let backlog = Outbox::create(testbed)?.load(shape)?;
            rounds(&|contestant, round| drain::killed(testbed, &backlog, contestant, round))?
        }
        Task::Steady(pace) => rounds(&|contestant, _| steady::turn(testbed, pace, contestant, network))?,
        Task::Bulk(load) => rounds(&|contestant, _| bulk::turn(testbed, load, contestant))?,
        Task::Instructions(events) => {
            let backlogs = instructions::Backlogs::load(testbed, events)?;
            rounds(&|contestant, _| backlogs.count(testbed, contestant))?
        }
        Task::Poll(rows @ Rows { sent: 0, .. }) => {
            rounds(&|contestant, _| poll::drain(testbed, &poll::table::create(testbed, contestant)?, rows, contestant))?
        }
        Task::Poll(rows) => {
            let outbox = poll::table::create_with_sent_rows(testbed, rows.sent)?;
            rounds(&|contestant, _| poll::drain(testbed, &outbox, rows, contestant))?
        }
        Task::Destination(case) => {
            let prepared = destinations::Prepared::new(testbed, case)?;
            rounds(&|contestant, _| prepared.turn(contestant))?
        }
        Task::Pubsub(case) => {
            let prepared = pubsub::Prepared::new(testbed, case)?;
            rounds(&|contestant, _| prepared.turn(contestant))?
        }
        Task::Deferral(sizes) => rounds(&|contestant, _| deferral::turn(testbed, sizes, contestant))?,
        Task::Database(case) => rounds(&|contestant, _| case.turn(testbed, contestant))?,
        Task::Growth(_) => bail!("the growth workload has no turns"),
        Task::Fill(case) => {
            let prepared = fill::Prepared::new(testbed, case)?;
            rounds(&|contestant, _| prepared.turn(testbed, contestant))?
        }
        Task::Writers(millis) => rounds(&|_, _| poll::writers::turn(testbed, millis))?,
        Task::Idle(seconds) => rounds(&|contestant, _| poll::idle(testbed, seconds, contestant))?,
    };
    Ok(Contest { workload: plan.workload, task: plan.task, network, turns })
}

fn take_turns(plan: &Plan, take: impl Fn(Contestant, usize) -> Result<Measurements>) -> Result<Vec<Turn>> {
    let (mut turns, mut spent) = (Vec::new(), Duration::ZERO);
    for round in 1..=*plan.rounds.end() {
        if round > *plan.rounds.start() && spent >= TIME_FOR_MORE_ROUNDS {
            break;
        }
        for contestant in plan.line_up(round).filter(|contestant| !contestant.is_peer() || round <= plan.peer_rounds) {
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

/// Returns the workspace root.
fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this crate is in the workspace's `crates` directory")
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
