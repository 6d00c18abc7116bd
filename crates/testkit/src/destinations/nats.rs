//! NATS, with one JetStream stream for each topic.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::time::Duration;

use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use async_nats::{Client, ConnectOptions, HeaderMap, jetstream};
use futures_util::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::client::{self, Outcome, READ_WAIT, call, failed, lock, retry};
use super::{Message, Nodes, OVERSIZED, PASSWORD, Publisher, Server, USER};
use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::Config;
use crate::servers::{Scratch, Service, Tool, ports};

/// The field of a [`Message`] that holds its subject.
const SUBJECT: &str = "nats.subject";

/// One or three servers.
pub struct Nats {
    topics: Mutex<BTreeMap<String, Topic>>,
    nodes: Vec<Service>,
    _dir: Scratch,
}

#[derive(Default)]
struct Topic {
    config: Value,
    last_sequence: u64,
    messages: Option<pull::Ordered>,
}

impl Nats {
    /// Starts the servers, with further users and further lines for their configuration.
    ///
    /// # Errors
    ///
    /// Fails if NATS cannot be installed, or does not start.
    pub fn start(nodes: Nodes, users: &str, settings: &str) -> Result<Self, Error> {
        let dir = Scratch::new("nats")?;
        let users = format!("authorization {{ users: [{{user: {USER}, password: {PASSWORD}}}\n{users}] }}");
        fs::write(dir.path().join("conf"), format!("{users}\n{settings}")).map_err(failed)?;
        let count = if nodes == Nodes::One { 1 } else { 3 };
        let routes = (0..count).map(|_| ports::free().map(|port| format!("nats://127.0.0.1:{port}")));
        let routes = routes.collect::<Result<Vec<_>, _>>()?;
        let mut nodes = Vec::new();
        for route in &routes {
            let port = ports::free()?;
            let name = &port.to_string();
            let mut command = Tool::NATS_SERVER.command()?;
            command.args(["-c", "conf", "-a", "127.0.0.1", "-p", name, "-js", "-sd", name, "-n", name]);
            if count > 1 {
                command.args(["--cluster_name", "test", "--cluster", route, "--routes", &routes.join(",")]);
            }
            nodes.push(Service::spawn("NATS", command, dir.path().into(), port)?);
        }
        let mut server = Self { topics: Mutex::default(), nodes, _dir: dir };
        server.start_again()?;
        Ok(server)
    }

    /// Calls an operation such as `PURGE` on the stream of a topic.
    ///
    /// # Errors
    ///
    /// Fails unless the request succeeds in time.
    pub fn manage(&self, operation: &str, topic: &str, arguments: &Value) -> Result<Value, Error> {
        self.call_api(&format!("STREAM.{operation}.{}", stream_name(topic)), arguments)
    }

    /// Adds a durable consumer with this name and filter to the stream of a topic.
    ///
    /// # Errors
    ///
    /// Fails if the server refuses.
    pub fn add_consumer(&self, topic: &str, name: &str, filter: &str) -> Result<(), Error> {
        let stream = stream_name(topic);
        let config = json!({"durable_name": name, "filter_subject": filter, "ack_policy": "explicit"});
        let arguments = json!({"stream_name": stream, "config": config});
        self.call_api(&format!("CONSUMER.DURABLE.CREATE.{stream}.{name}"), &arguments).map(drop)
    }

    /// Returns how many requests to the JetStream API the server has answered, if it reports that.
    ///
    /// # Errors
    ///
    /// Fails if the server refuses.
    pub fn api_requests(&self) -> Result<Option<u64>, Error> {
        Ok(self.call_api("INFO", &json!({}))?["api"]["total"].as_u64())
    }

    fn call_api(&self, operation: &str, arguments: &Value) -> Result<Value, Error> {
        let subject = format!("$JS.API.{operation}");
        let request = async || {
            let client = connect(self.running_port()).await?;
            let answer = client.request(subject.clone(), arguments.to_string().into()).await?;
            let answer: Value = serde_json::from_slice(&answer.payload)?;
            if answer["error"].is_null() { Ok(answer) } else { Err(answer.to_string().into()) }
        };
        retry(|| call(request()))
    }

    /// Creates the stream of a topic with these settings, in place of any earlier one.
    ///
    /// # Errors
    ///
    /// Fails if the server refuses.
    pub fn create_stream(&self, topic: &str, mut config: Value) -> Result<(), Error> {
        config["name"] = stream_name(topic).into();
        config["subjects"] = json!([topic]);
        config["num_replicas"] = self.nodes.len().into();
        self.close_consumers();
        let created = Topic { config: config.clone(), ..Topic::default() };
        if lock(&self.topics).insert(topic.to_owned(), created).is_some() {
            self.manage("DELETE", topic, &json!({}))?;
        }
        self.manage("CREATE", topic, &config).map(drop)
    }

    /// Returns a publisher.
    ///
    /// # Errors
    ///
    /// Fails if it cannot connect.
    pub fn publisher(port: u16) -> Result<Publisher, Error> {
        let client = call(connect(port))?;
        Ok(client::publisher(move |topic, payload| call(async { Ok(client.publish(topic, payload.into()).await?) })))
    }

    fn running_port(&self) -> u16 {
        self.nodes.iter().find(|node| node.is_running()).unwrap_or(&self.nodes[0]).port
    }

    /// A subscription must be dropped inside the runtime.
    fn close_consumers(&self) {
        let _runtime = client::RUNTIME.enter();
        lock(&self.topics).values_mut().for_each(|topic| topic.messages = None);
    }
}

impl Drop for Nats {
    fn drop(&mut self) {
        self.close_consumers();
    }
}

impl Server for Nats {
    fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    fn configure(&self, config: Config, ports: &[u16]) -> Config {
        config.sink("nats").set("sink.nats", "url", &client::urls("nats", ports))
    }

    fn create_topic(&self, topic: &str) -> Result<(), Error> {
        self.create_stream(topic, json!({"allow_atomic": true}))
    }

    fn limit_size(&self, is_limited: bool) -> Result<(), Error> {
        for (name, topic) in lock(&self.topics).iter_mut() {
            topic.config["max_msg_size"] = if is_limited { json!(OVERSIZED) } else { json!(-1) };
            self.manage("UPDATE", name, &topic.config)?;
        }
        Ok(())
    }

    fn take_messages(&self, name: &str) -> Result<Vec<Message>, Error> {
        let mut topics = lock(&self.topics);
        let Some(topic) = topics.get_mut(name) else { return Ok(Vec::new()) };
        let mut taken = Vec::new();
        retry(|| call(topic.read(name, self.running_port(), &mut taken)))?;
        Ok(taken)
    }

    fn record_in(&self, mut message: Message) -> Received {
        let subject = message.fields.remove(SUBJECT).unwrap_or_default();
        Received { topic: String::from_utf8_lossy(&subject).into_owned(), ..client::record_with_encoded_key(message) }
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.close_consumers();
        let topic = lock(&self.topics).keys().next_back().cloned().unwrap_or_default();
        let leader = retry(|| {
            let name = self.manage("INFO", &topic, &json!({}))?["cluster"]["leader"].take();
            let is_leader = |node: &Service| self.nodes.len() == 1 || name == node.port.to_string().as_str();
            self.nodes.iter().position(is_leader).ok_or_else(|| failed("the stream has no leader"))
        })?;
        Ok(self.nodes[leader].kill()?)
    }

    fn hand_over(&mut self) -> Result<(), Error> {
        let topics: Vec<String> = lock(&self.topics).keys().cloned().collect();
        topics.iter().try_for_each(|topic| self.manage("LEADER.STEPDOWN", topic, &json!({})).map(drop))
    }

    fn start_again(&mut self) -> Result<(), Error> {
        Ok(self.nodes.iter_mut().try_for_each(Service::ensure_ready)?)
    }
}

impl Topic {
    /// After an error, the next call starts a new consumer.
    async fn read(&mut self, name: &str, port: u16, taken: &mut Vec<Message>) -> Outcome<()> {
        let mut messages = match self.messages.take() {
            Some(messages) => messages,
            None => {
                let deliver_policy = DeliverPolicy::ByStartSequence { start_sequence: self.last_sequence + 1 };
                let config = pull::OrderedConfig { deliver_policy, ..Default::default() };
                let context = jetstream::new(connect(port).await?);
                context.create_consumer_on_stream(config, stream_name(name)).await?.messages().await?
            }
        };
        let mut next = timeout(READ_WAIT, messages.next()).await.ok();
        while let Some(message) = next {
            let message = message.ok_or("the consumer has ended")??;
            self.last_sequence = message.info()?.stream_sequence;
            taken.push(message_of(&message));
            next = tokio::task::unconstrained(messages.next()).now_or_never();
        }
        self.messages = Some(messages);
        Ok(())
    }
}

async fn connect(port: u16) -> Outcome<Client> {
    let options = ConnectOptions::with_user_and_password(USER.into(), PASSWORD.into());
    let options = options.max_reconnects(1).request_timeout(Some(Duration::from_secs(3)));
    Ok(options.connect(format!("127.0.0.1:{port}")).await?)
}

fn stream_name(topic: &str) -> String {
    topic.replace('.', "_")
}

fn message_of(message: &async_nats::Message) -> Message {
    let headers = message.headers.iter().flat_map(HeaderMap::iter);
    let headers = headers.map(|(name, values)| (name.to_string(), values[0].as_str().into()));
    let subject = (SUBJECT.to_owned(), message.subject.as_str().into());
    Message { fields: headers.chain([subject]).collect(), body: message.payload.to_vec() }
}
