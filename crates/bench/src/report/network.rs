//! Renders a network workload as one table, with a row for each cell of the grid.

use std::fmt;

use super::page::{cell, table};
use super::spread::Spread;
use super::{Contest, Metric, number};
use crate::contestant::Contestant::{self, Baseline, Debezium, DebeziumTuned, ExactlyOnce, Kafka, Producer};
use crate::workload::{Shape, Task};

/// What a column shows about a contestant.
#[derive(Clone, Copy)]
enum Value {
    Of(Metric),
    /// The drain rate relative to the faster Debezium.
    Ratio,
}

const RATE: Value = Value::Of(Metric::EventsPerSecond);

const DRAIN: &[(&str, Contestant, Value)] = &[
    ("Debezium events/s", Debezium, RATE),
    ("Debezium, tuned", DebeziumTuned, RATE),
    ("walpost events/s", Kafka, RATE),
    ("ratio", Kafka, Value::Ratio),
    ("peak MB", Kafka, Value::Of(Metric::PeakMb)),
    ("full speed ms", Kafka, Value::Of(Metric::FullSpeedMs)),
    ("exactly once events/s", ExactlyOnce, RATE),
    ("ratio", ExactlyOnce, Value::Ratio),
    ("peak MB", ExactlyOnce, Value::Of(Metric::PeakMb)),
];

const LATENCY: &[(&str, Contestant, Value)] = &[
    ("direct producer p50 ms", Producer, Value::Of(Metric::P50Ms)),
    ("p99", Producer, Value::Of(Metric::P99Ms)),
    ("Debezium p50", Debezium, Value::Of(Metric::P50Ms)),
    ("p99", Debezium, Value::Of(Metric::P99Ms)),
    ("Debezium, tuned p50", DebeziumTuned, Value::Of(Metric::P50Ms)),
    ("p99", DebeziumTuned, Value::Of(Metric::P99Ms)),
    ("walpost p50", Kafka, Value::Of(Metric::P50Ms)),
    ("p99", Kafka, Value::Of(Metric::P99Ms)),
    ("CPU %", Kafka, Value::Of(Metric::CpuPercent)),
    ("exactly once p50", ExactlyOnce, Value::Of(Metric::P50Ms)),
    ("p99", ExactlyOnce, Value::Of(Metric::P99Ms)),
];

/// Writes the table for the contests of one workload.
pub(super) fn write(f: &mut fmt::Formatter<'_>, grid: &[Contest]) -> fmt::Result {
    let Some(first) = grid.first() else { return Ok(()) };
    let (task, columns) = match first.task {
        // The number of topics differs between the rows.
        Task::Drain(shape) => (Task::Drain(Shape { topics: 1, ..shape }), DRAIN),
        task => (task, LATENCY),
    };
    writeln!(f, "### Over a network: {task}\n")?;
    let mut columns = columns.to_vec();
    if first.contestants().contains(&Baseline) {
        columns.push(("baseline events/s", Baseline, RATE));
    }
    let name = format!("`{}` partitions", first.workload);
    let headings = [name.as_str(), "round trip ms"].into_iter().chain(columns.iter().map(|(heading, ..)| *heading));
    let row = |contest: &Contest| {
        let position = contest.network.into_iter().flat_map(|network| [network.partitions, network.round_trip_ms]);
        let values = columns.iter().map(|(_, contestant, value)| match value {
            Value::Of(metric) => cell(contest.spread(*contestant, *metric), metric.decimals()),
            Value::Ratio => cell(ratio(contest, *contestant), 2),
        });
        position.map(|value| number(value, 0)).chain(values).collect()
    };
    table(f, &headings.collect::<Vec<_>>(), grid.iter().map(row))
}

fn ratio(contest: &Contest, contestant: Contestant) -> Option<Spread> {
    let ratios = [Debezium, DebeziumTuned].map(|peer| contest.ratio(contestant, peer, Metric::EventsPerSecond));
    ratios.into_iter().flatten().min_by(|one, other| one.median.total_cmp(&other.median))
}
