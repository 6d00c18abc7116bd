//! The first-write barrier: a client's first record for a partition must be acknowledged before any other follows.
//!
//! A broker orders a producer's batches by per-partition sequence numbers. If it has no state for the producer on a
//! partition, it accepts any sequence number as the first (KIP-360; `ProducerAppendInfo.checkSequence`). So if it
//! rejects the first batch, it may accept a later one that is already in flight:
//!
//! - After a permanent error, a row has overtaken an earlier row.
//! - After a transient error, such as too few in-sync replicas, the first batch is lost. librdkafka reports it as
//!   delivered because a later batch was (`rd_kafka_dr_implicit_ack`).
//!
//! Once the broker has accepted one batch, it checks every later one, and the partition is *open*. It stays open for
//! the client's lifetime. librdkafka requests a new producer id only after a failure that makes walpost replace the
//! client. If librdkafka bumps the epoch itself, a broker that knew the old epoch accepts only sequence number 0.
//!
//! The barrier costs one round trip per partition, and then a few comparisons per record.
//!
//! The barrier chooses each record's partition, so librdkafka cannot use a newly added partition that the barrier does
//! not know. It fetches a topic's partition count with the first record and then at librdkafka's metadata refresh
//! interval. It also does so while idle, because that is when operators add partitions to topics whose order matters.
//! Until the count is known, one record per topic is in flight at a time. That includes unreachable brokers and missing
//! topics, for which librdkafka then reports its usual errors.
//!
//! Transactions need no barrier. A permanent error aborts the whole transaction, and brokers guard against the
//! transient case since Kafka 3.6 (KIP-890).
//!
//! The barrier does not detect a topic that was deleted and recreated while nothing was published to it, or brokers
//! that expire producer ids sooner than [`RESET_INTERVAL`].

mod counts;
mod topic;

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use counts::PartitionCounts;
use tokio::time::{Instant, sleep_until};
use topic::Topic;
use walpost_core::port::Ticket;
use walpost_core::record::Record;

use crate::client::Client;
use crate::client::inbox::Report;
use crate::producer::by_topic::ByTopic;
use crate::producer::partitioner::Partitioner;
use crate::settings::Settings;

/// How often all partitions count as new again. Brokers forget a producer that has been idle for
/// `producer.id.expiration.ms`, one day by default.
const RESET_INTERVAL: Duration = Duration::from_hours(6);

/// The barrier's decision for one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Send the record to this partition, or to one that the client chooses.
    Go(Option<usize>),
    /// Send the record as a first write.
    First(First),
    /// Hold the record until a first write is acknowledged.
    Wait,
}

/// A first write to a partition, or to a whole topic if the partition is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct First {
    topic: usize,
    partition: Option<usize>,
}

impl First {
    pub(crate) fn partition(self) -> Option<usize> {
        self.partition
    }
}

/// Tracks which partitions the current client has written to, and holds back records for the others.
#[derive(Debug)]
pub(crate) struct Barrier {
    /// `None` if the barrier is disabled.
    partitioner: Option<Partitioner>,
    refresh_interval: Option<Duration>,
    topics: ByTopic<Topic>,
    /// First writes that are in flight.
    firsts: HashMap<Ticket, First>,
    counts: PartitionCounts,
    refresh_at: Option<Instant>,
    reset_at: Instant,
}

impl Barrier {
    pub(crate) fn new(settings: &Settings) -> Self {
        let partitioner = (!settings.is_transactional()).then(|| Partitioner::of(settings));
        Self::of(partitioner, settings.metadata_refresh())
    }

    fn of(partitioner: Option<Partitioner>, refresh_interval: Option<Duration>) -> Self {
        let now = Instant::now();
        Self {
            partitioner,
            refresh_interval,
            topics: ByTopic::default(),
            firsts: HashMap::new(),
            counts: PartitionCounts::default(),
            refresh_at: refresh_interval.map(|refresh_interval| now + refresh_interval),
            reset_at: now + RESET_INTERVAL,
        }
    }

    /// Closes all partitions, as for a new client.
    pub(crate) fn reset(&mut self) {
        *self = Self::of(self.partitioner, self.refresh_interval);
    }

    /// Runs the timers. Call it when reports are collected, before offering a record while none is in flight, and when
    /// a refresh is due.
    pub(crate) fn tick(&mut self, now: Instant) {
        if now >= self.reset_at && self.firsts.is_empty() {
            self.reset();
        }
        if let Some((at, refresh_interval)) = self.refresh_at.zip(self.refresh_interval)
            && now >= at
        {
            self.refresh_at = Some(now + refresh_interval);
            self.apply_counts();
            let known = self.topics.values_mut().filter(|topic| topic.count().is_some());
            known.filter_map(Topic::lookup).for_each(|lookup| self.counts.enqueue(lookup));
        }
    }

    /// Waits until it is time to refresh the partition counts. Cancel-safe.
    pub(crate) async fn refresh_due(&self) {
        match self.refresh_at {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// Decides whether a record may be sent now, and to which partition.
    pub(crate) fn admit(&mut self, record: &Record) -> Admission {
        let Some(partitioner) = self.partitioner else { return Admission::Go(None) };
        self.apply_counts();
        let index = self.index_of(&record.topic);
        let Some(topic) = self.topics.get_mut(index) else { return Admission::Go(None) };
        let partition = match (record.partition, &record.key, topic.count()) {
            // Treat a negative partition like one beyond the last.
            (Some(requested), ..) => Some(usize::try_from(requested).unwrap_or(usize::MAX)),
            (None, Some(key), Some(count)) => partitioner.partition(key, count),
            (None, ..) => None,
        };
        topic.admit(partition)
    }

    /// Records that the client has accepted a first write.
    pub(crate) fn on_sent(&mut self, ticket: Ticket, first: First) {
        let Some(topic) = self.topics.get_mut(first.topic) else { return };
        topic.on_sent(first.partition);
        if first.partition.is_none()
            && let Some(lookup) = topic.lookup()
        {
            self.counts.enqueue(lookup);
        }
        self.firsts.insert(ticket, first);
    }

    /// Opens the partitions whose first writes were acknowledged.
    pub(crate) fn on_reports(&mut self, reports: &[Report]) {
        if self.firsts.is_empty() {
            return;
        }
        for report in reports {
            let Some(first) = self.firsts.remove(&report.ticket) else { continue };
            let partition = usize::try_from(report.partition).ok().filter(|_| report.outcome.is_ok());
            if let Some(topic) = self.topics.get_mut(first.topic) {
                topic.on_report(first.partition, partition);
            }
        }
    }

    /// Discards a topic's state, because the client's metadata disagrees with it or no longer has the topic.
    pub(crate) fn forget(&mut self, topic: &Arc<str>) {
        let index = self.index_of(topic);
        if let Some(topic) = self.topics.get_mut(index) {
            topic.forget();
        }
    }

    /// Starts the queued partition count lookups.
    pub(crate) fn start_lookups(&mut self, client: &Client) {
        self.counts.start_lookups(client);
    }

    fn apply_counts(&mut self) {
        while let Some((index, count)) = self.counts.next() {
            if let Some(topic) = self.topics.get_mut(index) {
                topic.on_count(count);
            }
        }
    }

    fn index_of(&mut self, topic: &Arc<str>) -> usize {
        let make = |index| Ok::<_, Infallible>(Topic::new(index, Arc::clone(topic)));
        let Ok(index) = self.topics.index_of(topic, make);
        index
    }
}

#[cfg(test)]
mod tests;
