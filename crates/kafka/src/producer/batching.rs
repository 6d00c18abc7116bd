//! Queues records by partition, and decides when to pass each queue to librdkafka as one batch. Does no I/O.
//!
//! librdkafka sends a separate request for each partition, and a request costs far more than a record. Throughput
//! therefore depends on large batches, and latency on not waiting for other partitions. Three rules give both:
//!
//! 1. A partition has at most one batch in flight. Its next records collect meanwhile, so a slow broker gets larger
//!    batches. librdkafka holds back a partition that has five unacknowledged records anyway, and busy-polls that
//!    condition (`rd_kafka_toppar_producer_serve`).
//! 2. Partitions send in the order of their oldest record, once that record has [lingered](pacing) long enough or
//!    enough records are waiting.
//! 3. At most [`MAX_BATCHES`] are in flight. An overdue batch does not count, so partitions without a leader leave
//!    room for the others.
//!
//! A batch must reach the broker as one request; [`queue`] explains why.
//!
//! A broker that has forgotten the producer can accept a request after rejecting an earlier one, so a batch is sized to
//! fit in one request. librdkafka can still split it if a thread is suspended at that moment.
//!
//! One batcher serves all clients of the [pool](super::pool), which it knows by their numbers. The first rule keeps the
//! order between them too.

mod congestion;
mod pacing;
mod placement;
mod queue;
#[cfg(test)]
mod simulation;
mod stall;
#[cfg(test)]
mod tests;
mod throughput;
mod topic;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use congestion::Congestion;
pub(crate) use congestion::Traffic;
use pacing::Pacing;
pub(crate) use queue::Entry;
use queue::{Acknowledgement, Queue};
use throughput::Throughput;
use tokio::time::Instant;
use topic::Topic;
pub(crate) use topic::{Destination, Partitions};
use walpost_core::port::{Ticket, Window};

use crate::client::inbox::{Slot, Written};
use crate::settings::MAX_CLIENTS;

/// The number of the client that a pool always has.
pub(crate) const FIRST_CLIENT: usize = 0;

/// For each client, whether it is flushing.
pub(crate) type Flushing = [bool; MAX_CLIENTS];

/// The most batches in flight that are not overdue. This allows 5,000 requests per second at a round trip of 20 ms.
pub(crate) const MAX_BATCHES: usize = 100;

/// A batch is overdue after this time without an acknowledgement.
const OVERDUE: Duration = Duration::from_millis(200);

/// With this many records in flight, a further batch has at most [`SMALL_BATCH`] records. librdkafka's copies double
/// the memory of a record, so the records that have collected during a stall must not all reach it at once.
const MANY_SENT_RECORDS: usize = 16_000;
const SMALL_BATCH: usize = 20;

/// A partition is stalled once its batch has been the oldest in flight for this long, and a newer batch was
/// acknowledged. Until it is the oldest, it may only be waiting for its turn.
const STALLED: Duration = Duration::from_secs(1);

/// The settings that batching depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// The limits on all records that are waiting or in flight.
    pub(crate) capacity: Window,
    /// The limits of one request.
    pub(crate) max_batch: Window,
    /// The operator's `linger.ms`, which replaces the adaptive one.
    pub(crate) linger: Option<Duration>,
    /// Whether the records belong to transactions, which need no first writes.
    pub(crate) is_transactional: bool,
    /// The age at which the brokers abort a transaction.
    pub(crate) transaction_timeout: Duration,
}

/// Records to pass to the client together.
#[derive(Debug)]
pub(crate) struct Batch<T> {
    /// The queue to name in each record's [`Slot`].
    pub(crate) queue: usize,
    pub(crate) client: usize,
    pub(crate) topic: usize,
    /// `None` if the client has to find the partition.
    pub(crate) partition: Option<i32>,
    pub(crate) entries: VecDeque<Entry<T>>,
}

/// A number of records and their total size.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    records: usize,
    bytes: usize,
}

/// The queues and batches of one client.
#[derive(Debug, Default)]
struct ClientState {
    /// The queues that have records and no batch in flight, by their oldest record. May contain outdated entries.
    ready: BinaryHeap<Reverse<(Instant, usize)>>,
    batches_in_flight: usize,
    records_in_flight: usize,
}

/// The queues of one producer. `T` is the record type.
#[derive(Debug)]
pub(crate) struct Batcher<T> {
    options: Options,
    pacing: Pacing,
    pub(super) throughput: Throughput,
    pub(super) congestion: Congestion,
    topics: Vec<Topic>,
    queues: Vec<Queue<T>>,
    clients: [ClientState; MAX_CLIENTS],
    /// The queues that have a batch in flight, oldest batch first. The first `overdue` of them are overdue.
    in_flight: VecDeque<usize>,
    overdue: usize,
    /// When a batch last ended that was the oldest in flight.
    oldest_ended_at: Instant,
    /// When a batch was last acknowledged that [may have been ahead](stall) of the oldest.
    queue_moved_at: Instant,
    /// The number of batches sent so far, and the number of the newest one that was acknowledged.
    batches: u64,
    newest_acknowledged: u64,
    waiting: Load,
    sent: Load,
    /// Whether records skip the linger, until the next one is added.
    is_urgent: bool,
    /// Whether a partition was stalled at the last tick.
    is_stalled: bool,
    /// Whether a record has failed. No batch may follow it.
    has_failed: bool,
}

impl<T> Batcher<T> {
    pub(crate) fn new(options: Options, now: Instant) -> Self {
        Self {
            options,
            pacing: Pacing::new(options, now),
            throughput: Throughput::new(options.transaction_timeout, now),
            congestion: Congestion::default(),
            topics: Vec::new(),
            queues: Vec::new(),
            clients: Default::default(),
            in_flight: VecDeque::new(),
            overdue: 0,
            oldest_ended_at: now,
            queue_moved_at: now,
            batches: 0,
            newest_acknowledged: 0,
            waiting: Load::default(),
            sent: Load::default(),
            is_urgent: false,
            is_stalled: false,
            has_failed: false,
        }
    }

    /// Returns the number of records that were added and are not reported yet.
    pub(crate) fn outstanding(&self) -> usize {
        self.waiting.records + self.sent.records
    }

    /// Returns whether any record is waiting for its batch.
    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.records > 0
    }

    pub(crate) fn max_batch_records(&self) -> usize {
        self.options.max_batch.records
    }

    /// Returns whether no partition of this client has more than one record in flight.
    pub(crate) fn has_only_single_records_in_flight(&self, client: usize) -> bool {
        self.clients[client].records_in_flight == self.clients[client].batches_in_flight
    }

    pub(crate) fn has_batches_in_flight(&self, client: usize) -> bool {
        self.clients[client].batches_in_flight > 0
    }

    /// Returns the client that has a queue's batch in flight.
    pub(crate) fn sender_of(&self, queue: usize) -> Option<usize> {
        Some(self.queues[queue].batch()?.client)
    }

    /// Returns whether a failure has been reported, or no record is in flight.
    pub(crate) fn has_failed_or_drained(&self) -> bool {
        self.has_failed || self.sent.records == 0
    }

    /// Returns whether a record of this size is within the capacity. A single record always is.
    ///
    /// A transaction also takes no further record while it has more requests pending than the brokers can serve in time.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let Window { records: max_records, bytes: max_bytes } = self.options.capacity;
        let records = self.outstanding();
        let fits = records < max_records && self.waiting.bytes + self.sent.bytes + bytes <= max_bytes;
        records == 0 || (fits && !self.is_transaction_overloaded())
    }

    fn is_transaction_overloaded(&self) -> bool {
        let requests = self.clients[FIRST_CLIENT].ready.len() + self.in_flight.len();
        self.options.is_transactional && requests >= self.throughput.max_requests()
    }

    /// Returns how many records the caller should keep pending. While some partitions are stalled and others are not,
    /// there is no limit, so that the stalled records do not fill the window. A pool first retires its extra clients,
    /// because the bound on memory has no room for both.
    pub(crate) fn window(&self) -> Window {
        if self.is_stalled && !self.pacing.has_pool { Window::UNLIMITED } else { self.pacing.window() }
    }

    /// Returns the topic and the number of the partition that has been stalled for longest, and since when it is stuck.
    pub(crate) fn stalled(&self) -> Option<(usize, i32, Instant)> {
        if self.is_stalled { self.oldest_batch() } else { None }
    }

    /// Returns the topic and the partition of the oldest batch in flight, and [since when](Self::stuck_since) it is stuck.
    pub(crate) fn oldest_batch(&self) -> Option<(usize, i32, Instant)> {
        let queue = &self.queues[*self.in_flight.front()?];
        Some((queue.topic(), queue.partition()?, self.stuck_since()?))
    }

    /// Returns the client of the oldest batch in flight and since when it is the oldest, even if it has no partition.
    pub(crate) fn oldest_sender(&self) -> Option<(usize, Instant)> {
        let batch = self.queues[*self.in_flight.front()?].batch()?;
        Some((batch.client, batch.sent_at.max(self.oldest_ended_at)))
    }

    /// Returns a topic's partition count, if it is known.
    pub(crate) fn partition_count(&self, topic: usize) -> Option<usize> {
        self.topics[topic].count()
    }

    /// Sets the count by which a topic's keys are hashed. Without one, they use all its partitions.
    pub(crate) fn set_key_count(&mut self, topic: usize, key_count: Option<usize>) {
        self.topics[topic].set_key_count(key_count);
    }

    /// Returns whether a topic's keys use partitions that the last lookup did not find.
    pub(crate) fn lacks_key_partitions(&self, topic: usize) -> bool {
        self.topics[topic].lacks_key_partitions()
    }

    /// Registers a topic, whose partition count is not known yet. Topics are numbered from 0.
    pub(crate) fn add_topic(&mut self) {
        self.topics.push(Topic::new(self.queues.len()));
        self.queues.push(Queue::new(self.topics.len() - 1, None));
    }

    /// Applies the result of a partition count lookup. The caller must start a lookup for each new topic, and
    /// whenever it sends a batch that has no partition.
    pub(crate) fn on_lookup(&mut self, topic: usize, partitions: Option<Partitions>) {
        if let Some(partitions) = partitions {
            self.topics[topic].set_partitions(topic, partitions, &mut self.queues);
        }
        let unassigned = self.topics[topic].unassigned();
        self.queues[unassigned].on_lookup();
        self.assign_partitions(topic);
        self.mark_if_ready(unassigned);
    }

    /// Returns the queue for a topic's next record.
    pub(crate) fn queue_for(&mut self, topic: usize, destination: Destination) -> usize {
        let topic = &mut self.topics[topic];
        // The record must not overtake one that still has no partition.
        let has_unassigned = !self.queues[topic.unassigned()].is_idle();
        let queue = if has_unassigned { None } else { topic.queue_for(destination, &self.queues) };
        queue.unwrap_or_else(|| topic.unassigned())
    }

    /// Returns a queue's partition, or `None` for the queue of records that have no partition yet.
    pub(crate) fn partition(&self, queue: usize) -> Option<i32> {
        self.queues[queue].partition()
    }

    /// Returns whether the topic is known not to have the partition that a record names.
    pub(crate) fn is_out_of_range(&self, topic: usize, destination: Destination) -> bool {
        self.topics[topic].is_out_of_range(destination)
    }

    /// Returns whether a queue has no record waiting or in flight.
    pub(crate) fn is_idle(&self, queue: usize) -> bool {
        self.queues[queue].is_idle()
    }

    /// Adds a record to a queue. Reads the clock only if the queue is empty.
    pub(crate) fn push(&mut self, queue: usize, entry: Entry<T>, now: impl FnOnce() -> Instant) {
        self.waiting.records += 1;
        self.waiting.bytes += entry.bytes;
        self.is_urgent = false;
        self.pacing.on_record();
        self.append(queue, entry, now);
    }

    /// Registers a record that the caller has passed to the first client itself, as position 0 of an idle queue.
    pub(crate) fn on_sent_alone(&mut self, queue: usize, ticket: Ticket, bytes: usize, now: Instant) {
        self.pacing.on_record();
        self.assign(queue, FIRST_CLIENT);
        self.on_sent(queue, [ticket].into_iter(), bytes, now);
    }

    /// Makes the waiting records due at once.
    pub(crate) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Runs the timers. Call it before [`next_batch`](Self::next_batch).
    pub(crate) fn tick(&mut self, now: Instant) {
        self.pacing.tick(now);
        while self.next_overdue_at().is_some_and(|overdue_at| now >= overdue_at) {
            self.overdue += 1;
        }
        self.is_stalled = self.stalled_at().is_some_and(|stalled_at| now >= stalled_at);
    }

    /// Returns the next batch that is due, and counts it as in flight.
    ///
    /// While a client is flushing, it sends records as fast as they are passed in, which would split a batch. A
    /// batch of several records therefore waits for the flush to end.
    pub(crate) fn next_batch(&mut self, now: Instant, flushing: Flushing) -> Option<Batch<T>> {
        let (due_at, client) = self.next_due(flushing)?;
        if now < due_at {
            return None;
        }
        let Reverse((_, index)) = self.clients[client].ready.pop()?;
        let limit = self.batch_limit();
        let queue = &mut self.queues[index];
        let is_first_write = !self.options.is_transactional && !queue.is_open(now);
        let (entries, bytes) = match is_first_write || queue.partition().is_none() {
            true => queue.take(Window { records: 1, bytes: 0 }),
            false => queue.take(limit),
        };
        let topic = queue.topic();
        let partition = queue.partition();
        self.waiting.records -= entries.len();
        self.waiting.bytes -= bytes;
        self.on_sent(index, entries.iter().map(|entry| entry.ticket), bytes, now);
        Some(Batch { queue: index, client, topic, partition, entries })
    }

    /// Returns when [`next_batch`](Self::next_batch) or [`window`](Self::window) may change, unless a report, a lookup
    /// or the end of a flush comes first.
    pub(crate) fn deadline(&mut self, flushing: Flushing) -> Option<Instant> {
        let overdue_at = if self.is_saturated() { self.next_overdue_at() } else { None };
        let stalled_at = if self.is_stalled { None } else { self.stalled_at() };
        let due_at = self.next_due(flushing).map(|(due_at, _)| due_at);
        [due_at, overdue_at, stalled_at].into_iter().flatten().min()
    }

    /// Applies a delivery report and returns the record's ticket. `written_to` is `None` if the record failed.
    pub(crate) fn on_report(&mut self, slot: Slot, written_to: Option<Written>, now: Instant) -> Option<Ticket> {
        let queue = self.queues.get_mut(slot.queue)?;
        let client = queue.batch()?.client;
        let (ticket, is_last) = queue.on_report(slot.position)?;
        self.clients[client].records_in_flight -= 1;
        self.sent.records -= 1;
        self.has_failed |= written_to.is_none();
        if is_last {
            self.finish_batch(slot.queue, written_to, now);
        }
        Some(ticket)
    }

    /// Removes all waiting records, and returns the topic and ticket of each.
    pub(crate) fn withdraw(&mut self) -> Vec<(usize, Ticket)> {
        let mut withdrawn = Vec::new();
        if std::mem::take(&mut self.waiting).records > 0 {
            for queue in &mut self.queues {
                withdrawn.extend(queue.take(Window::UNLIMITED).0.iter().map(|entry| (queue.topic(), entry.ticket)));
            }
        }
        withdrawn
    }

    /// Removes the records that wait for a topic's lookup. Returns `None` if an earlier one is in flight.
    pub(crate) fn withdraw_unassigned(&mut self, topic: usize) -> Option<VecDeque<Entry<T>>> {
        let queue = &mut self.queues[self.topics[topic].unassigned()];
        if queue.batch().is_some() {
            return None;
        }
        let (entries, bytes) = queue.take(Window::UNLIMITED);
        self.waiting.records -= entries.len();
        self.waiting.bytes -= bytes;
        Some(entries)
    }

    fn append(&mut self, index: usize, entry: Entry<T>, now: impl FnOnce() -> Instant) {
        let queue = &mut self.queues[index];
        if queue.oldest().is_some() {
            return queue.push(entry);
        }
        if queue.start(entry, now()) {
            self.pacing.on_new_partition(self.topics[queue.topic()].is_replicated());
        }
        self.mark_if_ready(index);
    }

    fn mark_if_ready(&mut self, index: usize) {
        let queue = &self.queues[index];
        if let Some(since) = queue.ready_since() {
            self.clients[queue.assigned_client()].ready.push(Reverse((since, index)));
        }
    }

    /// Returns when the next batch is due and its client, or `None` if no client can send.
    fn next_due(&mut self, flushing: Flushing) -> Option<(Instant, usize)> {
        if self.has_failed || self.is_saturated() {
            return None;
        }
        let mut oldest = None;
        for (client, is_flushing) in flushing.into_iter().enumerate() {
            let Some((since, queue)) = self.first_ready(client) else { continue };
            let may_send = !is_flushing || self.queues[queue].len() == 1;
            if may_send && oldest.is_none_or(|(oldest_since, _)| since < oldest_since) {
                oldest = Some((since, client));
            }
        }
        let (since, client) = oldest?;
        let Window { records, bytes } = self.pacing.waiting_limit();
        let is_full = self.waiting.records >= records || self.waiting.bytes >= bytes;
        let due_at = if self.is_urgent || is_full { since } else { self.pacing.due_at(since) };
        Some((due_at, client))
    }

    /// Returns the first entry of a client's ready queues, after removing the outdated ones before it.
    fn first_ready(&mut self, client: usize) -> Option<(Instant, usize)> {
        let ready = &mut self.clients[client].ready;
        loop {
            let Reverse((since, index)) = *ready.peek()?;
            let queue = &self.queues[index];
            if queue.ready_since() == Some(since) && queue.assigned_client() == client {
                return Some((since, index));
            }
            ready.pop();
        }
    }

    fn batch_limit(&self) -> Window {
        let records = MANY_SENT_RECORDS.saturating_sub(self.sent.records).max(SMALL_BATCH);
        self.options.max_batch.within(Window { records, ..Window::UNLIMITED })
    }

    fn is_saturated(&self) -> bool {
        self.in_flight.len() - self.overdue >= MAX_BATCHES
    }

    /// Requests for replicated partitions often queue for longer than [`OVERDUE`]. More of them would only take memory,
    /// because each has its own buffer for compression. So they are overdue only once the queue has stopped moving, and
    /// a pool has retired its extra clients.
    fn next_overdue_at(&self) -> Option<Instant> {
        if self.pacing.has_pool {
            return None;
        }
        let queue = &self.queues[*self.in_flight.get(self.overdue)?];
        let overdue_at = queue.batch()?.sent_at + OVERDUE;
        if !self.topics[queue.topic()].is_replicated() {
            return Some(overdue_at);
        }
        let (_, oldest_since) = self.oldest_sender()?;
        Some(overdue_at.max(oldest_since + STALLED))
    }

    /// Returns when the oldest batch makes its partition count as stalled, if a newer batch was acknowledged.
    fn stalled_at(&self) -> Option<Instant> {
        let oldest = self.queues[*self.in_flight.front()?].batch()?;
        // A batch is stalled only if a later one has overtaken it. Otherwise all partitions are equally slow.
        if oldest.number >= self.newest_acknowledged {
            return None;
        }
        Some(oldest.sent_at.max(self.oldest_ended_at) + STALLED)
    }

    fn on_sent(&mut self, index: usize, tickets: impl ExactSizeIterator<Item = Ticket>, bytes: usize, now: Instant) {
        self.batches += 1;
        self.sent.records += tickets.len();
        self.sent.bytes += bytes;
        self.in_flight.push_back(index);
        let queue = &mut self.queues[index];
        let client = &mut self.clients[queue.assigned_client()];
        client.batches_in_flight += 1;
        client.records_in_flight += tickets.len();
        queue.on_sent(self.batches, tickets.collect(), bytes, now);
        self.topics[queue.topic()].on_sent(index);
    }

    fn finish_batch(&mut self, index: usize, written_to: Option<Written>, now: Instant) {
        if let Some(position) = self.in_flight.iter().position(|queue| *queue == index) {
            self.in_flight.remove(position);
            self.overdue -= usize::from(position < self.overdue);
            if position == 0 {
                self.oldest_ended_at = now;
            }
        }
        let queue = &mut self.queues[index];
        let topic = queue.topic();
        let is_unassigned = queue.partition().is_none();
        let Some(batch) = queue.finish() else { return };
        self.sent.bytes -= batch.bytes;
        self.clients[batch.client].batches_in_flight -= 1;
        let Some(Written { partition, leader }) = written_to else { return };
        self.newest_acknowledged = self.newest_acknowledged.max(batch.number);
        self.note_queue_movement(batch.sent_at, now);
        self.throughput.on_acknowledged(batch.bytes, self.pacing.replicated_partitions, now);
        self.pacing.on_round_trip(now.saturating_duration_since(batch.sent_at));
        // Without replication, requests queue only when the broker is overloaded, and more clients would not help.
        if self.topics[topic].is_replicated() {
            let queue_time = self.congestion.on_acknowledged(leader, batch.client, batch.sent_at, now);
            self.pacing.on_queue_time(queue_time, now);
        }
        let acknowledgement = Acknowledgement { at: now, leader, client: batch.client };
        self.topics[topic].on_acknowledged(topic, partition, acknowledgement, &mut self.queues);
        if is_unassigned {
            self.assign_partitions(topic);
        }
        self.mark_if_ready(index);
    }

    /// Moves a topic's unassigned records to their partitions, in order and as far as those are known.
    fn assign_partitions(&mut self, topic: usize) {
        let unassigned = self.topics[topic].unassigned();
        while let Some(since) = self.queues[unassigned].ready_since()
            && let Some(destination) = self.queues[unassigned].oldest().map(|entry| entry.destination)
            && let Some(queue) = self.topics[topic].queue_for(destination, &self.queues)
            && let Some(entry) = self.queues[unassigned].pop()
        {
            self.append(queue, entry, || since);
        }
    }
}
