//! The broker probe: finds out whether any broker answers when nothing has been acknowledged for a while.
//!
//! The probe is a metadata request on the producer's own connections, so it also notices a frozen broker or a network
//! that drops everything. librdkafka's connection errors are not enough, because a healthy broker closes idle
//! connections too.
//!
//! With `allow.auto.create.topics`, a metadata request creates every topic that it names. So an idle producer names no
//! topic: it asks one broker for the list of brokers. It lists all topics only to choose that broker, which happens at
//! the start and when the broker stops answering. A producer with pending records names the topic of the last one,
//! which librdkafka requests anyway.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer as _;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::client::bootstrap::Bootstrap;

/// How long nothing may be heard before brokers are asked.
const QUIET: Duration = Duration::from_secs(2);

/// How long they may take to answer. The question itself lives on in the client, for up to `socket.timeout.ms`.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// How long the chosen broker may take before the probe tries any other.
const CHOSEN_BROKER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long after a question that was not answered the next one comes.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The id of the broker to probe next, if the response lists one.
type Answer = Result<Option<i32>, KafkaError>;

/// Questions and what came of them.
#[derive(Debug)]
pub(crate) struct Pulse {
    servers: String,
    ask_at: Instant,
    question: Option<JoinHandle<Answer>>,
    /// The topic of the last record that the current client accepted.
    topic: Option<Arc<str>>,
    broker: Option<i32>,
    away: Option<String>,
    bootstrap: Bootstrap,
}

impl Pulse {
    pub(crate) fn new(servers: &str) -> Self {
        Self {
            servers: servers.to_owned(),
            ask_at: Instant::now() + QUIET,
            question: None,
            topic: None,
            broker: None,
            away: None,
            bootstrap: Bootstrap::new(servers),
        }
    }

    /// Kafka's address and the last error, if the last probe failed.
    pub(crate) fn away(&self) -> Option<&str> {
        self.away.as_deref()
    }

    /// A record goes to this topic.
    pub(crate) fn publishes_to(&mut self, topic: &Arc<str>) {
        if !self.topic.as_ref().is_some_and(|last| Arc::ptr_eq(last, topic)) {
            self.topic = Some(Arc::clone(topic));
        }
    }

    /// An answer is awaited, and none was.
    pub(crate) fn begins_to_wait(&mut self) {
        if self.away.is_none() {
            self.bootstrap.postpone();
        }
    }

    /// There is another client. What the one before was asked is of no interest any more.
    pub(crate) fn renew(&mut self) {
        self.question = None;
        self.topic = None;
        self.ask_at = Instant::now() + ASK_AGAIN;
        self.bootstrap.postpone();
    }

    /// A broker has answered, whatever it was asked. A question that is still out is an old one, and its answer is not waited for.
    pub(crate) fn heard(&mut self) {
        self.question = None;
        self.ask_at = Instant::now() + QUIET;
        self.away = None;
        self.bootstrap.postpone();
    }

    /// Probes whenever it is time, and keeps the client from being [without brokers](crate::client::bootstrap). Cancel-safe.
    ///
    /// While the caller `awaits_answer`, the probe logs nothing. A failed probe may only be queued behind a large
    /// request, and a successful one says nothing about the partition's leader.
    pub(crate) async fn beat(&mut self, client: &Client, awaits_answer: bool) -> Infallible {
        loop {
            let Some(question) = &mut self.question else {
                sleep_until(self.ask_at).await;
                let (client, broker) = (client.clone(), self.broker);
                let topic = self.topic.clone().filter(|_| awaits_answer);
                self.question = Some(tokio::task::spawn_blocking(move || ask(&client, topic.as_deref(), broker)));
                continue;
            };
            let answer = question.await;
            self.question = None;
            match answer {
                Ok(Ok(broker)) => {
                    self.broker = broker;
                    self.heard();
                    if !awaits_answer {
                        client.context().on_answer();
                    }
                }
                Ok(Err(error)) => {
                    let cause = self.on_silence(&error, client);
                    if !awaits_answer {
                        client.context().on_silence(&cause);
                    }
                }
                // The thread that asked has died, and with it what it was to find out.
                Err(_) => self.ask_at = Instant::now() + QUIET,
            }
        }
    }

    /// Records a failed probe and returns its cause.
    fn on_silence(&mut self, error: &KafkaError, client: &Client) -> String {
        self.ask_at = Instant::now() + ASK_AGAIN;
        self.broker = None;
        let silence = || format!("no broker has answered within {} s ({error})", ANSWER_TIME.as_secs());
        let cause = client.context().last_error().unwrap_or_else(silence);
        self.away = Some(format!("[kafka_unreachable] Kafka at {} is unreachable: {cause}", self.servers));
        self.bootstrap.repeat_if_due(client);
        cause
    }
}

fn ask(client: &Client, pending_topic: Option<&str>, broker: Option<i32>) -> Answer {
    if pending_topic.is_none() && broker.is_some_and(|id| client.raw().ping(id, CHOSEN_BROKER_TIMEOUT)) {
        return Ok(broker);
    }
    let metadata = client.client().fetch_metadata(pending_topic, ANSWER_TIME)?;
    // The response may come from a bootstrap connection, which has no broker id.
    let ids = || metadata.brokers().iter().map(|broker| broker.id());
    Ok(ids().find(|id| *id == metadata.orig_broker_id()).or_else(|| ids().next()))
}
