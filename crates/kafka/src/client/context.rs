//! The librdkafka callbacks: delivery reports, log lines and connection errors.
//!
//! The callbacks run on the client's event thread. They record what happened and make no decisions about records.
//! librdkafka logs many lines while a broker is unreachable. The first becomes a warning and the rest are debug lines.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rdkafka::bindings::RD_KAFKA_OFFSET_INVALID;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::ProducerContext;
use rdkafka::types::RDKafkaErrorCode as Code;
use tracing::{debug, error, info, warn};
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::problem::Problem;

use crate::bearer;
use crate::bearer::TokenError;
use crate::client::classify;
use crate::client::classify::Undelivered;
use crate::client::inbox::{DeliveryError, Inbox, Report, Tag, Written};
use crate::client::raw;
use crate::client::throttle::Throttle;
use crate::client::token::Token;
use crate::settings::{Cluster, Settings};

/// The next steps for a cluster that has never answered, and for an advertised address that does not.
pub(crate) const NEVER_ANSWERED: &str = "start Kafka, or correct bootstrap.servers and security.protocol";
pub(crate) const MISADVERTISED: &str =
    "correct the broker's advertised.listeners, or use a listener that this host can reach";

/// Returns the next step if a login has failed at the broker's certificate. OpenSSL has one error for an unknown CA and
/// for a wrong host name.
fn certificate_remedy(cause: &str) -> Option<&'static str> {
    let remedy = "set ssl.ca.location to the brokers' CA, and use a host name that their certificates have. Setting \
                  ssl.endpoint.identification.algorithm to none skips only the check of that name";
    cause.contains("certificate verify failed").then_some(remedy)
}

/// The state that one client's callbacks share with its producer.
#[derive(Debug, Default)]
pub(crate) struct Context {
    /// `bootstrap.servers`, for messages.
    servers: String,
    /// The client's owner reports connection errors, so they are logged only for debugging.
    is_quiet: bool,
    /// Whether the client belongs to a pool, and is not its first.
    is_extra: bool,
    cluster: Arc<Cluster>,
    shared: Arc<Shared>,
    /// The last event was a success, so the delivery callback can skip the lock.
    is_healthy: AtomicBool,
    has_producer_id: AtomicBool,
    /// Only a transactional client counts these.
    closed_connections: AtomicU64,
    /// A broker has rejected a record because its transaction was no longer open.
    has_missed_transaction: AtomicBool,
    connectivity: Mutex<Connectivity>,
}

/// The state that all clients of one pool share. Connection errors are not part of it, because one client's success
/// says nothing about another's connections.
#[derive(Debug, Default)]
struct Shared {
    inbox: Inbox,
    /// A record failed or every broker rejected the login, so no client accepts more records.
    is_shut: AtomicBool,
    /// A quota applies to a user or a `client.id`, and so to all clients together.
    throttle: Mutex<Throttle>,
}

/// The state of the connections to the brokers.
#[derive(Debug, Default)]
struct Connectivity {
    /// A broker has answered, which proves that the connection settings are correct.
    has_connected: bool,
    /// A broker has acknowledged a record, which proves that the principal may produce.
    has_delivered: bool,
    is_unreachable: bool,
    is_all_down: bool,
    /// A broker's IPv6 address has failed. That is no outage yet, because the client tries the name's next address.
    tries_next_address: bool,
    /// The last SASL or TLS error.
    rejection: Option<String>,
    /// The number of SASL and TLS errors. A single one may come from a broker that was shutting down.
    rejections: u32,
    /// Why the client has no OAUTHBEARER token. It explains any login error that follows.
    token_failure: Option<TokenError>,
    /// The last error, because rdkafka reports every one twice.
    last: Option<(Code, String)>,
    /// The last error other than "all brokers are down".
    cause: Option<String>,
    /// The first logged reason why the transaction must be aborted. The reports of its purged records omit the reason.
    abort_reason: Option<String>,
}

impl Context {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self { servers: settings.servers_argument(), cluster: Arc::clone(settings.cluster()), ..Self::default() }
    }

    pub(crate) fn quiet(settings: &Settings) -> Self {
        Self { is_quiet: true, ..Self::new(settings) }
    }

    /// Returns the context for a replacement client. It remembers that the settings have worked, so that later errors
    /// are not reported as configuration errors.
    pub(crate) fn successor(&self) -> Self {
        let Connectivity { has_connected, has_delivered, .. } = *self.connectivity();
        Self {
            servers: self.servers.clone(),
            cluster: Arc::clone(&self.cluster),
            connectivity: Mutex::new(Connectivity { has_connected, has_delivered, ..Connectivity::default() }),
            ..Self::default()
        }
    }

    /// Returns the context for an extra client of the same pool. Its rejected login is never fatal, and only the first
    /// client logs outages.
    pub(crate) fn for_extra_client(&self) -> Self {
        Self { is_quiet: true, is_extra: true, shared: Arc::clone(&self.shared), ..self.successor() }
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.shared.inbox
    }

    /// Whether the client rejects all further records, as it does after a record has failed.
    pub(crate) fn is_shut(&self) -> bool {
        self.shared.is_shut.load(Ordering::Relaxed)
    }

    /// Makes the client reject every record, so that the caller has to reset the producer.
    pub(crate) fn shut(&self) {
        self.shared.is_shut.store(true, Ordering::Relaxed);
    }

    /// Returns a configuration error if every broker rejects the login and none has ever accepted it.
    pub(crate) fn fatal_login_error(&self) -> Option<Failure> {
        self.connectivity().fatal_login_error()
    }

    /// Whether a broker has acknowledged a record from this principal.
    pub(crate) fn has_delivered(&self) -> bool {
        self.connectivity().has_delivered
    }

    /// Classifies a record's error, taking into account whether the principal has delivered before.
    pub(crate) fn failure(&self, code: Code, record: &Undelivered<'_>) -> Failure {
        let to_failure = if self.has_delivered() { classify::failure_after_delivery } else { classify::failure };
        to_failure(code, record, &self.servers)
    }

    /// Returns the failure for a record that exceeds the topic's size limit. `limit` is that limit, if known.
    pub(crate) fn too_large_for_topic(&self, record: &Undelivered<'_>, limit: Option<&str>) -> Failure {
        classify::too_large_for_topic(record, limit, &self.servers)
    }

    /// Whether the client's statistics, or its debug lines of the context `eos`, have shown a producer ID.
    pub(crate) fn has_producer_id(&self) -> bool {
        self.has_producer_id.load(Ordering::Relaxed)
    }

    /// Counts a closed connection. Unlike the other callbacks, this one runs on a broker's thread.
    pub(crate) fn on_connection_closed(&self) {
        self.closed_connections.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn closed_connections(&self) -> u64 {
        self.closed_connections.load(Ordering::SeqCst)
    }

    /// Returns whether a broker has rejected a record with `INVALID_TXN_STATE` since the last call.
    pub(crate) fn take_missed_transaction(&self) -> bool {
        self.has_missed_transaction.swap(false, Ordering::Relaxed)
    }

    /// Whether every known broker is unreachable.
    pub(crate) fn is_all_down(&self) -> bool {
        self.connectivity().is_all_down
    }

    /// Returns the last connection error since a broker last answered.
    pub(crate) fn last_error(&self) -> Option<String> {
        let connectivity = self.connectivity();
        let token_failure = connectivity.token_failure.as_ref().map(ToString::to_string);
        token_failure.or_else(|| connectivity.rejection.clone()).or_else(|| connectivity.cause.clone())
    }

    /// Returns an address other than those of `bootstrap.servers` to which the last connection has failed.
    pub(crate) fn unreachable_advertised_address(&self) -> Option<String> {
        let connectivity = self.connectivity();
        let cause = connectivity.cause.as_deref().filter(|_| !connectivity.tries_next_address)?;
        let never_connected = cause.contains("in state CONNECT)") || cause.contains("in state CONNECT,");
        let address = broker_in(cause).filter(|address| never_connected && !self.servers.contains(address))?;
        (!cause.contains("/bootstrap: ")).then(|| address.to_owned())
    }

    /// Returns the next step for an outage. Waiting never helps if the settings are wrong, and only an answer rules
    /// that out.
    pub(crate) fn outage_remedy(&self) -> Option<&'static str> {
        (!self.connectivity().has_connected).then_some(NEVER_ANSWERED)
    }

    /// Returns whether the last error was left out of the log, because another address was still to be tried.
    pub(crate) fn has_unlogged_error(&self) -> bool {
        self.connectivity().tries_next_address
    }

    /// Returns the problem, if a login has failed since a broker last answered.
    pub(crate) fn login_failure(&self) -> Option<Problem> {
        let connectivity = self.connectivity();
        let servers = &self.servers;
        if let Some(error) = &connectivity.token_failure {
            return Some(error.explain(Problem::new(
                codes::KAFKA_TOKEN_UNAVAILABLE,
                format!("cannot log in to Kafka at {servers}"),
            )));
        }
        let cause = connectivity.rejection.as_ref()?;
        let remedy = certificate_remedy(cause)
            .unwrap_or("correct sasl.* or ssl.* under [sink.kafka], or the user's credentials on the brokers");
        Some(
            Problem::new(codes::KAFKA_LOGIN_FAILED, format!("cannot log in to Kafka at {servers}"))
                .cause(cause)
                .hint(remedy),
        )
    }

    /// Returns why the client has no OAUTHBEARER token.
    pub(crate) fn token_failure(&self) -> Option<TokenError> {
        self.connectivity().token_failure.clone()
    }

    /// Returns the reason why the transaction must be aborted, if librdkafka has logged one.
    pub(crate) fn abort_reason(&self) -> Option<String> {
        self.connectivity().abort_reason.clone()
    }

    pub(crate) fn on_throttle(&self, broker: i32, pause_ms: u64) {
        self.shared.throttle.lock().unwrap_or_else(PoisonError::into_inner).on_pause(broker, pause_ms);
    }

    /// Whether a quota explains why requests time out.
    pub(crate) fn is_throttled(&self) -> bool {
        self.shared.throttle.lock().unwrap_or_else(PoisonError::into_inner).is_active()
    }

    fn connectivity(&self) -> std::sync::MutexGuard<'_, Connectivity> {
        self.connectivity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a successful response from a broker, which ends any outage.
    pub(crate) fn on_answer(&self) {
        let mut connectivity = self.connectivity();
        let was_unreachable = connectivity.is_unreachable || connectivity.rejection.is_some();
        let abort_reason = connectivity.abort_reason.take();
        *connectivity = Connectivity {
            has_connected: true,
            has_delivered: connectivity.has_delivered,
            abort_reason,
            ..Connectivity::default()
        };
        // The first delivery must take the slow path, which sets `has_delivered`.
        self.is_healthy.store(connectivity.has_delivered, Ordering::Relaxed);
        drop(connectivity);
        if was_unreachable && !self.is_quiet {
            info!(code = "kafka_recovered", "Kafka is reachable again");
        }
    }

    fn outage_message(&self) -> String {
        format!("Kafka at {} is unreachable, so records are waiting", self.servers)
    }

    /// Records that no broker answered in time. Logs each outage once.
    pub(crate) fn on_timeout(&self, reason: &str) {
        let mut connectivity = self.connectivity();
        self.is_healthy.store(false, Ordering::Relaxed);
        let is_known = std::mem::replace(&mut connectivity.is_unreachable, true) || connectivity.rejection.is_some();
        drop(connectivity);
        if !is_known && !self.is_quiet {
            warn!(code = "kafka_unreachable", remedy = self.outage_remedy(), "{}: {reason}", self.outage_message());
        }
    }
}

impl Connectivity {
    fn fatal_login_error(&self) -> Option<Failure> {
        if let Some(error) = self.token_failure.as_ref().filter(|error| error.is_refused && !self.has_connected) {
            let problem =
                Problem::new(codes::KAFKA_LOGIN_FAILED, error.summary()).cause(&error.cause).hint(&error.hint);
            return Some(Failure::new(Class::Configuration, problem));
        }
        let is_final = self.rejections > 1 && self.is_all_down && !self.has_connected;
        let rejection = self.rejection.as_ref().filter(|_| is_final)?;
        let remedy =
            certificate_remedy(rejection).unwrap_or("correct security.protocol, sasl.* or ssl.* under [sink.kafka]");
        let reason =
            Problem::new(codes::KAFKA_LOGIN_FAILED, "cannot log in to any broker").cause(rejection).hint(remedy);
        Some(Failure::new(Class::Configuration, reason))
    }

    /// Records an error and returns how to log it.
    fn on_error(&mut self, code: Code, reason: &str) -> ErrorKind {
        if self.last.take_if(|(last, text)| *last == code && text == reason).is_some() {
            return ErrorKind::Duplicate;
        }
        self.last = Some((code, reason.to_owned()));
        if code != Code::AllBrokersDown {
            self.cause = Some(reason.to_owned());
        }
        if let Some(error) = bearer::token_failure(reason) {
            self.is_unreachable = true;
            let is_known = self.token_failure.replace(error.clone()) == Some(error);
            return if is_known { ErrorKind::Known } else { ErrorKind::NoToken };
        }
        if is_login_error(code) && self.token_failure.is_some() {
            return ErrorKind::Known;
        }
        match code {
            Code::BrokerTransportFailure | Code::Resolve | Code::OperationTimedOut | Code::AllBrokersDown => {
                self.is_all_down |= code == Code::AllBrokersDown;
                self.tries_next_address = match code {
                    Code::AllBrokersDown => self.tries_next_address,
                    _ => is_ipv6_of_name(reason),
                };
                if self.tries_next_address {
                    return ErrorKind::Known;
                }
                let is_known = std::mem::replace(&mut self.is_unreachable, true) || self.rejection.is_some();
                if is_known { ErrorKind::Known } else { ErrorKind::Unreachable }
            }
            code if is_login_error(code) => {
                // librdkafka appends the elapsed time and a repeat count.
                let reason = reason.rsplit_once(" (after ").map_or(reason, |(reason, _)| reason);
                let is_known = self.rejection.as_deref() == Some(reason);
                self.rejection = Some(reason.to_owned());
                self.rejections += 1;
                if is_known { ErrorKind::Known } else { ErrorKind::Rejected }
            }
            // The client stops after a failed record, and that record's own report carries the error.
            Code::Fatal | Code::GaplessGuarantee => ErrorKind::Known,
            _ => ErrorKind::Other,
        }
    }
}

/// Returns whether a connection to an IPv6 address has failed, and the broker is known by a name, which may have
/// others.
fn is_ipv6_of_name(reason: &str) -> bool {
    let is_name = broker_in(reason).is_some_and(|broker| !broker.starts_with('['));
    is_name && (reason.contains("Connect to ipv6#") || reason.contains("Failed to connect to broker at ["))
}

/// Returns the host and port in an error of the form `ssl://kafka:9093/1: what happened`.
fn broker_in(reason: &str) -> Option<&str> {
    let (name, _) = reason.split_once(": ")?;
    let (address, _node) = name.rsplit_once('/')?;
    address.rsplit("://").next()
}

/// Returns the code to treat a client's error by.
///
/// An outage of the token source counts as a broker outage. With TLS 1.3, a broker rejects a client certificate only
/// after the handshake, which librdkafka reports as a lost connection.
pub(crate) fn effective_code(code: Code, reason: &str) -> Code {
    let alert = reason.split_once("SSL alert number ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    match alert {
        // The alerts from `bad_certificate` to `unknown_ca`, and `certificate_required` (RFC 8446, section 6).
        Some(42..=46 | 48 | 116_u8) => Code::SSL,
        _ if bearer::is_outage(reason) => Code::BrokerTransportFailure,
        _ => code,
    }
}

/// Whether the code reports a SASL or TLS failure on a broker that was reached.
pub(crate) fn is_login_error(code: Code) -> bool {
    matches!(code, Code::Authentication | Code::SSL | Code::UnsupportedSASLMechanism | Code::IllegalSASLState)
}

/// Decides how a client error is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorKind {
    /// rdkafka's second report of the same error. Not logged.
    Duplicate,
    /// Part of a problem that is already logged.
    Known,
    /// The start of an outage.
    Unreachable,
    /// A new SASL or TLS failure.
    Rejected,
    /// A new failure of the token source.
    NoToken,
    Other,
}

impl ProducerContext for Context {
    type DeliveryOpaque = Token;

    fn delivery(&self, result: &DeliveryResult<'_>, token: Token) {
        let Tag { slot, asks_for_partition, is_dated_by_row } = Tag::from_opaque(token.number);
        let (Ok(message) | Err((_, message))) = result;
        let partition = message.partition();
        let error = match result {
            // librdkafka infers the success of a failed request from that of a later one (`rd_kafka_dr_implicit_ack`),
            // and then has no offset. The inference is wrong if the broker had forgotten the producer.
            Ok(_) if message.offset() == i64::from(RD_KAFKA_OFFSET_INVALID) => Some(classify::UNACKNOWLEDGED),
            Ok(_) => None,
            Err((error, _)) => Some(error.rdkafka_error_code().unwrap_or(Code::Unknown)),
        };
        let outcome = match error {
            None => {
                if !self.is_healthy.load(Ordering::Relaxed) {
                    self.connectivity().has_delivered = true;
                    self.on_answer();
                }
                Ok(Written { partition, leader: raw::broker_of(message) })
            }
            Some(code) => {
                if code == Code::InvalidTransactionalState {
                    self.has_missed_transaction.store(true, Ordering::Relaxed);
                }
                self.shared.is_shut.store(true, Ordering::Relaxed);
                Err(Box::new(DeliveryError {
                    code,
                    topic: message.topic().to_owned(),
                    size: message.key_len() + message.payload_len(),
                    partition: asks_for_partition.then_some(partition),
                    is_dated_by_row,
                }))
            }
        };
        self.shared.inbox.put(Report { slot, outcome });
    }
}

/// Strips librdkafka's thread name from a log line.
fn without_thread(text: &str) -> &str {
    text.strip_prefix("[thrd:").and_then(|text| text.split_once("]: ")).map_or(text, |(_, text)| text)
}

impl ClientContext for Context {
    fn stats_raw(&self, json: &[u8]) {
        let statistics: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
        self.has_producer_id.store(statistics["eos"]["idemp_state"] == "Assigned", Ordering::Relaxed);
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        if matches!(facility, "ADDPARTS" | "TXNERR") {
            self.connectivity().abort_reason.get_or_insert_with(|| without_thread(text).to_owned());
        }
        // The handler of metadata responses logs this if the ID differs from the last one.
        if facility == "CLUSTERID" && matches!(level, RDKafkaLogLevel::Warning) {
            self.cluster.note_change();
        }
        // `rd_kafka_idemp_set_state` logs this line.
        if facility == "IDEMPSTATE" && text.ends_with("-> Assigned") {
            self.has_producer_id.store(true, Ordering::Relaxed);
        }
        // librdkafka raises no error for a request timeout. It does not raise "all brokers are down" either, as long as
        // one broker has a connection that has yet to time out.
        if facility == "REQTMOUT" && matches!(level, RDKafkaLogLevel::Warning) && !self.is_throttled() {
            self.on_timeout(without_thread(text));
        }
        // Failed connections also reach the error callback, which logs them once. Configuration warnings concern
        // properties that walpost sets itself or has already validated.
        let is_logged_elsewhere = matches!(facility, "FAIL" | "ERROR" | "FATAL" | "REQTMOUT" | "CONFWARN");
        // All clients of a pool see the same changes of the cluster.
        let is_duplicate = self.is_extra && matches!(facility, "METADATAUPDATE" | "PARTCNT" | "TOPICID" | "LEADER");
        // A broker answers so while it fetches its first block of producer IDs, and librdkafka retries. The pool
        // reports an extra client that gets none.
        let is_routine = facility == "GETPID" && (self.is_extra || text.contains("Coordinator load in progress"));
        match level {
            _ if is_duplicate => debug!(target: "librdkafka", facility, "{text}"),
            RDKafkaLogLevel::Emerg
            | RDKafkaLogLevel::Alert
            | RDKafkaLogLevel::Critical
            | RDKafkaLogLevel::Error
            | RDKafkaLogLevel::Warning
                if is_logged_elsewhere || is_routine =>
            {
                debug!(target: "librdkafka", facility, "{text}");
            }
            RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical | RDKafkaLogLevel::Error => {
                error!(target: "librdkafka", code = "librdkafka", facility, "{text}");
            }
            RDKafkaLogLevel::Warning => warn!(target: "librdkafka", code = "librdkafka", facility, "{text}"),
            RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info => {
                info!(target: "librdkafka", code = "librdkafka", facility, "{text}");
            }
            RDKafkaLogLevel::Debug => debug!(target: "librdkafka", facility, "{text}"),
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let code = effective_code(error.rdkafka_error_code().unwrap_or(Code::Unknown), reason);
        if matches!(code, Code::OperationTimedOut | Code::AllBrokersDown) && self.is_throttled() {
            debug!(kafka_code = ?code, "{reason}");
            return;
        }
        let (kind, is_fatal) = {
            let mut connectivity = self.connectivity();
            self.is_healthy.store(false, Ordering::Relaxed);
            (connectivity.on_error(code, reason), connectivity.fatal_login_error().is_some())
        };
        match kind {
            ErrorKind::Duplicate => {}
            _ if self.is_quiet => debug!(kafka_code = ?code, "{reason}"),
            ErrorKind::Known => debug!(kafka_code = ?code, "{reason}"),
            // The text of this code only counts brokers, and not reliably.
            ErrorKind::Unreachable if code == Code::AllBrokersDown => {
                warn!(code = "kafka_unreachable", remedy = self.outage_remedy(), "{}", self.outage_message());
            }
            ErrorKind::Unreachable => {
                let outage = self.outage_message();
                let remedy = self.unreachable_advertised_address().filter(|_| !self.has_delivered());
                let remedy = remedy.map(|_| MISADVERTISED).or(self.outage_remedy());
                warn!(code = "kafka_unreachable", kafka_code = ?code, remedy, "{outage}: {reason}");
            }
            ErrorKind::Rejected => error!(
                code = "kafka_login_failed",
                kafka_code = ?code,
                "cannot log in to a broker: {reason}"
            ),
            ErrorKind::NoToken => {
                let message =
                    bearer::token_failure(reason).map_or_else(|| reason.to_owned(), |error| error.to_string());
                error!(code = "kafka_token_unavailable", "cannot log in to Kafka: {message}");
            }
            ErrorKind::Other => warn!(code = "kafka_client_error", kafka_code = ?code, "{reason}"),
        }
        if is_fatal {
            self.shared.is_shut.store(true, Ordering::Relaxed);
            self.shared.inbox.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::Producer as _;
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

    use super::*;
    use crate::client::inbox::Slot;
    use crate::client::{Client, message};
    use crate::settings::Limits;

    /// Bypasses the batcher, so that a broker that does not know the producer gets two requests at once.
    #[tokio::test]
    async fn implicit_acknowledgement_is_a_failure() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        cluster.broker_round_trip_time(1, std::time::Duration::from_millis(100)).unwrap();
        cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS]);
        let servers = cluster.bootstrap_servers();
        let properties = [("bootstrap.servers", servers.as_str()), ("batch.num.messages", "1")];
        let settings = Settings::from_properties(properties, Limits { records: 10, bytes: 1 << 20 }).unwrap();
        let client = Client::new(&settings, Context::new(&settings)).unwrap();
        let topic = raw::Topic::new(client.raw(), "orders").unwrap();
        let record = message::Message {
            key: None,
            value: None,
            headers: smallvec::SmallVec::new(),
            timestamp_ms: 1,
            is_dated_by_row: false,
            partition: None,
        };
        for position in 0..2 {
            let tag = Tag { slot: Slot { queue: 0, position }, asks_for_partition: false, is_dated_by_row: false };
            topic.produce(&record, Some(0), tag.to_opaque()).unwrap();
        }
        let mut reports = Vec::new();
        while reports.len() < 2 {
            client.context().inbox().arrived().await;
            client.context().inbox().take(&mut reports);
        }
        let error = reports[0].outcome.as_ref().unwrap_err();
        let failure = client.context().failure(error.code, &error.record());
        assert!(
            failure.class == Class::Sink && failure.problem.to_string().starts_with("[record_unacknowledged]"),
            "{failure}"
        );
        assert!(reports[1].outcome.is_ok() && client.context().is_shut());
    }

    fn after(errors: &[(Code, &str)]) -> (Connectivity, Vec<ErrorKind>) {
        let mut connectivity = Connectivity::default();
        let kind = errors.iter().map(|(code, reason)| connectivity.on_error(*code, reason)).collect();
        (connectivity, kind)
    }

    #[test]
    fn logs_each_outage_and_error_once() {
        let refused = (Code::BrokerTransportFailure, "Connection refused");
        let down = (Code::AllBrokersDown, "1/1 brokers are down");
        let (connectivity, kind) = after(&[refused, refused, down, down, refused, refused]);
        assert_eq!(
            kind,
            [
                ErrorKind::Unreachable,
                ErrorKind::Duplicate,
                ErrorKind::Known,
                ErrorKind::Duplicate,
                ErrorKind::Known,
                ErrorKind::Duplicate
            ]
        );
        assert_eq!(connectivity.fatal_login_error(), None);
    }

    #[test]
    fn wrong_password_is_fatal_only_after_two_rejections_with_all_brokers_down() {
        let first = (Code::Authentication, "invalid credentials (after 3ms in state AUTH_REQ)");
        let again = (Code::Authentication, "invalid credentials (after 4ms in state AUTH_REQ, 1 suppressed)");
        let down = (Code::AllBrokersDown, "1/1 brokers are down");
        for errors in [&[first, first, again, again] as &[_], &[first, first, down, down]] {
            assert_eq!(after(errors).0.fatal_login_error(), None);
        }
        for errors in [[first, down, again], [down, first, again], [first, again, down]] {
            let failure = after(&errors).0.fatal_login_error().unwrap();
            assert_eq!(failure.class, Class::Configuration);
            assert!(failure.problem.to_string().contains("invalid credentials;"), "{failure}");
        }
        assert_eq!(after(&[first, down, again]).1, [ErrorKind::Rejected, ErrorKind::Known, ErrorKind::Known]);
    }

    #[test]
    fn rejected_login_names_its_remedy() {
        let context = Context::default();
        context.connectivity().on_error(Code::Authentication, "invalid credentials");
        let message = context.login_failure().unwrap();
        assert!(
            message.to_string().contains("invalid credentials; correct sasl.* or ssl.* under [sink.kafka]"),
            "{message}"
        );
    }

    #[test]
    fn timeout_starts_an_outage_and_any_answer_ends_it() {
        let context = Context::default();
        context.on_timeout("no broker has answered within 2 s");
        assert!(context.connectivity().is_unreachable);
        assert_eq!(context.connectivity().on_error(Code::AllBrokersDown, "1/1 brokers are down"), ErrorKind::Known);
        context.on_answer();
        assert!(!context.connectivity().is_unreachable);
        assert_eq!(context.last_error(), None);
    }

    #[test]
    fn rejected_password_is_not_fatal_if_it_worked_before() {
        let before = Context::default();
        before.on_answer();
        let context = before.successor();
        for (code, reason) in [
            (Code::Authentication, "invalid credentials"),
            (Code::AllBrokersDown, "1/1 brokers are down"),
            (Code::Authentication, "invalid credentials"),
        ] {
            context.error(KafkaError::Global(code), reason);
        }
        assert_eq!(context.fatal_login_error(), None);
        assert!(!context.is_shut());
        assert_eq!(context.last_error().as_deref(), Some("invalid credentials"));
    }

    #[test]
    fn clients_of_a_pool_share_failures_and_quotas_but_not_connection_errors() {
        let first = Context::default();
        first.on_answer();
        let extra = first.for_extra_client();
        first.error(KafkaError::Global(Code::Authentication), "invalid credentials");
        extra.on_answer();
        assert_eq!(first.last_error().as_deref(), Some("invalid credentials"));

        extra.on_throttle(1, 60_000);
        extra.shut();
        assert!(first.is_throttled() && first.is_shut());
        assert!(!first.successor().is_shut());
    }

    #[test]
    fn request_timeout_is_an_outage_until_a_broker_answers() {
        let context = Context::default();
        context.log(RDKafkaLogLevel::Warning, "METADATAUPDATE", "[thrd:main]: new leader-1 not found in cache");
        assert!(!context.connectivity().is_unreachable);
        context.log(RDKafkaLogLevel::Warning, "REQTMOUT", "[thrd:k:1/1]: k:1/1: Timed out 1 in-flight requests");
        assert!(context.connectivity().is_unreachable);
        context.on_answer();
        assert!(!context.connectivity().is_unreachable);
    }
}
