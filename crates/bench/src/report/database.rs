//! Holds and renders the results of the database, fill and soak workloads, which can each be published separately.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, origin, table};
use super::{Contest, Metric};
use crate::contestant::Contestant::{Baseline, Kafka};
use crate::database::Work;
use crate::workload::Task;

const STEADY: &[Metric] = &[
    Metric::Connections,
    Metric::LoginsPerMinute,
    Metric::StatementsPerSecond,
    Metric::WalPerSecond,
    Metric::ServerCpuPercent,
    Metric::P50Ms,
];
/// The columns of [`Load`].
const LOAD: &[Metric] =
    &[Metric::Connections, Metric::StatementsPerSecond, Metric::WalPerSecond, Metric::ServerCpuPercent];
const SINGLE: &[Metric] = &[Metric::DrainSeconds, Metric::WalPerEvent];
const ROUND_TRIPS: &[Metric] = &[
    Metric::StatusRoundTrips,
    Metric::CheckRoundTrips,
    Metric::ExplainRoundTrips,
    Metric::WaitRoundTrips,
    Metric::StartRoundTrips,
];
const SOAK: &[Metric] = &[
    Metric::P50Ms,
    Metric::LatencyDrift,
    Metric::P99Ms,
    Metric::TailLatencyDrift,
    Metric::PeakMb,
    Metric::MemoryDrift,
    Metric::TableMb,
    Metric::TableDrift,
    Metric::SlotWalMb,
    Metric::SlotWalDrift,
];
const FILL: &[Metric] = &[Metric::AutomaticFillSeconds, Metric::ManualFillSeconds];
const ROWS: &[Metric] = &[
    Metric::PruneGrowth,
    Metric::RetentionGrowth,
    Metric::TailGrowth,
    Metric::ReplayGrowth,
    Metric::ReconcileGrowth,
    Metric::CheckGrowth,
    Metric::StatusGrowth,
];
const TENANTS: &[Metric] = &[
    Metric::StartGrowth,
    Metric::CheckGrowth,
    Metric::StatusGrowth,
    Metric::WaitGrowth,
    Metric::ExplainGrowth,
    Metric::TailGrowth,
    Metric::MostLogins,
];

/// The database results, and the run that measured them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Database {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    pub(super) contests: Vec<Contest>,
}

/// Formats the results as Markdown.
impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        origin(f, &self.command, &self.facts)?;
        if self.contests.iter().any(Contest::has_baseline) {
            writeln!(f, "The baseline's results are in brackets.\n")?;
        }
        let growth = "growth of the buffers";
        let tables = [
            ("`database`", STEADY),
            ("job", SINGLE),
            ("round trips", ROUND_TRIPS),
            (growth, ROWS),
            (growth, TENANTS),
            ("`fill`", FILL),
            ("`soak`", SOAK),
        ];
        for (title, metrics) in tables {
            if self.contests.iter().all(|contest| metrics_of(contest) != metrics) {
                continue;
            }
            let mut headings = vec![title];
            headings.extend(metrics.iter().map(|metric| metric.heading()));
            table(f, &headings, self.contests.iter().filter(|contest| metrics_of(contest) == metrics).map(row))?;
        }
        Ok(())
    }
}

/// The manual's one table of the database results: what a running relay in WAL mode costs the server.
pub(super) struct Load<'a>(pub(super) &'a Database);

impl fmt::Display for Load<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(database) = self;
        let mut rows = Vec::new();
        for contest in database.contests.iter().filter(|contest| metrics_of(contest) == STEADY) {
            let name = contest.task.to_string();
            let Some(load) = name.strip_prefix("WAL mode, ") else { continue };
            let mut cells = vec![load.to_owned()];
            cells.extend(LOAD.iter().map(|metric| cell(contest.spread(Kafka, *metric), metric.decimals())));
            rows.push(cells);
        }
        let mut headings = vec!["load"];
        headings.extend(LOAD.iter().map(|metric| metric.heading()));
        table(f, &headings, rows.into_iter())?;
        origin(f, &database.command, &database.facts)
    }
}

fn metrics_of(contest: &Contest) -> &'static [Metric] {
    let Task::Database(case) = contest.task else { return FILL };
    match case.work {
        Work::Steady(_) => STEADY,
        Work::OneEvent | Work::WeekOfRows(_) => SINGLE,
        Work::RoundTrips => ROUND_TRIPS,
        Work::Soak(_) => SOAK,
        Work::Rows(_) => ROWS,
        Work::Tenants(_) => TENANTS,
    }
}

fn row(contest: &Contest) -> Vec<String> {
    let mut cells = vec![contest.task.to_string()];
    for metric in metrics_of(contest) {
        let [ours, baseline] = [Kafka, Baseline].map(|contestant| match contest.spread(contestant, *metric) {
            None if metrics_of(contest) == TENANTS && contest.contestants().contains(&contestant) => {
                "no end".to_owned()
            }
            spread => cell(spread, metric.decimals()),
        });
        cells.push(if baseline.is_empty() { ours } else { format!("{ours} [{baseline}]") });
    }
    cells
}
