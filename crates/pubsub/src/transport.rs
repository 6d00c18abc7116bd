//! Publishes through Pub/Sub's REST API, over HTTP/1.1.
//!
//! A request carries the messages of one ordering key, or messages without one, because Pub/Sub refuses a mixture. It
//! stores all messages of a request or none.

mod api;
mod check;
mod classify;
mod encoding;
mod options;

use std::sync::Arc;

use api::Api;
use options::Options;
use walpost_core::problem::finding::Finding;
use walpost_core::util::options::OptionError;
use walpost_sink::{Connection, Destination, ErrorKind, Message, Pending, Requests, SendError, Values};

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
        encoding::encode(message).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move {
            let api = Api::new(self)?;
            api.probe().await?;
            Ok(Arc::new(PubSub(api)) as Arc<dyn Connection>)
        })
    }
}

struct PubSub(Api);

impl Connection for PubSub {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        let sent = self.send_run(message, Vec::new());
        Box::pin(async { sent.await.map(drop) })
    }

    fn max_run(&self, _topic: &str) -> usize {
        encoding::MAX_MESSAGES
    }

    fn send_run(self: Arc<Self>, first: Message, later: Vec<Message>) -> Pending<usize> {
        Box::pin(async move {
            let mut messages = encoding::encode_run(&first, &later)?;
            loop {
                match self.0.publish(&first.record.topic, &messages).await {
                    Ok(()) => return Ok(messages.len() - 1),
                    // One message that breaks the topic's schema fails the whole request, and the answer does not say
                    // which. The rest of the run comes back in a later one.
                    Err(error) if error.kind == ErrorKind::Rejected && messages.len() > 1 => {
                        messages.truncate(messages.len() / 2);
                    }
                    Err(error) => return Err(error),
                }
            }
        })
    }

    fn probe(self: Arc<Self>) -> Pending<()> {
        Box::pin(async move { self.0.probe().await })
    }

    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::findings(&self.0, &topics).await })
    }
}
