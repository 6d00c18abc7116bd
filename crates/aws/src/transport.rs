//! Connects to either service, and checks its queues or topics.

mod batches;
mod classify;
mod entry;
mod http;
mod options;
pub(crate) mod rds;
mod sdk;
mod sns;
mod sqs;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use batches::Batches;
use entry::Entry;
use options::{Options, Service};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::util::options::OptionError;
use walpost_http::{Client, Uri};
use walpost_sink::{
    CONNECT_TIMEOUT, Connection, Destination, ErrorKind, Message, Pending, Requests, SendError, Subscribers, Values,
    closed_route, is_loopback, unsafe_setting, untested,
};

/// Each open request has its own socket, and up to ten messages.
const CONCURRENCY: usize = 320;

pub(crate) fn build_sqs(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    Ok(Arc::new(Options::new(Service::Sqs, values)?))
}

pub(crate) fn build_sns(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    Ok(Arc::new(Options::new(Service::Sns, values)?))
}

/// The outcome of each entry of a batch, by its index as text.
type Outcomes = HashMap<String, Result<(), SendError>>;

/// The calls that differ between the services. A target is a queue's URL or a topic's ARN.
trait Api: Send + Sync {
    fn send_batch(&self, target: String, entries: Vec<Entry>) -> Pending<Outcomes>;

    fn check(&self, target: String) -> Pending<Option<Finding>>;

    /// A queue keeps its messages itself.
    fn subscribers(&self, _target: String) -> Pending<Subscribers> {
        Box::pin(async { Ok(Subscribers::Present) })
    }
}

impl Destination for Options {
    fn address(&self) -> String {
        self.target.to_string()
    }

    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    fn requests(&self) -> Option<Requests> {
        Some(Requests { timeout: self.timeout, messages: batches::MAX_ENTRIES })
    }

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        Entry::new(message, self).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move {
            let endpoint = sdk::endpoint(&self).await?;
            let client = Arc::new(Client::through(&endpoint, &self.network).map_err(|error| SendError::from(&error))?);
            probe(&client).await?;
            let config = sdk::configure(&self, &endpoint, Arc::clone(&client)).await?;
            let api: Arc<dyn Api> = match self.service {
                Service::Sqs => Arc::new(aws_sdk_sqs::Client::new(&config)),
                Service::Sns => Arc::new(aws_sdk_sns::Client::new(&config)),
            };
            let batches = Batches::start(Arc::clone(&api));
            Ok(Arc::new(Aws { options: self, endpoint, client, api, batches }) as Arc<dyn Connection>)
        })
    }
}

struct Aws {
    options: Arc<Options>,
    endpoint: Uri,
    client: Arc<Client>,
    api: Arc<dyn Api>,
    batches: Batches,
}

impl Aws {
    /// Returns the errors about the targets of these topics that have no subscriber.
    async fn unsubscribed(&self, topics: &[String]) -> Vec<Finding> {
        let options = &*self.options;
        let needed = topics.iter().filter(|topic| !options.exempt.contains(topic));
        let mut targets: BTreeSet<String> = needed.map(|topic| options.target_of(topic)).collect();
        targets.extend(options.target.fixed().filter(|_| options.exempt.is_empty()).map(str::to_owned));
        let mut findings = Vec::new();
        for target in targets {
            // The check of the target reports a failure.
            if let Ok(Subscribers::Absent(error)) = self.api.subscribers(target.clone()).await {
                findings.push(Finding::of(Severity::Error, Subject::other(target), error.message));
            }
        }
        findings
    }
}

impl Connection for Aws {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        Box::pin(async move {
            let entry = Entry::new(&message, &self.options)?;
            let mut outcome = self.batches.send(self.options.target_of(&message.record.topic), entry).await;
            match &mut outcome {
                Ok(()) => self.options.has_delivered.store(true, Relaxed),
                // The key may have been rotated, and a new connection reads the credentials again.
                Err(error) if error.kind == ErrorKind::Denied && self.options.has_delivered.load(Relaxed) => {
                    error.kind = ErrorKind::Unreachable;
                }
                Err(_) => {}
            }
            outcome
        })
    }

    fn subscriber_address(&self, message: &Message) -> Option<String> {
        let topic = &*message.record.topic;
        let needs_subscriber = matches!(self.options.service, Service::Sns) && !self.options.exempt.contains(topic);
        needs_subscriber.then(|| self.options.target_of(topic))
    }

    fn subscribers(self: Arc<Self>, target: String) -> Pending<Subscribers> {
        self.api.subscribers(target)
    }

    fn probe(self: Arc<Self>) -> Pending<()> {
        Box::pin(async move { probe(&self.client).await })
    }

    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move {
            let options = &*self.options;
            let mut findings = vec![untested("sink", "only an event can test the permission to send", "")];
            if !options.is_fifo {
                let warning = "it is not FIFO, so consumers can receive a key's events out of order";
                findings.push(unsafe_setting(
                    Subject::other(options.address()),
                    warning,
                    "use one whose name ends with .fifo",
                ));
            }
            if self.endpoint.scheme_str() == Some("http") && !self.endpoint.host().is_some_and(is_loopback) {
                findings.push(unsafe_setting("sink", "events travel unencrypted", "use https"));
            }
            let mut targets: BTreeSet<String> = topics.iter().map(|topic| options.target_of(topic)).collect();
            targets.extend(options.target.fixed().map(str::to_owned));
            for target in targets {
                findings.extend(match self.api.check(target.clone()).await {
                    Err(SendError { kind: ErrorKind::RouteClosed, message }) => {
                        let create = options.create_command(&target, &self.endpoint);
                        let remedy = Hint::new("correct its name and region, or run: ").shell(create);
                        Some(closed_route("sink", &message.message_with_cause(), remedy))
                    }
                    outcome => outcome?,
                });
            }
            findings.extend(self.unsubscribed(&topics).await);
            Ok(findings)
        })
    }
}

/// Makes no request, because AWS bills each one.
async fn probe(client: &Client) -> Result<(), SendError> {
    client.probe(CONNECT_TIMEOUT).await.map_err(|error| SendError::from(&error))
}
