//! Reads the DLQ topic into the index, and fetches documents on demand.
//!
//! The consumer is reused but is assigned only during a read, so that it fetches nothing while idle. Events from the
//! previous assignment can still arrive after a new one, so a single event never proves that a record is missing. The
//! consumer's calls block, so they run off the event loop.
//!
//! The index may be older than the consumer, because it can come from an earlier connection of this process. A new
//! consumer therefore checks that the last indexed record is still at its offset. If it is not, the topic was
//! recreated, truncated or compacted, and is reread from the beginning.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::Message as _;
use rdkafka::consumer::Consumer as _;
use rdkafka::message::{BorrowedMessage, Headers as _};
use rdkafka::topic_partition_list::Offset;
use tracing::{debug, warn};

use super::index::{Index, TopicRecord};
use super::parts::{PART_HEADER, WRITE_ID_HEADER};
use crate::client::run_in_background;
use crate::internal_topic::PARTITION;
use crate::reader;
use crate::reader::{Client, Next, ReadError};
use crate::settings::Settings;

/// How long fetching one record may take.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The largest gap, in records, to read through. For a record further ahead, the consumer seeks.
const MAX_GAP: i64 = 100;

/// Keeps a relay's index of the DLQ topic from one connection to the next.
#[derive(Debug, Clone)]
pub struct DlqCache(pub(super) SharedIndex);

impl DlqCache {
    /// Creates an empty cache.
    #[must_use]
    pub fn new(relay: &str) -> Self {
        Self(SharedIndex::new(relay, false))
    }
}

/// An index shared by a relay's sink and store, or by successive stores.
#[derive(Debug, Clone)]
pub(crate) struct SharedIndex(Arc<Mutex<Index>>);

impl SharedIndex {
    pub(crate) fn new(relay: &str, is_detailed: bool) -> Self {
        Self(Arc::new(Mutex::new(Index::new(relay, is_detailed))))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A consumer of the DLQ topic, and the index that it updates.
pub(super) struct IndexReader {
    settings: Settings,
    topic: Arc<str>,
    index: SharedIndex,
    /// `None` while a blocking task uses the consumer, and after that task fails.
    client: Option<Client>,
    has_read: bool,
}

impl std::fmt::Debug for IndexReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IndexReader").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl IndexReader {
    pub(super) fn new(settings: Settings, topic: &str, index: SharedIndex) -> Self {
        Self { settings, topic: topic.into(), index, client: None, has_read: false }
    }

    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    /// Applies all newly committed records to the index.
    pub(super) async fn catch_up(&mut self) -> Result<(), ReadError> {
        let index = self.index.clone();
        index.lock().clear_if_stale(Instant::now());
        if self.has_read && index.lock().next() == 0 {
            // The consumer's buffered events continue the previous read, so they are useless for a read from the
            // beginning.
            self.drop_client();
        }
        self.work(move |client, topic, is_new| read_new_records(client, topic, &index, is_new)).await?;
        let next = self.index().next();
        self.has_read = next > 0;
        Ok(())
    }

    /// Returns the values of the records at these offsets, omitting records that no longer exist.
    pub(super) async fn values(&mut self, mut offsets: Vec<i64>) -> Result<BTreeMap<i64, Vec<u8>>, ReadError> {
        offsets.sort_unstable();
        self.work(move |client, topic, _| read_at(client, topic, &offsets)).await
    }

    /// Runs `work` with the consumer on a blocking thread, passing whether the consumer is new. After a failure or
    /// cancellation, the next call creates a new consumer.
    async fn work<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Client, &str, bool) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let settings = self.settings.clone();
        let topic = Arc::clone(&self.topic);
        let client = self.client.take();
        let task = tokio::task::spawn_blocking(move || {
            let is_new = client.is_none();
            let client = match client {
                Some(client) => client,
                None => {
                    let client = reader::connect(&settings, None, &topic)?;
                    reader::partition_ids(&client, &topic, |id| id == PARTITION)?;
                    client
                }
            };
            let done = work(&client, &topic, is_new)?;
            // Stop fetching while idle.
            client.unassign().map_err(|error| reader::failed(&topic, &error))?;
            Ok((done, client))
        });
        let task_failed =
            |_| ReadError::Kafka { topic: self.topic.to_string(), reason: "the reader task exited".to_owned() };
        let (done, client) = task.await.map_err(task_failed).flatten()?;
        self.client = Some(client);
        Ok(done)
    }

    fn drop_client(&mut self) {
        if let Some(client) = self.client.take() {
            // Dropping the consumer joins its threads, which may be asleep.
            run_in_background(move || drop(client));
        }
    }
}

impl Drop for IndexReader {
    fn drop(&mut self) {
        self.drop_client();
    }
}

fn read_new_records(client: &Client, topic: &str, index: &SharedIndex, is_new: bool) -> Result<(), ReadError> {
    let end = reader::end_offset(client, topic, PARTITION)?;
    if is_new && !matches_topic(client, topic, index, end)? {
        index.lock().clear();
    }
    let topic_changed = || {
        let reason = "it was recreated or lost acknowledged records; rereading it from the beginning".to_owned();
        ReadError::Kafka { topic: topic.to_owned(), reason }
    };
    let (generation, next) = {
        let mut index = index.lock();
        if end < index.next() {
            index.clear();
            return Err(topic_changed());
        }
        (index.generation(), index.next())
    };
    // A reader from an earlier connection may still be running. If either one clears the index, the other must stop.
    let lock_current = || Some(index.lock()).filter(|index| index.generation() == generation).ok_or_else(topic_changed);
    if next < end {
        let start = if next == 0 { Offset::Beginning } else { Offset::Offset(next) };
        reader::read_until(client, topic, (PARTITION, start), end, |message| {
            lock_current()?.apply(&to_record(message));
            Ok(())
        })?;
    }
    lock_current()?.has_read_to(end);
    Ok(())
}

/// Returns whether the index was built from this topic.
fn matches_topic(client: &Client, topic: &str, index: &SharedIndex, end: i64) -> Result<bool, ReadError> {
    let (next, last_record) = {
        let index = index.lock();
        (index.next(), index.last_record())
    };
    if next == 0 {
        return Ok(true);
    }
    let Some((offset, hash)) = last_record.filter(|_| next <= end) else { return Ok(false) };
    reader::assign(client, topic, PARTITION, Offset::Offset(offset))?;
    let is_same = find(client, topic, offset, |message| to_record(message).hash() == hash)?.unwrap_or(false);
    if is_same {
        debug!(next, end, "the cached DLQ index is valid; resuming from its last offset");
    } else {
        warn!(
            code = "dlq_topic_changed",
            topic, "the DLQ topic changed since the last read; rereading it from the beginning"
        );
    }
    Ok(is_same)
}

fn to_record<'a>(message: &'a BorrowedMessage<'_>) -> TopicRecord<'a> {
    let header = |name: &str| {
        let headers = message.headers()?;
        headers.iter().find(|header| header.key == name).and_then(|header| header.value)
    };
    TopicRecord {
        offset: message.offset(),
        key: message.key().unwrap_or_default(),
        value: message.payload(),
        part: header(PART_HEADER),
        write_id: header(WRITE_ID_HEADER),
    }
}

fn read_at(client: &Client, topic: &str, offsets: &[i64]) -> Result<BTreeMap<i64, Vec<u8>>, ReadError> {
    let mut values = BTreeMap::new();
    let mut next: Option<i64> = None;
    for target in offsets {
        if next.is_none_or(|next| *target < next || *target - next > MAX_GAP) {
            reader::assign(client, topic, PARTITION, Offset::Offset(*target))?;
        }
        if let Some(value) = read_one(client, topic, *target)? {
            values.insert(*target, value);
        }
        next = Some(target + 1);
    }
    Ok(values)
}

fn read_one(client: &Client, topic: &str, target: i64) -> Result<Option<Vec<u8>>, ReadError> {
    let value = |message: &BorrowedMessage<'_>| message.payload().map(<[u8]>::to_vec);
    Ok(find(client, topic, target, value)?.flatten())
}

/// Reads up to the record at `target`, or returns `None` if there is no such record. The consumer must pass the offset
/// twice, because the first event may be left over from the previous assignment.
fn find<T>(
    client: &Client,
    topic: &str,
    target: i64,
    take: impl Fn(&BorrowedMessage<'_>) -> T,
) -> Result<Option<T>, ReadError> {
    let since = Instant::now();
    let mut passed = 0;
    while since.elapsed() < FETCH_TIMEOUT {
        match reader::next(client, topic)? {
            Next::Nothing => continue,
            Next::Message(message) if message.offset() < target => continue,
            Next::Message(message) if message.offset() == target => return Ok(Some(take(&message))),
            Next::Message(_) | Next::End(_) if passed > 0 => return Ok(None),
            Next::Message(_) | Next::End(_) => {}
        }
        passed += 1;
        reader::assign(client, topic, PARTITION, Offset::Offset(target))?;
    }
    Err(ReadError::Deadline { topic: topic.to_owned() })
}
