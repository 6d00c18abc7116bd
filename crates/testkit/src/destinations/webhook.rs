//! A receiver of webhooks that keeps what it accepts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::client::{self, lock};
use super::{HttpServer, Message, OVERSIZED, Reply, Request, Server};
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
    topics: BTreeMap<String, Vec<Message>>,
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
        let message = message_of(request);
        if let Some(reply) = self.failing_keys.get(&client::record_with_encoded_key(message.clone()).key_text()) {
            return *reply;
        }
        let Some(topic) = self.topics.get_mut(&request.uri().path()[1..]) else { return Reply::Status(404) };
        if self.is_limited && request.body().len() >= OVERSIZED {
            return Reply::Status(413);
        }
        topic.push(message);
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

    fn take_messages(&self, topic: &str) -> Result<Vec<Message>, Error> {
        Ok(lock(&self.state).topics.get_mut(topic).map(std::mem::take).unwrap_or_default())
    }

    fn record_in(&self, message: Message) -> Received {
        client::record_with_encoded_key(message)
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.server.kill();
        Ok(())
    }

    fn start_again(&mut self) -> Result<(), Error> {
        self.server.start_again()
    }
}

fn message_of(request: &Request) -> Message {
    let headers = request.headers().iter();
    let fields = headers.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
    Message { fields, body: request.body().to_vec() }
}
