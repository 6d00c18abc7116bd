//! The database workload: what walpost costs PostgreSQL. Each turn has a server of its own.

mod round_trips;
mod soak;
mod steady;

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use walpost_testkit::cost::{Job, JobCosts, Metered};
use walpost_testkit::ordinary::{Mode, ROUTE};

use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::report::{Measurements, Metric, number};
use crate::testbed::Testbed;
use crate::workload::{Plan, Task, Workload, scaled};

/// The larger set-up of a comparison has this many times the rows or tenants.
const GROWTH: u32 = 10;

/// A command for many tenants has no result if it takes longer.
const COMMAND_LIMIT: Duration = Duration::from_secs(45);

/// One row of the results.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    polls: bool,
    pub(crate) work: Work,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Work {
    Steady(steady::Load),
    OneEvent,
    RoundTrips,
    /// A steady load for this many seconds.
    Soak(u32),
    WeekOfRows(u32),
    Rows(u32),
    Tenants(u32),
}

/// The cases that measure time come first.
pub(crate) fn plans(scale: f64) -> Vec<Plan> {
    let mut cases = Vec::new();
    for polls in [false, true] {
        cases.extend(steady::loads(polls, scale).into_iter().map(|load| Case { polls, work: Work::Steady(load) }));
        cases.push(Case { polls, work: Work::OneEvent });
        cases.push(Case { polls, work: Work::RoundTrips });
    }
    cases.push(Case { polls: false, work: Work::WeekOfRows(scaled(400_000, scale)) });
    cases.extend([false, true].map(|polls| Case { polls, work: Work::Rows(scaled(100_000, scale)) }));
    cases.push(Case { polls: false, work: Work::Tenants(scaled(2000, scale) / GROWTH) });
    cases.into_iter().map(|case| Plan { task: Task::Database(case), ..Workload::Database.plan(scale) }).collect()
}

/// Fifteen minutes in each mode.
pub(crate) fn soak_plans(scale: f64) -> Vec<Plan> {
    let cases = [false, true].map(|polls| Case { polls, work: Work::Soak(scaled(900, scale).max(3)) });
    cases.map(|case| Plan { task: Task::Database(case), ..Workload::Soak.plan(scale) }).into()
}

impl Case {
    pub(crate) const ONE_EVENT: Self = Self { polls: false, work: Work::OneEvent };

    fn mode(self) -> Mode {
        if self.polls { Mode::Poll } else { Mode::Wal }
    }

    fn prepare(self, testbed: &Testbed, contestant: Contestant) -> Result<Metered> {
        Ok(Metered::prepare(testbed.program(contestant), self.mode(), testbed.kafka.endpoint())?)
    }

    pub(crate) fn turn(self, testbed: &Testbed, contestant: Contestant) -> Result<Measurements> {
        let mut metered = self.prepare(testbed, contestant)?;
        Ok(match self.work {
            Work::Steady(load) => steady::measure(&metered, self.mode(), load)?,
            Work::OneEvent => Measurements::default().with(Metric::DrainSeconds, drain_one_event(&metered)?),
            Work::Soak(seconds) => soak::measure(&mut metered.shop, self.mode(), seconds)?,
            Work::RoundTrips => round_trips::measure(&metered.shop)?,
            Work::WeekOfRows(rows) => {
                Measurements::default().with(Metric::WalPerEvent, metered.wal_for_an_event(rows)? as f64)
            }
            Work::Rows(rows) => {
                let small = metered.jobs_beside_rows(rows)?;
                growth(&small, &self.prepare(testbed, contestant)?.jobs_beside_rows(rows * GROWTH)?)
            }
            Work::Tenants(tenants) => {
                let small = metered.jobs_beside_tenants(tenants, COMMAND_LIMIT)?;
                let large = self.prepare(testbed, contestant)?.jobs_beside_tenants(tenants * GROWTH, COMMAND_LIMIT)?;
                let logins = small.values().chain(large.values()).flatten().map(|counts| counts.logins).max();
                growth(&small, &large).with(Metric::MostLogins, logins.map(|logins| logins as f64))
            }
        })
    }
}

/// Returns the median of several runs, in seconds.
fn drain_one_event(metered: &Metered) -> Result<f64> {
    const RUNS: usize = 7;
    let mut times = Vec::new();
    for _ in 0..RUNS {
        metered.load(1, "0")?;
        let started_at = Instant::now();
        metered.drain()?;
        times.push(started_at.elapsed());
    }
    metered.shop.consumer(ROUTE)?.read_count(RUNS, TIMEOUT)?;
    times.sort_unstable();
    Ok(times[RUNS / 2].as_secs_f64())
}

fn growth(small: &JobCosts, large: &JobCosts) -> Measurements {
    let mut measurements = Measurements::default();
    for ((job, small), large) in small.iter().zip(large.values()) {
        let metric = match job {
            Job::Start => Metric::StartGrowth,
            Job::Check => Metric::CheckGrowth,
            Job::Status => Metric::StatusGrowth,
            Job::Wait => Metric::WaitGrowth,
            Job::Explain => Metric::ExplainGrowth,
            Job::Tail => Metric::TailGrowth,
            Job::Replay => Metric::ReplayGrowth,
            Job::Reconcile => Metric::ReconcileGrowth,
            Job::Prune => Metric::PruneGrowth,
            Job::Retention => Metric::RetentionGrowth,
        };
        let ratio = small.zip(*large).map(|(small, large)| large.buffers as f64 / small.buffers as f64);
        measurements = measurements.with(metric, ratio);
    }
    measurements
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.polls { "Poll mode, " } else { "WAL mode, " })?;
        match self.work {
            Work::Steady(load) => load.fmt(f),
            Work::OneEvent => f.write_str("one event"),
            Work::Soak(seconds) => write!(f, "{} events/s for {seconds} s", soak::EVENTS_PER_SECOND),
            Work::RoundTrips => f.write_str("one outbox"),
            Work::WeekOfRows(rows) => write!(f, "a week of {} rows", number(rows, 0)),
            Work::Rows(rows) => write!(f, "{} rows against {}", number(rows * GROWTH, 0), number(rows, 0)),
            Work::Tenants(count) => write!(f, "{} tenants against {}", number(count * GROWTH, 0), number(count, 0)),
        }
    }
}
