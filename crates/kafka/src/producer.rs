//! The sink: records go into librdkafka's queue, and one report comes back for each.
//!
//! Not rdkafka's `FutureProducer`, whose sends overtake each other when the queue is full. A record's ticket travels as its opaque
//! pointer, so nothing is allocated for it.
//!
//! Order before speed: the client is gapless, so a record that the broker refuses takes with it all that stand after it,
//! and after the first failed report nothing more is accepted until [`reset`](walpost_core::port::Sink::reset). What
//! librdkafka can survive by itself (brokers going away, leaders moving) it retries for ever and in order.

pub(crate) mod batching;
pub(crate) mod by_topic;
mod cause;
pub(crate) mod first_write;
pub(crate) mod partitioner;
pub(crate) mod probe;
mod record;
mod size_limit;

use std::time::Duration;

use cause::Cause;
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
use crate::client::{Client, raw, refusal_of_settings};
use crate::producer::batching::Linger;
use crate::producer::by_topic::ByTopic;
use crate::producer::first_write::{Admission, First, Opening};
use crate::producer::probe::Pulse;
use crate::settings::Settings;

/// How long a reset waits for answers to what is on the wire already. Each that comes is a record that is not repeated.
const GRACE: Duration = Duration::from_secs(2);

/// How long a reset may take altogether.
const RESET_LIMIT: Duration = Duration::from_secs(30);

/// How long to wait for reports before purging again: a request that the broker answers late goes back into the queue.
const PURGE_AGAIN: Duration = Duration::from_secs(1);

/// How long a report may wait for others. Taken one by one, each would cost a wake-up, and that is more than the record did.
const GATHER: Duration = Duration::from_millis(1);

/// How long the flush of a wave lasts at most. By then its records have lingered as long as they may anyway.
const FLUSH: Duration = Duration::from_millis(20);

/// How long closing may take beyond the time that it was given, for the threads of the client to end.
const LAST_BREATH: Duration = Duration::from_secs(5);

/// A Kafka producer that acknowledges record by record.
///
/// Close it with [`close`](Self::close): dropping it gives up what is on its way and blocks for up to a second.
pub struct Producer {
    settings: Settings,
    pub(crate) client: Client,
    /// Of this client, which they keep alive.
    topics: Box<ByTopic<raw::Topic>>,
    /// Records that the client accepted and whose reports were not taken out of the inbox yet.
    pub(crate) outstanding: usize,
    /// Reports that were taken out of the inbox and not handed over yet.
    pub(crate) reports: Vec<Report>,
    /// When the reports in the inbox are worth taking; `None` while it may be empty.
    ripe_at: Option<Instant>,
    linger: Box<Linger>,
    /// Whether the client has taken a record since the last wave left.
    is_unflushed: bool,
    pulse: Box<Pulse>,
    opening: Box<Opening>,
    reload: Box<Reload>,
    size_limit: Box<size_limit::SizeLimit>,
    /// The record that was accepted last and its timestamp: of one that is sent alone, its own.
    last: Option<(Ticket, i64)>,
    /// Whether everything was called back because no broker will have us.
    is_recalled: bool,
    /// Whether that was said while there was nothing to call back.
    is_told: bool,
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
    /// Makes a producer. It connects by itself, in the background, so a broker that is away is no error here.
    ///
    /// # Errors
    /// librdkafka refuses the settings as a whole, or cannot read a file that they name; the class is `Configuration`.
    pub fn new(settings: Settings) -> Result<Self, Failure> {
        let client = connect(&settings, Context::default())?;
        Ok(Self {
            opening: Box::new(Opening::new(&settings)),
            linger: Box::new(Linger::new(settings.queued_records())),
            pulse: Box::new(Pulse::new(settings.servers())),
            reload: Box::new(Reload::new(&settings)),
            size_limit: Box::default(),
            settings,
            client,
            topics: Box::default(),
            outstanding: 0,
            reports: Vec::new(),
            ripe_at: None,
            is_unflushed: false,
            last: None,
            is_recalled: false,
            is_told: false,
        })
    }

    /// Sends what is still queued, for at most `timeout`, and ends. What was not acknowledged by then comes back as
    /// withdrawn. Answers every report that was not handed over before.
    pub async fn close(mut self, timeout: Duration) -> Vec<Delivery> {
        // Whoever asks for it about topics would keep the client.
        self.opening.renew();
        self.reload.cancel();
        let flushing = self.client.clone();
        let deadline = Instant::now() + timeout;
        let flush = tokio::task::spawn_blocking(move || flushing.raw().flush(timeout));
        if !matches!(timeout_at(deadline + LAST_BREATH, flush).await, Ok(Ok(true))) {
            warn!(
                code = "stop_incomplete",
                "not everything could be delivered before the end; what is missing is sent after the next start"
            );
        }
        let purged = self.purge(PurgeConfig::default().queue().inflight(), deadline + LAST_BREATH).await;
        if let Err(failure) = purged {
            warn!(code = "kafka_close_failed", "{failure}");
        }
        self.collect_until(deadline + LAST_BREATH).await;
        let mut deliveries = Vec::new();
        self.hand_over(&mut deliveries);
        drop(self.topics);
        let client = self.client;
        let ended = tokio::task::spawn_blocking(move || drop(client));
        if timeout_at(deadline + 2 * LAST_BREATH, ended).await.is_err() {
            warn!(code = "kafka_close_failed", "the Kafka client does not end; it is left behind");
        }
        deliveries
    }

    /// Takes all reports that have come out of the inbox.
    fn collect(&mut self) {
        let known = self.reports.len();
        let count = self.client.context().inbox().take(&mut self.reports);
        let fresh = self.reports.get(known..).unwrap_or_default();
        fresh.iter().for_each(|report| self.linger.reported(report.ticket));
        self.opening.reported(fresh);
        self.tend_opening();
        self.outstanding = self.outstanding.saturating_sub(count);
    }

    fn tend_opening(&mut self) {
        self.opening.tend(Instant::now());
        self.opening.ask(&self.client);
    }

    /// Takes reports until none is outstanding or the deadline passes.
    pub(crate) async fn collect_until(&mut self, deadline: Instant) {
        self.flush_wave();
        self.collect();
        while self.outstanding > 0 {
            let inbox = self.client.context().inbox();
            tokio::select! {
                biased;
                () = inbox.arrived() => self.collect(),
                () = sleep_until(deadline) => return,
                never = self.pulse.beat(&self.client, true) => match never {},
            }
        }
    }

    /// Waits for something that takes an answer of the brokers and is no record.
    pub(crate) async fn wait_for<T>(&mut self, answer: impl Future<Output = T>) -> T {
        self.pulse.begins_to_wait();
        tokio::select! {
            answer = answer => answer,
            never = self.pulse.beat(&self.client, true) => match never {},
        }
    }

    /// Turns the reports that were taken into deliveries.
    fn hand_over(&mut self, into: &mut Vec<Delivery>) {
        if self.reports.iter().any(|report| report.outcome.is_ok()) {
            self.pulse.heard();
        }
        let mut cause = None;
        let (client, last, size_limit) = (&self.client, self.last, &self.size_limit);
        into.extend(self.reports.drain(..).map(|report| {
            let outcome = report.outcome.map_err(|loss| {
                let timestamp_ms = last.filter(|(ticket, _)| *ticket == report.ticket).map(|(_, ms)| ms);
                let record = Undelivered { timestamp_ms, ..loss.record() };
                match loss.code {
                    Code::PurgeQueue | Code::PurgeInflight | Code::Fatal => {
                        cause.get_or_insert_with(|| Cause::of(client)).failure(client, loss.code, &record)
                    }
                    Code::MessageSizeTooLarge => {
                        crate::client::classify::too_large_for_topic(&record, size_limit.of(record.topic))
                    }
                    code => client.context().failure(code, &record),
                }
            });
            Delivery { ticket: report.ticket, outcome }
        }));
    }

    /// Calls records back from the client. It answers once every thread of the client has given up what it held.
    async fn purge(&self, what: PurgeConfig, deadline: Instant) -> Result<(), Failure> {
        let client = self.client.clone();
        let purge = tokio::task::spawn_blocking(move || client.purge(what));
        match timeout_at(deadline, purge).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Failure::new(
                Class::Sink,
                "[kafka_reset_failed] the Kafka client does not give back the records that it holds; it is tried again",
            )),
        }
    }

    /// Calls everything back when no broker will have us, for nothing would ever be reported then.
    fn recall(&mut self) {
        if !self.is_recalled && self.outstanding > 0 && self.client.context().verdict().is_some() {
            self.withdraw_all();
        }
    }

    fn withdraw_all(&mut self) {
        self.is_recalled = true;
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
        if self.is_recalled || (is_in_use && self.pulse.away().is_none()) {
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

    /// The old client must have no outstanding records.
    fn replace_client(&mut self, fresh: Client) {
        let old = std::mem::replace(&mut self.client, fresh);
        *self.topics = ByTopic::default();
        self.is_recalled = false;
        self.is_told = false;
        self.pulse.renew();
        self.opening.renew();
        self.reload.cancel();
        tokio::task::spawn_blocking(move || drop(old));
    }

    /// Hands a record to the client.
    pub(crate) fn enqueue(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        if self.client.context().is_shut() {
            return Err(self.shut_reason(&undelivered(record)).into());
        }
        let opaque = opaque_of(ticket, record)?;
        let topic = self.topics.number_of(&record.topic, |_| topic_of(&self.client, record))?;
        if self.outstanding == 0 {
            self.opening.tend(Instant::now());
        }
        let (partition, first) = match self.opening.admit(record) {
            Admission::Go(partition) => (partition, None),
            Admission::First(first) => (first.partition(), Some(first)),
            Admission::Wait => return Err(Refusal::Full),
        };
        let chosen = partition.and_then(|partition| i32::try_from(partition).ok()).or(record.partition);
        let topic = self.topics.get_mut(topic).ok_or(Code::UnknownTopic);
        let Err(code) = topic.and_then(|topic| topic.produce(record, chosen, opaque)) else {
            self.taken(ticket, record, first);
            return Ok(());
        };
        let is_ours = partition.is_some() && record.partition.is_none();
        if is_ours && code == Code::UnknownPartition {
            // The topic has fewer than it had. Told of none, the client chooses.
            self.opening.forget(&record.topic);
            return self.enqueue(ticket, record);
        }
        Err(self.refusal(code, record))
    }

    /// Whoever waits for reports offers nothing more for now: what has gathered leaves.
    pub(crate) fn flush_wave(&mut self) {
        if std::mem::take(&mut self.is_unflushed)
            && !self.settings.is_linger_fixed()
            && self.linger.leaves(Instant::now())
        {
            let client = self.client.clone();
            tokio::task::spawn_blocking(move || client.raw().flush(FLUSH));
        }
    }

    /// The client has accepted a record.
    fn taken(&mut self, ticket: Ticket, record: &Record, first: Option<First>) {
        if self.outstanding == 0 {
            self.pulse.begins_to_wait();
        }
        self.outstanding += 1;
        self.is_unflushed = true;
        self.last = Some((ticket, record.timestamp_ms));
        if let Some(first) = first {
            self.opening.sent(ticket, first);
        }
        self.opening.ask(&self.client);
        self.pulse.publishes_to(&record.topic);
    }

    /// The client has not accepted a record.
    fn refusal(&mut self, code: Code, record: &Record) -> Refusal {
        let about = undelivered(record);
        match code {
            Code::QueueFull => Refusal::Full,
            Code::MessageSizeTooLarge => {
                crate::client::classify::too_large_for_producer(&about, self.settings.message_max_bytes()).into()
            }
            Code::Fatal => Cause::of(&self.client).failure(&self.client, Code::Fatal, &about).into(),
            code => {
                if matches!(code, Code::UnknownTopic | Code::UnknownTopicOrPartition) {
                    // When it is back, it is another.
                    self.opening.forget(&record.topic);
                }
                self.client.context().failure(code, &about).into()
            }
        }
    }

    /// Why nothing is accepted now.
    fn shut_reason(&self, record: &Undelivered<'_>) -> Failure {
        self.client.context().verdict().unwrap_or_else(|| {
            Failure::new(
                Class::Withdrawn,
                format!(
                    "[record_withdrawn] topic \"{}\": nothing is accepted after a record that failed; it is owed again",
                    record.topic
                ),
            )
        })
    }
}

impl Sink for Producer {
    /// Accepts a record, unless it has to wait for the [wave](crate::producer::batching) in front of it.
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        if !self.linger.admits(Instant::now) {
            return Err(Refusal::Full);
        }
        self.enqueue(ticket, record).map(|()| self.linger.taken(ticket))
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        self.flush_wave();
        loop {
            if let Some(ripe_at) = self.ripe_at {
                sleep_until(ripe_at).await;
                self.ripe_at = None;
                self.collect();
            }
            if !self.reports.is_empty() {
                self.size_limit.refresh(&self.settings, &self.reports).await;
                return self.hand_over(into);
            }
            self.recall();
            if self.outstanding == 0 && !self.is_told && self.verdict().is_some() {
                self.is_told = true;
                return;
            }
            let inbox = self.client.context().inbox();
            tokio::select! {
                () = inbox.arrived() => match self.linger.pauses_until() {
                    None if self.outstanding == 1 => self.collect(),
                    pause => self.ripe_at = pause.max(Some(Instant::now() + GATHER)),
                },
                () = self.opening.recount_is_due() => self.tend_opening(),
                () = self.reload.tick() => self.reload_files(),
                never = self.pulse.beat(&self.client, self.outstanding > 0) => match never {},
            }
        }
    }

    fn verdict(&self) -> Option<Failure> {
        self.client.context().verdict()
    }

    fn away(&self) -> Option<&str> {
        self.pulse.away()
    }

    /// Gives everything back and makes a new client from the same settings, in at most 30 s.
    ///
    /// What is queued is called back first; what is on the wire gets two seconds to be answered. A request that a broker
    /// received and did not answer in that time may still be written there: its records are reported as withdrawn and
    /// appear twice once they are sent again, which at-least-once allows, and their first appearances keep their order.
    async fn reset(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + RESET_LIMIT;
        self.purge(PurgeConfig::default().queue(), deadline).await?;
        self.collect_until(Instant::now() + GRACE).await;
        while self.outstanding > 0 {
            self.purge(PurgeConfig::default().queue().inflight(), deadline).await?;
            self.collect_until(deadline.min(Instant::now() + PURGE_AGAIN)).await;
            if self.outstanding > 0 && Instant::now() >= deadline {
                let reason = format!(
                    "[kafka_reset_failed] the Kafka client still holds {} records; it is tried again",
                    self.outstanding
                );
                return Err(Failure::new(Class::Sink, reason));
            }
        }
        let settings = self.settings.clone();
        let context = self.client.context().successor();
        let fresh = timeout_at(deadline, tokio::task::spawn_blocking(move || connect(&settings, context))).await;
        let Ok(Ok(fresh)) = fresh else {
            return Err(Failure::new(
                Class::Sink,
                "[kafka_reset_failed] the Kafka client cannot be made anew in time; it is tried again",
            ));
        };
        // These settings have worked before, so the likely cause is a TLS file that is being replaced.
        let fresh = fresh.map_err(|failure| Failure::new(Class::Sink, format!("{failure}; retrying")))?;
        self.replace_client(fresh);
        debug!("the Kafka client was made anew");
        Ok(())
    }
}

fn connect(settings: &Settings, context: Context) -> Result<Client, Failure> {
    Client::new(settings, context).map_err(|error| Failure::new(Class::Configuration, refusal_of_settings(&error)))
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
    async fn a_wave_does_not_linger() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        let given = [("bootstrap.servers", &*cluster.bootstrap_servers()), ("linger.ms", "600000")];
        let settings = Settings::from_properties(given, Limits { records: 10, bytes: 16 << 20 }).unwrap();
        let mut producer = Producer::new(settings.in_waves()).unwrap();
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
        while timeout_at(Instant::now() + 5 * FLUSH, producer.next_deliveries(&mut reported)).await.is_err() {
            assert!(Instant::now() < deadline, "the record lingers");
            // The flush was over before the client was ready.
            producer.is_unflushed = true;
        }
        assert_eq!(reported[0].outcome, Ok(()));
    }
}
