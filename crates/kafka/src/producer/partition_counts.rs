//! Looks up the partition counts of topics in the background.
//!
//! The producer chooses each record's partition itself, so it needs the counts. It fetches a topic's count with the
//! first record, and then at librdkafka's metadata refresh interval. It also does so while idle, because that is when
//! operators add partitions to topics whose order matters. A lookup for a record also creates a missing
//! topic, if so configured.
//!
//! Keys are hashed by the count in [`KeyPartitions`], which added partitions do not change.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;

use super::batching::Partitions;
use super::topic_creation;
use crate::client::Client;
use crate::settings::{KeyPartitions, Settings};

/// The time limit for one lookup. A failed lookup is retried with the next record, or at the next refresh if a count is
/// already known.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of lookups that run at once. Each takes a round trip and a thread. librdkafka's request for several
/// topics is no alternative, because it may create any topic in its cache (`rd_kafka_metadata`).
const THREADS: usize = 8;

/// How long a lookup's result counts as current when a row names a partition beyond it.
const CURRENT_FOR: Duration = Duration::from_secs(1);

/// How often to look for a topic that was just created.
const CREATION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How many times to look for a topic that walpost has created.
const CREATION_POLLS: usize = 100;

/// The same for a topic that the broker was asked to create. Its answer does not say whether it will.
const AUTO_CREATION_POLLS: usize = 20;

/// A broker with outdated metadata can report too few partitions. A lower count must therefore last for this many further
/// lookups, with this pause before each.
const LOWER_COUNT_LOOKUPS: usize = 2;
const LOWER_COUNT_PAUSE: Duration = Duration::from_millis(500);

/// A topic's index, and its partitions if the lookup succeeded.
pub(super) type Answer = (usize, Option<Partitions>);

/// A topic's index, and the result of its lookup.
type Lookup = (usize, Result<Partitions, Code>);

#[derive(Debug, Clone)]
struct Topic {
    index: usize,
    name: Arc<str>,
    count: Option<usize>,
    /// The error of the last lookup.
    error: Option<Code>,
    is_lookup_pending: bool,
    /// Whether a record needs the pending lookup. A refresh must not recreate a deleted topic.
    is_needed: bool,
    answered_at: Option<Instant>,
}

impl Topic {
    fn is_deleted(&self) -> bool {
        self.count.is_some() && self.error == Some(Code::UnknownTopicOrPartition)
    }
}

/// The known counts, and the lookups that are queued or running.
#[derive(Debug)]
pub(super) struct PartitionCounts {
    topics: Vec<Topic>,
    /// How many of them are deleted.
    deleted: usize,
    queued: Vec<Topic>,
    /// The number of lookups that have started and whose answers have not been taken.
    running: usize,
    /// How many of them are for topics whose count is unknown.
    running_for_new: usize,
    sender: UnboundedSender<Lookup>,
    answers: UnboundedReceiver<Lookup>,
    refresh_interval: Option<Duration>,
    refresh_at: Option<Instant>,
    /// The settings, if missing topics are created.
    creator: Option<Arc<Settings>>,
    /// Whether a lookup for a record asks the broker to create its topic.
    broker_may_create: bool,
    key_partitions: Arc<KeyPartitions>,
    /// The version of those counts that the producer has applied.
    applied_version: u64,
}

impl PartitionCounts {
    pub(super) fn new(settings: &Settings) -> Self {
        let refresh_interval = settings.metadata_refresh();
        let refresh_at = refresh_interval.map(|interval| Instant::now() + interval);
        let (sender, answers) = unbounded_channel();
        Self {
            topics: Vec::new(),
            deleted: 0,
            queued: Vec::new(),
            running: 0,
            running_for_new: 0,
            sender,
            answers,
            refresh_interval,
            refresh_at,
            creator: settings.topic_creation().map(|_| Arc::new(settings.clone())),
            broker_may_create: settings.creates_topics(),
            key_partitions: Arc::clone(settings.key_partitions()),
            applied_version: 0,
        }
    }

    /// Forgets the topics and lookups of a client that was replaced.
    pub(super) fn reset(&mut self, settings: &Settings) {
        *self = Self::new(settings);
    }

    /// Registers a topic and queues its lookup. Topics are numbered from 0.
    pub(super) fn add_topic(&mut self, name: Arc<str>) {
        let index = self.topics.len();
        self.topics.push(Topic {
            index,
            name,
            count: None,
            error: None,
            is_lookup_pending: false,
            is_needed: false,
            answered_at: None,
        });
        self.request(index);
    }

    /// Returns the number of registered topics.
    pub(super) fn len(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn name(&self, topic: usize) -> &Arc<str> {
        &self.topics[topic].name
    }

    pub(super) fn shared_name(&self, topic: usize) -> Arc<str> {
        Arc::clone(&self.topics[topic].name)
    }

    /// Returns the count by which a topic's keys are hashed, if this process or the database has one.
    pub(super) fn for_keys(&self, topic: usize) -> Option<usize> {
        self.key_partitions.for_keys(self.name(topic))
    }

    /// Returns whether stored counts have arrived since the last call.
    pub(super) fn take_stored_change(&mut self) -> bool {
        let version = self.key_partitions.version();
        std::mem::replace(&mut self.applied_version, version) != version
    }

    /// Returns why the last lookup found a topic closed, unless this client has seen it open.
    pub(super) fn refusal(&self, topic: usize) -> Option<Code> {
        let Topic { count, error, .. } = self.topics[topic];
        error.filter(|code| {
            count.is_none() && matches!(code, Code::UnknownTopicOrPartition | Code::TopicAuthorizationFailed)
        })
    }

    /// Returns the number of topics that this client has seen open, and that their last lookup did not find.
    pub(super) fn deleted_topics(&self) -> usize {
        self.deleted
    }

    /// Queues a lookup for a record, unless one is pending for this topic.
    pub(super) fn request(&mut self, topic: usize) {
        self.queue(topic, true);
    }

    fn queue(&mut self, topic: usize, is_needed: bool) {
        let topic = &mut self.topics[topic];
        if !topic.is_lookup_pending {
            topic.is_lookup_pending = true;
            topic.is_needed = is_needed;
            self.queued.push(topic.clone());
        }
    }

    /// Returns whether a lookup for the topic has just ended. If not, queues one.
    pub(super) fn confirm(&mut self, topic: usize) -> bool {
        let is_current = self.topics[topic].answered_at.is_some_and(|answered_at| answered_at.elapsed() < CURRENT_FOR);
        if !is_current {
            self.request(topic);
        }
        is_current
    }

    /// Returns when the known counts are next refreshed.
    pub(super) fn refresh_at(&self) -> Option<Instant> {
        self.refresh_at
    }

    /// Queues a refresh if one is due, and starts the queued lookups. Lookups for new topics run one group at a time,
    /// which bounds the number of threads.
    pub(super) fn start_lookups(&mut self, client: &Client, now: Instant) {
        if self.refresh_at.is_some_and(|refresh_at| now >= refresh_at) {
            self.refresh_at = self.refresh_interval.map(|interval| now + interval);
            for topic in 0..self.topics.len() {
                if self.topics[topic].count.is_some() {
                    self.queue(topic, false);
                }
            }
        }
        if self.queued.is_empty() || self.running_for_new > 0 {
            return;
        }
        let queued = std::mem::take(&mut self.queued);
        self.running += queued.len();
        self.running_for_new = queued.iter().filter(|topic| topic.count.is_none()).count();
        for topics in queued.chunks(queued.len().div_ceil(THREADS)) {
            let client = client.clone();
            let topics = topics.to_vec();
            let sender = self.sender.clone();
            let creator = self.creator.clone();
            let keys = Arc::clone(&self.key_partitions);
            let broker_may_create = self.broker_may_create;
            tokio::task::spawn_blocking(move || {
                look_up(&client, creator.as_deref(), broker_may_create, &keys, topics, &sender);
            });
        }
    }

    /// Returns the next answer, if one has arrived.
    pub(super) fn try_next(&mut self) -> Option<Answer> {
        let answer = if self.running > 0 { self.answers.try_recv().ok()? } else { return None };
        Some(self.on_answer(answer))
    }

    /// Waits for the next answer. Cancel-safe.
    pub(super) async fn next(&mut self) -> Answer {
        let answer = if self.running > 0 { self.answers.recv().await } else { None };
        match answer {
            Some(answer) => self.on_answer(answer),
            None => std::future::pending().await,
        }
    }

    fn on_answer(&mut self, (index, result): Lookup) -> Answer {
        let found = result.ok();
        let count = found.map(|partitions| partitions.count);
        self.running -= 1;
        let topic = &mut self.topics[index];
        if topic.count.is_none() {
            self.running_for_new -= 1;
        }
        if topic.is_deleted() {
            self.deleted -= 1;
        }
        topic.error = result.err();
        if topic.is_deleted() {
            self.deleted += 1;
        }
        topic.answered_at = Some(Instant::now());
        topic.is_lookup_pending = false;
        topic.count = count.or(topic.count);
        if let Some(count) = count {
            self.key_partitions.observe(&topic.name, count);
        }
        (index, found)
    }
}

/// Looks up one topic after another, until the receiver is dropped.
fn look_up(
    client: &Client,
    creator: Option<&Settings>,
    broker_may_create: bool,
    keys: &KeyPartitions,
    topics: Vec<Topic>,
    answers: &UnboundedSender<Lookup>,
) {
    for Topic { index, name: topic, is_needed, count: known_count, answered_at, .. } in topics {
        // Later, records can be on their way to the topic.
        let is_first = known_count.is_none();
        let found = match (fetch_partitions(client, &topic), creator) {
            (Err(Code::UnknownTopicOrPartition), Some(settings))
                if is_needed && topic_creation::create(settings, &topic) =>
            {
                await_partitions(client, &topic, CREATION_POLLS).ok_or(Code::Unknown)
            }
            // The broker calls a topic unknown in the very answer with which it starts to create it.
            (Err(missing @ Code::UnknownTopicOrPartition), None) if broker_may_create && answered_at.is_none() => {
                await_partitions(client, &topic, AUTO_CREATION_POLLS).ok_or(missing)
            }
            (found, _) => found,
        };
        let found = found.and_then(|first| settle(keys, &topic, first, || fetch_partitions(client, &topic)));
        if let Ok(Partitions { count, .. }) = found
            && let Some(for_keys) = keys.for_keys(&topic).filter(|for_keys| is_first && *for_keys < count)
            && was_never_written(client, &topic, for_keys)
        {
            keys.replace(&topic, count);
        }
        if answers.send((index, found)).is_err() {
            return;
        }
    }
}

/// Repeats a lookup that has found fewer partitions than the keys use. If that lasts, the topic was recreated.
fn settle(
    keys: &KeyPartitions,
    topic: &str,
    mut found: Partitions,
    mut fetch: impl FnMut() -> Result<Partitions, Code>,
) -> Result<Partitions, Code> {
    for _ in 0..LOWER_COUNT_LOOKUPS {
        if keys.for_keys(topic).is_none_or(|for_keys| for_keys <= found.count) {
            return Ok(found);
        }
        std::thread::sleep(LOWER_COUNT_PAUSE);
        found = fetch()?;
    }
    keys.replace(topic, found.count);
    Ok(found)
}

/// Returns whether the first partitions of a topic have never had a record, so that no key can overtake one. Offsets
/// begin again only if a topic is recreated.
pub(crate) fn was_never_written(client: &Client, topic: &str, partitions: usize) -> bool {
    let is_new = |partition| client.client().fetch_watermarks(topic, partition, TIMEOUT).is_ok_and(|(_, end)| end == 0);
    (0..).take(partitions).all(is_new)
}

/// Polls for a new topic, because Kafka does not signal when all brokers have learned of it.
fn await_partitions(client: &Client, topic: &str, polls: usize) -> Option<Partitions> {
    let poll = |_| {
        std::thread::sleep(CREATION_POLL_INTERVAL);
        fetch_partitions(client, topic)
    };
    (0..polls).map(poll).find(|found| *found != Err(Code::UnknownTopicOrPartition))?.ok()
}

pub(crate) fn fetch_count(client: &Client, topic: &str) -> Result<usize, Code> {
    fetch_partitions(client, topic).map(|partitions| partitions.count)
}

fn fetch_partitions(client: &Client, topic: &str) -> Result<Partitions, Code> {
    let metadata = client.client().fetch_metadata(Some(topic), TIMEOUT).map_err(|_| Code::Unknown)?;
    let found = metadata.topics().iter().find(|found| found.name() == topic).ok_or(Code::Unknown)?;
    if let Some(error) = found.error() {
        return Err(error.into());
    }
    let partitions = found.partitions();
    if partitions.is_empty() {
        return Err(Code::Unknown);
    }
    let are_replicated = partitions.iter().any(|partition| partition.replicas().len() > 1);
    Ok(Partitions { count: partitions.len(), are_replicated })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_follow_only_a_lower_count_that_lasts() {
        let partitions = |count| Partitions { count, are_replicated: false };
        for (answers, for_keys) in [(&[12][..], 6), (&[3, 6], 6), (&[3, 3, 6], 6), (&[3, 3, 3], 3)] {
            let keys = KeyPartitions::default();
            keys.observe("orders", 6);
            let mut later = answers[1..].iter();
            let found = settle(&keys, "orders", partitions(answers[0]), || Ok(partitions(*later.next().unwrap())));
            assert_eq!(found.unwrap().count, *answers.last().unwrap());
            assert_eq!(keys.for_keys("orders"), Some(for_keys), "{answers:?}");
        }
    }
}
