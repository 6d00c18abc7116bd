//! A strict stand-in for Pub/Sub's REST API, with TLS and a login.
//!
//! Google's emulator accepts much that the service refuses, so this enforces the documented rules. Like the service, it
//! acknowledges and discards the messages of a topic that has no subscription.

mod emulator;
mod rules;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

pub use emulator::Emulator;
use hyper::{Method, Response};
use serde_json::{Value, json};

use super::client::{self, READ_WAIT, lock};
use super::google::{Issuer, bearer};
use super::{Credentials, Google, HttpServer, Message, OVERSIZED, Reply, Request, Server};
use crate::clock::sleep_for;
use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::{Config, toml_string};
use crate::servers::{Certificates, Scratch};

/// The only project.
pub const PROJECT: &str = "shop";

/// The region that its endpoint stands for.
const REGION: &str = "europe-west1";

/// The fields of a [`Message`] that are no attributes.
const ORDERING_KEY: &str = "pubsub.orderingKey";
const TOPIC: &str = "pubsub.topic";

/// An HTTP status, and the body.
type Answer = (u16, Value);

/// What the relay's account may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// `roles/pubsub.publisher` and `roles/pubsub.viewer`.
    #[default]
    PublisherAndViewer,
    /// Only the first of those.
    Publisher,
    /// Nothing.
    None,
}

/// What the stand-in has, and how it behaves.
#[derive(Debug, Default)]
pub struct PubSubState {
    /// Each topic's resource, by its short name.
    pub topics: BTreeMap<String, Value>,
    /// Each subscription's resource, by its short name. Its `topic` is a short name too.
    pub subscriptions: BTreeMap<String, Value>,
    /// Whether the next request to publish finds all subscriptions deleted.
    pub unsubscribes: bool,
    /// The relay's role.
    pub role: Role,
    /// The number of messages in each request that was accepted.
    pub request_sizes: Vec<usize>,
    /// The number of messages in all requests that the schema has refused.
    pub refused_messages: usize,
    /// The status of the answer to every call, during an outage.
    pub outage: Option<u16>,
    /// Each documented rule that a request has broken.
    pub violations: Vec<&'static str>,
    /// The last value of `x-goog-user-project`.
    pub quota_project: Option<String>,
    /// The answer to each ordering key that is not accepted.
    failing_keys: BTreeMap<String, Reply>,
    /// Whether the topics have a schema, which oversized payloads break.
    has_schema: bool,
    messages: BTreeMap<String, Vec<Message>>,
}

/// The running stand-in.
pub struct PubSub {
    server: HttpServer,
    state: Arc<Mutex<PubSubState>>,
    google: Google,
    key_file: PathBuf,
    certificates: Certificates,
    _dir: Scratch,
}

impl PubSub {
    /// Starts it without topics.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen.
    pub fn start() -> Result<Self, Error> {
        let dir = Scratch::new("pubsub")?;
        let certificates = Certificates::make(dir.path())?;
        let google = Google::start()?;
        let key_file = google.file(Credentials::Key)?.unwrap_or_default();
        let state = Arc::<Mutex<PubSubState>>::default();
        let shared = Arc::clone(&state);
        let issuer = google.issuer();
        let server = HttpServer::serve_with_tls(
            Arc::new(move |request| {
                let (status, body) = lock(&shared).answer(&request, &issuer);
                let response = Response::builder().status(status).body(body.to_string());
                Box::pin(std::future::ready(response.unwrap_or_default()))
            }),
            &certificates,
        )?;
        Ok(Self { server, state, google, key_file, certificates, _dir: dir })
    }

    /// Returns the source of the tokens that it accepts.
    #[must_use]
    pub fn google(&self) -> &Google {
        &self.google
    }

    /// Returns its state. It answers no request until that is dropped.
    pub fn state(&self) -> MutexGuard<'_, PubSubState> {
        lock(&self.state)
    }

    /// Gives these ordering keys the status in these answers, and accepts all others. The empty key stands for none.
    pub fn fail_keys(&self, answers: &[(&str, Reply)]) {
        self.state().failing_keys = answers.iter().map(|(key, reply)| ((*key).to_owned(), *reply)).collect();
    }
}

impl PubSubState {
    fn answer(&mut self, request: &Request, issuer: &Issuer) -> Answer {
        let scope = bearer(request).and_then(|token| issuer.scope_of(token));
        if !scope.is_some_and(|scope| scope.ends_with("/auth/cloud-platform") || scope.ends_with("/auth/pubsub")) {
            return error(401);
        }
        if let Some(status) = self.outage {
            return error(status);
        }
        let quota_project = request.headers().get("x-goog-user-project");
        self.quota_project = quota_project.map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned());
        let Some(path) = request.uri().path().strip_prefix(&format!("/v1/projects/{PROJECT}/")) else {
            return error(404);
        };
        let (path, verb) = path.split_once(':').unwrap_or((path, ""));
        let segments: Vec<&str> = path.split('/').collect();
        if !segments.get(1).is_some_and(|name| rules::is_resource_name(name)) {
            return self.violation("the name of a topic or subscription is invalid");
        }
        match (request.method(), &segments[..], verb) {
            (&Method::POST, ["topics", topic], "publish") => self.publish(topic, request.body()),
            (&Method::POST, ["topics", topic], "testIamPermissions") => self.permissions(topic),
            (&Method::GET, ..) if self.role != Role::PublisherAndViewer => error(403),
            (&Method::GET, ["topics", topic], "") => found(self.topics.get(*topic)),
            (&Method::GET, ["topics", topic, "subscriptions"], "") => self.subscription_names(topic),
            (&Method::GET, ["subscriptions", name], "") => found(self.subscriptions.get(*name)),
            _ => self.violation("the method is unknown"),
        }
    }

    fn violation(&mut self, rule: &'static str) -> Answer {
        self.violations.push(rule);
        error(400)
    }

    fn publish(&mut self, topic: &str, body: &[u8]) -> Answer {
        let mut messages = match rules::read_request(body) {
            Ok(messages) => messages,
            Err(rule) => return self.violation(rule),
        };
        let key = messages[0].fields.get(ORDERING_KEY).map(|key| String::from_utf8_lossy(key));
        let has_key = key.is_some();
        match self.failing_keys.get(&*key.unwrap_or_default()) {
            Some(Reply::Status(status)) => return error(*status),
            Some(_) => return error(503),
            None => {}
        }
        if self.role == Role::None {
            return error(403);
        }
        let Some(resource) = self.topics.get(topic) else { return error(404) };
        // Both rules are from Google's "Troubleshooting a standard topic": "Schema issues", and "Message storage policy
        // issues".
        if resource["schemaSettings"]["schema"] == "_deleted-schema_" {
            return error(400);
        }
        let regions = resource["messageStoragePolicy"]["allowedPersistenceRegions"].as_array();
        if has_key && regions.is_some_and(|regions| !regions.contains(&json!(REGION))) {
            return (400, json!({ "error": { "code": 400, "status": "FAILED_PRECONDITION" } }));
        }
        if self.has_schema && messages.iter().any(|message| message.body.len() >= OVERSIZED) {
            self.refused_messages += messages.len();
            return error(400);
        }
        if std::mem::take(&mut self.unsubscribes) {
            self.subscriptions.clear();
        }
        self.request_sizes.push(messages.len());
        let ids = Vec::from_iter((0..messages.len()).map(|index| format!("{}{index:03}", self.request_sizes.len())));
        if self.subscriptions.values().any(|subscription| subscription["topic"] == topic) {
            for message in &mut messages {
                message.fields.insert(TOPIC.to_owned(), topic.into());
            }
            self.messages.entry(topic.to_owned()).or_default().append(&mut messages);
        }
        (200, json!({ "messageIds": ids }))
    }

    /// The service returns no permissions for a missing topic, and no error.
    fn permissions(&self, topic: &str) -> Answer {
        if self.role == Role::None || !self.topics.contains_key(topic) {
            return (200, json!({}));
        }
        (200, json!({ "permissions": ["pubsub.topics.publish"] }))
    }

    /// Google's JSON leaves out an empty list.
    fn subscription_names(&self, topic: &str) -> Answer {
        let attached = self.subscriptions.iter().filter(|(_, subscription)| subscription["topic"] == topic);
        let names = Vec::from_iter(attached.map(|(name, _)| format!("projects/{PROJECT}/subscriptions/{name}")));
        (200, if names.is_empty() { json!({}) } else { json!({ "subscriptions": names }) })
    }
}

fn found(resource: Option<&Value>) -> Answer {
    resource.map_or_else(|| error(404), |resource| (200, resource.clone()))
}

fn error(code: u16) -> Answer {
    let status = match code {
        400 => "INVALID_ARGUMENT",
        401 => "UNAUTHENTICATED",
        403 => "PERMISSION_DENIED",
        404 => "NOT_FOUND",
        429 => "RESOURCE_EXHAUSTED",
        503 => "UNAVAILABLE",
        _ => "INTERNAL",
    };
    (code, json!({ "error": { "code": code, "message": "The request has failed.", "status": status } }))
}

/// Returns the record that a message carries.
fn record_in(mut message: Message) -> Received {
    let topic = message.fields.remove(TOPIC).unwrap_or_default();
    let key = message.fields.remove(ORDERING_KEY);
    Received { topic: String::from_utf8_lossy(&topic).into_owned(), key, ..client::record(message) }
}

impl Server for PubSub {
    fn ports(&self) -> Vec<u16> {
        vec![self.server.port()]
    }

    fn configure(&self, config: Config, ports: &[u16]) -> Config {
        let mut config = config.sink("pubsub");
        for (key, value) in [
            ("project", PROJECT),
            ("endpoint", &format!("https://127.0.0.1:{}", ports[0])),
            ("ca_file", &self.certificates.authority.to_string_lossy()),
            ("credentials_file", &self.key_file.to_string_lossy()),
        ] {
            config = config.set("sink.pubsub", key, &toml_string(value));
        }
        config
    }

    fn create_topic(&self, topic: &str) -> Result<(), Error> {
        let mut state = self.state();
        state.topics.insert(topic.to_owned(), json!({}));
        let subscription = json!({
            "topic": topic,
            "enableMessageOrdering": true,
            "messageRetentionDuration": "604800s",
            "expirationPolicy": {},
        });
        state.subscriptions.insert(topic.to_owned(), subscription);
        Ok(())
    }

    fn limit_size(&self, is_limited: bool) -> Result<(), Error> {
        self.state().has_schema = is_limited;
        Ok(())
    }

    /// Fails if a request has broken a rule, so that every test notices that.
    fn take_messages(&self, topic: &str) -> Result<Vec<Message>, Error> {
        if let Some(rule) = self.state().violations.first() {
            return Err(Error::Undone(format!("a request has broken a rule of Pub/Sub: {rule}")));
        }
        let messages = self.state().messages.remove(topic).unwrap_or_default();
        if messages.is_empty() {
            sleep_for(READ_WAIT);
        }
        Ok(messages)
    }

    fn record_in(&self, message: Message) -> Received {
        record_in(message)
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.server.kill();
        Ok(())
    }

    fn start_again(&mut self) -> Result<(), Error> {
        self.server.start_again()
    }
}
