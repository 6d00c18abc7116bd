//! The Kafka sink. Records go into librdkafka's queue, and each gets one delivery report.
//!
//! This does not use rdkafka's `FutureProducer`, whose sends overtake each other when the queue is full. A record's
//! ticket travels as its opaque pointer, so it needs no allocation.
//!
//! Order takes priority over speed. With `enable.gapless.guarantee`, a record that the broker rejects fails all later
//! records too. After the first failed report, the producer accepts nothing until
//! [`reset`](walpost_core::port::Sink::reset). librdkafka retries transient errors (unreachable brokers, leader
//! changes) indefinitely and in order.

pub(crate) mod batching;
pub(crate) mod by_topic;
mod cause;
pub(crate) mod first_write;
pub(crate) mod partitioner;
pub(crate) mod probe;
mod record;
mod size_limit;

use std::time::Duration;

use cause::PurgeCause;
use rdkafka::producer::{Producer as _, PurgeConfig};
use rdkafka::types::RDKafkaErrorCode as Code;
pub(crate) use record::is_legal_topic;
use record::{opaque_of, topic_of, undelivered};
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{debug, info, warn};
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket};
use walpost_core::record::Record;

use crate::client::classify::Undelivered;
use crate::client::context::Context;
use crate::client::inbox::Report;
use crate::client::reload::Reload;
use crate::client::{Client, creation_error_message, raw};
use crate::producer::batching::Batcher;
use crate::producer::by_topic::ByTopic;
use crate::producer::first_write::{Admission, Barrier, First};
use crate::producer::probe::Probe;
use crate::settings::Settings;

/// How long a reset waits for responses to requests already sent. Each response avoids duplicates.
const RESET_GRACE: Duration = Duration::from_secs(2);

/// The time limit for a whole reset.
const RESET_LIMIT: Duration = Duration::from_secs(30);

/// How long to wait for reports before purging again. A late response can put its records back in the queue.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// How long to coalesce reports. One wakeup per report would cost more than producing the record did.
const COALESCE: Duration = Duration::from_millis(1);

/// The time limit for flushing a batch. By then `linger.ms` has expired anyway.
const FLUSH_LIMIT: Duration = Duration::from_millis(20);

/// Extra time for the client's threads to exit, beyond the timeout passed to `close`.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// A Kafka producer that reports the delivery of each record.
///
/// Shut it down with [`close`](Self::close). Dropping it abandons in-flight records and blocks for up to a second.
pub struct Producer {
    settings: Settings,
    pub(crate) client: Client,
    /// Topic handles of the current client. They keep that client alive.
    topics: Box<ByTopic<raw::Topic>>,
    /// The number of accepted records whose reports have not been collected from the inbox.
    pub(crate) outstanding: usize,
    /// Collected reports that have not been returned to the caller.
    pub(crate) reports: Vec<Report>,
    /// When to collect the reports in the inbox. `None` while the inbox may be empty.
    collect_at: Option<Instant>,
    batcher: Box<Batcher>,
    /// Whether the client has accepted a record since the last flush.
    is_unflushed: bool,
    probe: Box<Probe>,
    barrier: Box<Barrier>,
    reload: Box<Reload>,
    size_limit: Box<size_limit::SizeLimit>,
    /// The ticket and timestamp of the last accepted record, for the error message of a record that is sent alone.
    last: Option<(Ticket, i64)>,
    /// Whether all records have been purged after a fatal login error or a changed TLS file.
    is_purged: bool,
    /// Whether `next_deliveries` has already returned early to signal a fatal error with no records outstanding.
    is_fatal_signaled: bool,
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer")
            .field("settings", &self.settings)
            .field("outstanding", &self.outstanding)
            .finish_non_exhaustive()
    }
}

impl Producer {
    /// Creates a producer. It connects in the background, so an unreachable broker is not an error here.
    ///
    /// # Errors
    /// Returns a `Configuration` failure if librdkafka rejects the settings or cannot read a file that they name.
    pub fn new(settings: Settings) -> Result<Self, Failure> {
        let client = connect(&settings, Context::new(&settings))?;
        Ok(Self {
            barrier: Box::new(Barrier::new(&settings)),
            batcher: Box::new(Batcher::new(settings.queued_records())),
            probe: Box::new(Probe::new(settings.servers())),
            reload: Box::new(Reload::new(&settings)),
            size_limit: Box::default(),
            settings,
            client,
            topics: Box::default(),
            outstanding: 0,
            reports: Vec::new(),
            collect_at: None,
            is_unflushed: false,
            last: None,
            is_purged: false,
            is_fatal_signaled: false,
        })
    }

    /// Flushes queued records for at most `timeout` and shuts down. Returns every report not returned before. Records
    /// that are still unacknowledged are reported as withdrawn.
    pub async fn close(mut self, timeout: Duration) -> Vec<Delivery> {
        // A running partition count lookup would keep the client alive.
        self.barrier.reset();
        self.reload.cancel();
        let flushing = self.client.clone();
        let deadline = Instant::now() + timeout;
        let flush = tokio::task::spawn_blocking(move || flushing.raw().flush(timeout));
        if !matches!(timeout_at(deadline + CLOSE_GRACE, flush).await, Ok(Ok(true))) {
            warn!(
                code = "stop_incomplete",
                "some records were not delivered before shutdown; they will be sent after the next start"
            );
        }
        let purged = self.purge(PurgeConfig::default().queue().inflight(), deadline + CLOSE_GRACE).await;
        if let Err(failure) = purged {
            warn!(code = "kafka_close_failed", "{failure}");
        }
        self.collect_until(deadline + CLOSE_GRACE).await;
        let mut deliveries = Vec::new();
        self.drain_reports(&mut deliveries);
        drop(self.topics);
        let client = self.client;
        let ended = tokio::task::spawn_blocking(move || drop(client));
        if timeout_at(deadline + 2 * CLOSE_GRACE, ended).await.is_err() {
            warn!(code = "kafka_close_failed", "the Kafka client did not shut down in time; abandoning it");
        }
        deliveries
    }

    /// Moves all reports from the inbox to `reports`.
    fn collect(&mut self) {
        let known = self.reports.len();
        let count = self.client.context().inbox().take(&mut self.reports);
        let fresh = self.reports.get(known..).unwrap_or_default();
        fresh.iter().for_each(|report| self.batcher.on_report(report.ticket));
        self.barrier.on_reports(fresh);
        self.tick_barrier();
        self.outstanding = self.outstanding.saturating_sub(count);
    }

    fn tick_barrier(&mut self) {
        self.barrier.tick(Instant::now());
        self.barrier.start_lookups(&self.client);
    }

    /// Collects reports until no record is outstanding or the deadline passes.
    pub(crate) async fn collect_until(&mut self, deadline: Instant) {
        self.flush_batch();
        self.collect();
        while self.outstanding > 0 {
            let inbox = self.client.context().inbox();
            tokio::select! {
                biased;
                () = inbox.arrived() => self.collect(),
                () = sleep_until(deadline) => return,
                never = self.probe.run(&self.client, true) => match never {},
            }
        }
    }

    /// Awaits a broker response other than a delivery report, and keeps the broker probe running meanwhile.
    pub(crate) async fn wait_for<T>(&mut self, answer: impl Future<Output = T>) -> T {
        self.probe.on_wait_start();
        tokio::select! {
            answer = answer => answer,
            never = self.probe.run(&self.client, true) => match never {},
        }
    }

    /// Converts the collected reports to deliveries.
    fn drain_reports(&mut self, into: &mut Vec<Delivery>) {
        if self.reports.iter().any(|report| report.outcome.is_ok()) {
            self.probe.on_answer();
        }
        let mut cause = None;
        let (client, last, size_limit) = (&self.client, self.last, &self.size_limit);
        into.extend(self.reports.drain(..).map(|report| {
            let outcome = report.outcome.map_err(|error| {
                let timestamp_ms = last.filter(|(ticket, _)| *ticket == report.ticket).map(|(_, ms)| ms);
                let record = Undelivered { timestamp_ms, ..error.record() };
                match error.code {
                    Code::PurgeQueue | Code::PurgeInflight | Code::Fatal => {
                        cause.get_or_insert_with(|| PurgeCause::of(client)).failure(client, error.code, &record)
                    }
                    Code::MessageSizeTooLarge => {
                        client.context().too_large_for_topic(&record, size_limit.of(record.topic))
                    }
                    code => client.context().failure(code, &record),
                }
            });
            Delivery { ticket: report.ticket, outcome }
        }));
    }

    /// Purges records from the client. Returns once every client thread has released its records.
    async fn purge(&self, config: PurgeConfig, deadline: Instant) -> Result<(), Failure> {
        let client = self.client.clone();
        let purge = tokio::task::spawn_blocking(move || client.purge(config));
        match timeout_at(deadline, purge).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Failure::new(
                Class::Sink,
                "[kafka_reset_failed] cannot purge the Kafka client's pending records; retrying",
            )),
        }
    }

    /// Purges all records after a fatal login error, because they would otherwise never be reported.
    fn purge_if_fatal(&mut self) {
        if !self.is_purged && self.outstanding > 0 && self.client.context().fatal_login_error().is_some() {
            self.withdraw_all();
        }
    }

    fn withdraw_all(&mut self) {
        self.is_purged = true;
        let client = self.client.clone();
        tokio::task::spawn_blocking(move || client.purge(PurgeConfig::default().queue().inflight()));
    }

    /// Switches to a new client if a TLS file has changed.
    ///
    /// A client that works is replaced only when it holds no record and no transaction, so a renewal causes neither
    /// duplicates nor aborts.
    fn reload_files(&mut self) {
        let is_transactional = self.settings.is_transactional();
        let is_in_use = self.outstanding > 0 || is_transactional;
        if self.is_purged || (is_in_use && self.probe.outage().is_none()) {
            return;
        }
        let Some(fresh) = self.reload.poll(&self.settings, &self.client) else { return };
        info!(
            code = "kafka_tls_files_reloaded",
            "a Kafka TLS or password file has changed; recreating the Kafka client"
        );
        if self.outstanding > 0 {
            // The withdrawn records make the caller reset the producer, which reads the files again.
            self.client.context().shut();
            self.withdraw_all();
            tokio::task::spawn_blocking(move || drop(fresh));
            return;
        }
        // Only the holder of the slot may initialize transactions, so the caller has to do that first.
        if is_transactional || self.client.context().is_shut() {
            fresh.context().shut();
        }
        self.replace_client(fresh);
    }

    /// Switches to `fresh`. The old client must have no outstanding records.
    fn replace_client(&mut self, fresh: Client) {
        let old = std::mem::replace(&mut self.client, fresh);
        *self.topics = ByTopic::default();
        self.is_purged = false;
        self.is_fatal_signaled = false;
        self.probe.reset();
        self.barrier.reset();
        self.reload.cancel();
        tokio::task::spawn_blocking(move || drop(old));
    }

    /// Enqueues a record in the client, without waiting for the previous batch.
    pub(crate) fn enqueue(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        if self.client.context().is_shut() {
            return Err(self.shut_reason(&undelivered(record)).into());
        }
        let opaque = opaque_of(ticket, record)?;
        let topic = self.topics.index_of(&record.topic, |_| topic_of(&self.client, record))?;
        if self.outstanding == 0 {
            self.barrier.tick(Instant::now());
        }
        let (partition, first) = match self.barrier.admit(record) {
            Admission::Go(partition) => (partition, None),
            Admission::First(first) => (first.partition(), Some(first)),
            Admission::Wait => return Err(Refusal::Full),
        };
        let chosen = partition.and_then(|partition| i32::try_from(partition).ok()).or(record.partition);
        let topic = self.topics.get_mut(topic).ok_or(Code::UnknownTopic);
        let Err(code) = topic.and_then(|topic| topic.produce(record, chosen, opaque)) else {
            self.on_accepted(ticket, record, first);
            return Ok(());
        };
        let is_chosen_here = partition.is_some() && record.partition.is_none();
        if is_chosen_here && code == Code::UnknownPartition {
            // The topic now has fewer partitions. Forget the count and let the client choose the partition.
            self.barrier.forget(&record.topic);
            return self.enqueue(ticket, record);
        }
        Err(self.refusal(code, record))
    }

    /// Flushes the current batch. Called before waiting for reports, when the caller has no more records for now.
    pub(crate) fn flush_batch(&mut self) {
        if std::mem::take(&mut self.is_unflushed)
            && !self.settings.is_linger_fixed()
            && self.batcher.end_batch(Instant::now())
        {
            let client = self.client.clone();
            tokio::task::spawn_blocking(move || client.raw().flush(FLUSH_LIMIT));
        }
    }

    /// Records that the client has accepted a record.
    fn on_accepted(&mut self, ticket: Ticket, record: &Record, first: Option<First>) {
        if self.outstanding == 0 {
            self.probe.on_wait_start();
        }
        self.outstanding += 1;
        self.is_unflushed = true;
        self.last = Some((ticket, record.timestamp_ms));
        if let Some(first) = first {
            self.barrier.on_sent(ticket, first);
        }
        self.barrier.start_lookups(&self.client);
        self.probe.set_topic(&record.topic);
    }

    /// Converts the error of a failed produce call.
    fn refusal(&mut self, code: Code, record: &Record) -> Refusal {
        let details = undelivered(record);
        match code {
            Code::QueueFull => Refusal::Full,
            Code::MessageSizeTooLarge => {
                crate::client::classify::too_large_for_producer(&details, self.settings.message_max_bytes()).into()
            }
            Code::Fatal => PurgeCause::of(&self.client).failure(&self.client, Code::Fatal, &details).into(),
            code => {
                if matches!(code, Code::UnknownTopic | Code::UnknownTopicOrPartition) {
                    // If the topic reappears, it is a new topic.
                    self.barrier.forget(&record.topic);
                }
                self.client.context().failure(code, &details).into()
            }
        }
    }

    /// Returns the reason why the client no longer accepts records.
    fn shut_reason(&self, record: &Undelivered<'_>) -> Failure {
        self.client.context().fatal_login_error().unwrap_or_else(|| {
            Failure::new(
                Class::Withdrawn,
                format!(
                    "[record_withdrawn] cannot send a record to topic \"{}\": an earlier record failed; the record \
                     will be sent again",
                    record.topic
                ),
            )
        })
    }
}

impl Sink for Producer {
    /// Accepts a record, unless it has to wait for the previous [batch](crate::producer::batching).
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        if !self.batcher.admits(Instant::now) {
            return Err(Refusal::Full);
        }
        self.enqueue(ticket, record).map(|()| self.batcher.on_accepted(ticket))
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        self.flush_batch();
        loop {
            if let Some(collect_at) = self.collect_at {
                sleep_until(collect_at).await;
                self.collect_at = None;
                self.collect();
            }
            if !self.reports.is_empty() {
                self.size_limit.refresh(&self.settings, &self.reports).await;
                return self.drain_reports(into);
            }
            self.purge_if_fatal();
            if self.outstanding == 0 && !self.is_fatal_signaled && self.verdict().is_some() {
                self.is_fatal_signaled = true;
                return;
            }
            let inbox = self.client.context().inbox();
            tokio::select! {
                () = inbox.arrived() => match self.batcher.pauses_until() {
                    None if self.outstanding == 1 => self.collect(),
                    pause => self.collect_at = pause.max(Some(Instant::now() + COALESCE)),
                },
                () = self.barrier.refresh_due() => self.tick_barrier(),
                () = self.reload.tick() => self.reload_files(),
                never = self.probe.run(&self.client, self.outstanding > 0) => match never {},
            }
        }
    }

    fn verdict(&self) -> Option<Failure> {
        self.client.context().fatal_login_error()
    }

    fn away(&self) -> Option<&str> {
        self.probe.outage()
    }

    /// Withdraws all records and creates a new client with the same settings, in at most 30 s.
    ///
    /// Queued records are purged first, and requests already sent get two seconds to complete. The broker may still
    /// write a request that it did not answer in that time. Those records are reported as withdrawn and become
    /// duplicates when they are sent again. At-least-once delivery allows that, and their first occurrences stay in
    /// order.
    async fn reset(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + RESET_LIMIT;
        self.purge(PurgeConfig::default().queue(), deadline).await?;
        self.collect_until(Instant::now() + RESET_GRACE).await;
        while self.outstanding > 0 {
            self.purge(PurgeConfig::default().queue().inflight(), deadline).await?;
            self.collect_until(deadline.min(Instant::now() + PURGE_INTERVAL)).await;
            if self.outstanding > 0 && Instant::now() >= deadline {
                let reason =
                    format!("[kafka_reset_failed] the Kafka client still holds {} records; retrying", self.outstanding);
                return Err(Failure::new(Class::Sink, reason));
            }
        }
        let settings = self.settings.clone();
        let context = self.client.context().successor();
        let fresh = timeout_at(deadline, tokio::task::spawn_blocking(move || connect(&settings, context))).await;
        let Ok(Ok(fresh)) = fresh else {
            return Err(Failure::new(
                Class::Sink,
                "[kafka_reset_failed] timed out recreating the Kafka client; retrying",
            ));
        };
        // These settings have worked before, so the likely cause is a TLS file that is being replaced.
        let fresh = fresh.map_err(|failure| Failure::new(Class::Sink, format!("{failure}; retrying")))?;
        self.replace_client(fresh);
        debug!("recreated the Kafka client");
        Ok(())
    }
}

fn connect(settings: &Settings, context: Context) -> Result<Client, Failure> {
    Client::new(settings, context).map_err(|error| Failure::new(Class::Configuration, creation_error_message(&error)))
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;
    use walpost_core::position::{Identity, Timeline};
    use walpost_core::protocol::lsn::Lsn;
    use walpost_core::record::Headers;

    use super::*;
    use crate::Limits;

    #[tokio::test]
    async fn flushed_batch_does_not_wait_for_linger_ms() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        let given = [("bootstrap.servers", &*cluster.bootstrap_servers()), ("linger.ms", "600000")];
        let settings = Settings::from_properties(given, Limits { records: 10, bytes: 16 << 20 }).unwrap();
        let mut producer = Producer::new(settings.with_batching()).unwrap();
        let record = Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            topic: "orders".into(),
            key: None,
            value: None,
            headers: Headers::new(),
            timestamp_ms: 1,
            is_dated_by_row: false,
            partition: None,
        };
        producer.publish(Ticket(0), &record).unwrap();
        assert!(producer.is_unflushed);
        let (deadline, mut reported) = (Instant::now() + Duration::from_secs(60), Vec::new());
        while timeout_at(Instant::now() + 5 * FLUSH_LIMIT, producer.next_deliveries(&mut reported)).await.is_err() {
            assert!(Instant::now() < deadline, "the record was not flushed");
            // The flush ended before the client was ready.
            producer.is_unflushed = true;
        }
        assert_eq!(reported[0].outcome, Ok(()));
    }
}
