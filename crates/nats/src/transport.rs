//! Publishes single messages, and decides what each answer means.

mod batch;
mod check;
mod interest;
mod kept;
mod message;
mod options;
mod reader;
mod session;
mod subjects;

use std::sync::Arc;

use batch::Batches;
use kept::KeptSubjects;
use message::Outgoing;
use options::Options;
use serde::Deserialize;
use session::{Session, Unanswered};
use tokio::time::Instant;
use walpost_core::problem::finding::Finding;
use walpost_core::util::options::OptionError;
use walpost_sink::{
    Connection, Destination, ErrorKind, Message, Node, Pending, Reader, SendError, Subscribers, Values,
};

const CONCURRENCY: usize = 1000;

/// Any usable stream has room for a message of this size.
const SMALL_BYTES: u64 = 4096;

// JetStream's error codes, from `errors.json` in the server's source.
const MESSAGE_TOO_LARGE: u32 = 10054;
const STORE_FAILED: u32 = 10077;
const HEADERS_TOO_LARGE: u32 = 10097;
const STREAM_SEALED: u32 = 10109;

pub(crate) fn build(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    Ok(Arc::new(Options::new(values)?))
}

impl Destination for Options {
    fn address(&self) -> String {
        self.servers.address()
    }

    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        Outgoing::new(&self.subjects, message).map(drop)
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move { self.servers.connect_to_any(|node| JetStream::open(Arc::clone(&self), node)).await })
    }
}

struct JetStream {
    options: Arc<Options>,
    session: Session,
    batches: Batches,
    kept: KeptSubjects,
}

/// The answer to a message or a batch. The acknowledgement of a duplicate has the sequence of its original.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Ack {
    stream: String,
    seq: u64,
    count: usize,
    error: Option<ApiError>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ApiError {
    err_code: u32,
    description: String,
}

impl Ack {
    /// Any subscriber can answer, so an answer may be no acknowledgement at all.
    fn parse(answer: &[u8]) -> Self {
        serde_json::from_slice(answer).unwrap_or_default()
    }

    fn is_stored(&self) -> bool {
        self.error.is_none() && !self.stream.is_empty() && self.seq > 0
    }
}

impl JetStream {
    async fn open(options: Arc<Options>, node: Node) -> Result<Arc<dyn Connection>, SendError> {
        let session = Session::open(&options, node).await?;
        Ok(Arc::new(Self { options, session, batches: Batches::default(), kept: KeptSubjects::default() }))
    }

    async fn publish(&self, message: &Message) -> Result<(), SendError> {
        let mut outgoing = Outgoing::new(&self.options.subjects, message)?;
        let subject = &std::mem::take(&mut outgoing.subject);
        let ack = match self.session.request(subject, outgoing).await {
            Ok(answer) => Ack::parse(&answer),
            Err(cause) => return Err(Box::pin(self.explain(subject, cause)).await),
        };
        match ack.error {
            None if ack.is_stored() => Ok(()),
            None => Err(refusal(ErrorKind::Temporary, subject, "a subscriber answered in place of a stream")
                .hint("stop the service that replies on this subject")),
            Some(ApiError { err_code, description }) => {
                let kind = match err_code {
                    MESSAGE_TOO_LARGE | HEADERS_TOO_LARGE => ErrorKind::Rejected,
                    STORE_FAILED if Box::pin(self.never_fits(message, &ack.stream)).await => ErrorKind::Rejected,
                    STREAM_SEALED => ErrorKind::RouteClosed,
                    _ => ErrorKind::Temporary,
                };
                let hint = format!("check the limits and the state of the stream {}", ack.stream);
                Err(refusal(kind, subject, &description).hint(hint))
            }
        }
    }

    /// A message that is larger than its whole stream gets the same error as any other in a full one.
    async fn never_fits(&self, message: &Message, stream: &str) -> bool {
        let bytes = message.record.weight() as u64;
        if bytes <= SMALL_BYTES {
            return false;
        }
        let info = self.session.stream_info(stream).await.unwrap_or_default();
        info["config"]["max_bytes"].as_u64().is_some_and(|limit| (1..bytes).contains(&limit))
    }

    async fn explain(&self, subject: &str, cause: Unanswered) -> SendError {
        if !matches!(cause, Unanswered::NoResponders | Unanswered::TimedOut) {
            return self.session.error(subject, cause);
        }
        // A stream without a leader looks like a missing one, so only the list of streams proves anything.
        match self.session.streams_of(subject).await.map(|mut names| names.pop()) {
            Ok(None) => refusal(ErrorKind::RouteClosed, subject, "no stream has this subject").hint(
                "create a stream for it, or add the subject to one; until then, a subscriber without JetStream \
                     receives each attempt",
            ),
            Ok(Some(stream)) => refusal(ErrorKind::Temporary, subject, &format!("the stream {stream} did not answer"))
                .hint("check that it has a leader"),
            Err(error) if error.kind == ErrorKind::Unreachable => error,
            // Without that permission, only a new connection can rule out a stalled one.
            Err(error) => {
                let kind = if cause == Unanswered::TimedOut { ErrorKind::Unreachable } else { ErrorKind::Temporary };
                refusal(kind, subject, &format!("no stream answered, and {}", error.message.message_with_cause()))
                    .hint("check that a stream has this subject, and has a leader")
            }
        }
    }
}

fn refusal(kind: ErrorKind, subject: &str, cause: &str) -> SendError {
    SendError::new(kind, format!("NATS did not take a message for {subject}")).cause(cause)
}

impl Connection for JetStream {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        Box::pin(async move { self.publish(&message).await })
    }

    /// A batch must go to one stream, but the types of a key may have several.
    fn max_run(&self, topic: &str) -> usize {
        if self.options.subjects.has_type() { 1 } else { self.batches.max_messages(topic) }
    }

    fn send_run(self: Arc<Self>, first: Message, later: Vec<Message>) -> Pending<usize> {
        if later.len() < batch::MIN_MESSAGES {
            return Box::pin(async move { self.publish(&first).await.map(|()| 0) });
        }
        Box::pin(async move { self.publish_run(&first, &later).await })
    }

    fn subscriber_address(&self, message: &Message) -> Option<String> {
        if self.options.exempt.contains(&message.record.topic) {
            return None;
        }
        // An invalid subject makes a dead letter.
        let subject = self.options.subjects.of(&message.record).ok()?;
        self.kept.needs_check(&subject, Instant::now()).then_some(subject)
    }

    fn subscribers(self: Arc<Self>, subject: String) -> Pending<Subscribers> {
        Box::pin(async move { interest::subscribers(&self, &subject).await })
    }

    fn probe(self: Arc<Self>) -> Pending<()> {
        Box::pin(async move { self.session.probe() })
    }

    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::findings(&self, &topics).await })
    }

    fn check_before_use(self: Arc<Self>, prefixes: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::of_prefixes(&self, &prefixes).await })
    }

    fn reader(self: Arc<Self>) -> Option<Arc<dyn Reader>> {
        Some(self)
    }
}
