//! The records of one partition: those that wait, and the batch in flight.
//!
//! # One request at a time
//!
//! A broker orders a producer's batches by per-partition sequence numbers. If it has no state for the producer on a
//! partition, it accepts any sequence number as the first (KIP-360; `ProducerAppendInfo.checkSequence`). It can lose
//! that state right after an acknowledgement, because it measures `producer.id.expiration.ms` from the timestamp of the
//! last record. If two requests are in flight, it may then reject the first and accept the second:
//!
//! - After a permanent error, a row has overtaken an earlier row.
//! - After a transient error, such as too few in-sync replicas, the first request is lost. librdkafka reports it as
//!   delivered because a later one was (`rd_kafka_dr_implicit_ack`).
//!
//! A partition therefore has one batch in flight, which fits in one request and is not passed in during a flush.
//!
//! librdkafka takes a batch record by record, so it can still split one if a thread is suspended at that moment. Two
//! safeguards cover this. The delivery callback treats an implicit acknowledgement as a failure, so nothing is lost.
//! And where the broker is known to lack the state, the *first write* is a single record, which *opens* the partition.
//! Transactions need no first write, because any failure aborts them.
//!
//! # Moving to another client
//!
//! Each client has its own producer ID, and a broker keeps no order between two IDs. A partition therefore moves only
//! while it has no batch in flight. The move closes it, because the broker may not know the new ID on this partition.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use walpost_core::port::{Ticket, Window};

use super::{Destination, FIRST_CLIENT};

/// A partition closes again after this long without an acknowledgement. Meanwhile its topic may have been recreated, or
/// the broker may have forgotten the producer (`producer.id.expiration.ms`, one day by default).
const OPEN_FOR: Duration = Duration::from_mins(5);

/// A record that waits for its batch.
#[derive(Debug)]
pub(crate) struct Entry<T> {
    pub(crate) ticket: Ticket,
    pub(crate) destination: Destination,
    /// An upper bound on the record's size in a request.
    pub(crate) bytes: usize,
    pub(crate) record: T,
}

/// A batch that the client has not fully reported.
#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) number: u64,
    pub(super) client: usize,
    pub(super) sent_at: Instant,
    pub(super) bytes: usize,
    tickets: Vec<Ticket>,
    unreported: usize,
}

/// A broker's acknowledgement of a batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acknowledgement {
    pub(super) at: Instant,
    pub(super) leader: i32,
    /// The client that sent the batch.
    pub(super) client: usize,
}

#[derive(Debug)]
pub(super) struct Queue<T> {
    topic: usize,
    /// `None` for a topic's unassigned records.
    partition: Option<i32>,
    waiting: VecDeque<Entry<T>>,
    /// When the queue last became non-empty. `None` if it has never had a record.
    since: Option<Instant>,
    batch: Option<SentBatch>,
    /// The client for the next batch.
    assigned_client: usize,
    last_acknowledgement: Option<Acknowledgement>,
    /// Whether unassigned records wait for the result of a partition count lookup.
    awaits_lookup: bool,
}

impl<T> Queue<T> {
    pub(super) fn new(topic: usize, partition: Option<i32>) -> Self {
        let waiting = VecDeque::new();
        Self {
            topic,
            partition,
            waiting,
            since: None,
            batch: None,
            assigned_client: FIRST_CLIENT,
            last_acknowledgement: None,
            awaits_lookup: partition.is_none(),
        }
    }

    pub(super) fn topic(&self) -> usize {
        self.topic
    }

    pub(super) fn partition(&self) -> Option<i32> {
        self.partition
    }

    /// Returns the number of waiting records.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn oldest(&self) -> Option<&Entry<T>> {
        self.waiting.front()
    }

    /// Returns the batch in flight.
    pub(super) fn batch(&self) -> Option<&SentBatch> {
        self.batch.as_ref()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.batch.is_none()
    }

    /// Returns since when records have been waiting, if there are any and they may be sent.
    pub(super) fn ready_since(&self) -> Option<Instant> {
        if self.waiting.is_empty() || self.batch.is_some() || self.awaits_lookup {
            return None;
        }
        self.since
    }

    pub(super) fn assigned_client(&self) -> usize {
        self.assigned_client
    }

    pub(super) fn assign(&mut self, client: usize) {
        self.assigned_client = client;
    }

    pub(super) fn last_acknowledgement(&self) -> Option<Acknowledgement> {
        self.last_acknowledgement
    }

    /// Returns whether the next batch needs no first write.
    pub(super) fn is_open(&self, now: Instant) -> bool {
        self.last_acknowledgement.is_some_and(|last| last.client == self.assigned_client && now < last.at + OPEN_FOR)
    }

    /// Opens the partition for the client that has written to it.
    pub(super) fn open(&mut self, acknowledgement: Acknowledgement) {
        self.last_acknowledgement = Some(acknowledgement);
    }

    pub(super) fn close(&mut self) {
        self.last_acknowledgement = None;
    }

    /// Adds a record to the empty queue. Returns whether it is the first that a partition has ever had.
    pub(super) fn start(&mut self, entry: Entry<T>, now: Instant) -> bool {
        self.push(entry);
        self.since.replace(now).is_none() && self.partition.is_some()
    }

    pub(super) fn push(&mut self, entry: Entry<T>) {
        self.waiting.push_back(entry);
    }

    pub(super) fn pop(&mut self) -> Option<Entry<T>> {
        let entry = self.waiting.pop_front()?;
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
        Some(entry)
    }

    /// Removes as many records as fit in `limit`, but at least one, and returns them with their size. An emptied
    /// queue keeps no memory, because there may be thousands.
    pub(super) fn take(&mut self, limit: Window) -> (VecDeque<Entry<T>>, usize) {
        let mut records = 0;
        let mut bytes = 0;
        for entry in &self.waiting {
            if records > 0 && (records >= limit.records || bytes + entry.bytes > limit.bytes) {
                break;
            }
            (records, bytes) = (records + 1, bytes + entry.bytes);
        }
        match records == self.waiting.len() {
            true => (std::mem::take(&mut self.waiting), bytes),
            false => (self.waiting.drain(..records).collect(), bytes),
        }
    }

    pub(super) fn on_sent(&mut self, number: u64, tickets: Vec<Ticket>, bytes: usize, now: Instant) {
        debug_assert!(self.batch.is_none(), "a partition has at most one batch in flight");
        let client = self.assigned_client;
        self.batch = Some(SentBatch { number, client, sent_at: now, bytes, unreported: tickets.len(), tickets });
        self.awaits_lookup = self.partition.is_none();
    }

    pub(super) fn on_lookup(&mut self) {
        self.awaits_lookup = false;
    }

    /// Returns the ticket at this position of the batch, and whether the batch is now fully reported.
    pub(super) fn on_report(&mut self, position: usize) -> Option<(Ticket, bool)> {
        let batch = self.batch.as_mut()?;
        let ticket = *batch.tickets.get(position)?;
        batch.unreported -= 1;
        Some((ticket, batch.unreported == 0))
    }

    pub(super) fn finish(&mut self) -> Option<SentBatch> {
        self.batch.take()
    }
}
