//! Holds and renders the results of the destinations workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::{Contest, Metric};
use crate::contestant::Contestant::{self, Baseline, DebeziumServer, Null, Producer};
use crate::destinations::{Case, Sink};
use crate::workload::Task;

type Column = (&'static str, fn(Sink) -> Contestant, Metric);

const DRAIN: &[Column] = &[
    ("load tool messages/s", Sink::load_tool, Metric::EventsPerSecond),
    ("null sink events/s", |_| Null, Metric::EventsPerSecond),
    ("Debezium Server events/s", |_| DebeziumServer, Metric::EventsPerSecond),
    ("walpost events/s", Sink::relay, Metric::EventsPerSecond),
    ("CPU µs", Sink::relay, Metric::CpuUs),
    ("peak MB", Sink::relay, Metric::PeakMb),
];

const LATENCY: &[Column] = &[
    ("direct publisher p50 ms", |_| Producer, Metric::P50Ms),
    ("p99", |_| Producer, Metric::P99Ms),
    ("walpost p50", Sink::relay, Metric::P50Ms),
    ("p99", Sink::relay, Metric::P99Ms),
    ("baseline p50", |_| Baseline, Metric::P50Ms),
];

const LIMITED: &[Column] = &[
    ("requests an event", Sink::relay, Metric::RequestsPerEvent),
    ("baseline", |_| Baseline, Metric::RequestsPerEvent),
    ("share of capacity", Sink::relay, Metric::ShareOfCapacity),
    ("baseline", |_| Baseline, Metric::ShareOfCapacity),
    ("events a request", Sink::relay, Metric::EventsPerRequest),
    ("baseline", |_| Baseline, Metric::EventsPerRequest),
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
        let of = |is_wanted: fn(Case) -> bool| {
            self.contests
                .iter()
                .filter(move |contest| matches!(contest.task, Task::Destination(case) if is_wanted(case)))
        };
        let drains = of(|case| matches!(case, Case::Drain { .. }))
            .map(|contest| [row(contest, DRAIN), ratios(contest)].concat());
        measured_table(f, &[headings(DRAIN), vec!["ratio", "to Debezium Server", "to the baseline"]].concat(), drains)?;
        measured_table(
            f,
            &headings(LATENCY),
            of(|case| matches!(case, Case::Latency { .. })).map(|contest| row(contest, LATENCY)),
        )?;
        measured_table(
            f,
            &headings(LIMITED),
            of(|case| matches!(case, Case::Limited { .. })).map(|contest| row(contest, LIMITED)),
        )
    }
}

/// Writes a table without the columns that the run did not measure.
fn measured_table(
    f: &mut fmt::Formatter<'_>,
    headings: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> fmt::Result {
    let rows: Vec<Vec<String>> = rows.collect();
    let columns: Vec<usize> =
        (0..headings.len()).filter(|column| rows.iter().any(|row| !row[*column].is_empty())).collect();
    if columns.is_empty() {
        return Ok(());
    }
    let headings: Vec<&str> = columns.iter().map(|column| headings[*column]).collect();
    table(f, &headings, rows.iter().map(|row| columns.iter().map(|column| row[*column].clone()).collect()))
}

fn sink_of(contest: &Contest) -> Sink {
    match contest.task {
        Task::Destination(case) => case.sink(),
        _ => Sink::default(),
    }
}

fn headings(columns: &[Column]) -> Vec<&'static str> {
    ["`destinations` and round trip"].into_iter().chain(columns.iter().map(|(heading, ..)| *heading)).collect()
}

fn row(contest: &Contest, columns: &[Column]) -> Vec<String> {
    let sink = sink_of(contest);
    let cells = columns
        .iter()
        .map(|(_, contestant, metric)| cell(contest.spread(contestant(sink), *metric), metric.decimals()));
    [contest.task.to_string()].into_iter().chain(cells).collect()
}

/// Returns the ratios to the ceiling, which is the slower of the load tool and the null sink, and to the peer.
fn ratios(contest: &Contest) -> Vec<String> {
    let sink = sink_of(contest);
    let ratio = |other| contest.ratio(sink.relay(), other, Metric::EventsPerSecond);
    let to_ceiling =
        [sink.load_tool(), Null].into_iter().filter_map(ratio).max_by(|one, other| one.median.total_cmp(&other.median));
    vec![cell(to_ceiling, 2), cell(ratio(DebeziumServer), 1), cell(ratio(Baseline), 2)]
}
