//! Requests on one connection, which end as soon as it is lost or their subject is denied.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use async_nats::{Client, ConnectError, ConnectErrorKind, Event, Request, RequestErrorKind, ServerError};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;
use walpost_sink::{CONNECT_TIMEOUT, ErrorKind, Node, SendError};

use super::message::Outgoing;
use super::options::Options;
use super::refusal;

const PING_INTERVAL: Duration = Duration::from_secs(10);

/// How long to wait for the first request, and how long to remember a denial.
const DENIAL_WAIT: Duration = Duration::from_secs(2);

const PUBLISH_DENIED: &str = "Permissions Violation for Publish to ";
const INBOX_DENIED: &str = "Permissions Violation for Subscription";

pub(super) struct Session {
    pub(super) client: Client,
    node: Node,
    notices: watch::Receiver<Notices>,
}

/// What the client reports apart from any request.
#[derive(Default)]
struct Notices {
    /// Why the connection is no longer usable.
    lost: Option<String>,
    /// When each subject was last denied.
    denied: HashMap<String, Instant>,
}

#[derive(PartialEq, Eq)]
pub(super) enum Unanswered {
    NoResponders,
    TimedOut,
    Denied,
    TooLarge,
    Lost(String),
}

impl Session {
    pub(super) async fn open(options: &Options, node: Node) -> Result<Self, SendError> {
        // rustls would panic in a build with two providers. This fails only if one is installed already.
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but it is the provider of this build")]
        let _ = async_nats::rustls::crypto::ring::default_provider().install_default();
        let (sender, notices) = watch::channel(Notices::default());
        let connecting = options
            .for_client()?
            .name("walpost")
            // The sink replaces a lost client, which must not go on reconnecting. Zero would mean no limit.
            .max_reconnects(1)
            .ignore_discovered_servers()
            .connection_timeout(CONNECT_TIMEOUT)
            .request_timeout(Some(options.timeout))
            .ping_interval(PING_INTERVAL)
            .event_callback(move |event| {
                sender.send_modify(|notices| notices.add(event));
                async {}
            })
            .connect(format!("{}://{node}", options.servers.scheme.name));
        let session = Self { client: connecting.await.map_err(|error| connect_error(&node, &error))?, node, notices };
        // The first request subscribes to the answers. Without them, each event would be stored again and again.
        match timeout(DENIAL_WAIT, session.request("$JS.API.STREAM.NAMES", Outgoing::default())).await {
            Ok(Err(Unanswered::Lost(cause))) if cause.starts_with(INBOX_DENIED) => {
                Err(SendError::new(ErrorKind::Denied, cause).hint("allow the user to subscribe to _INBOX.>"))
            }
            _ => Ok(session),
        }
    }

    /// Pings already test the connection.
    pub(super) fn probe(&self) -> Result<(), SendError> {
        self.notices.borrow().lost.clone().map_or(Ok(()), |cause| Err(self.error("", Unanswered::Lost(cause))))
    }

    pub(super) async fn request(&self, subject: &str, message: Outgoing) -> Result<Bytes, Unanswered> {
        let started_at = Instant::now();
        let request = Request::new().headers(message.headers).payload(message.payload);
        let mut notices = self.notices.clone();
        let ends_request = |notices: &Notices| {
            notices.lost.is_some() || notices.denied.get(subject).is_some_and(|denied_at| *denied_at >= started_at)
        };
        // The client's own timeout does not cover the wait for room in its queue.
        let limit = self.client.timeout().unwrap_or(CONNECT_TIMEOUT);
        let answer = tokio::select! {
            biased;
            answer = timeout(limit, self.client.send_request(subject.to_owned(), request.timeout(None))) => answer,
            Ok(notices) = notices.wait_for(ends_request) => {
                return Err(notices.lost.clone().map_or(Unanswered::Denied, Unanswered::Lost));
            }
        };
        answer.map_err(|_| Unanswered::TimedOut)?.map(|answer| answer.payload).map_err(|error| match error.kind() {
            RequestErrorKind::NoResponders => Unanswered::NoResponders,
            RequestErrorKind::MaxPayloadExceeded => Unanswered::TooLarge,
            _ => Unanswered::Lost(error.to_string()),
        })
    }

    /// Calls the JetStream API. A missing permission is a closed route.
    async fn api(&self, operation: &str, arguments: &Value) -> Result<Value, SendError> {
        let subject = format!("$JS.API.{operation}");
        let request = Outgoing { payload: arguments.to_string().into(), ..Outgoing::default() };
        let answer = self.request(&subject, request).await.map_err(|cause| self.error(&subject, cause))?;
        let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
        if answer["type"].is_string() && answer["error"].is_null() {
            return Ok(answer);
        }
        let cause = answer["error"]["description"].as_str().unwrap_or("the answer is not from JetStream");
        // Another server may still reach the cluster's leader.
        Err(refusal(ErrorKind::Unreachable, &subject, cause).hint("check that JetStream is enabled, and has a leader"))
    }

    /// Returns the names of the streams that store any subject of a filter.
    pub(super) async fn streams_of(&self, filter: &str) -> Result<Vec<String>, SendError> {
        let mut answer = self.api("STREAM.NAMES", &json!({ "subject": filter })).await?;
        Ok(serde_json::from_value(answer["streams"].take()).unwrap_or_default())
    }

    pub(super) async fn stream_info(&self, name: &str) -> Result<Value, SendError> {
        self.api(&format!("STREAM.INFO.{name}"), &json!({})).await
    }

    /// Returns the first page of the account's streams.
    pub(super) async fn streams(&self) -> Result<Value, SendError> {
        self.api("STREAM.LIST", &json!({})).await
    }

    /// Returns the first page of a stream's consumers.
    pub(super) async fn consumers(&self, stream: &str) -> Result<Value, SendError> {
        self.api(&format!("CONSUMER.LIST.{stream}"), &json!({})).await
    }

    /// Returns how many messages of a subject its stream has.
    pub(super) async fn subject_messages(&self, stream: &str, subject: &str) -> Result<u64, SendError> {
        let info = self.api(&format!("STREAM.INFO.{stream}"), &json!({ "subjects_filter": subject })).await?;
        Ok(info["state"]["subjects"][subject].as_u64().unwrap_or_default())
    }

    pub(super) fn error(&self, subject: &str, cause: Unanswered) -> SendError {
        let node = &self.node;
        match cause {
            Unanswered::NoResponders => refusal(ErrorKind::Temporary, subject, "nothing listens to it")
                .hint("enable JetStream for the server and the account"),
            Unanswered::TimedOut => SendError::new(ErrorKind::Unreachable, format!("{node} did not answer in time")),
            Unanswered::Denied => refusal(ErrorKind::RouteClosed, subject, "the user may not publish to it")
                .hint("add the subject to the user's permissions"),
            Unanswered::TooLarge => {
                let cause = format!("with its headers, it exceeds the max_payload of {}", self.client.max_payload());
                refusal(ErrorKind::Rejected, subject, &cause).hint("raise that limit, and restart the relay")
            }
            Unanswered::Lost(cause) => {
                SendError::new(ErrorKind::Unreachable, format!("the connection to {node} failed")).cause(cause)
            }
        }
    }
}

impl Notices {
    fn add(&mut self, event: Event) {
        let cause = match event {
            Event::ServerError(ServerError::Other(text)) if text.starts_with(PUBLISH_DENIED) => {
                self.denied.retain(|_, denied_at| denied_at.elapsed() < DENIAL_WAIT);
                self.denied.insert(text.split('"').nth(1).unwrap_or_default().to_owned(), Instant::now());
                return;
            }
            Event::ServerError(ServerError::Other(text)) => text,
            Event::ServerError(_) | Event::Disconnected | Event::Closed | Event::LameDuckMode => event.to_string(),
            _ => return,
        };
        self.lost.get_or_insert(cause);
    }
}

fn connect_error(node: &Node, error: &ConnectError) -> SendError {
    let (kind, hint) = match error.kind() {
        ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
            return SendError::new(ErrorKind::Denied, format!("{node} refused the login"))
                .cause(error.kind())
                .hint("set or correct the password, the token or the credentials");
        }
        // The client reports an untrusted certificate as an I/O error.
        kind if kind == ConnectErrorKind::Tls || error.to_string().contains("invalid peer certificate") => {
            (ErrorKind::Denied, "check the scheme, the host name and the TLS files")
        }
        _ => (ErrorKind::Unreachable, "check the URL, that the server runs, and any client certificate"),
    };
    SendError::new(kind, format!("cannot connect to {node}")).cause(error).hint(hint)
}
