//! Publishes through Pub/Sub's REST API, over HTTP/1.1.
//!
//! A request carries the messages of one ordering key, or messages without one, because Pub/Sub refuses a mixture. It
//! stores all messages of a request or none.

mod api;
mod check;
mod classify;
mod encoding;
mod options;
mod resources;
mod run_limits;

use std::sync::Arc;

use api::Api;
use options::Options;
use run_limits::RunLimits;
use walpost_core::problem::finding::Finding;
use walpost_core::util::options::OptionError;
use walpost_sink::{Connection, Destination, ErrorKind, Message, Pending, Requests, SendError, Subscribers, Values};

pub(crate) fn build(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    let emulator = std::env::var(options::EMULATOR_VARIABLE).ok();
    Ok(Arc::new(Options::new(values, emulator.as_deref())?))
}

impl Destination for Options {
    fn address(&self) -> String {
        format!("{}/projects/{}", self.origin(), self.project)
    }

    fn concurrency(&self) -> usize {
        self.concurrency
    }

    fn requests(&self) -> Option<Requests> {
        Some(Requests { timeout: self.timeout, messages: 1 })
    }

    fn batches_keyless_records(&self) -> bool {
        true
    }

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        encoding::check(message).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move {
            let api = Api::new(self)?;
            api.probe().await?;
            Ok(Arc::new(PubSub { api, run_limits: RunLimits::default() }) as Arc<dyn Connection>)
        })
    }
}

struct PubSub {
    api: Api,
    run_limits: RunLimits,
}

impl Connection for PubSub {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        let sent = self.send_run(message, Vec::new());
        Box::pin(async { sent.await.map(drop) })
    }

    fn max_run(&self, topic: &str) -> usize {
        self.run_limits.of(topic)
    }

    fn send_run(self: Arc<Self>, first: Message, later: Vec<Message>) -> Pending<usize> {
        Box::pin(async move {
            let topic = &*first.record.topic;
            let may_be_one_message =
                |error: &SendError| matches!(error.kind, ErrorKind::Rejected | ErrorKind::Ambiguous);
            let mut later = &later[..];
            loop {
                let request = encoding::encode_run(&first, later)?;
                let messages = request.messages;
                match self.api.publish(topic, request).await {
                    Ok(()) => {
                        self.run_limits.accepted(topic, messages);
                        return Ok(messages - 1);
                    }
                    // The rest of the run comes back in a later one.
                    Err(error) if may_be_one_message(&error) && messages > 1 => {
                        later = &later[..self.run_limits.refused(topic, messages) - 1];
                    }
                    Err(error) => return Err(error),
                }
            }
        })
    }

    fn subscriber_address(&self, message: &Message) -> Option<String> {
        let topic = &*message.record.topic;
        // An invalid name makes a dead letter.
        (encoding::is_topic(topic) && !self.api.options.exempt.contains(topic)).then(|| topic.to_owned())
    }

    fn subscribers(self: Arc<Self>, topic: String) -> Pending<Subscribers> {
        Box::pin(async move { check::subscribers(&self.api, &topic).await })
    }

    fn probe(self: Arc<Self>) -> Pending<()> {
        Box::pin(async move { self.api.probe().await.map(drop) })
    }

    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::findings(&self.api, &topics).await })
    }

    fn check_before_use(self: Arc<Self>, _: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { Ok(Vec::from_iter(check::of_project(&self.api).await?)) })
    }
}
