//! Publishes the messages, and finds the one at fault when the broker closes a channel.
//!
//! RabbitMQ refuses a message by closing its channel, without saying which message it was. Messages therefore share one
//! channel until that happens. Each unconfirmed one is then sent again alone, on a channel of its own.

mod channels;
mod check;
mod declare;
mod frames;
mod link;
mod login;
mod management;
mod message;
mod options;
mod queue;

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use amq_protocol::protocol::channel::Close;
use channels::{Answer, Request};
use link::Link;
use options::Options;
use tokio::sync::Semaphore;
use walpost_core::problem::finding::Finding;
use walpost_core::record::Record;
use walpost_core::util::options::OptionError;
use walpost_sink::{Connection, Destination, ErrorKind, Message, Node, Pending, Placeholder, SendError, Values, lock};

const CONCURRENCY: usize = 1000;

const SHARED_CHANNEL: u16 = 1;
const MAX_CHANNELS: u16 = 17;

/// A larger body goes alone from the start, because it may exceed `max_message_size`.
const LARGE_BYTES: usize = 1 << 20;

/// The most topics that are remembered as having closed a channel.
const MAX_REFUSED_TOPICS: usize = 10_000;

const ACCESS_REFUSED: u16 = 403;
const NOT_FOUND: u16 = 404;
const PRECONDITION_FAILED: u16 = 406;

pub(crate) fn build(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    Ok(Arc::new(Options::new(values)?))
}

impl Destination for Options {
    fn address(&self) -> String {
        format!("{} (exchange \"{}\")", self.servers.address(), self.exchange)
    }

    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        message::build(self, message, frames::MAX_FRAME_BYTES).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move { self.servers.connect_to_any(|node| Broker::open(Arc::clone(&self), node)).await })
    }
}

struct Broker {
    options: Arc<Options>,
    node: Node,
    link: Link,
    /// Empty if it is unknown.
    version: String,
    frame_bytes: u32,
    /// One permit for each channel but the shared one.
    single_channels: Semaphore,
    /// Their messages go alone, because each closing of the shared channel duplicates other messages.
    refused_topics: Mutex<HashSet<Arc<str>>>,
}

impl Broker {
    async fn open(options: Arc<Options>, node: Node) -> Result<Arc<dyn Connection>, SendError> {
        let mut stream = options.servers.dial(&node).await?;
        let mut input = frames::Input::default();
        let (limits, version) = login::log_in(&options.servers, &node, &mut stream, &mut input).await?;
        Ok(Arc::new(Self {
            link: Link::start(node.clone(), stream, input, limits.channel_max),
            frame_bytes: limits.frame_max,
            single_channels: Semaphore::new(usize::from(limits.channel_max - SHARED_CHANNEL)),
            refused_topics: Mutex::default(),
            options,
            node,
            version,
        }))
    }

    async fn publish(&self, message: &Message) -> Result<(), SendError> {
        let record = &*message.record;
        let request = || message::build(&self.options, message, self.frame_bytes);
        let is_large = record.value.as_ref().is_some_and(|value| value.len() > LARGE_BYTES);
        if !is_large && !lock(&self.refused_topics).contains(&record.topic) {
            match self.ask(request()?, false).await? {
                Answer::Closed { is_at_fault: false, .. } => {}
                answer => return self.classify(answer, record),
            }
        }
        let answer = self.ask_alone(request()?).await?;
        lock(&self.refused_topics).remove(&record.topic);
        self.classify(answer, record)
    }

    async fn ask_alone(&self, request: Request) -> Result<Answer, SendError> {
        let _permit = self.single_channels.acquire().await;
        self.ask(request, true).await
    }

    async fn ask(&self, request: Request, is_alone: bool) -> Result<Answer, SendError> {
        let answer = self.link.send(request, is_alone)?;
        let answer = self.node.answer_within(self.options.timeout, async { Ok(answer.await) }).await;
        if let Ok(Ok(answer)) = answer {
            return Ok(answer);
        }
        // A blocked connection is kept, because a new one would be blocked too.
        self.link.health()?;
        let what = format!("{} did not confirm a message within {:?}", self.node, self.options.timeout);
        let error = SendError::new(ErrorKind::Unreachable, what).hint("check that each queue has a majority online");
        self.link.fail(error.clone());
        Err(error)
    }

    fn classify(&self, answer: Answer, record: &Record) -> Result<(), SendError> {
        let topic = &record.topic;
        let (kind, cause, hint) = match answer {
            Answer::Accepted => return Ok(()),
            // Each retry could add a copy.
            Answer::Returned if record.headers.iter().any(|header| &*header.name == "x-delay") => {
                let cause = "it was returned, which a delayed-message exchange does even if it delivers it".to_owned();
                (ErrorKind::Rejected, cause, "schedule events in poll mode, instead of with the header x-delay")
            }
            Answer::Returned => {
                let cause = format!("the exchange {:?} has no queue for it", self.options.exchange.for_topic(topic));
                (ErrorKind::RouteClosed, cause, "bind a queue, or give the exchange an alternate exchange")
            }
            Answer::Nacked => {
                (ErrorKind::Temporary, "a queue is full or down".to_owned(), "check the queues and their consumers")
            }
            Answer::Closed { reason: Close { reply_code, reply_text, .. }, is_at_fault } => {
                let (kind, hint) = match is_at_fault.then_some(reply_code) {
                    Some(ACCESS_REFUSED) => (ErrorKind::RouteClosed, "give the user the write permission"),
                    Some(NOT_FOUND) => (ErrorKind::RouteClosed, "create it, or correct sink.rabbitmq.exchange"),
                    Some(PRECONDITION_FAILED) => (ErrorKind::Rejected, "correct the row, or raise the broker's limit"),
                    _ => (ErrorKind::Temporary, "see the broker's log"),
                };
                let mut refused = lock(&self.refused_topics);
                if refused.len() < MAX_REFUSED_TOPICS {
                    refused.insert(Arc::clone(topic));
                }
                // The broker quotes a denied routing key.
                let may_show_key = reply_code == ACCESS_REFUSED && self.options.routing_key.has(Placeholder::Key);
                (kind, if may_show_key { "ACCESS_REFUSED".to_owned() } else { reply_text.into() }, hint)
            }
        };
        Err(SendError::new(kind, format!("RabbitMQ did not take an event of the topic {topic}"))
            .cause(cause)
            .hint(hint))
    }
}

impl Connection for Broker {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        Box::pin(async move { self.publish(&message).await })
    }

    /// Heartbeats already test the connection.
    fn probe(self: Arc<Self>) -> Pending<()> {
        let lost = self.link.health().err().filter(|error| error.kind == ErrorKind::Unreachable);
        Box::pin(async { lost.map_or(Ok(()), Err) })
    }

    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::findings(&self, &topics).await })
    }
}
