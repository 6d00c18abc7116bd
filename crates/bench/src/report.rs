//! Holds the results of a run, and writes them as JSON, pages and charts.
//!
//! The pages and the charts depend only on the JSON, so they can be rendered again without measuring.

mod chart;
mod cluster;
mod contracts;
mod database;
mod deferral;
mod destinations;
mod further;
mod growth;
mod metric;
mod network;
mod page;
mod polling;
mod pubsub;
#[cfg(test)]
mod readme;
mod spread;
mod summary;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use cluster::Cluster;
use contracts::Contracts;
use database::Database;
use deferral::Deferral;
use destinations::Destinations;
use further::Further;
use growth::Growth;
pub(crate) use metric::{Measurements, Metric, milliseconds};
use page::Page;
use polling::Polling;
use pubsub::Pubsub;
use serde::{Deserialize, Serialize};
use spread::Spread;
pub(crate) use spread::number;

use crate::contestant::Contestant;
use crate::growth::{Case, Comparison};
use crate::network::Network;
use crate::testbed::Testbed;
use crate::workload::{Task, Workload};
use crate::{Options, machine, workspace};

/// The directory next to the pages that holds the JSON and the charts.
const DIRECTORY: &str = "benchmarks";
const FIGURES: &str = "figures.json";

/// The results of all turns, and the environment in which they were measured.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    command: String,
    /// The duration of the run, excluding builds and downloads.
    minutes: u64,
    /// Machine, versions and settings.
    facts: Vec<(String, String)>,
    /// Debezium's versions and settings, if it ran.
    peer: Option<String>,
    /// walpost's `limits.in_flight_bytes`.
    budget_bytes: u32,
    /// The README's workloads of WAL mode.
    contests: Vec<Contest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<Cluster>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    further: Option<Further>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    polling: Option<Polling>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    contracts: Option<Contracts>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deferral: Option<Deferral>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    database: Option<Database>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fill: Option<Database>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    growth: Option<Growth>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    soak: Option<Database>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    destinations: Option<Destinations>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pubsub: Option<Pubsub>,
}

/// The turns of one workload, in the order in which they ran.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contest {
    pub(crate) workload: Workload,
    pub(crate) task: Task,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<Network>,
    pub(crate) turns: Vec<Turn>,
}

/// One contestant's measurements in one round.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Turn {
    pub(crate) contestant: Contestant,
    pub(crate) round: usize,
    pub(crate) figures: Measurements,
}

impl Report {
    pub(crate) fn new(options: &Options, testbed: &Testbed) -> Result<Self> {
        let (facts, budget_bytes) = (machine::facts(testbed, false)?, machine::budget_bytes(testbed)?);
        let mut report = Self { command: options.command_line(), facts, budget_bytes, ..Self::default() };
        if options.plans().any(|plan| plan.workload.is_polling()) {
            let facts = machine::facts(testbed, true)?;
            report.polling = Some(Polling { command: options.command_line(), facts, ..Polling::default() });
        }
        Ok(report)
    }

    pub(crate) fn add(&mut self, contest: Contest, testbed: &Testbed, so_far: Duration) {
        self.minutes = so_far.as_secs().div_ceil(60);
        self.peer = testbed.peer.get().cloned();
        match &mut self.polling {
            Some(polling) if contest.workload.is_polling() => {
                polling.peer = testbed.namastack.get().cloned();
                polling.contests.push(contest);
            }
            _ if contest.workload == Workload::Cluster => {
                let empty = Cluster { command: self.command.clone(), facts: self.facts.clone(), ..Cluster::default() };
                let cluster = self.cluster.get_or_insert(empty);
                cluster.peer = testbed.peer.get().cloned();
                cluster.contests.push(contest);
            }
            _ if contest.workload == Workload::Contracts => {
                self.contracts = Some(Contracts { command: self.command.clone(), facts: self.facts.clone(), contest });
            }
            _ if contest.workload == Workload::Deferral => {
                self.deferral = Some(Deferral { command: self.command.clone(), facts: self.facts.clone(), contest });
            }
            _ if contest.workload == Workload::Destinations => {
                let empty =
                    Destinations { command: self.command.clone(), facts: self.facts.clone(), contests: Vec::new() };
                self.destinations.get_or_insert(empty).contests.push(contest);
            }
            _ if contest.workload == Workload::Pubsub => {
                let empty = Pubsub { command: self.command.clone(), facts: self.facts.clone(), contests: Vec::new() };
                self.pubsub.get_or_insert(empty).contests.push(contest);
            }
            _ if matches!(contest.workload, Workload::Database | Workload::Fill | Workload::Soak) => {
                let empty = Database { command: self.command.clone(), facts: self.facts.clone(), contests: Vec::new() };
                let results = match contest.workload {
                    Workload::Fill => &mut self.fill,
                    Workload::Soak => &mut self.soak,
                    _ => &mut self.database,
                };
                results.get_or_insert(empty).contests.push(contest);
            }
            _ if contest.workload.is_in_readme() => self.contests.push(contest),
            _ => {
                let empty = Further { command: self.command.clone(), facts: self.facts.clone(), ..Further::default() };
                let further = self.further.get_or_insert(empty);
                further.peer.clone_from(&self.peer);
                further.contests.push(contest);
            }
        }
    }

    /// Adds the results of one shape.
    pub(crate) fn add_growth(&mut self, case: Case, comparisons: Vec<Comparison>, so_far: Duration) {
        self.minutes = so_far.as_secs().div_ceil(60);
        let empty = Growth { command: self.command.clone(), minutes: 0, facts: self.facts.clone(), cases: Vec::new() };
        let growth = self.growth.get_or_insert(empty);
        growth.minutes = self.minutes;
        growth.cases.push((case, comparisons));
    }

    /// Updates the repository's results and pages. For each group of results that it lacks, the published ones stay.
    pub(crate) fn publish(self) -> Result<()> {
        let docs = workspace().join("docs");
        let figures = docs.join(DIRECTORY).join(FIGURES);
        let report = if figures.exists() { self.over(Self::read(&figures)?) } else { self };
        report.write_figures(&docs)?;
        for page in Page::ALL {
            report.write_page(page, &page.published())?;
        }
        Ok(())
    }

    fn over(mut self, mut published: Self) -> Self {
        let polling = self.polling.take().or(published.polling.take());
        let contracts = self.contracts.take().or(published.contracts.take());
        let destinations = self.destinations.take().or(published.destinations.take());
        let deferral = self.deferral.take().or(published.deferral.take());
        let database = self.database.take().or(published.database.take());
        Self {
            polling,
            contracts,
            deferral,
            database,
            cluster: self.cluster.take().or(published.cluster.take()),
            further: self.further.take().or(published.further.take()),
            soak: self.soak.take().or(published.soak.take()),
            growth: self.growth.take().or(published.growth.take()),
            fill: self.fill.take().or(published.fill.take()),
            pubsub: self.pubsub.take().or(published.pubsub.take()),
            destinations,
            ..if self.contests.is_empty() { published } else { self }
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        serde_json::from_str(&read(path)?).with_context(|| format!("{} is not a valid {FIGURES}", path.display()))
    }

    /// Writes the JSON, the charts and the pages, replacing earlier ones.
    pub(crate) fn write(&self, out: &Path) -> Result<()> {
        self.write_figures(out)?;
        for page in Page::ALL {
            self.write_page(page, &out.join(page.file()))?;
        }
        Ok(())
    }

    /// Writes a page with these results, and with the prose of the published one.
    fn write_page(&self, page: Page, path: &Path) -> Result<()> {
        let published = read(&page.published())?;
        write(path, &page.fill(&published, self)?)
    }

    /// Writes the JSON and the charts.
    fn write_figures(&self, out: &Path) -> Result<()> {
        let directory = out.join(DIRECTORY);
        fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        write(&directory.join(FIGURES), &(serde_json::to_string_pretty(self)? + "\n"))?;
        for chart in chart::ALL {
            let path = directory.join(chart.file);
            match chart.draw(self) {
                Some(drawing) => write(&path, &drawing.to_string())?,
                None if path.exists() => {
                    fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
                }
                None => {}
            }
        }
        Ok(())
    }

    fn contest(&self, workload: Workload) -> Option<&Contest> {
        self.contests.iter().find(|contest| contest.workload == workload)
    }
}

impl Contest {
    fn contestants(&self) -> BTreeSet<Contestant> {
        self.turns.iter().map(|turn| turn.contestant).collect()
    }

    fn has_baseline(&self) -> bool {
        self.turns.iter().any(|turn| turn.contestant.is_baseline())
    }

    /// Returns a contestant's value of a metric in each round that measured it.
    fn rounds(&self, contestant: Contestant, metric: Metric) -> impl Iterator<Item = (usize, f64)> {
        let turns = self.turns.iter().filter(move |turn| turn.contestant == contestant);
        turns.filter_map(move |turn| Some((turn.round, turn.figures.get(metric)?)))
    }

    fn spread(&self, contestant: Contestant, metric: Metric) -> Option<Spread> {
        Spread::of(self.rounds(contestant, metric).map(|(_, value)| value))
    }

    /// Returns the per-round ratios of two contestants' values of a metric.
    fn ratio(&self, one: Contestant, other: Contestant, metric: Metric) -> Option<Spread> {
        Spread::of(self.pairs(one, other, metric).map(|(one, other)| one / other))
    }

    /// Returns the values of two contestants, paired by round.
    fn pairs(&self, one: Contestant, other: Contestant, metric: Metric) -> impl Iterator<Item = (f64, f64)> {
        self.rounds(one, metric).filter_map(move |(round, ours)| {
            self.rounds(other, metric).find(|(same, _)| *same == round).map(|(_, theirs)| (ours, theirs))
        })
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contestant::Contestant::{Kafka, Null, PgRecvlogical};

    /// Builds a contest from `(contestant, round, value)` triples of one metric.
    pub(super) fn contest(workload: Workload, metric: Metric, turns: &[(Contestant, usize, f64)]) -> Contest {
        let turn = |&(contestant, round, value)| Turn {
            contestant,
            round,
            figures: Measurements::default().with(metric, value),
        };
        Contest { workload, task: workload.plan(1.0).task, network: None, turns: turns.iter().map(turn).collect() }
    }

    #[test]
    fn ratios_compare_the_same_round() {
        let turns = [(PgRecvlogical, 1, 4.0), (Null, 1, 2.0), (Null, 2, 2.0), (PgRecvlogical, 2, 1.0), (Null, 3, 9.0)];
        let contest = contest(Workload::Singles, Metric::EventsPerSecond, &turns);
        assert_eq!(contest.ratio(Null, PgRecvlogical, Metric::EventsPerSecond).unwrap().show(2), "1.25 (0.50–2.00)");
        assert_eq!(contest.ratio(Null, Kafka, Metric::EventsPerSecond), None);
    }

    #[test]
    fn publishing_replaces_only_the_measured_mode() {
        let report = |command: &str, has_wal: bool, has_polling: bool| Report {
            command: command.to_owned(),
            contests: has_wal.then(|| contest(Workload::Singles, Metric::PeakMb, &[])).into_iter().collect(),
            polling: has_polling.then(|| Polling { command: command.to_owned(), ..Polling::default() }),
            ..Report::default()
        };
        for (has_wal, has_polling, expected) in
            [(false, true, ["old", "new"]), (true, false, ["new", "old"]), (true, true, ["new", "new"])]
        {
            let merged = report("new", has_wal, has_polling).over(report("old", true, true));
            assert_eq!(merged.contests.len(), 1);
            assert_eq!([merged.command, merged.polling.unwrap().command], expected);
        }
    }

    #[test]
    fn contracts_are_published_separately() {
        let new = |workload| contest(workload, Metric::PeakMb, &[]);
        let wal = || Report { contests: vec![new(Workload::Singles)], ..Report::default() };
        let contracts = || Report {
            contracts: Some(Contracts { command: String::new(), facts: Vec::new(), contest: new(Workload::Contracts) }),
            ..Report::default()
        };
        for merged in [wal().over(contracts()), contracts().over(wal())] {
            assert!(merged.contests.len() == 1 && merged.contracts.is_some(), "{merged:?}");
        }
    }

    #[test]
    fn published_page_and_charts_match_published_results() {
        let remedy = "is stale; run: cargo xtask bench --render docs/benchmarks/figures.json --publish";
        let docs = workspace().join("docs");
        let report = Report::read(&docs.join(DIRECTORY).join(FIGURES)).unwrap();
        for page in Page::ALL {
            let text = read(&page.published()).unwrap();
            assert!(page.fill(&text, &report).unwrap() == text, "{} {remedy}", page.file());
        }
        for chart in chart::ALL {
            let drawn = chart.draw(&report).map(|drawing| drawing.to_string());
            assert!(read(&docs.join(DIRECTORY).join(chart.file)).ok() == drawn, "{} {remedy}", chart.file);
        }
    }
}
