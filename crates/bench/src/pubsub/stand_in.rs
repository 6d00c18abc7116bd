//! A server for both the Pub/Sub sink and the webhook sink. It only notes each event, and answers after a fixed time.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use walpost_testkit::destinations::{HttpServer, PROJECT, Request};
use walpost_testkit::relay::{Config, toml_string};

use super::events::Event;
use crate::contestant::Contestant;
use crate::destinations::webhook;

/// The time from a request's arrival to its answer.
pub(super) const ANSWER_TIME: Duration = Duration::from_millis(25);

#[derive(Default)]
pub(super) struct Received {
    pub(super) events: Vec<Event>,
    /// The number of requests that carried events.
    pub(super) requests: u32,
}

#[derive(Deserialize)]
struct PublishRequest {
    messages: Vec<Event>,
}

pub(super) struct StandIn {
    server: HttpServer,
    received: Arc<Mutex<Received>>,
}

impl StandIn {
    pub(super) fn start() -> Result<Self> {
        let received = Arc::<Mutex<Received>>::default();
        let shared = Arc::clone(&received);
        let server = HttpServer::answering(move |request| {
            let due = Instant::now() + ANSWER_TIME;
            let answer = shared.lock().unwrap_or_else(PoisonError::into_inner).answer(&request);
            async move {
                sleep_until(due).await;
                answer
            }
        })?;
        Ok(Self { server, received })
    }

    pub(super) fn port(&self) -> u16 {
        self.server.port()
    }

    /// Makes a relay publish to it, through the contestant's sink.
    pub(super) fn configure(&self, config: Config, contestant: Contestant) -> Config {
        if contestant == Contestant::Webhook {
            return webhook::configure(config, self.port());
        }
        let config = config.sink("pubsub").set("sink.pubsub", "project", &toml_string(PROJECT));
        config.set("sink.pubsub", "endpoint", &format!("'http://127.0.0.1:{}'", self.port()))
    }

    /// Stops the server, and returns what it has received.
    pub(super) fn finish(self) -> Received {
        drop(self.server);
        std::mem::take(&mut self.received.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Received {
    /// Notes the request's events, and returns the status and the body of the answer.
    fn answer(&mut self, request: &Request) -> (u16, String) {
        let path = request.uri().path();
        if path.ends_with(":publish") {
            return self.publish(request.body());
        }
        if let Some(id) = header(request, "id") {
            self.requests += 1;
            self.events.push(Event { id, key: header(request, "walpost-key").unwrap_or_default() });
            return (204, String::new());
        }
        // The relay also checks the topic. With a week's retention, it needs no subscription.
        let body = if path.ends_with(":testIamPermissions") {
            json!({"permissions": ["pubsub.topics.publish"]})
        } else if path.ends_with("/subscriptions") {
            json!({})
        } else {
            json!({"messageRetentionDuration": "604800s"})
        };
        (200, body.to_string())
    }

    fn publish(&mut self, body: &[u8]) -> (u16, String) {
        let messages = match serde_json::from_slice::<PublishRequest>(body) {
            Ok(request) => request.messages,
            Err(error) => {
                let error = json!({"code": 400, "status": "INVALID_ARGUMENT", "message": error.to_string()});
                return (400, json!({"error": error}).to_string());
            }
        };
        let first = self.events.len();
        self.requests += 1;
        self.events.extend(messages);
        let ids: Vec<String> = (first..self.events.len()).map(|id| id.to_string()).collect();
        (200, json!({"messageIds": ids}).to_string())
    }
}

fn header(request: &Request, name: &str) -> Option<String> {
    Some(request.headers().get(name)?.to_str().ok()?.to_owned())
}
