//! Holds and renders the results of the destinations workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::{Contest, Metric};
use crate::contestant::Contestant::{self, DebeziumServer, Null, Producer, Webhook, Wrk};
use crate::destinations::Case;
use crate::workload::Task;

type Column = (&'static str, Contestant, Metric);

const DRAIN: &[Column] = &[
    ("wrk requests/s", Wrk, Metric::EventsPerSecond),
    ("null sink events/s", Null, Metric::EventsPerSecond),
    ("Debezium Server events/s", DebeziumServer, Metric::EventsPerSecond),
    ("webhook events/s", Webhook, Metric::EventsPerSecond),
    ("CPU µs", Webhook, Metric::CpuUs),
    ("peak MB", Webhook, Metric::PeakMb),
];

const LATENCY: &[Column] = &[
    ("direct publisher p50 ms", Producer, Metric::P50Ms),
    ("p99", Producer, Metric::P99Ms),
    ("webhook p50", Webhook, Metric::P50Ms),
    ("p99", Webhook, Metric::P99Ms),
];

/// The results, and the run that measured them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Destinations {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    pub(super) contests: Vec<Contest>,
}

/// Formats the results as Markdown.
impl fmt::Display for Destinations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Measured with `{}`.\n", self.command)?;
        let facts = self.facts.iter().filter(|(name, _)| ["date", "commit", "machine"].contains(&name.as_str()));
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name.clone(), fact.clone()]))?;
        let is_drain = |contest: &&Contest| matches!(contest.task, Task::Destination(Case::Drain { .. }));
        let (drains, steady): (Vec<_>, Vec<_>) = self.contests.iter().partition(is_drain);
        let drains = drains.into_iter().map(|contest| [row(contest, DRAIN), ratios(contest)].concat());
        table(f, &[headings(DRAIN), vec!["ratio", "to Debezium Server"]].concat(), drains)?;
        table(f, &headings(LATENCY), steady.into_iter().map(|contest| row(contest, LATENCY)))
    }
}

fn headings(columns: &[Column]) -> Vec<&'static str> {
    ["`destinations` and round trip"].into_iter().chain(columns.iter().map(|(heading, ..)| *heading)).collect()
}

fn row(contest: &Contest, columns: &[Column]) -> Vec<String> {
    let cells =
        columns.iter().map(|(_, contestant, metric)| cell(contest.spread(*contestant, *metric), metric.decimals()));
    [contest.task.to_string()].into_iter().chain(cells).collect()
}

/// Returns the ratios to the ceiling, which is the slower of the load tool and the null sink, and to the peer.
fn ratios(contest: &Contest) -> Vec<String> {
    let ratio = |other| contest.ratio(Webhook, other, Metric::EventsPerSecond);
    let to_ceiling = [Wrk, Null].into_iter().filter_map(ratio).max_by(|one, other| one.median.total_cmp(&other.median));
    vec![cell(to_ceiling, 2), cell(ratio(DebeziumServer), 1)]
}
