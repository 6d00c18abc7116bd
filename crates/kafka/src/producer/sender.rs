//! Passes batches to one client, so that each becomes one request.
//!
//! librdkafka has no call that takes a whole batch with headers. The sender passes the records in one by one while the
//! client's `linger.ms` holds them back, and then flushes.
//!
//! A flush wakes two threads twice, which costs more than sending one record. So while every batch in flight is a
//! single record, the sender lowers the client's batch size to one instead. The client then sends each record at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Notify;

use super::by_topic::ByTopic;
use super::record::is_legal_topic;
use crate::client::inbox::{Slot, Tag};
use crate::client::message::Message;
use crate::client::{Client, raw};

/// How long a flush lasts if records stay unacknowledged. It has to outlast the wakeup of the client's threads and, in
/// a transaction, the registration of new partitions. A record that misses it waits for the client's `linger.ms`.
const FLUSH_LIMIT: Duration = Duration::from_millis(10);

/// A client and its topic handles. Dropping it can block, as dropping a [`Client`] does.
pub(super) struct Sender {
    topics: ByTopic<raw::Topic>,
    client: Client,
    /// Whether the client's batch size is one record.
    sends_at_once: bool,
    /// Whether the client holds back a record until the next flush.
    is_unflushed: bool,
    /// The number of flushes that have not ended.
    flushes: Arc<AtomicUsize>,
    /// The client's `allow.auto.create.topics`, once this sender has set it.
    creates_topics: Option<bool>,
}

impl Sender {
    pub(super) fn new(client: Client) -> Self {
        Self {
            topics: ByTopic::default(),
            client,
            sends_at_once: false,
            is_unflushed: false,
            flushes: Arc::default(),
            creates_topics: None,
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns this sender's number for a topic. Topics are numbered from 0, in the order of their first use.
    pub(super) fn open_topic(&mut self, name: &Arc<str>) -> Result<usize, Code> {
        self.topics.index_of(name, |_| {
            if !is_legal_topic(name) {
                return Err(Code::InvalidTopic);
            }
            raw::Topic::new(self.client.raw(), name)
        })
    }

    /// Must run before the client gets a batch's first record, or it would split the batch into several requests.
    pub(super) fn adjust_batch_size(&mut self, sends_at_once: bool, max_records: usize) {
        if sends_at_once != self.sends_at_once {
            self.sends_at_once = sends_at_once;
            self.client.raw().set_records_per_request(if sends_at_once { 1 } else { max_records });
        }
    }

    pub(super) fn allow_topic_creation(&mut self, is_allowed: bool) {
        if self.creates_topics != Some(is_allowed) {
            self.creates_topics = Some(is_allowed);
            self.client.raw().allow_topic_creation(is_allowed);
        }
    }

    pub(super) fn produce(
        &mut self,
        topic: &Arc<str>,
        partition: Option<i32>,
        slot: Slot,
        message: &Message,
    ) -> Result<(), Code> {
        let tag =
            Tag { slot, asks_for_partition: message.partition.is_some(), is_dated_by_row: message.is_dated_by_row };
        let topic = self.open_topic(topic)?;
        let handle = self.topics.get_mut(topic).ok_or(Code::UnknownTopic)?;
        handle.produce(message, partition.or(message.partition), tag.to_opaque())?;
        self.is_unflushed |= !self.sends_at_once;
        Ok(())
    }

    /// Starts a flush if the client holds back a record, and notifies `ended` afterwards.
    pub(super) fn flush(&mut self, ended: &Arc<Notify>) {
        if !std::mem::take(&mut self.is_unflushed) {
            return;
        }
        let client = self.client.clone();
        let flushes = Arc::clone(&self.flushes);
        let ended = Arc::clone(ended);
        flushes.fetch_add(1, Ordering::SeqCst);
        tokio::task::spawn_blocking(move || {
            client.raw().flush(FLUSH_LIMIT);
            flushes.fetch_sub(1, Ordering::SeqCst);
            ended.notify_one();
        });
    }

    pub(super) fn is_flushing(&self) -> bool {
        self.flushes.load(Ordering::SeqCst) > 0
    }
}
