//! What a destination implements.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::util::quotable::is_quotable;

use crate::{Message, Reader, Requests, Subscribers};

/// A running operation. It must time out by itself, and may be dropped at any point.
pub type Pending<T> = Pin<Box<dyn Future<Output = Result<T, SendError>> + Send>>;

/// A destination with valid options.
pub trait Destination: Send + Sync {
    /// Returns its address for messages, without any secret.
    fn address(&self) -> String;

    /// Returns the most messages that may await an answer at one time.
    fn concurrency(&self) -> usize;

    /// Describes its requests, if their number adapts to timeouts and throttling.
    fn requests(&self) -> Option<Requests> {
        None
    }

    /// Returns whether [`Connection::send_run`] also takes messages without a key, if they have the same topic.
    fn batches_keyless_records(&self) -> bool {
        false
    }

    /// Returns whether the topics go to different addresses, so that a pause that one asks for concerns only its topic.
    fn has_address_per_topic(&self) -> bool {
        true
    }

    /// Fails if a message could never be sent. `walpost check` tries existing rows with it.
    ///
    /// # Errors
    /// The error that [`Connection::send`] would return without asking the server.
    fn validate(&self, message: &Message) -> Result<(), SendError>;

    /// Returns the message with as much of its trace context as fits.
    ///
    /// # Errors
    /// The message could never be sent, even without that context.
    fn fit(&self, mut message: Message) -> Result<Message, SendError> {
        while let Err(error) = self.validate(&message) {
            message = message.with_less_trace_context().ok_or(error)?;
        }
        Ok(message)
    }

    /// Returns the ID of the server, and then that of the server whose data it has taken over. There are none if it
    /// does not reveal them.
    fn server_ids(self: Arc<Self>) -> Pending<Vec<String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Connects and logs in.
    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>>;
}

/// An open connection, or a pool of them.
pub trait Connection: Send + Sync {
    /// Sends a message once, and succeeds only when it is durable. Concurrent calls need no order among them.
    fn send(self: Arc<Self>, message: Message) -> Pending<()>;

    /// Returns the most messages of one key that [`send_run`](Self::send_run) takes for this topic.
    fn max_run(&self, _topic: &str) -> usize {
        1
    }

    /// Sends consecutive messages of one key, and returns how many of the later ones are durable too. The server must
    /// never store one without all before it. An error concerns the first message.
    fn send_run(self: Arc<Self>, first: Message, _later: Vec<Message>) -> Pending<usize> {
        let sent = self.send(first);
        Box::pin(async { sent.await.map(|()| 0) })
    }

    /// Returns where this message needs a subscriber, if the destination would otherwise acknowledge and discard it.
    fn subscriber_address(&self, _message: &Message) -> Option<String> {
        None
    }

    /// Looks for subscribers at such an address. It fails with a closed route if the address does not exist.
    fn subscribers(self: Arc<Self>, _address: String) -> Pending<Subscribers> {
        Box::pin(async { Ok(Subscribers::Present) })
    }

    /// Fails if an idle connection no longer reaches the server.
    fn probe(self: Arc<Self>) -> Pending<()>;

    /// Returns what would lose or block the events of these topics. It must not publish or change anything.
    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>>;

    /// Returns what only `walpost check` tests. `prefixes` are the starts of the topics that no row shows yet.
    fn check_before_use(self: Arc<Self>, _prefixes: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns a reader, if the destination [has one](crate::Kind::has_reader).
    fn reader(self: Arc<Self>) -> Option<Arc<dyn Reader>> {
        None
    }
}

/// What a failure means for the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The protocol cannot carry this message.
    Unfit,
    /// The server will never accept this message.
    Rejected,
    /// The server accepts no message of this topic until an operator acts.
    RouteClosed,
    /// Either the message or the server is at fault. Only the outcomes of other messages show which.
    Ambiguous,
    /// The attempt failed or its outcome is unknown, and another may succeed.
    Temporary,
    /// The server did not answer in time, and may be overloaded.
    TimedOut,
    /// The server asks for fewer requests, and for this pause of all messages to that address.
    Throttled(Duration),
    /// The connection is lost, or cannot be opened.
    Unreachable,
    /// Credentials or certificates are not accepted. That stops the relay, unless they have worked before.
    Denied,
}

/// A failed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendError {
    /// What it means.
    pub kind: ErrorKind,
    /// What happened. It must quote no secret and no payload.
    pub message: Box<Problem>,
}

impl SendError {
    /// Creates an error with the code of its kind.
    pub fn new(kind: ErrorKind, what: impl Into<String>) -> Self {
        let code = match kind {
            ErrorKind::Unfit => codes::DESTINATION_UNFIT,
            ErrorKind::Rejected => codes::DESTINATION_REJECTED,
            ErrorKind::RouteClosed => codes::DESTINATION_ROUTE_CLOSED,
            ErrorKind::Ambiguous | ErrorKind::Temporary | ErrorKind::TimedOut | ErrorKind::Throttled(_) => {
                codes::DESTINATION_FAILED
            }
            ErrorKind::Unreachable => codes::DESTINATION_UNREACHABLE,
            ErrorKind::Denied => codes::DESTINATION_DENIED,
        };
        Self { kind, message: Box::new(Problem::new(code, what)) }
    }

    /// Creates the error for a record that the protocol cannot carry.
    #[must_use]
    pub fn unfit(cause: &str) -> Self {
        Self::new(ErrorKind::Unfit, "the destination's protocol cannot carry the record")
            .cause(cause)
            .hint("correct the row or the configuration")
    }

    /// Creates that error for one of the record's headers.
    #[must_use]
    pub fn unfit_header(name: &str, problem: &str) -> Self {
        let header = if is_quotable(name) { format!("the header {name:?}") } else { "a header".to_owned() };
        Self::unfit(&format!("{header} {problem}"))
    }

    /// Adds why it failed.
    #[must_use]
    pub fn cause(self, cause: impl fmt::Display) -> Self {
        Self { message: Box::new(self.message.cause(cause)), ..self }
    }

    /// Adds the next step.
    #[must_use]
    pub fn hint(self, hint: impl Into<Hint>) -> Self {
        Self { message: Box::new(self.message.hint(hint)), ..self }
    }
}

/// Classifies a failure to connect.
impl From<&walpost_http::Error> for SendError {
    fn from(error: &walpost_http::Error) -> Self {
        use walpost_http::Error::{Handshake, TlsFile, Untrusted};
        let (kind, hint) = match error {
            TlsFile { .. } => (ErrorKind::Denied, "correct the file, which must be in PEM format"),
            Untrusted { .. } => (ErrorKind::Denied, "check the host name, or set the sink's ca_file"),
            Handshake { .. } => (ErrorKind::Unreachable, "check that this port uses TLS, and any client certificate"),
            _ => (ErrorKind::Unreachable, "check the host and the port, and that the server runs"),
        };
        Self::new(kind, error.to_string()).hint(hint)
    }
}
