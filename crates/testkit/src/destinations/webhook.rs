//! A receiver of webhooks that keeps what it accepts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use percent_encoding::percent_decode;

use super::client::lock;
use super::{HttpServer, OVERSIZED, Reply, Request, Server};
use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::{Config, toml_string};

/// A receiver with one path for each topic.
#[derive(Debug)]
pub struct Webhook {
    server: HttpServer,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    topics: BTreeMap<String, Vec<Received>>,
    is_limited: bool,
    /// The answer to each key that is not accepted.
    failing_keys: BTreeMap<String, Reply>,
}

impl Webhook {
    /// Starts a receiver without topics.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen.
    pub fn start() -> Result<Self, Error> {
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        Ok(Self { server: HttpServer::start(move |request| lock(&shared).receive(request))?, state })
    }

    /// Gives these keys these answers, and accepts all others.
    pub fn fail_keys(&self, answers: &[(&str, Reply)]) {
        lock(&self.state).failing_keys = answers.iter().map(|(key, reply)| ((*key).to_owned(), *reply)).collect();
    }
}

impl State {
    fn receive(&mut self, request: &Request) -> Reply {
        let record = record_of(request);
        if let Some(reply) = self.failing_keys.get(&record.key_text()) {
            return *reply;
        }
        let Some(topic) = self.topics.get_mut(&request.uri().path()[1..]) else { return Reply::Status(404) };
        if self.is_limited && request.body().len() >= OVERSIZED {
            return Reply::Status(413);
        }
        topic.push(record);
        Reply::Status(204)
    }
}

impl Server for Webhook {
    fn ports(&self) -> Vec<u16> {
        vec![self.server.port()]
    }

    fn configure(&self, config: Config, ports: &[u16]) -> Config {
        let port = ports[0];
        config.sink("webhook").set("sink.webhook", "url", &toml_string(&format!("http://127.0.0.1:{port}/{{topic}}")))
    }

    fn create_topic(&self, topic: &str) -> Result<(), Error> {
        lock(&self.state).topics.entry(topic.to_owned()).or_default();
        Ok(())
    }

    fn limit_size(&self, is_limited: bool) -> Result<(), Error> {
        lock(&self.state).is_limited = is_limited;
        Ok(())
    }

    fn take(&self, topic: &str) -> Result<Vec<Received>, Error> {
        Ok(lock(&self.state).topics.get_mut(topic).map(std::mem::take).unwrap_or_default())
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.server.kill();
        Ok(())
    }

    fn start_again(&mut self) -> Result<(), Error> {
        self.server.start_again()
    }
}

fn record_of(request: &Request) -> Received {
    let headers = request.headers();
    let decoded = |name: &str| headers.get(name).map(|value| percent_decode(value.as_bytes()).collect::<Vec<u8>>());
    Received {
        topic: String::from_utf8_lossy(&decoded("walpost-topic").unwrap_or_default()).into_owned(),
        partition: -1,
        offset: 0,
        key: decoded("walpost-key"),
        value: (!headers.contains_key("walpost-tombstone")).then(|| request.body().to_vec()),
        headers: headers.iter().map(|(name, value)| (name.to_string(), Some(value.as_bytes().to_vec()))).collect(),
        timestamp_ms: None,
    }
}
