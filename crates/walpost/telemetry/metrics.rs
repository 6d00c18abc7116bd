//! Prometheus metrics. Each is defined once, with its type, labels, help text and source.
//!
//! A metric with an unknown value is omitted rather than reported as 0. Counters start at 0 with the process.

mod catalogue;
pub(super) mod latency;

use super::measurements::WaitingTopic;
use super::status::StreamSnapshot;
use std::sync::Arc;
use std::time::Duration;
use walpost_postgres::own_records::pause::Pauses;

pub(crate) use catalogue::METRICS;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric as Sample, MetricFamily, MetricType};
use prometheus::{TEXT_FORMAT, TextEncoder};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::list::{FindingList, Origin};
use walpost_core::severity::Severity;
use walpost_core::time::{Moment, Timestamp};
use walpost_postgres::admin::usage::{SlotUsage, Usage};

use super::guard::Assessment;
use super::health::{Health, Limits, evaluate, has_lasted};
use super::lag::behind;
use super::process::{self, Process};
use super::status::{Phase, Snapshot};
use super::takeover::Role;
use crate::report::{Events, Precision};

/// The media type of [`render`]'s text.
pub(crate) const CONTENT_TYPE: &str = TEXT_FORMAT;

/// A transaction is large once the relay has read this many of its events.
const LARGE_TRANSACTION: u64 = 100;

/// Slot measurements older than this are omitted.
pub(crate) const STALE_AFTER: std::time::Duration = std::time::Duration::from_secs(30);

/// A count of pending rows that is older than this is omitted. A large table is counted less often than a slot is read.
pub(crate) const COUNT_STALE_AFTER: std::time::Duration = std::time::Duration::from_secs(600);

/// How long a polled table counts as empty after a count of zero. An empty table is counted every two seconds.
const EMPTY_FOR: std::time::Duration = std::time::Duration::from_secs(3);

/// The relay's identity and health thresholds.
#[derive(Debug, Clone)]
pub(crate) struct About {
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
pub(crate) struct Facts<'a> {
    snapshot: &'a Snapshot,
    about: &'a About,
    now: Moment,
    wall: Timestamp,
    health: Health,
    process: Option<Process>,
}

impl<'a> Facts<'a> {
    /// Collects the inputs for one request.
    #[must_use]
    pub(crate) fn new(snapshot: &'a Snapshot, about: &'a About, now: Moment, wall: Timestamp) -> Self {
        let mut health = evaluate(snapshot, now, about.limits);
        // An outage that the sink reports has its own reason.
        if health.is_ready() || snapshot.sink_outage.is_none() {
            health.unready.splice(..0, snapshot.takeover.failures());
        }
        // A rollout of polling instances waits for their readiness.
        if snapshot.poll.is_some() && health.is_ready() {
            health.unready.extend(snapshot.takeover.pending());
        }
        Self { snapshot, about, now, wall, health, process: process::read() }
    }

    /// Returns why this instance must not replace another, if there is a reason.
    pub(crate) fn takeover_obstacle(&self) -> Option<Finding> {
        let takeover = &self.snapshot.takeover;
        if takeover.role == Role::Standby && matches!(self.snapshot.phase, Phase::Reconnecting(_)) {
            return self.health.unready.first().cloned();
        }
        self.health.dead.clone().or_else(|| takeover.failures().next()).or_else(|| takeover.pending())
    }

    /// Returns the result of the health check.
    #[must_use]
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// Returns the lag in seconds, or `None` while another relay holds the slot.
    #[must_use]
    pub(crate) fn behind_seconds(&self) -> Option<f64> {
        // A standby that loses its connection knows nothing about the active instance's lag.
        if self.snapshot.takeover.role == Role::Standby {
            return None;
        }
        // A poller's age of its oldest row comes from a sweep, and that row may have been sent since.
        if self.snapshot.link.is_some()
            && matches!(self.snapshot.pending_rows, Some((0, at)) if self.now.since(at) < EMPTY_FOR)
        {
            return Some(0.0);
        }
        Some(behind(self.snapshot, self.now, self.wall)?.as_secs_f64())
    }

    /// Returns the latest slot and server measurements, unless they are stale.
    #[must_use]
    pub(crate) fn usage(&self) -> Option<&Usage> {
        let (usage, at) = self.snapshot.server.usage.as_ref()?;
        (self.now.since(*at) < STALE_AFTER).then_some(usage)
    }

    /// Returns the age of the oldest event that is not settled. While the relay cannot see it, this is an upper bound.
    pub(crate) fn oldest_pending_seconds(&self) -> Option<f64> {
        let age =
            |time: Option<Timestamp>| time.and_then(|time| self.wall.since(time)).unwrap_or_default().as_secs_f64();
        let seen = match self.snapshot.poll {
            Some(poll) => poll.oldest_pending?,
            None => self.snapshot.last.as_ref().and_then(|view| view.oldest_unsettled),
        };
        Some(self.behind_seconds()?.max(age(seen)).max(age(self.oldest_deferred())))
    }

    /// Returns when the oldest deferred event was deferred, apart from those of paused and limited topics.
    fn oldest_deferred(&self) -> Option<Timestamp> {
        let late = self.waiting_topics().iter().filter(|topic| !topic.is_intended(&self.snapshot.pauses));
        late.map(|topic| topic.since).min()
    }

    pub(crate) fn age_of(&self, time: Timestamp) -> Duration {
        self.wall.since(time).unwrap_or_default()
    }

    pub(crate) fn waiting_topics(&self) -> &[WaitingTopic] {
        let has_deferred = self.snapshot.dlq.is_some() && self.snapshot.dlq_entries.counts().deferred > 0;
        if has_deferred { &self.snapshot.waiting_topics } else { &[] }
    }

    /// Returns whether the relay is in the middle of a large transaction. The WAL position does not show how much of
    /// that is left.
    pub(crate) fn is_in_large_transaction(&self) -> bool {
        self.snapshot.link.as_ref().is_some_and(|StreamSnapshot { view, .. }| {
            view.rows_in_open_transaction >= LARGE_TRANSACTION.max(view.pending.records as u64)
        })
    }

    /// Returns the number of events that are not settled. In WAL mode, those that were not received are estimated.
    pub(crate) fn pending_events(&self) -> Option<f64> {
        if let Some((rows, counted_at)) = self.snapshot.pending_rows {
            return (self.now.since(counted_at) < COUNT_STALE_AFTER).then(|| number(rows));
        }
        let view = self.behind_seconds().and(self.snapshot.last.as_ref())?;
        let unreceived = self.usage().map_or(0, |usage| usage.flushed.bytes_since(view.received));
        Some(number(view.pending.records as u64 + self.snapshot.publishing.density.events_in(unreceived)))
    }

    /// Returns the counts of the events that are not published, apart from their age and their rate.
    pub(crate) fn events(&self) -> Events {
        let pending = self.pending_events().filter(|_| self.snapshot.link.is_some()).map(Events::count);
        let Some(poll) = self.snapshot.poll else {
            let dlq = self.snapshot.dlq.as_ref().map(|_| self.snapshot.dlq_entries.counts()).unwrap_or_default();
            let is_lower_bound = self.is_in_large_transaction()
                || self.snapshot.link.as_ref().is_some_and(|StreamSnapshot { view, .. }| {
                    !view.wants_frames && pending < Some(2 * view.pending.records as u64)
                });
            let precision = if is_lower_bound { Precision::LowerBound } else { Precision::Estimate };
            return Events { pending, dlq, precision, ..Events::default() };
        };
        let counts = Events::of_table(poll.dead_rows, poll.retrying_rows.unwrap_or(0), poll.parked_rows);
        Events { pending: pending.map(|_| self.snapshot.new_rows), ..counts }
    }

    pub(crate) fn pauses(&self) -> &Pauses {
        &self.snapshot.pauses
    }

    pub(crate) fn circuit_breaker(&self) -> &'static str {
        self.snapshot.publishing.breaker.name()
    }

    /// Returns why the relay is not live.
    pub(crate) fn dead(&self) -> Option<&Finding> {
        self.health.dead.as_ref()
    }

    /// Returns why the relay is not ready.
    pub(crate) fn reasons(&self) -> &[Finding] {
        &self.health.unready
    }

    /// Returns the problems that leave the relay ready, but make `walpost status` fail.
    pub(crate) fn warnings(&self) -> Vec<Finding> {
        let guard = self.snapshot.guard.as_ref().and_then(Assessment::warning);
        let reconciliation = self.snapshot.reconciliation.as_ref().and_then(|last| last.problem.clone());
        guard.into_iter().chain(reconciliation.map(|problem| Finding::of(Severity::Warning, "", problem))).collect()
    }

    /// Returns the findings without the reasons and the warnings, which `/readyz` lists apart.
    pub(crate) fn findings(&self) -> FindingList {
        let mut list = self.snapshot.findings.all();
        let events = self.events();
        if self.snapshot.poll.is_some() && events.parked() > 0 {
            list.add(Origin::Check { is_rechecked: true }, [events.blocked_keys("".into())]);
        }
        list
    }

    /// Returns every lasting condition: the findings, the warnings, and the reasons that are not a passing state.
    fn conditions(&self) -> FindingList {
        let has_lasted = |reason: &&Finding| has_lasted(reason, self.snapshot, self.now, self.about.limits);
        let mut list = self.findings();
        list.add(Origin::Reason, self.reasons().iter().filter(has_lasted).cloned());
        // The shipped alerts expect these as warnings.
        list.add(Origin::Condition, self.warnings());
        list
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
pub(crate) enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

/// The definition of a metric.
#[derive(Debug)]
pub(crate) struct Metric {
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
pub(crate) fn render(facts: &Facts<'_>) -> String {
    let mut families: Vec<_> = METRICS.iter().filter_map(|metric| family(metric, facts)).collect();
    families.push(latency::family(&facts.snapshot.publishing.latency));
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
