//! Keeps the last five minutes of measurements for the charts, and computes rates from the counters.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use walpost_core::time::Moment;
use walpost_core::wal::traffic::Flow;

use super::report::{Gauges, Point, Topic, shortened};
use crate::telemetry::status::Snapshot;

/// The time between two samples.
pub(in crate::telemetry) const INTERVAL: Duration = Duration::from_secs(2);

const MAX_SAMPLES: usize = 151;

/// The rates by topic span this many samples, which is ten seconds.
const TRAFFIC_SAMPLES: usize = 6;

/// The number of topics that a report lists.
const MAX_TOPICS: usize = 20;

struct Sample {
    at: Moment,
    delivered: u64,
    gauges: Gauges,
}

#[derive(Default)]
pub(in crate::telemetry) struct History {
    samples: VecDeque<Sample>,
    traffic: VecDeque<(Moment, Arc<[Flow]>)>,
}

impl History {
    pub(in crate::telemetry) fn record(&mut self, at: Moment, snapshot: &Snapshot, gauges: Gauges) {
        push(&mut self.samples, MAX_SAMPLES, Sample { at, delivered: snapshot.totals.delivered, gauges });
        push(&mut self.traffic, TRAFFIC_SAMPLES, (at, Arc::clone(&snapshot.traffic)));
    }

    pub(super) fn points(&self, now: Moment) -> Vec<Point> {
        let point = |(before, sample): (&Sample, &Sample)| Point {
            age_seconds: now.since(sample.at).as_secs_f64(),
            events_per_second: rate(before.delivered, sample.delivered, sample.at.since(before.at)),
            gauges: sample.gauges,
        };
        self.samples.iter().zip(self.samples.iter().skip(1)).map(point).collect()
    }

    /// Returns the events that were delivered per second in the last ten seconds.
    pub(in crate::telemetry) fn recent_rate(&self) -> f64 {
        let first = self.samples.get(self.samples.len().saturating_sub(TRAFFIC_SAMPLES));
        let Some((first, last)) = first.zip(self.samples.back()) else { return 0.0 };
        rate(first.delivered, last.delivered, last.at.since(first.at))
    }

    /// Returns the busiest topics, and the number of all topics.
    pub(super) fn topics(&self) -> (Vec<Topic>, usize) {
        let Some(((start, first), (end, last))) = self.traffic.front().zip(self.traffic.back()) else {
            return (Vec::new(), 0);
        };
        let (before, elapsed) = (by_topic(first), end.since(*start));
        let topic = |(name, (events, bytes))| {
            let (events_before, bytes_before) = before.get(name).copied().unwrap_or_default();
            Topic {
                name: shortened(name),
                events,
                events_per_second: rate(events_before, events, elapsed),
                bytes_per_second: rate(bytes_before, bytes, elapsed),
                waiting: None,
            }
        };
        let mut topics: Vec<Topic> = by_topic(last).into_iter().map(topic).collect();
        topics.sort_by(|a, b| b.events_per_second.total_cmp(&a.events_per_second).then(b.events.cmp(&a.events)));
        let count = topics.len();
        topics.truncate(MAX_TOPICS);
        (topics, count)
    }
}

fn push<T>(queue: &mut VecDeque<T>, limit: usize, item: T) {
    if queue.len() == limit {
        queue.pop_front();
    }
    queue.push_back(item);
}

/// Sums the events and bytes of all outboxes that publish to each topic.
fn by_topic(flows: &[Flow]) -> BTreeMap<&str, (u64, u64)> {
    let mut topics = BTreeMap::<&str, (u64, u64)>::new();
    for flow in flows {
        let (events, bytes) = topics.entry(&flow.topic).or_default();
        *events += flow.events;
        *bytes += flow.bytes;
    }
    topics
}

fn rate(before: u64, after: u64, elapsed: Duration) -> f64 {
    if elapsed.is_zero() { 0.0 } else { after.saturating_sub(before) as f64 / elapsed.as_secs_f64() }
}

#[cfg(test)]
mod tests {
    use walpost_core::table::TableName;

    use super::*;
    use crate::telemetry::clock::Clock;
    use crate::telemetry::status::SharedStatus;

    fn at(seconds: u64) -> Moment {
        Moment::since_origin(Duration::from_secs(seconds))
    }

    fn record(history: &mut History, seconds: u64, delivered: u64, flows: &[(&str, u64)]) {
        let mut snapshot = SharedStatus::new(Clock::start()).read();
        snapshot.totals.delivered = delivered;
        let table = Arc::new(TableName { schema: "public".to_owned(), table: "outbox".to_owned() });
        let flow = |&(topic, events): &(&str, u64)| Flow {
            table: Arc::clone(&table),
            topic: topic.into(),
            events,
            bytes: events * 10,
        };
        snapshot.traffic = flows.iter().map(flow).collect();
        history.record(at(seconds), &snapshot, Gauges::default());
    }

    #[test]
    fn throughput_uses_the_real_interval_and_old_samples_expire() {
        let mut history = History::default();
        (0..1000).for_each(|n| record(&mut history, 2 * n, 100 * n, &[]));
        record(&mut history, 2008, 100_000, &[]);
        let points = history.points(at(2009));
        assert_eq!(points.len(), MAX_SAMPLES - 1);
        let last: Vec<_> =
            points.iter().rev().take(2).map(|point| (point.age_seconds, point.events_per_second)).collect();
        assert_eq!(last, [(1.0, 10.0), (11.0, 50.0)]);
    }

    #[test]
    fn topics_are_summed_over_outboxes_and_sorted_by_rate() {
        let mut history = History::default();
        record(&mut history, 0, 0, &[("idle", 900), ("shared", 10)]);
        assert!(history.topics().0.iter().all(|topic| topic.events_per_second == 0.0));
        record(&mut history, 2, 0, &[("idle", 900), ("shared", 20), ("new", 4), ("shared", 6)]);
        let (topics, count) = history.topics();
        let rows: Vec<_> =
            topics.iter().map(|t| (t.name.as_str(), t.events, t.events_per_second, t.bytes_per_second)).collect();
        assert_eq!((rows, count), (vec![("shared", 26, 8.0, 80.0), ("new", 4, 2.0, 20.0), ("idle", 900, 0.0, 0.0)], 3));
    }
}
