//! The Kafka sink. Records wait in [per-partition queues](batching), go to a [pool] of librdkafka clients in
//! batches, and each gets one delivery report.
//!
//! This does not use rdkafka's `FutureProducer`, whose sends overtake each other when the queue is full. A record's
//! place in its batch travels as its opaque pointer, so it needs no allocation.
//!
//! Order takes priority over speed. With `enable.gapless.guarantee`, a record that the broker rejects fails all later
//! records too. After the first failed report, the producer accepts nothing until
//! [`reset`](walpost_core::port::Sink::reset). librdkafka retries transient errors (unreachable brokers, leader
//! changes) indefinitely and in order.

pub(crate) mod batching;
pub(crate) mod by_topic;
mod cause;
mod closed_topics;
mod expiries;
pub(crate) mod partition_counts;
pub mod partitioner;
pub mod pool;
pub(crate) mod probe;
pub(crate) mod record;
mod retention;
mod sender;
mod sending;
mod size_limit;
mod topic_creation;
mod watchdog;

use std::time::Duration;

use cause::PurgeCause;
use partition_counts::PartitionCounts;
use pool::Pool;
use rdkafka::producer::{Producer as _, PurgeConfig};
use rdkafka::types::RDKafkaErrorCode as Code;
pub(crate) use record::is_legal_topic;
use retention::RetentionWatch;
use sending::send_is_due;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{debug, info, warn};
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, Window};
use walpost_core::problem::Problem;
use walpost_core::problem::subject::Subject;
use walpost_core::record::Record;

use crate::client::classify::Undelivered;
use crate::client::context::Context;
use crate::client::inbox::{DeliveryError, Report, Slot};
use crate::client::message::Message;
use crate::client::reload::Reload;
use crate::client::{Client, creation_problem};
use crate::producer::batching::Batcher;
use crate::producer::partitioner::Partitioner;
use crate::producer::probe::Probe;
use crate::settings::Settings;

/// How long a reset waits for responses to requests already sent. Each response avoids duplicates.
const RESET_GRACE: Duration = Duration::from_secs(2);

/// How often the queues are purged during that wait. librdkafka would retry a failed request after `retry.backoff.ms`,
/// which is 100 by default, although another instance may have taken over.
const GRACE_PURGE_INTERVAL: Duration = Duration::from_millis(50);

/// The time limit for a whole reset.
const RESET_LIMIT: Duration = Duration::from_secs(30);

/// How long to wait for reports before purging again. A late response can put its records back in the queue.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// How long to coalesce reports. One wakeup per report would cost more than producing the record did.
const COALESCE: Duration = Duration::from_millis(1);

/// Extra time for the client's threads to exit, beyond the timeout passed to `close`.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// The number of deleted topics at which the client is replaced. A client never frees a topic, which takes about 5 kB.
const MAX_DELETED_TOPICS: usize = 100;

/// A Kafka producer that reports the delivery of each record.
///
/// Shut it down with [`close`](Self::close). Dropping it abandons in-flight records and blocks for up to a second.
pub struct Producer {
    settings: Settings,
    pool: Box<Pool>,
    counts: Box<PartitionCounts>,
    /// Whether a record was refused until a lookup ends.
    awaits_lookup: bool,
    batcher: Box<Batcher<Message>>,
    partitioner: Partitioner,
    /// `message.max.bytes`.
    max_record_bytes: usize,
    /// `allow.auto.create.topics`.
    creates_topics: bool,
    /// The buffer that receives the inbox's reports.
    collected: Vec<Report>,
    /// Collected reports that have not been returned to the caller.
    pub(crate) reports: Vec<Reported>,
    defers_closed_routes: bool,
    /// The reports for [closed topics](closed_topics) that have not been returned to the caller.
    deferred: Vec<Delivery>,
    /// When to collect the reports in the inbox. `None` while the inbox may be empty.
    collect_at: Option<Instant>,
    /// When a stalled partition was last logged.
    stall_logged_at: Option<Instant>,
    /// The subject of the finding about that partition, until its stall ends.
    stalled_topic: Option<Subject>,
    probe: Box<Probe>,
    watchdog: Option<watchdog::Watchdog>,
    reload: Box<Reload>,
    size_limit: Box<size_limit::SizeLimit>,
    retention: Box<RetentionWatch>,
    /// The ticket and timestamp of the last accepted record, for the error message of a record that is sent alone.
    last: Option<(Ticket, i64)>,
    /// Whether all records have been purged after a fatal login error or a changed TLS file.
    is_purged: bool,
    /// Whether `next_deliveries` has already returned early to signal a fatal error with no records outstanding.
    is_fatal_signaled: bool,
}

/// The outcome of one record, before its error is classified.
#[derive(Debug)]
pub(crate) struct Reported {
    pub(crate) ticket: Ticket,
    pub(crate) outcome: Result<(), Box<DeliveryError>>,
}

/// Which records a purge takes from the clients.
#[derive(Debug, Clone, Copy)]
enum Purge {
    /// Those that are in no request. The others still get their response.
    Queued,
    All,
}

impl Purge {
    /// Blocks until every thread of the client has released its records.
    fn apply(self, client: &Client) {
        client.purge(match self {
            Self::Queued => PurgeConfig::default().queue(),
            Self::All => PurgeConfig::default().queue().inflight(),
        });
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer")
            .field("settings", &self.settings)
            .field("outstanding", &self.outstanding())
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
            counts: Box::new(PartitionCounts::new(&settings)),
            awaits_lookup: false,
            batcher: Box::new(batcher(&settings)),
            partitioner: Partitioner::of(&settings),
            max_record_bytes: settings.max_record_bytes(),
            probe: Box::new(Probe::new(&settings)),
            watchdog: None,
            reload: Box::new(Reload::new(&settings)),
            size_limit: Box::default(),
            retention: Box::default(),
            creates_topics: settings.creates_topics(),
            pool: Box::new(Pool::new(&settings, client)),
            settings,
            collected: Vec::new(),
            reports: Vec::new(),
            defers_closed_routes: false,
            deferred: Vec::new(),
            collect_at: None,
            stall_logged_at: None,
            stalled_topic: None,
            last: None,
            is_purged: false,
            is_fatal_signaled: false,
        })
    }

    /// Flushes queued records for at most `timeout` and shuts down. Returns every report not returned before. Records
    /// that are still unacknowledged are reported as withdrawn.
    pub async fn close(mut self, timeout: Duration) -> Vec<Delivery> {
        self.reload.cancel();
        self.pool.stop_growing();
        let deadline = Instant::now() + timeout;
        self.collect_until(deadline).await;
        if self.outstanding() > 0 {
            warn!(
                code = "stop_incomplete",
                "some records were not delivered before shutdown; they will be sent after the next start"
            );
        }
        let purged = self.purge(Purge::All, deadline + CLOSE_GRACE).await;
        if let Err(failure) = purged {
            warn!(code = "kafka_close_failed", "{failure}");
        }
        self.collect_until(deadline + CLOSE_GRACE).await;
        let mut deliveries = Vec::new();
        self.drain_reports(&mut deliveries);
        let checks = self.retention.finish(&self.settings, self.pool.first());
        let _ = timeout_at(deadline + CLOSE_GRACE, checks).await;
        // Partition count lookups and the watchdog would keep the clients alive.
        drop((self.counts, self.watchdog));
        let senders = self.pool.into_senders().into_iter();
        let closing = senders.map(|sender| spawn_blocking(move || drop(sender))).collect();
        if !all_finish(closing, deadline + 2 * CLOSE_GRACE).await {
            warn!(code = "kafka_close_failed", "the Kafka client did not shut down in time; abandoning it");
        }
        deliveries
    }

    /// Returns the pool's first client.
    pub(crate) fn client(&self) -> &Client {
        self.pool.first()
    }

    /// Returns the number of accepted records whose reports have not been collected.
    pub(crate) fn outstanding(&self) -> usize {
        self.batcher.outstanding()
    }

    /// Returns about as much as the brokers have lately acknowledged in a few seconds.
    pub(crate) fn proven_window(&self) -> Window {
        self.batcher.throughput.window()
    }

    /// Sends all records, and collects reports until none is outstanding or the deadline passes.
    pub(crate) async fn collect_until(&mut self, deadline: Instant) {
        loop {
            self.collect();
            self.send_now();
            if self.outstanding() == 0 {
                return;
            }
            self.purge_if_fatal();
            let send_at = self.next_send_at();
            let inbox = self.pool.first().context().inbox();
            tokio::select! {
                biased;
                () = inbox.arrived() => {}
                () = sleep_until(deadline) => return,
                () = send_is_due(send_at, self.pool.flush_ended(), self.batcher.has_waiting()) => {}
                (topic, partitions) = self.counts.next() => self.on_lookup(topic, partitions),
                never = self.probe.run(self.pool.first(), true) => match never {},
            }
        }
    }

    /// Awaits a broker response other than a delivery report, and keeps the broker probe running meanwhile.
    pub(crate) async fn wait_for<T>(&mut self, answer: impl Future<Output = T>) -> T {
        self.probe.on_wait_start();
        tokio::select! {
            answer = answer => answer,
            never = self.probe.run(self.pool.first(), true) => match never {},
        }
    }

    /// Converts the collected reports to deliveries.
    fn drain_reports(&mut self, into: &mut Vec<Delivery>) {
        into.append(&mut self.deferred);
        if self.reports.iter().any(|report| report.outcome.is_ok()) {
            self.probe.on_answer();
        }
        let mut cause = None;
        let pool = &self.pool;
        let client = pool.first();
        let last = self.last;
        let size_limit = &self.size_limit;
        into.extend(self.reports.drain(..).map(|report| {
            let outcome = report.outcome.map_err(|error| {
                let timestamp_ms = last.filter(|(ticket, _)| *ticket == report.ticket).map(|(_, ms)| ms);
                let record = Undelivered { timestamp_ms, ..error.record() };
                match error.code {
                    Code::PurgeQueue | Code::PurgeInflight | Code::Fatal => {
                        cause.get_or_insert_with(|| PurgeCause::of(pool)).failure(client, error.code, &record)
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

    /// Withdraws the waiting records, and purges records from the clients. Returns once every client has released them.
    async fn purge(&mut self, purge: Purge, deadline: Instant) -> Result<(), Failure> {
        self.withdraw_waiting();
        if all_finish(self.start_purge(purge), deadline).await {
            return Ok(());
        }
        Err(Failure::new(
            Class::Sink,
            Problem::new(codes::KAFKA_RESET_FAILED, "cannot purge the Kafka client's pending records").hint("retrying"),
        ))
    }

    fn start_purge(&self, purge: Purge) -> Vec<JoinHandle<()>> {
        self.pool.clients().cloned().map(|client| spawn_blocking(move || purge.apply(&client))).collect()
    }

    /// Purges all records after a fatal login error, because they would otherwise never be reported.
    fn purge_if_fatal(&mut self) {
        if !self.is_purged && self.outstanding() > 0 && self.client().context().fatal_login_error().is_some() {
            self.withdraw_all();
        }
    }

    fn withdraw_all(&mut self) {
        self.is_purged = true;
        self.start_purge(Purge::All);
    }

    /// Switches to a new client if a TLS file has changed.
    ///
    /// A client that works is replaced only when it holds no record and no transaction, so a renewal causes neither
    /// duplicates nor aborts.
    fn reload_files(&mut self) {
        let is_transactional = self.settings.is_transactional();
        let is_in_use = self.outstanding() > 0 || is_transactional;
        // One broker may reject the old credentials while the connections to the others stay open.
        let is_working = self.probe.outage().is_none() && self.watchdog.is_none();
        if self.is_purged || (is_in_use && is_working) {
            return;
        }
        let Some(fresh) = self.reload.poll(&self.settings, self.pool.first()) else { return };
        info!(
            code = "kafka_tls_files_reloaded",
            "a Kafka TLS or password file has changed; recreating the Kafka client"
        );
        if self.outstanding() > 0 {
            // The withdrawn records make the caller reset the producer, which reads the files again.
            self.client().context().shut();
            self.withdraw_all();
            spawn_blocking(move || drop(fresh));
            return;
        }
        self.replace_idle_client(fresh);
    }

    /// Switches to a new client if the current one is idle and knows many deleted topics.
    fn forget_deleted_topics(&mut self) {
        let topics = self.counts.deleted_topics();
        if topics < MAX_DELETED_TOPICS || self.outstanding() > 0 || self.awaits_lookup || self.fatal_error().is_some() {
            return;
        }
        // This fails if a TLS file is being replaced, and the old client then stays.
        if let Ok(fresh) = connect(&self.settings, self.client().context().successor()) {
            info!(code = "kafka_client_renewed", topics, "recreating the Kafka client, to forget its deleted topics");
            self.replace_idle_client(fresh);
        }
    }

    /// Switches to `fresh` without a reset by the caller.
    fn replace_idle_client(&mut self, fresh: Client) {
        // Only the holder of the slot may initialize transactions, so the caller has to do that first.
        if self.settings.is_transactional() || self.client().context().is_shut() {
            fresh.context().shut();
        }
        self.replace_client(fresh);
    }

    /// Switches to `fresh`. The old clients must have no outstanding records.
    fn replace_client(&mut self, fresh: Client) {
        self.pool.replace(fresh);
        self.is_purged = false;
        self.is_fatal_signaled = false;
        self.probe.reset();
        self.counts.reset(&self.settings);
        *self.batcher = batcher(&self.settings);
        self.reload.cancel();
    }
}

impl Sink for Producer {
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        self.enqueue(ticket, record)
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        let was_unlimited = self.batcher.window() == Window::UNLIMITED;
        let awaited_lookup = self.awaits_lookup;
        loop {
            self.send_due();
            if !self.reports.is_empty() || !self.deferred.is_empty() {
                self.size_limit.refresh(&self.settings, &self.reports).await;
                return self.drain_reports(into);
            }
            self.purge_if_fatal();
            let outstanding = self.outstanding();
            if outstanding == 0 && !self.is_fatal_signaled && self.fatal_error().is_some() {
                self.is_fatal_signaled = true;
                return;
            }
            // In both cases the caller can offer more records, although there is no report.
            if (awaited_lookup && !self.awaits_lookup) || (!was_unlimited && self.batcher.window() == Window::UNLIMITED)
            {
                return;
            }
            let send_at = self.next_send_at();
            let collect_at = self.collect_at;
            let inbox = self.pool.first().context().inbox();
            tokio::select! {
                () = inbox.arrived(), if collect_at.is_none() => match outstanding {
                    1 => self.collect(),
                    _ => self.collect_at = Some(Instant::now() + COALESCE),
                },
                () = async { sleep_until(collect_at.unwrap_or_else(Instant::now)).await }, if collect_at.is_some() => {
                    self.collect_at = None;
                    self.collect();
                }
                () = send_is_due(send_at, self.pool.flush_ended(), self.batcher.has_waiting()) => {}
                (topic, partitions) = self.counts.next() => {
                    self.on_lookup(topic, partitions);
                    self.forget_deleted_topics();
                }
                () = self.retention.next_lookup(&self.settings) => self.awaits_lookup = false,
                () = self.reload.tick() => self.reload_files(),
                never = self.probe.run(self.pool.first(), outstanding > 0) => match never {},
            }
        }
    }

    fn window(&self) -> Window {
        self.batcher.window()
    }

    fn hurry(&mut self) {
        self.batcher.hurry();
    }

    fn begin_drain(&mut self) {
        self.pool.stop_growing();
    }

    fn fatal_error(&self) -> Option<Failure> {
        self.client().context().fatal_login_error()
    }

    fn outage(&self) -> Option<&Problem> {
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
        let grace_end = Instant::now() + RESET_GRACE;
        loop {
            self.purge(Purge::Queued, deadline).await?;
            self.collect_until(grace_end.min(Instant::now() + GRACE_PURGE_INTERVAL)).await;
            if self.outstanding() == 0 || Instant::now() >= grace_end {
                break;
            }
        }
        while self.outstanding() > 0 {
            self.purge(Purge::All, deadline).await?;
            self.collect_until(deadline.min(Instant::now() + PURGE_INTERVAL)).await;
            if self.outstanding() > 0 && Instant::now() >= deadline {
                let reason = Problem::new(
                    codes::KAFKA_RESET_FAILED,
                    format!("the Kafka client still holds {} records", self.outstanding()),
                )
                .hint("retrying");
                return Err(Failure::new(Class::Sink, reason));
            }
        }
        let settings = self.settings.clone();
        let context = self.client().context().successor();
        let fresh = timeout_at(deadline, spawn_blocking(move || connect(&settings, context))).await;
        let Ok(Ok(fresh)) = fresh else {
            return Err(Failure::new(
                Class::Sink,
                Problem::new(codes::KAFKA_RESET_FAILED, "timed out recreating the Kafka client").hint("retrying"),
            ));
        };
        // These settings have worked before, so the likely cause is a TLS file that is being replaced.
        let fresh = fresh.map_err(|failure| Failure::new(Class::Sink, Problem::from(failure).also("retrying")))?;
        self.replace_client(fresh);
        debug!("recreated the Kafka client");
        Ok(())
    }
}

/// Returns whether all tasks end normally before the deadline.
async fn all_finish(tasks: Vec<JoinHandle<()>>, deadline: Instant) -> bool {
    for task in tasks {
        if !matches!(timeout_at(deadline, task).await, Ok(Ok(()))) {
            return false;
        }
    }
    true
}

fn connect(settings: &Settings, context: Context) -> Result<Client, Failure> {
    Client::new(settings, context).map_err(|error| Failure::new(Class::Configuration, creation_problem(&error)))
}

fn batcher(settings: &Settings) -> Batcher<Message> {
    let max_batch = settings.max_batch().within(Window { records: Slot::POSITIONS, bytes: usize::MAX });
    let capacity = settings.capacity();
    let linger = settings.linger();
    let is_transactional = settings.is_transactional();
    let transaction_timeout = settings.transaction_timeout();
    let options = batching::Options { capacity, max_batch, linger, is_transactional, transaction_timeout };
    Batcher::new(options, Instant::now())
}
