//! Holds and renders the results of the cluster workload, which can be published separately.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::{Contest, Metric};
use crate::contestant::Contestant::{self, Baseline, DebeziumExactlyOnce, DebeziumTuned, ExactlyOnce, Kafka};
use crate::workload::Task;

const LATENCY: &[Metric] = &[Metric::P50Ms, Metric::P99Ms];
const RATE: &[Metric] = &[Metric::EventsPerSecond];
const COSTS: &[Metric] = &[Metric::Clients, Metric::PeakMb, Metric::BrokerCpuPercent, Metric::IdleCpuPercent];

/// The cluster's results, and the run that measured them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    /// Debezium's versions and settings, if it ran.
    pub(super) peer: Option<String>,
    pub(super) contests: Vec<Contest>,
}

/// Formats the results as Markdown.
impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Measured with `{}`.\n", self.command)?;
        let mut headings = vec!["`cluster` load", "partitions", "walpost's", "to a tuned Debezium's"];
        let mut others = vec![DebeziumTuned];
        if self.contests.iter().any(Contest::has_baseline) {
            headings.push("to the baseline's");
            others.push(Baseline);
        }
        table(f, &headings, self.contests.iter().flat_map(|contest| ratio_rows(contest, &others)))?;
        for results in [LATENCY, RATE] {
            let mut headings = vec!["load", "partitions", "contestant"];
            headings.extend(results.iter().chain(COSTS).map(|metric| metric.heading()));
            let contests = self.contests.iter().filter(|contest| results_of(contest) == results);
            table(f, &headings, contests.flat_map(contestant_rows))?;
        }
        Ok(())
    }
}

impl Cluster {
    pub(super) fn environment(&self) -> Vec<(String, String)> {
        let mut facts = self.facts.clone();
        facts.retain(|(name, _)| ["date", "commit", "machine", "Kafka"].contains(&name.as_str()));
        if let Some(peer) = &self.peer {
            facts.push(("Debezium".to_owned(), peer.clone()));
        }
        facts
    }
}

fn results_of(contest: &Contest) -> &'static [Metric] {
    if matches!(contest.task, Task::Steady(_)) { LATENCY } else { RATE }
}

/// Returns the cells for the load and the partitions.
fn case_of(contest: &Contest) -> Vec<String> {
    let load = match contest.task {
        Task::Steady(pace) if pace.per_transaction > 1 => format!("bursts of {}", pace.per_transaction),
        Task::Steady(pace) => format!("{} events/s", pace.per_second),
        _ => "backlog".to_owned(),
    };
    match contest.network {
        Some(network) => vec![format!("{load}, {} ms", network.round_trip_ms), network.partitions.to_string()],
        None => vec![load, String::new()],
    }
}

fn ratio_rows(contest: &Contest, others: &[Contestant]) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for &metric in results_of(contest) {
        let mut row = case_of(contest);
        row.push(metric.heading().to_owned());
        row.extend(others.iter().map(|other| cell(contest.ratio(Kafka, *other, metric), 2)));
        rows.push(row);
    }
    if let Some(ratio) = contest.ratio(ExactlyOnce, DebeziumExactlyOnce, Metric::P50Ms) {
        let mut row = case_of(contest);
        row.extend(["p50 ms, both exactly once".to_owned(), cell(Some(ratio), 2)]);
        row.resize(row.len() + others.len() - 1, String::new());
        rows.push(row);
    }
    rows
}

fn contestant_rows(contest: &Contest) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for contestant in contest.contestants() {
        let mut row = case_of(contest);
        row.push(contestant.to_string());
        row.extend(results_of(contest).iter().chain(COSTS).map(|metric| cell(contest.spread(contestant, *metric), 0)));
        rows.push(row);
    }
    rows
}
