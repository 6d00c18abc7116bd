//! Moves records from the caller to the [batcher](super::batching), and batches from there to the
//! [clients](super::pool).

use std::time::Duration;

use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Refusal, Ticket};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, raise};
use walpost_core::problem::subject::Subject;
use walpost_core::record::Record;
use walpost_core::severity::Severity;

use super::batching::{Batch, Destination, Entry, FIRST_CLIENT, Partitions};
use super::cause::PurgeCause;
use super::record::{message_of, undelivered};
use super::{Producer, Reported};
use crate::client::classify::{self, Undelivered};
use crate::client::inbox::{DeliveryError, Report, Slot};
use crate::client::message::Message;

/// How long a partition must be stalled before it is logged.
const STALL_LOG_DELAY: Duration = Duration::from_secs(5);
/// The shortest time between two such log events.
const STALL_LOG_INTERVAL: Duration = Duration::from_mins(1);

impl Producer {
    /// Accepts a record. It is sent once the caller waits for reports.
    pub(crate) fn enqueue(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        if self.client().context().is_shut() {
            return Err(self.shut_reason(&undelivered(record)).into());
        }
        let mut message = message_of(record)?;
        let topic = self.topic_of(record)?;
        self.redate(topic, &mut message)?;
        let timestamp_ms = message.timestamp_ms;
        let (data, bytes) = message.sizes();
        if data > self.max_record_bytes {
            return Err(self.refusal(Code::MessageSizeTooLarge, record));
        }
        if !self.batcher.has_room(bytes) {
            return Err(Refusal::Full);
        }
        self.apply_counts();
        // The record must not overtake one that the caller has yet to defer.
        if !self.deferred.is_empty() {
            return Err(Refusal::Full);
        }
        if self.defers_closed_routes && self.counts.refusal(topic).is_some() {
            self.counts.request(topic);
        }
        let destination = self.partitioner.destination(record);
        let queue = self.batcher.queue_for(topic, destination);
        let is_idle = self.batcher.is_idle(queue);
        let was_idle = self.batcher.outstanding() == 0;
        // The partition that a row names may have been added since the last lookup, and so may the confirmed ones.
        let is_out_of_range = self.batcher.is_out_of_range(topic, destination);
        if (is_out_of_range || self.batcher.lacks_key_partitions(topic)) && !self.counts.confirm(topic) {
            self.awaits_lookup = true;
            return Err(Refusal::Full);
        }
        // If the client rejected a record from a queue, all later records would fail with it and need a reset. A record
        // that it may reject therefore goes to the client now, and the caller gets the error.
        let may_be_rejected = bytes > self.max_record_bytes || is_out_of_range;
        if may_be_rejected && !is_idle {
            return Err(Refusal::Full);
        }
        if may_be_rejected {
            let partition = self.batcher.partition(queue);
            let produced =
                self.produce(FIRST_CLIENT, topic, partition, destination, Slot { queue, position: 0 }, &message);
            if let Err(code) = produced {
                if self.may_succeed_with_new_client(queue, &message.error(code, &record.topic)) {
                    self.client().context().shut();
                    return Err(self.shut_reason(&undelivered(record)).into());
                }
                return Err(self.refusal(code, record));
            }
            self.batcher.on_sent_alone(queue, ticket, bytes, Instant::now());
        } else {
            self.batcher.push(queue, Entry { ticket, destination, bytes, record: message }, Instant::now);
        }
        if was_idle {
            self.probe.on_wait_start();
        }
        self.last = Some((ticket, timestamp_ms));
        if is_idle {
            self.probe.set_topic(&record.topic);
        }
        Ok(())
    }

    /// Returns the number of a record's topic, and registers a new topic.
    fn topic_of(&mut self, record: &Record) -> Result<usize, Failure> {
        let opened = self.pool.first_sender().open_topic(&record.topic);
        let topic =
            opened.map_err(|code| classify::failure(code, &undelivered(record), &self.settings.servers_argument()))?;
        if topic == self.counts.len() {
            self.batcher.add_topic();
            self.counts.add_topic(record.topic.clone());
        }
        Ok(topic)
    }

    /// Sends all waiting records as soon as their partitions allow it.
    pub(crate) fn send_now(&mut self) {
        self.batcher.hurry();
        self.send_due();
    }

    /// Passes the batches that are due to the client, and starts the partition count lookups.
    pub(super) fn send_due(&mut self) {
        let now = Instant::now();
        self.apply_counts();
        self.batcher.tick(now);
        self.report_stall(now);
        self.adjust_pool(now);
        self.watch_oldest_batch(now);
        self.limit_topic_creation();
        let flushing = self.pool.flushing();
        while !self.client().context().is_shut()
            && let Some(batch) = self.batcher.next_batch(now, flushing)
        {
            self.send(batch);
        }
        // The failure that shut the client must be reported first, because the caller may act on the first one alone.
        if self.client().context().is_shut() && self.batcher.has_failed_or_drained() {
            self.withdraw_waiting();
        }
        self.counts.start_lookups(self.pool.first(), now);
        self.retention.expiries.start(self.pool.first());
        self.pool.flush();
    }

    /// Applies `allow.auto.create.topics` only while records are pending. Otherwise the probe, or a refresh of the
    /// metadata, would recreate a deleted topic that no event needs.
    fn limit_topic_creation(&mut self) {
        if !self.creates_topics {
            return;
        }
        let has_records = self.outstanding() > 0;
        for sender in self.pool.senders() {
            sender.allow_topic_creation(has_records);
        }
    }

    /// Returns when [`send_due`](Self::send_due) has work again, unless another event comes first.
    pub(super) fn next_send_at(&mut self) -> Option<Instant> {
        let batch_at = self.batcher.deadline(self.pool.flushing());
        [batch_at, self.counts.refresh_at(), self.watch_at(), self.adjust_pool_at()].into_iter().flatten().min()
    }

    /// Reports the records that have not reached the client as withdrawn.
    pub(super) fn withdraw_waiting(&mut self) {
        for (topic, ticket) in self.batcher.withdraw() {
            let topic = self.counts.name(topic).to_string();
            let error =
                DeliveryError { code: Code::PurgeQueue, topic, size: 0, partition: None, is_dated_by_row: false };
            self.reports.push(Reported { ticket, outcome: Err(Box::new(error)) });
        }
    }

    /// Moves all reports from the inbox to `reports`.
    pub(super) fn collect(&mut self) {
        let now = Instant::now();
        let mut collected = std::mem::take(&mut self.collected);
        self.client().context().inbox().take(&mut collected);
        let now_ms = classify::now_ms();
        for Report { slot, mut outcome } in collected.drain(..) {
            if let Err(error) = &mut outcome
                && self.may_succeed_with_new_client(slot.queue, error)
            {
                error.code = Code::PurgeQueue;
            }
            if slot.position == 0
                && outcome.is_ok()
                && let Some((topic, age)) = self.retention.old_batch(slot.queue, now_ms)
            {
                self.retention.check(&self.settings, self.counts.shared_name(topic), age);
            }
            let ticket = self.batcher.on_report(slot, outcome.as_ref().ok().copied(), now);
            self.reports.extend(ticket.map(|ticket| Reported { ticket, outcome: outcome.map(drop) }));
        }
        self.collected = collected;
    }

    /// Returns whether an error may come from a client's outdated metadata. Such a record counts as withdrawn, and the
    /// next client looks up its topic again.
    fn may_succeed_with_new_client(&self, queue: usize, error: &DeliveryError) -> bool {
        // A record without a partition follows a failed lookup, so its error is current. Only the count for its key may
        // be that of a topic that was recreated since.
        let Some(partition) = self.batcher.partition(queue) else {
            let has_key_count = self.settings.key_partitions().for_keys(&error.topic).is_some();
            return error.code == Code::UnknownPartition && error.partition.is_none() && has_key_count;
        };
        let is_from_extra_client = self.batcher.sender_of(queue).is_some_and(|client| client != FIRST_CLIENT);
        // If the topic was deleted, the next lookup creates it.
        let is_recreated = self.creates_topics || self.settings.topic_creation().is_some();
        match error.code {
            Code::UnknownTopic | Code::UnknownPartition if is_from_extra_client || is_recreated => true,
            // The broker has reported the deletion before the client's metadata did.
            Code::UnknownTopicOrPartition | Code::UnknownTopicId => is_recreated,
            // The producer chose a partition that a recreated topic lacks.
            Code::UnknownPartition => error.partition.is_none() && partition > 0,
            _ => false,
        }
    }

    /// Passes a batch to the client. If the client rejects a record, that record and all later ones fail.
    fn send(&mut self, batch: Batch<Message>) {
        let Batch { queue, client, topic, partition, entries } = batch;
        if let Some(sender) = self.pool.sender(client) {
            let sends_at_once = self.batcher.has_only_single_records_in_flight(client);
            sender.adjust_batch_size(sends_at_once, self.batcher.max_batch_records());
        }
        let mut is_rejected = false;
        for (position, Entry { record: message, destination, .. }) in entries.into_iter().enumerate() {
            let slot = Slot { queue, position };
            let produced = if is_rejected {
                Err(Code::PurgeQueue)
            } else {
                self.produce(client, topic, partition, destination, slot, &message)
            };
            if let Err(code) = produced {
                is_rejected = true;
                let error = message.error(code, self.counts.name(topic));
                self.client().context().shut();
                self.client().context().inbox().put(Report { slot, outcome: Err(Box::new(error)) });
            }
        }
    }

    /// Places a key after a failed lookup. The client would hash it by the topic's present count.
    fn partition_of_key(&self, topic: usize, destination: Destination) -> Option<i32> {
        let Destination::Hash(hash) = destination else { return None };
        i32::try_from(usize::try_from(hash).ok()?.checked_rem(self.counts.for_keys(topic)?)?).ok()
    }

    fn produce(
        &mut self,
        client: usize,
        topic: usize,
        partition: Option<i32>,
        destination: Destination,
        slot: Slot,
        message: &Message,
    ) -> Result<(), Code> {
        let chosen = partition.or_else(|| self.partition_of_key(topic, destination));
        let sender = self.pool.sender(client).ok_or(Code::PurgeQueue)?;
        sender.produce(self.counts.name(topic), chosen, slot, message)?;
        self.retention.on_sent(slot, topic, message.timestamp_ms);
        if partition.is_none() {
            self.counts.request(topic);
        }
        Ok(())
    }

    fn report_stall(&mut self, now: Instant) {
        let Some((topic, partition, stuck_since)) = self.batcher.stalled() else {
            if let Some(subject) = self.stalled_topic.take() {
                lasting::clear(codes::PARTITION_STALLED, subject);
            }
            return;
        };
        let age = now.saturating_duration_since(stuck_since);
        if age < STALL_LOG_DELAY || self.stall_logged_at.is_some_and(|at| now < at + STALL_LOG_INTERVAL) {
            return;
        }
        self.stall_logged_at = Some(now);
        let topic: &str = self.counts.name(topic);
        let subject = Subject::topic(topic);
        // A leader election can stall a partition for some seconds.
        let severity = if age < STALL_LOG_INTERVAL { Severity::Warning } else { Severity::Error };
        let message = format!(
            "partition {partition} has not acknowledged its records for {} s, although others have",
            age.as_secs()
        );
        let hint = "check its leader and in-sync replicas";
        let finding = Finding::new(severity, codes::PARTITION_STALLED, &subject, message, hint);
        raise!(finding, Lifetime::UNLESS_RENEWED, topic, partition);
        self.stalled_topic = Some(subject);
    }

    fn apply_counts(&mut self) {
        if self.counts.take_stored_change() {
            for topic in 0..self.counts.len() {
                self.batcher.set_key_count(topic, self.counts.for_keys(topic));
            }
        }
        while let Some((topic, partitions)) = self.counts.try_next() {
            self.on_lookup(topic, partitions);
        }
    }

    pub(super) fn on_lookup(&mut self, topic: usize, partitions: Option<Partitions>) {
        self.awaits_lookup = false;
        // The lookup has updated only the first client's metadata.
        if let Some(found) = partitions
            && self.batcher.partition_count(topic).is_some_and(|known| known != found.count)
        {
            self.retire_extra_clients("a topic's number of partitions has changed");
        }
        self.batcher.set_key_count(topic, self.counts.for_keys(topic));
        if !self.defer_topic(topic) {
            self.batcher.on_lookup(topic, partitions);
        }
    }

    /// Converts the error of a failed produce call.
    fn refusal(&self, code: Code, record: &Record) -> Refusal {
        let details = undelivered(record);
        match code {
            Code::MessageSizeTooLarge => classify::too_large_for_producer(&details, self.settings.message_max_bytes()),
            Code::Fatal => PurgeCause::of(&self.pool).failure(self.client(), Code::Fatal, &details),
            code => self.client().context().failure(code, &details),
        }
        .into()
    }

    /// Returns the reason why the client no longer accepts records.
    fn shut_reason(&self, record: &Undelivered<'_>) -> Failure {
        self.client().context().fatal_login_error().unwrap_or_else(|| {
            Failure::new(
                Class::Withdrawn,
                Problem::new(codes::RECORD_WITHDRAWN, format!("cannot send a record to topic \"{}\"", record.topic))
                    .cause("an earlier record failed")
                    .hint("the record will be sent again"),
            )
        })
    }
}

/// Waits until `send_at`, or until the end of a flush if records are waiting. Cancel-safe.
pub(super) async fn send_is_due(send_at: Option<Instant>, flush_ended: &Notify, has_waiting: bool) {
    tokio::select! {
        () = flush_ended.notified(), if has_waiting => {}
        () = async { sleep_until(send_at.unwrap_or_else(Instant::now)).await }, if send_at.is_some() => {}
        else => std::future::pending().await,
    }
}
