//! Reads the committed records of event topics, from a point in time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rdkafka::Message as _;
use rdkafka::message::{BorrowedMessage, Headers as _, Timestamp};
use rdkafka::topic_partition_list::Offset;

use super::{Client, RESPONSE_TIMEOUT, ReadError, connect, connect_uncommitted, end_offset, offsets, partition_ids};
use crate::client::message::TIMESTAMP_HEADER;
use crate::client::topic_configs;
use crate::settings::Settings;

/// How long to wait for an open transaction that hides later records. Brokers abort one after a minute by default.
const OPEN_TRANSACTION_LIMIT: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A record in a topic. If the producer has given it a new timestamp, this has the original one, and lacks that header.
#[derive(Debug)]
pub struct Consumed<'a> {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// Its headers, in order.
    pub headers: Vec<(&'a str, Option<&'a [u8]>)>,
    /// Its timestamp in Unix milliseconds, or -1.
    pub timestamp_ms: i64,
    /// Whether the producer set the timestamp, and not the broker.
    pub is_create_time: bool,
}

/// A consumer that joins no group and commits nothing. Its methods block.
pub struct TopicReader {
    committed: Client,
    uncommitted: Client,
    /// The next offset of each partition that has been read.
    positions: BTreeMap<(String, i32), i64>,
}

impl TopicReader {
    /// Creates a reader, which connects on first use.
    ///
    /// # Errors
    /// librdkafka rejects the settings.
    pub fn new(settings: &Settings) -> Result<Self, ReadError> {
        let (committed, uncommitted) = (connect(settings, None, "")?, connect_uncommitted(settings, None, "")?);
        Ok(Self { committed, uncommitted, positions: BTreeMap::new() })
    }

    /// Reads a topic to its current end, one partition after another. Each partition starts where the last call
    /// stopped, or else at its first record with a timestamp of `since_ms` or later. A missing topic has no records.
    ///
    /// # Errors
    /// The brokers are unreachable or deny access, or a transaction stays open.
    pub fn read(&mut self, topic: &str, since_ms: i64, mut take: impl FnMut(&Consumed<'_>)) -> Result<(), ReadError> {
        let partitions = match partition_ids(&self.uncommitted, topic, |_| true) {
            Err(ReadError::Missing { .. }) => return Ok(()),
            partitions => partitions?,
        };
        partition_ids(&self.committed, topic, |_| true)?;
        for partition in partitions {
            let key = (topic.to_owned(), partition);
            let end = end_offset(&self.uncommitted, topic, partition)?;
            let start = match self.positions.get(&key) {
                Some(position) => *position,
                None => offsets::at_time(&self.uncommitted, topic, partition, since_ms)?.unwrap_or(end),
            };
            if start < end {
                self.await_stable(topic, partition, end)?;
                super::read_until(&self.committed, topic, (partition, Offset::Offset(start)), end, |message| {
                    if message.topic() == topic && message.offset() < end {
                        take(&consumed(message));
                    }
                    Ok(())
                })?;
            }
            self.positions.insert(key, end.max(start));
        }
        Ok(())
    }

    /// Waits until no record before `end` belongs to an open transaction.
    fn await_stable(&self, topic: &str, partition: i32, end: i64) -> Result<(), ReadError> {
        let since = Instant::now();
        while let offset = end_offset(&self.committed, topic, partition)?
            && offset < end
        {
            if since.elapsed() >= OPEN_TRANSACTION_LIMIT {
                return Err(ReadError::Hidden { topic: topic.to_owned(), offset, waited: since.elapsed() });
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

/// Returns whether a topic exists.
///
/// # Errors
/// The brokers are unreachable or deny access.
pub fn topic_exists(reader: &TopicReader, topic: &str) -> Result<bool, ReadError> {
    match partition_ids(&reader.uncommitted, topic, |_| true) {
        Err(ReadError::Missing { .. }) => Ok(false),
        partitions => partitions.map(|_| true),
    }
}

/// Returns the number of a topic's partitions, or 0 if it does not exist.
///
/// # Errors
/// The brokers are unreachable or deny access.
pub fn partition_count(reader: &TopicReader, topic: &str) -> Result<usize, ReadError> {
    match partition_ids(&reader.uncommitted, topic, |_| true) {
        Err(ReadError::Missing { .. }) => Ok(0),
        partitions => partitions.map(|partitions| partitions.len()),
    }
}

/// The records that Kafka may have removed from a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removals {
    /// None.
    None,
    /// Those before this time in Unix milliseconds, by retention or on request. It is `i64::MAX` if a partition is
    /// empty.
    Before(i64),
    /// Any, by compaction.
    Compacted,
    /// Unknown, because the principal may not read the topic's configuration.
    Unknown,
}

/// Finds out which records a topic may have lost.
///
/// # Errors
/// The brokers are unreachable or deny access.
pub async fn removals(reader: &TopicReader, settings: &Settings, topic: &str) -> Result<Removals, ReadError> {
    let client = &reader.uncommitted;
    let partitions = match partition_ids(client, topic, |_| true) {
        Err(ReadError::Missing { .. }) => return Ok(Removals::None),
        partitions => partitions?,
    };
    let mut latest_start = None;
    let mut had_records = false;
    for partition in partitions {
        let (start, end) = offsets::watermarks(client, topic, partition)?;
        had_records |= end > 0;
        let mut first = None;
        if start > 0 && start < end {
            super::read_until(client, topic, (partition, Offset::Beginning), start + 1, |message| {
                first = first.or(message.timestamp().to_millis());
                Ok(())
            })?;
        }
        latest_start = latest_start.max((start > 0).then_some(first.unwrap_or(i64::MAX)));
    }
    if !had_records {
        return Ok(Removals::None);
    }
    Ok(match is_compacted(settings, topic).await {
        None => Removals::Unknown,
        Some(true) => Removals::Compacted,
        Some(false) => latest_start.map_or(Removals::None, Removals::Before),
    })
}

/// Returns whether a topic is compacted, or `None` if its settings cannot be read.
pub async fn is_compacted(settings: &Settings, topic: &str) -> Option<bool> {
    let configs = topic_configs::describe(settings, &[topic.to_owned()], RESPONSE_TIMEOUT).await?;
    topic_configs::value_of(configs.first()?, "cleanup.policy").map(|policy| policy.contains("compact"))
}

impl std::fmt::Debug for TopicReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TopicReader").field("positions", &self.positions).finish_non_exhaustive()
    }
}

fn consumed<'a>(message: &'a BorrowedMessage<'_>) -> Consumed<'a> {
    let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
    let mut headers: Vec<_> = headers.map(|header| (header.key, header.value)).collect();
    let own_time = headers.pop_if(|(name, _)| *name == TIMESTAMP_HEADER).and_then(|(_, value)| value);
    let own_time_ms = own_time.and_then(|value| str::from_utf8(value).ok()?.parse().ok());
    Consumed {
        partition: message.partition(),
        offset: message.offset(),
        key: message.key(),
        value: message.payload(),
        headers,
        timestamp_ms: own_time_ms.or(message.timestamp().to_millis()).unwrap_or(-1),
        is_create_time: matches!(message.timestamp(), Timestamp::CreateTime(_)),
    }
}
