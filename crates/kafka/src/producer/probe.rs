//! The broker probe: finds out whether any broker answers when nothing has been acknowledged for a while.
//!
//! The probe is a metadata request on the producer's own connections, so it also notices a frozen broker or a network
//! that drops everything. librdkafka's connection errors are not enough, because a healthy broker closes idle
//! connections too.
//!
//! An idle producer pings one broker about one topic. It lists all topics only while it lacks either. A producer with
//! pending records names the topic of a recent one, which librdkafka requests anyway.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer as _;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::client::bootstrap::Bootstrap;
use crate::settings::Settings;

/// How long brokers may be silent before the probe sends a request.
const QUIET: Duration = Duration::from_secs(2);

/// How long brokers may take to answer. The request itself stays in the client for up to `socket.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long the chosen broker may take before the probe tries any other.
const CHOSEN_BROKER_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay after a failed probe.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A broker's id, and a topic that the client may describe. Any other topic would fill the broker's log with denials.
type Target = (i32, String);

/// What to probe next, if the response lists a broker and a topic.
type Answer = Result<Option<Target>, KafkaError>;

/// The probe's schedule and its last result.
#[derive(Debug)]
pub(crate) struct Probe {
    servers: String,
    next_at: Instant,
    request: Option<JoinHandle<Answer>>,
    /// The topic of a recent record of the current client.
    topic: Option<Arc<str>>,
    target: Option<Target>,
    creates_topics: bool,
    outage: Option<String>,
    bootstrap: Bootstrap,
}

impl Probe {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            servers: settings.servers().to_owned(),
            next_at: Instant::now() + QUIET,
            request: None,
            topic: None,
            target: None,
            creates_topics: settings.creates_topics(),
            outage: None,
            bootstrap: Bootstrap::new(settings.servers()),
        }
    }

    /// Returns a message with Kafka's address and the last error, if the last probe failed.
    pub(crate) fn outage(&self) -> Option<&str> {
        self.outage.as_deref()
    }

    /// Remembers the topic of an accepted record.
    pub(crate) fn set_topic(&mut self, topic: &Arc<str>) {
        if !self.topic.as_ref().is_some_and(|last| Arc::ptr_eq(last, topic)) {
            self.topic = Some(Arc::clone(topic));
        }
    }

    /// Notes that the producer has started to wait for a response after being idle.
    pub(crate) fn on_wait_start(&mut self) {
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
                let target = self.target.clone();
                let creates_topics = self.creates_topics;
                let topic = self.topic.clone().filter(|_| awaits_answer);
                let probe = move || send_probe(&client, topic.as_deref(), target, creates_topics);
                self.request = Some(tokio::task::spawn_blocking(probe));
                continue;
            };
            let answer = request.await;
            self.request = None;
            match answer {
                Ok(Ok(target)) => {
                    self.target = target;
                    self.on_answer();
                    if !awaits_answer {
                        client.context().on_answer();
                    }
                }
                Ok(Err(_)) if client.context().is_throttled() => self.on_answer(),
                Ok(Err(error)) => {
                    let cause = self.on_failure(&error, client);
                    if !awaits_answer {
                        client.context().on_timeout(&cause);
                    }
                }
                // The blocking task died, so there is no result.
                Err(_) => self.next_at = Instant::now() + QUIET,
            }
        }
    }

    /// Records a failed probe and returns its cause.
    fn on_failure(&mut self, error: &KafkaError, client: &Client) -> String {
        self.next_at = Instant::now() + RETRY_DELAY;
        self.target = None;
        let timed_out = || format!("no broker has answered within {} s ({error})", TIMEOUT.as_secs());
        let cause = client.context().last_error().unwrap_or_else(timed_out);
        let unreachable = || format!("[kafka_unreachable] Kafka at {} is unreachable: {cause}", self.servers);
        self.outage = Some(client.context().login_failure().unwrap_or_else(unreachable));
        self.bootstrap.repeat_if_due(client);
        cause
    }
}

fn send_probe(client: &Client, pending_topic: Option<&str>, target: Option<Target>, creates_topics: bool) -> Answer {
    if pending_topic.is_none()
        && let Some((broker, topic)) = &target
        && client.raw().ping(*broker, topic, CHOSEN_BROKER_TIMEOUT)
    {
        return Ok(target);
    }
    let metadata = client.client().fetch_metadata(pending_topic, TIMEOUT)?;
    // The response may come from a bootstrap connection, which has no broker id.
    let ids = || metadata.brokers().iter().map(|broker| broker.id());
    let broker = ids().find(|id| *id == metadata.orig_broker_id()).or_else(|| ids().next());
    let topic = metadata.topics().iter().find(|topic| topic.error().is_none());
    // librdkafka would recreate a topic that a ping finds deleted, but it cannot create an invalid name.
    let suffix = if creates_topics { "?" } else { "" };
    Ok(broker.zip(topic.map(|topic| format!("{}{suffix}", topic.name()))))
}
