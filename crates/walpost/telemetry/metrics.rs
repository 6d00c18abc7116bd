//! Prometheus metrics. Each is defined once, with its type, labels, help text and source.
//!
//! A metric with an unknown value is omitted rather than reported as 0. Counters start at 0 with the process.

mod catalogue;

use std::sync::Arc;

pub use catalogue::METRICS;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric as Sample, MetricFamily, MetricType};
use prometheus::{TEXT_FORMAT, TextEncoder};
use walpost_core::time::{Moment, Timestamp};
use walpost_postgres::admin::usage::{SlotUsage, Usage};

use super::health::{Health, Limits, judge};
use super::lag::behind;
use super::process::{self, Process};
use super::status::{PollSnapshot, Snapshot};

/// The media type of [`render`]'s text.
pub const CONTENT_TYPE: &str = TEXT_FORMAT;

/// Slot measurements older than this are omitted.
const STALE_AFTER: std::time::Duration = std::time::Duration::from_secs(30);

/// The relay's identity and health thresholds.
#[derive(Debug, Clone)]
pub struct About {
    /// The relay's name.
    pub relay: Arc<str>,
    /// The replication slot's name.
    pub slot: Arc<str>,
    /// The source database's name.
    pub database: Arc<str>,
    /// The thresholds for the health checks.
    pub limits: Limits,
}

/// The inputs from which all metrics are read.
#[derive(Debug)]
pub struct Facts<'a> {
    snapshot: &'a Snapshot,
    about: &'a About,
    now: Moment,
    wall: Timestamp,
    health: Health,
    process: Option<Process>,
    lossy_values: u64,
    poll: Option<PollSnapshot>,
}

impl<'a> Facts<'a> {
    /// Collects the inputs for one request.
    #[must_use]
    pub fn new(snapshot: &'a Snapshot, about: &'a About, now: Moment, wall: Timestamp) -> Self {
        let health = judge(snapshot, now, about.limits);
        Self { snapshot, about, now, wall, health, process: process::read(), lossy_values: 0, poll: None }
    }

    /// Sets the number of values that records did not preserve.
    pub(super) fn with_lossy_values(self, lossy_values: u64) -> Self {
        Self { lossy_values, ..self }
    }

    pub(super) fn with_poll(self, poll: Option<PollSnapshot>) -> Self {
        Self { poll, ..self }
    }

    /// Returns the result of the health check.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Returns the lag in seconds, or `None` while another relay holds the slot.
    #[must_use]
    pub fn behind_seconds(&self) -> Option<f64> {
        Some(behind(self.snapshot, self.now, self.wall)?.as_secs_f64())
    }

    /// Returns the latest slot and server measurements, unless they are stale.
    #[must_use]
    pub fn usage(&self) -> Option<&Usage> {
        let (usage, at) = self.snapshot.server.usage.as_ref()?;
        (self.now.since(*at) < STALE_AFTER).then_some(usage)
    }

    fn slot(&self) -> Option<&SlotUsage> {
        self.usage()?.slot.as_ref()
    }

    fn seconds_since(&self, moment: Moment) -> f64 {
        self.now.since(moment).as_secs_f64()
    }
}

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

/// The definition of a metric.
#[derive(Debug)]
pub struct Metric {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's type.
    pub kind: Kind,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// The help text, which also appears in the metrics reference.
    pub help: &'static str,
    read: fn(&Facts<'_>, &mut Values<'_>),
}

/// Collects the samples of one metric.
#[derive(Debug)]
struct Values<'a> {
    metric: &'a Metric,
    samples: Vec<Sample>,
}

impl Values<'_> {
    fn put(&mut self, value: f64) {
        self.of(&[], value);
    }

    fn put_known(&mut self, value: Option<f64>) {
        value.into_iter().for_each(|value| self.put(value));
    }

    fn of(&mut self, labels: &[&str], value: f64) {
        let pair = |(name, value): (&&str, &&str)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value((*value).to_owned());
            pair
        };
        debug_assert_eq!(labels.len(), self.metric.labels.len(), "{}", self.metric.name);
        let mut sample = Sample::from_label(self.metric.labels.iter().zip(labels).map(pair).collect());
        match self.metric.kind {
            Kind::Counter => {
                let mut counter = Counter::default();
                counter.set_value(value);
                sample.set_counter(counter);
            }
            Kind::Gauge => {
                let mut gauge = Gauge::default();
                gauge.set_value(value);
                sample.set_gauge(gauge);
            }
        }
        self.samples.push(sample);
    }
}

/// Renders all metrics in the Prometheus text format.
#[must_use]
pub fn render(facts: &Facts<'_>) -> String {
    let families: Vec<_> = METRICS.iter().filter_map(|metric| family(metric, facts)).collect();
    let mut text = String::new();
    // The encoder rejects only a family without a name or without samples.
    if TextEncoder::new().encode_utf8(&families, &mut text).is_err() {
        debug_assert!(false, "cannot encode the metrics");
    }
    text
}

fn family(metric: &Metric, facts: &Facts<'_>) -> Option<MetricFamily> {
    let mut values = Values { metric, samples: Vec::new() };
    (metric.read)(facts, &mut values);
    if values.samples.is_empty() {
        return None;
    }
    let mut family = MetricFamily::default();
    family.set_name(metric.name.to_owned());
    family.set_help(metric.help.to_owned());
    family.set_field_type(match metric.kind {
        Kind::Counter => MetricType::COUNTER,
        Kind::Gauge => MetricType::GAUGE,
    });
    family.set_metric(values.samples);
    Some(family)
}

/// Converts a count to a sample value. Rounding above 2^53 does not matter in practice.
#[allow(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
fn number(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests;
