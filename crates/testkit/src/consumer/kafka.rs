//! Reads topics with manual partition assignment, and tolerates broker outages.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, Headers as _};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use super::client::{Client, REQUEST_TIMEOUT};
use super::{Error, Received};
use crate::servers::wait_until;

/// The interval between checks of the deadline and for new topics.
const POLL: Duration = Duration::from_millis(100);

/// Reads all partitions of a set of topics from the beginning.
pub struct Consumer {
    bootstrap: String,
    client: Client,
    /// A second client for metadata and offset requests, which would otherwise queue behind a fetch.
    metadata_client: Client,
    topics: Topics,
    assigned: BTreeSet<(String, i32)>,
    records: Vec<Received>,
    last_error: Option<KafkaError>,
    refreshed_at: Option<Instant>,
}

/// The topics to read: those listed by name, plus any that match the prefix.
#[derive(Default)]
struct Topics {
    named: Vec<String>,
    prefix: Option<String>,
}

impl Consumer {
    /// Creates a consumer of `topics`. A topic that does not exist yet is read once it is created.
    ///
    /// # Errors
    ///
    /// [`Error::Kafka`] if the client cannot be created.
    pub fn of_topics(bootstrap: &str, topics: &[&str]) -> Result<Self, Error> {
        Ok(Self::new(bootstrap, Topics::default())?.and_topics(topics))
    }

    /// Creates a consumer of all current and future topics whose names start with `prefix`.
    ///
    /// # Errors
    ///
    /// [`Error::Kafka`] if the client cannot be created.
    pub fn of_prefix(bootstrap: &str, prefix: &str) -> Result<Self, Error> {
        Self::new(bootstrap, Topics { prefix: Some(prefix.to_owned()), ..Topics::default() })
    }

    /// Adds more topics to read.
    #[must_use]
    pub fn and_topics(mut self, topics: &[&str]) -> Self {
        self.topics.named.extend(topics.iter().map(|&topic| topic.to_owned()));
        self
    }

    fn new(bootstrap: &str, topics: Topics) -> Result<Self, Error> {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", bootstrap)
            // The client requires a group id but never uses it: partitions are assigned manually, without commits.
            .set("group.id", "walpost-testkit")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "false")
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", "read_committed")
            .set("allow.auto.create.topics", "false")
            .set("reconnect.backoff.max.ms", "500")
            // Larger than the largest batch that any test topic accepts.
            .set("fetch.message.max.bytes", "4000000")
            // A fetch returns as soon as there is a record. This only delays the first fetch of a new partition.
            .set("fetch.wait.max.ms", "250");
        let client = Client::new(&config).map_err(error("create a consumer"))?;
        let metadata_client = Client::new(&config).map_err(error("create a consumer"))?;
        let (assigned, records) = (BTreeSet::new(), Vec::new());
        let bootstrap = bootstrap.to_owned();
        Ok(Self { bootstrap, client, metadata_client, topics, assigned, records, last_error: None, refreshed_at: None })
    }

    /// Returns the records read so far, in offset order within each partition.
    #[must_use]
    pub fn records(&self) -> &[Received] {
        &self.records
    }

    /// Polls briefly, then removes and returns all buffered records. Use it when the topics do not fit in memory.
    pub fn take(&mut self) -> Vec<Received> {
        const MAX_RECORDS: usize = 1_000;
        self.step();
        while self.records.len() < MAX_RECORDS
            && let Some(Ok(message)) = self.client.poll(Duration::ZERO)
        {
            self.records.push(received(&message));
        }
        std::mem::take(&mut self.records)
    }

    /// Seeks to `offset`. This also makes a stuck client fetch again.
    ///
    /// # Errors
    ///
    /// [`Error::Kafka`] if the seek fails, for example because the partition is not assigned yet.
    pub fn read_on_from(&self, topic: &str, partition: i32, offset: i64) -> Result<(), Error> {
        let doing = format!("seek to offset {offset} of {topic}/{partition}");
        self.client.seek(topic, partition, Offset::Offset(offset), REQUEST_TIMEOUT).map_err(error(&doing))
    }

    /// Reads until `holds` returns true for the records read so far.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`], naming `waiting_for`, if that does not happen within `limit`.
    pub fn read_until(
        &mut self,
        waiting_for: &str,
        limit: Duration,
        mut holds: impl FnMut(&[Received]) -> bool,
    ) -> Result<&[Received], Error> {
        let since = Instant::now();
        while !holds(&self.records) {
            if since.elapsed() >= limit {
                return Err(self.timed_out(waiting_for, limit));
            }
            self.step();
        }
        Ok(&self.records)
    }

    /// Reads until there are at least `count` records.
    ///
    /// # Errors
    ///
    /// Same as [`Consumer::read_until`].
    pub fn read_count(&mut self, count: usize, limit: Duration) -> Result<&[Received], Error> {
        self.read_until(&format!("{count} records"), limit, |records| records.len() >= count)
    }

    /// Reads until a record has arrived for every row id in `ids`.
    ///
    /// # Errors
    ///
    /// Same as [`Consumer::read_until`].
    pub fn read_ids(&mut self, ids: &BTreeSet<String>, limit: Duration) -> Result<&[Received], Error> {
        let mut missing: BTreeSet<&str> = ids.iter().map(String::as_str).collect();
        let mut seen = 0;
        let waiting_for = format!("the records of {} rows", ids.len());
        self.read_until(&waiting_for, limit, |records| {
            for record in records.get(seen..).unwrap_or_default() {
                record.id().map(|id| missing.remove(id));
            }
            seen = records.len();
            missing.is_empty()
        })
    }

    /// Reads up to the current end of every partition.
    ///
    /// # Errors
    ///
    /// [`Error::Kafka`] if the end offsets cannot be fetched, or [`Error::TimedOut`] if reading takes longer than
    /// `limit`.
    pub fn read_to_end(&mut self, limit: Duration) -> Result<&[Received], Error> {
        let since = Instant::now();
        let mut peek = None;
        self.assign_new().map_err(error("list the topics"))?;
        for (topic, partition) in self.assigned.clone() {
            let end =
                self.metadata_client.end_of(&topic, partition).map_err(error("fetch the end offset of a partition"))?;
            while self.position(&topic, partition) < end {
                if since.elapsed() >= limit {
                    return Err(self.timed_out(&format!("offset {end} of {topic}/{partition}"), limit));
                }
                let before = self.records.len();
                self.step();
                if self.records.len() > before {
                    continue;
                }
                let peek = match &mut peek {
                    Some(peek) => peek,
                    none => none.insert(Peek::new(&self.bootstrap)?),
                };
                if !peek.has_record_from(&topic, partition, self.position(&topic, partition)) {
                    break;
                }
            }
        }
        Ok(&self.records)
    }

    /// Waits until `topics` are assigned. A broker learns of a new topic shortly after its creation.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if a topic is still missing after `limit`.
    pub fn wait_for(&mut self, topics: &[&str], limit: Duration) -> Result<(), Error> {
        let mut missing: BTreeSet<&str> = topics.iter().copied().collect();
        let _ = wait_until("topics", limit, || {
            self.last_error = self.assign_new().err().or(self.last_error.take());
            missing.retain(|topic| !self.assigned.iter().any(|(assigned, _)| assigned == topic));
            missing.is_empty()
        });
        let first = missing.first().map(|topic| self.timed_out(&format!("topic {topic}"), limit));
        first.map_or(Ok(()), Err)
    }

    /// Returns the offset after the last record read from a partition.
    fn position(&self, topic: &str, partition: i32) -> i64 {
        let positions = self.client.position().unwrap_or_default();
        let position = positions.find_partition(topic, partition).map(|found| found.offset());
        if let Some(Offset::Offset(offset)) = position { offset } else { 0 }
    }

    /// Polls briefly for one record. Broker errors may be transient, so they are only stored.
    fn step(&mut self) {
        if self.refreshed_at.is_none_or(|refreshed_at| refreshed_at.elapsed() >= POLL) && self.needs_refresh() {
            self.last_error = self.assign_new().err().or(self.last_error.take());
            self.refreshed_at = Some(Instant::now());
        }
        match self.client.poll(POLL) {
            Some(Ok(message)) => self.records.push(received(&message)),
            Some(Err(error)) => self.last_error = Some(error),
            None => {}
        }
    }

    fn needs_refresh(&self) -> bool {
        let Topics { named, prefix } = &self.topics;
        let is_known = |name: &String| self.assigned.iter().any(|(topic, _)| topic == name);
        // Check less often once some topics are assigned, because the response lists every topic on the broker.
        let is_due = || self.refreshed_at.is_none_or(|refreshed_at| refreshed_at.elapsed() >= Duration::from_secs(1));
        !named.iter().all(is_known) || (prefix.is_some() && (self.assigned.is_empty() || is_due()))
    }

    /// Assigns any matching partitions that are not assigned yet.
    fn assign_new(&mut self) -> KafkaResult<()> {
        let metadata = self.metadata_client.metadata()?;
        let mut list = TopicPartitionList::new();
        for topic in metadata.topics().iter().filter(|topic| topic.error().is_none()) {
            let Topics { named, prefix } = &self.topics;
            let is_selected = named.iter().any(|name| name == topic.name())
                || prefix.as_ref().is_some_and(|prefix| topic.name().starts_with(prefix.as_str()));
            for partition in topic.partitions().iter().filter(|_| is_selected) {
                if self.assigned.insert((topic.name().to_owned(), partition.id())) {
                    list.add_partition_offset(topic.name(), partition.id(), Offset::Beginning)?;
                }
            }
        }
        if list.count() == 0 { Ok(()) } else { self.client.incremental_assign(&list) }
    }

    fn timed_out(&self, waiting_for: &str, limit: Duration) -> Error {
        Error::TimedOut {
            waiting_for: waiting_for.to_owned(),
            limit,
            count: self.records.len(),
            last: self.records.last().map_or("none".to_owned(), ToString::to_string),
            trouble: self.last_error.as_ref().map_or("none".to_owned(), ToString::to_string),
        }
    }
}

/// Checks whether a committed record exists at or after an offset. The end offset cannot show this, because the
/// remaining offsets may hold transaction markers or aborted records, which a `read_committed` consumer never receives.
pub(crate) struct Peek {
    client: Client,
}

impl Peek {
    pub(crate) fn new(bootstrap: &str) -> Result<Self, Error> {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", bootstrap)
            .set("group.id", "walpost-testkit")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "earliest")
            .set("isolation.level", "read_committed")
            .set("fetch.wait.max.ms", "50");
        Ok(Self { client: Client::new(&config).map_err(error("create a consumer"))? })
    }

    /// Returns true if such a record exists, or if the check is inconclusive.
    pub(crate) fn has_record_from(&self, topic: &str, partition: i32, offset: i64) -> bool {
        let mut list = TopicPartitionList::new();
        if list.add_partition_offset(topic, partition, Offset::Offset(offset)).is_err()
            || self.client.assign(&list).is_err()
        {
            return true;
        }
        let since = Instant::now();
        while since.elapsed() < REQUEST_TIMEOUT {
            match self.client.poll(POLL) {
                Some(Ok(_)) => return true,
                Some(Err(KafkaError::PartitionEOF(_))) => return false,
                Some(Err(_)) | None => {}
            }
        }
        true
    }
}

fn received(message: &BorrowedMessage<'_>) -> Received {
    let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
    Received {
        topic: message.topic().to_owned(),
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers.map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect(),
        timestamp_ms: message.timestamp().to_millis(),
    }
}

fn error(doing: &str) -> impl FnOnce(KafkaError) -> Error + use<> {
    let doing = doing.to_owned();
    move |source| Error::Kafka { doing, source }
}

#[cfg(test)]
mod tests {
    use rdkafka::message::{Header, OwnedHeaders};
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

    use super::*;
    use crate::servers::shared_kafka;

    const LIMIT: Duration = Duration::from_secs(30);

    fn name(label: &str) -> String {
        format!("{label}-{}", std::process::id())
    }

    fn producer() -> BaseProducer {
        ClientConfig::new().set("bootstrap.servers", shared_kafka().bootstrap()).create().unwrap()
    }

    #[test]
    fn reads_record_as_written() {
        let topic = name("read-back");
        shared_kafka().create_topic(&topic, 2).unwrap();
        let producer = producer();
        let header = |key, value| Header { key, value };
        let headers = OwnedHeaders::new()
            .insert(header("id", Some("7")))
            .insert(header("null", None::<&str>))
            .insert(header("id", Some("")));
        let record = BaseRecord::to(&topic).partition(1).key("k").payload("v").timestamp(1_234).headers(headers);
        producer.send(record).unwrap();
        producer.send(BaseRecord::<(), str>::to(&topic).partition(0).payload("")).unwrap();
        producer.send(BaseRecord::<str, ()>::to(&topic).partition(0).key("")).unwrap();
        producer.flush(LIMIT).unwrap();
        let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&topic]).unwrap();
        let read = consumer.read_to_end(LIMIT).unwrap();
        let of = |partition| read.iter().filter(move |record| record.partition == partition).collect::<Vec<_>>();
        let [full] = of(1)[..] else { panic!("{read:?}") };
        assert_eq!((full.key_text(), full.value_text(), full.timestamp_ms), ("k".into(), "v".into(), Some(1_234)));
        let value = |text: &str| Some(text.as_bytes().to_vec());
        assert_eq!(
            full.headers,
            [("id".to_owned(), value("7")), ("null".to_owned(), None), ("id".to_owned(), value(""))]
        );
        let [empty, tombstone] = of(0)[..] else { panic!("{read:?}") };
        assert_eq!((&empty.key, &empty.value), (&None, &Some(Vec::new())));
        assert_eq!((&tombstone.key, &tombstone.value), (&Some(Vec::new()), &None));
    }

    #[test]
    fn reads_topic_created_later() {
        let prefix = name("later");
        let topic = format!("{prefix}.a");
        let bootstrap = shared_kafka().bootstrap();
        let mut by_name = Consumer::of_topics(bootstrap, &[&topic]).unwrap();
        let mut by_prefix = Consumer::of_prefix(bootstrap, &prefix).unwrap();
        let mut by_either = Consumer::of_prefix(bootstrap, &name("none")).unwrap().and_topics(&[&topic]);
        assert!(by_name.read_to_end(LIMIT).unwrap().is_empty());
        assert!(by_prefix.read_to_end(LIMIT).unwrap().is_empty());
        assert!(by_prefix.wait_for(&[&topic], Duration::ZERO).unwrap_err().to_string().contains(&topic));
        shared_kafka().create_topic(&topic, 1).unwrap();
        by_prefix.wait_for(&[&topic], LIMIT).unwrap();
        let producer = producer();
        producer.send(BaseRecord::to(&topic).key("k").payload("v")).unwrap();
        producer.flush(LIMIT).unwrap();
        by_name.read_count(1, LIMIT).unwrap();
        by_prefix.read_count(1, LIMIT).unwrap();
        by_either.read_count(1, LIMIT).unwrap();
    }

    #[test]
    fn timeout_names_the_condition() {
        let topic = name("silent");
        shared_kafka().create_topic(&topic, 1).unwrap();
        let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[&topic]).unwrap();
        let error = consumer.read_until("the moon", Duration::from_millis(1), |_| false).unwrap_err();
        assert!(error.to_string().contains("the moon"), "{error}");
    }
}
