//! The producer's clients: one at first, and more while requests queue.
//!
//! librdkafka sends one partition in each request, and has one connection to each broker. A broker serves one request
//! of a connection at a time, and with `acks=all` that includes the wait for replication. One client therefore gets
//! only one request through for each broker and each round trip between the brokers. More clients are the only way to
//! more connections. The pool will be unnecessary once librdkafka sends several partitions in a request. Removing it
//! then takes more than this module, because the batcher, the resets and the metrics know of several clients too.
//!
//! The *first* client looks up topics, probes the brokers and reports outages. An *extra* client only sends batches to
//! partitions that have acknowledged one before. All share one inbox, and a failed record stops them all.
//!
//! # Design decisions
//!
//! - **When anything is unusual, return to one client.** The extra clients *retire* after a stall or a change of a
//!   partition count: they get no more batches, and close once they have none in flight. A reset replaces the whole
//!   pool with one client. Error handling thus needs almost no second form for pools, and growing again takes seconds.
//! - **Use a new client only after it has reached every leader in use, and has a producer ID.** A broker can refuse its
//!   login, its connection or the ID, while the other clients keep working.
//! - **Leave connections to others.** A limit such as `max.connections.per.ip` also binds the relay's other clients, and
//!   the commands on its host. So the pool grows only while the brokers accept one further client, and it gives up half
//!   of its clients when it reaches such a limit.

mod sizing;
mod start;

use std::sync::Arc;
use std::time::Duration;

use rdkafka::producer::Producer as _;
use sizing::{Cap, Decision, Sizing};
use start::{StartError, Started, Starting};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::Producer;
use super::batching::{FIRST_CLIENT, Flushing, Traffic};
use super::sender::Sender;
use crate::client::{Client, run_in_background};
use crate::settings::Settings;

/// The extra clients retire when a batch has been stuck for this long. A long queue that moves is no stall, and needs
/// the clients most.
const STALL_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct Pool {
    first: Sender,
    /// The clients from number 1 on. A retired one leaves a hole until all have closed.
    extras: Vec<Option<Sender>>,
    is_retiring: bool,
    /// Whether the caller is stopping, so that the pool must not grow.
    is_draining: bool,
    starting: Option<Starting>,
    sizing: Sizing,
    flush_ended: Arc<Notify>,
}

impl Pool {
    pub(super) fn new(settings: &Settings, first: Client) -> Self {
        Self {
            first: Sender::new(first),
            extras: Vec::new(),
            is_retiring: false,
            is_draining: false,
            starting: None,
            sizing: Sizing::new(settings.max_clients(), Instant::now()),
            flush_ended: Arc::default(),
        }
    }

    pub(super) fn first(&self) -> &Client {
        self.first.client()
    }

    pub(super) fn first_sender(&mut self) -> &mut Sender {
        &mut self.first
    }

    pub(super) fn sender(&mut self, client: usize) -> Option<&mut Sender> {
        match client {
            FIRST_CLIENT => Some(&mut self.first),
            extra => self.extras.get_mut(extra - 1)?.as_mut(),
        }
    }

    pub(super) fn senders(&mut self) -> impl Iterator<Item = &mut Sender> {
        std::iter::once(&mut self.first).chain(self.extras.iter_mut().flatten())
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = &Client> {
        std::iter::once(&self.first).chain(self.extras.iter().flatten()).map(Sender::client)
    }

    /// Flushes each client that holds back a record.
    pub(super) fn flush(&mut self) {
        self.first.flush(&self.flush_ended);
        for extra in self.extras.iter_mut().flatten() {
            extra.flush(&self.flush_ended);
        }
    }

    pub(super) fn flushing(&self) -> Flushing {
        let mut flushing = Flushing::default();
        flushing[FIRST_CLIENT] = self.first.is_flushing();
        for (index, extra) in self.extras.iter().enumerate() {
            flushing[index + 1] = extra.as_ref().is_some_and(Sender::is_flushing);
        }
        flushing
    }

    /// Returns what is notified whenever a flush ends.
    pub(super) fn flush_ended(&self) -> &Notify {
        &self.flush_ended
    }

    /// Replaces all clients with `fresh`. None may have outstanding records.
    pub(super) fn replace(&mut self, fresh: Client) {
        self.retire("the Kafka client is being replaced");
        self.is_retiring = false;
        let first = std::mem::replace(&mut self.first, Sender::new(fresh));
        close(first);
        for extra in self.extras.drain(..).flatten() {
            close(extra);
        }
    }

    /// Adds no further client until [`close_extra_clients`] is called.
    pub(super) fn stop_growing(&mut self) {
        self.is_draining = true;
        self.starting = None;
    }

    /// Returns all senders, which the caller must drop on a thread that may block.
    pub(super) fn into_senders(self) -> Vec<Sender> {
        std::iter::once(self.first).chain(self.extras.into_iter().flatten()).collect()
    }

    fn size(&self) -> usize {
        1 + self.extras.len()
    }

    /// Returns whether there were extra clients in use.
    fn retire(&mut self, reason: &str) -> bool {
        self.starting = None;
        self.sizing.on_retired();
        if self.extras.is_empty() || self.is_retiring {
            return false;
        }
        self.is_retiring = true;
        info!(code = "kafka_clients_closed", clients = 1, "closing the extra Kafka clients, because {reason}");
        true
    }
}

impl Producer {
    /// Adds, spreads and closes clients as the traffic requires.
    pub(super) fn adjust_pool(&mut self, now: Instant) {
        // A reset follows, and a failed client must stay until its error has been read.
        if self.client().context().is_shut() {
            return;
        }
        self.adopt_started_client(now);
        if now >= self.pool.sizing.review_at() {
            self.review_pool(now);
        }
        if self.pool.is_retiring {
            self.close_retired_clients();
        }
    }

    /// Returns when [`adjust_pool`](Self::adjust_pool) must run, unless another event comes first.
    pub(super) fn adjust_pool_at(&self) -> Option<Instant> {
        if self.client().context().is_shut() {
            return None;
        }
        let has_grown = self.pool.size() > 1 || self.pool.starting.is_some();
        let may_grow = self.batcher.congestion.traffic() == Traffic::Congested;
        if has_grown || may_grow { Some(self.pool.sizing.review_at()) } else { None }
    }

    /// Gives the extra clients no more batches. `reason` completes the log message.
    pub(super) fn retire_extra_clients(&mut self, reason: &str) {
        if self.pool.retire(reason) {
            self.batcher.use_only_first_client();
        }
    }

    fn review_pool(&mut self, now: Instant) {
        let traffic = self.batcher.congestion.traffic();
        self.batcher.congestion.start_interval();
        let decision = self.pool.sizing.review(traffic, self.pool.size(), now);
        if self.batcher.stuck_since().is_some_and(|since| now >= since + STALL_LIMIT) {
            return self.retire_extra_clients("a partition has stalled");
        }
        if self.pool.is_retiring {
            return;
        }
        match decision {
            Decision::Keep => {}
            Decision::Grow => self.start_client(now),
            Decision::Shrink => return self.retire_extra_clients("one is enough for the current load"),
        }
        // Leaders change, and so do the partitions in use.
        if traffic == Traffic::Congested && self.pool.size() > 1 {
            self.batcher.spread(self.pool.size(), now);
        }
    }

    fn start_client(&mut self, now: Instant) {
        let is_healthy = self.probe.outage().is_none() && !self.client().context().is_throttled();
        let would_be_used = self.batcher.most_partitions_of_a_leader(now) > self.pool.size();
        if !is_healthy || !would_be_used || self.pool.is_draining || self.pool.starting.is_some() {
            return;
        }
        let mut partitions = Vec::new();
        for (topic, partition) in self.batcher.one_partition_of_each_leader(now) {
            partitions.push((self.counts.shared_name(topic), partition));
        }
        let context = self.client().context().for_extra_client();
        self.pool.starting = Some(Starting::new(self.settings.clone(), context, partitions));
    }

    fn adopt_started_client(&mut self, now: Instant) {
        let Some(outcome) = self.pool.starting.as_mut().and_then(Starting::outcome) else { return };
        self.pool.starting = None;
        match outcome {
            Ok(Started { client, brokers }) => {
                self.pool.extras.push(Some(Sender::new(client)));
                let clients = self.pool.size();
                self.pool.sizing.on_started(clients, brokers);
                self.batcher.spread(clients, now);
                info!(code = "kafka_client_added", clients, "added a Kafka client, because requests were queueing");
            }
            Err(StartError::NoConnection(cause)) => self.on_refused_connection(&cause, now),
            Err(StartError::Other(cause)) => {
                let clients = self.pool.size();
                let seconds = self.pool.sizing.on_failed_start(clients, now).as_secs();
                warn!(
                    code = "kafka_client_not_added",
                    clients,
                    "cannot add a Kafka client: {cause}; delivery continues, and the relay tries again in {seconds} s"
                );
            }
        }
    }

    /// Makes room, because the pool may hold the connections that the brokers allow.
    fn on_refused_connection(&mut self, cause: &str, now: Instant) {
        let Cap { clients, duration } = self.pool.sizing.on_refused_connection(self.pool.size(), now);
        let seconds = duration.as_secs();
        warn!(
            code = "kafka_client_not_added",
            clients,
            "cannot add a Kafka client: {cause}; delivery continues, and the relay limits its clients to {clients} for \
             {seconds} s. If the brokers limit connections, set \"max.clients\" = {clients} under [sink.kafka]"
        );
        self.retire_extra_clients("the brokers may have no connection left for other clients");
    }

    fn close_retired_clients(&mut self) {
        for (index, extra) in self.pool.extras.iter_mut().enumerate() {
            if self.batcher.has_batches_in_flight(index + 1) {
                continue;
            }
            if let Some(idle) = extra.take() {
                self.batcher.on_client_closed(index + 1);
                close(idle);
            }
        }
        if self.pool.extras.iter().all(Option::is_none) {
            self.pool.extras.clear();
            self.pool.is_retiring = false;
            debug!("closed the extra Kafka clients");
        }
    }
}

/// Closes the extra clients of a producer whose caller stops waiting for reports, so that no timer would close them.
pub fn close_extra_clients(producer: &mut Producer) {
    // The next stream may need them again.
    producer.pool.is_draining = false;
    producer.retire_extra_clients("the stream has ended");
    if producer.pool.is_retiring && !producer.client().context().is_shut() {
        producer.close_retired_clients();
    }
}

fn close(sender: Sender) {
    run_in_background(move || drop(sender));
}
