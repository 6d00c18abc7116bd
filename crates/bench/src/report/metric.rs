//! The metrics that a turn can measure.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::number;

/// A column of the page and a key in the JSON. CPU times are per event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    EventsPerSecond,
    SecondHalfPerSecond,
    CpuUs,
    PostgresCpuUs,
    BrokerCpuUs,
    P50Ms,
    P99Ms,
    P999Ms,
    InsertP50Ms,
    InsertP99Ms,
    WrittenPerSecond,
    CpuPercent,
    BrokerCpuPercent,
    SlotBehindSeconds,
    PeakMb,
    FirstEventMs,
    WholeSeconds,
    BusyElsewhere,
    FirstNewEventMs,
    Repeats,
    EventsBeforeKill,
    InstructionsSingles,
    InstructionsFifties,
}

/// The measurements of one turn.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measurements(BTreeMap<Metric, f64>);

impl Metric {
    pub(super) fn heading(self) -> &'static str {
        self.column().0
    }

    pub(super) fn decimals(self) -> usize {
        self.column().1
    }

    fn column(self) -> (&'static str, usize) {
        match self {
            Self::EventsPerSecond => ("events/s", 0),
            Self::SecondHalfPerSecond => ("second half/s", 0),
            Self::CpuUs => ("CPU µs", 1),
            Self::PostgresCpuUs => ("walsender µs", 1),
            Self::BrokerCpuUs => ("broker µs", 1),
            Self::P50Ms => ("p50 ms", 1),
            Self::P99Ms => ("p99 ms", 1),
            Self::P999Ms => ("p99.9 ms", 1),
            Self::InsertP50Ms => ("INSERT p50 ms", 1),
            Self::InsertP99Ms => ("INSERT p99 ms", 1),
            Self::WrittenPerSecond => ("written/s", 0),
            Self::CpuPercent => ("CPU %", 1),
            Self::BrokerCpuPercent => ("broker %", 0),
            Self::SlotBehindSeconds => ("slot behind s", 1),
            Self::PeakMb => ("peak MB", 1),
            Self::FirstEventMs => ("first event ms", 0),
            Self::WholeSeconds => ("whole s", 1),
            Self::BusyElsewhere => ("others", 1),
            Self::FirstNewEventMs => ("first new event ms", 0),
            Self::Repeats => ("repeats", 0),
            Self::EventsBeforeKill => ("out before the kill", 0),
            Self::InstructionsSingles => ("singles", 0),
            Self::InstructionsFifties => ("fifties", 0),
        }
    }
}

impl Measurements {
    /// Adds a value unless it is missing or not finite. Rounding to three decimals lets it round-trip through JSON.
    pub(crate) fn with(mut self, metric: Metric, value: impl Into<Option<f64>>) -> Self {
        let known = value.into().filter(|value| value.is_finite());
        self.0.extend(known.map(|value| (metric, (value * 1e3).round() / 1e3)));
        self
    }

    pub(crate) fn get(&self, metric: Metric) -> Option<f64> {
        self.0.get(&metric).copied()
    }

    pub(super) fn known(&self) -> impl Iterator<Item = Metric> {
        self.0.keys().copied()
    }
}

impl fmt::Display for Measurements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each =
            self.0.iter().map(|(metric, value)| format!("{} {}", metric.heading(), number(*value, metric.decimals())));
        f.write_str(&each.collect::<Vec<_>>().join("; "))
    }
}

pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
