//! The broker probe: finds out whether any broker answers when nothing has been acknowledged for a while.
//!
//! The probe is a metadata request on the producer's own connections, so it also notices a frozen broker or a network
//! that drops everything. librdkafka's connection errors are not enough, because a healthy broker closes idle
//! connections too.
//!
//! A producer with pending records names the topic of a recent one, which librdkafka requests anyway. An idle producer
//! names a topic that it could describe before, because any other name would fill the broker's log with denials. It
//! lists all topics only if it knows none.
//!
//! A client never forgets a topic that it has named. With `allow.auto.create.topics`, it could later recreate another
//! team's deleted topic, so it names only its own topics and Kafka's internal ones. While idle, it creates none.
//!
//! The admin API's metadata requests are no alternative. librdkafka aborts the process if their response has an error
//! such as `REBOOTSTRAP_REQUIRED`, or lists nothing (`rd_kafka_admin_response_parse`).
//!
//! An idle relay checks the brokers by asking about one of its own topics, or one of Kafka's internal topics. Until it
//! knows such a topic, it lists all topics that it may describe, every ten seconds.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};

use crate::client::Client;
use crate::client::bootstrap::Bootstrap;
use crate::client::context::MISADVERTISED;
use crate::settings::Settings;

/// How long brokers may be silent before the probe sends a request.
const QUIET: Duration = Duration::from_secs(2);

/// How long brokers may take to answer. The request itself stays in the client for up to `socket.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for a second attempt to list all topics.
const LISTING_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a list of all topics, if the next probe must list them again.
const LISTING_PAUSE: Duration = Duration::from_secs(10);

/// The delay after a failed probe.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A broker that is down can be replaced as a leader, so the first records wait for this many probes without a report.
const PATIENT_PROBES: u32 = 2;

/// Kafka's internal topics, which nobody deletes.
const INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

type Answer = Result<Described, KafkaError>;

/// What a response describes without an error.
#[derive(Debug)]
enum Described {
    /// A topic that the next probe may name.
    Topic(Arc<str>),
    /// Only topics that the probe must not name.
    OtherTopics,
    Nothing,
}

/// The probe's schedule and its last result.
#[derive(Debug)]
pub(crate) struct Probe {
    servers: String,
    next_at: Instant,
    request: Option<JoinHandle<Answer>>,
    /// The topic of a recent record of the current client.
    topic: Option<Arc<str>>,
    /// The topic that an idle producer names.
    idle_topic: Option<Arc<str>>,
    creates_topics: bool,
    outage: Option<Problem>,
    bootstrap: Bootstrap,
    /// An advertised address that the client could not reach, while no record has been delivered yet.
    unreachable_address: Option<String>,
    /// How many probes have ended during the current wait for a first delivery.
    probes_in_wait: u32,
}

impl Probe {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            servers: settings.servers().to_owned(),
            next_at: Instant::now() + QUIET,
            request: None,
            topic: None,
            idle_topic: None,
            creates_topics: settings.creates_topics(),
            outage: None,
            bootstrap: Bootstrap::new(settings.servers()),
            unreachable_address: None,
            probes_in_wait: 0,
        }
    }

    /// Returns a problem with Kafka's address and the last error, if the last probe failed.
    pub(crate) fn outage(&self) -> Option<&Problem> {
        self.outage.as_ref()
    }

    /// Remembers the topic of an accepted record.
    pub(crate) fn set_topic(&mut self, topic: &Arc<str>) {
        if !self.topic.as_ref().is_some_and(|last| Arc::ptr_eq(last, topic)) {
            self.topic = Some(Arc::clone(topic));
        }
    }

    /// Notes that the producer has started to wait for a response after being idle.
    pub(crate) fn on_wait_start(&mut self) {
        self.next_at = self.next_at.min(Instant::now() + QUIET);
        if self.outage.is_none() {
            self.bootstrap.postpone();
        }
    }

    /// Starts over for a new client, and discards any request of the old one.
    pub(crate) fn reset(&mut self) {
        self.request = None;
        self.topic = None;
        self.next_at = Instant::now() + RETRY_DELAY;
        self.bootstrap.postpone();
    }

    /// Notes a response of any kind from a broker, and discards any probe request that is still running.
    pub(crate) fn on_answer(&mut self) {
        self.request = None;
        self.next_at = Instant::now() + QUIET;
        self.outage = None;
        self.bootstrap.postpone();
    }

    /// Probes on schedule, and keeps the client from being [without brokers](crate::client::bootstrap). Cancel-safe.
    ///
    /// While the caller `awaits_answer`, the probe logs nothing. A failed probe may only be queued behind a large
    /// request, and a successful one says nothing about the partition's leader.
    pub(crate) async fn run(&mut self, client: &Client, awaits_answer: bool) -> Infallible {
        loop {
            let Some(request) = &mut self.request else {
                sleep_until(self.next_at).await;
                let client = client.clone();
                let topic = match &self.topic {
                    Some(topic) if awaits_answer => Some(topic.clone()),
                    _ => self.idle_topic.clone(),
                };
                let may_name_any = !self.creates_topics;
                let own_topic = self.topic.clone();
                let probe = move || send_probe(&client, topic.as_deref(), may_name_any, own_topic.as_deref());
                self.request = Some(tokio::task::spawn_blocking(probe));
                continue;
            };
            let answer = request.await;
            self.request = None;
            self.report_advertised_address(client, awaits_answer);
            match answer {
                Ok(Ok(described)) => {
                    self.on_answer();
                    self.idle_topic = None;
                    match described {
                        Described::Topic(topic) => self.idle_topic = Some(topic),
                        Described::OtherTopics if !awaits_answer => self.next_at = Instant::now() + LISTING_PAUSE,
                        Described::OtherTopics | Described::Nothing => {}
                    }
                    if !awaits_answer {
                        client.context().on_answer();
                    }
                }
                Ok(Err(_)) if client.context().is_throttled() => self.on_answer(),
                Ok(Err(error)) => {
                    let cause = self.on_failure(&error, client);
                    if !awaits_answer || client.context().has_unlogged_error() {
                        client.context().on_timeout(&cause);
                    }
                }
                // The blocking task died, so there is no result.
                Err(_) => self.next_at = Instant::now() + QUIET,
            }
        }
    }

    /// The bootstrap address can answer the probes, while the records wait for an address that never does.
    fn report_advertised_address(&mut self, client: &Client, awaits_answer: bool) {
        let context = client.context();
        if context.has_delivered() {
            self.unreachable_address = None;
            return;
        }
        self.unreachable_address = context.unreachable_advertised_address().or(self.unreachable_address.take());
        let Some(address) = self.unreachable_address.as_ref().filter(|_| awaits_answer) else { return };
        self.probes_in_wait += 1;
        let message = format!("cannot connect to an address that the cluster advertises: {address}");
        let finding = Finding::error(codes::KAFKA_BROKER_UNREACHABLE, "brokers", message, MISADVERTISED);
        if self.probes_in_wait == PATIENT_PROBES {
            log_finding!(&finding);
        }
        if self.probes_in_wait >= PATIENT_PROBES {
            lasting::show(finding, Lifetime::For(QUIET + 2 * TIMEOUT));
        }
    }

    /// Records a failed probe and returns its cause.
    fn on_failure(&mut self, error: &KafkaError, client: &Client) -> String {
        self.next_at = Instant::now() + RETRY_DELAY;
        let timed_out = || format!("no broker has answered within {} s ({error})", TIMEOUT.as_secs());
        let cause = client.context().last_error().unwrap_or_else(timed_out);
        let unreachable = Problem::new(codes::KAFKA_UNREACHABLE, format!("Kafka at {} is unreachable", self.servers));
        let unreachable = match &self.unreachable_address {
            Some(address) => unreachable.cause(format!("{cause} (it advertises {address})")).hint(MISADVERTISED),
            None => unreachable.cause(&cause).hint(client.context().outage_remedy().unwrap_or_default()),
        };
        self.outage = Some(client.context().login_failure().unwrap_or(unreachable));
        self.bootstrap.repeat_if_due(client);
        cause
    }
}

/// Describes `topic`, or else all topics.
fn send_probe(client: &Client, topic: Option<&str>, may_name_any: bool, own_topic: Option<&str>) -> Answer {
    let metadata = match client.client().fetch_metadata(topic, TIMEOUT) {
        // A connected broker may need longer for the topics of a large cluster.
        Err(KafkaError::MetadataFetch(Code::OperationTimedOut)) if topic.is_none() => {
            client.client().fetch_metadata(None, LISTING_TIMEOUT)?
        }
        answer => answer?,
    };
    let mut described = Described::Nothing;
    for found in metadata.topics().iter().filter(|found| found.error().is_none()) {
        let name = found.name();
        let is_known = topic == Some(name) || own_topic == Some(name);
        if may_name_any || is_known || INTERNAL_TOPICS.contains(&name) {
            return Ok(Described::Topic(name.into()));
        }
        described = Described::OtherTopics;
    }
    Ok(described)
}
