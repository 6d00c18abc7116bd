//! Reads topics: Kafka Connect offsets, checkpoints, dead letters and [events].
//!
//! The consumer joins no group and commits no offsets. It sees only committed records, and stops at the end offset that
//! it found when it began.

pub mod events;
mod offsets;
pub(crate) mod stable_offset;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::Message as _;
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::metadata::MetadataBroker;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use tracing::debug;

use walpost_core::codes;
use walpost_core::problem::Problem;

use crate::client::context::{effective_code, is_login_error};
use crate::client::run_in_background;
use crate::oauth::Authenticated;
use crate::settings::{Settings, properties};

/// How long a broker may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the first response may take. It is short because the user may have mistyped the broker addresses.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read may go without receiving a record.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long reading a whole small topic may take.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// The most client events to drain when looking for the reason why brokers are unreachable.
const MAX_EVENTS: u32 = 100;
/// The poll timeout for each of those events. It is not zero because the poll must first consume queued log lines.
const EVENT_POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The limit on the total size of all keys and their latest values, far above any Connect cluster's offsets. Superseded
/// records that await compaction do not count.
const MAX_BYTES: usize = 256 << 20;

/// How many offsets before the end the search for a key starts.
const INITIAL_TAIL: i64 = 256;
/// The factor by which that window grows each time the key is not found.
const TAIL_GROWTH: i64 = 32;

/// The last value of each key; `None` where the last record is a tombstone.
pub type LastValues = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// An error in reading a topic.
#[derive(Debug)]
pub enum ReadError {
    /// No broker is reachable.
    Unreachable {
        /// The bootstrap servers.
        servers: String,
        /// The cause.
        reason: String,
    },
    /// A broker was reachable, but every login attempt was rejected until the timeout.
    Locked {
        /// The bootstrap servers.
        servers: String,
        /// The error from the broker or from TLS.
        reason: String,
    },
    /// The broker did not respond, or rejected the request.
    Kafka {
        /// The topic's name.
        topic: String,
        /// The cause.
        reason: String,
    },
    /// The topic does not exist.
    Missing {
        /// The topic's name.
        topic: String,
    },
    /// The user is not authorized to read the topic.
    Forbidden {
        /// The topic's name.
        topic: String,
    },
    /// The topic is too large to be an offsets topic.
    TooLarge {
        /// The topic's name.
        topic: String,
    },
    /// The read timed out.
    Deadline {
        /// The topic's name.
        topic: String,
    },
    /// Another producer's open transaction hides the committed records that follow its first record.
    Hidden {
        /// The topic's name.
        topic: String,
        /// The first hidden offset.
        offset: i64,
        /// How long the reader waited.
        waited: Duration,
    },
}

impl ReadError {
    /// Returns whether no retry can succeed until an operator has acted.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Forbidden { .. } | Self::Locked { .. })
    }

    /// Returns the problem.
    #[must_use]
    pub fn problem(&self) -> Problem {
        match self {
            Self::Unreachable { servers, reason } => {
                Problem::new(codes::KAFKA_UNREACHABLE, format!("cannot reach Kafka at {servers}"))
                    .cause(reason)
                    .hint("start Kafka, or correct \"bootstrap.servers\" and \"security.protocol\" in [sink.kafka]")
            }
            Self::Locked { servers, reason } => {
                Problem::new(codes::KAFKA_LOGIN_FAILED, format!("cannot log in to any broker at {servers}"))
                    .cause(reason)
                    .hint("correct security.protocol, sasl.* or ssl.* in [sink.kafka]")
            }
            Self::Kafka { topic, reason } => {
                Problem::new(codes::TOPIC_UNREADABLE, format!("cannot read topic {topic}")).cause(reason)
            }
            Self::Missing { topic } => Problem::new(codes::TOPIC_MISSING, format!("topic {topic} does not exist")),
            Self::Forbidden { topic } => {
                Problem::new(codes::TOPIC_NOT_AUTHORIZED, format!("the user is not authorized to read topic {topic}"))
                    .hint("grant it Describe and Read on the topic")
            }
            Self::TooLarge { topic } => {
                Problem::new(codes::TOPIC_TOO_LARGE, format!("topic {topic} is too large for an offsets topic"))
                    .cause(format!("it holds over {MAX_BYTES} bytes"))
            }
            Self::Deadline { topic } => {
                Problem::new(codes::TOPIC_READ_TIMEOUT, format!("timed out while reading topic {topic}"))
            }
            Self::Hidden { topic, offset, waited } => Problem::new(
                codes::TOPIC_BLOCKED_BY_TRANSACTION,
                format!("cannot read topic {topic} from offset {offset}"),
            )
            .cause(format!("another producer's open transaction has blocked it for {} s", waited.as_secs()))
            .hint("wait for that transaction to end, which takes at most its transaction.timeout.ms"),
        }
    }
}

walpost_core::error_with_problem!(ReadError);

impl ReadError {
    /// Returns whether a retry may succeed.
    #[must_use]
    pub fn is_retried(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Kafka { .. } | Self::Deadline { .. } | Self::Hidden { .. } => true,
            Self::Locked { .. } | Self::Missing { .. } | Self::Forbidden { .. } | Self::TooLarge { .. } => false,
        }
    }

    /// Returns whether the error concerns access to the topic. An operator can restore access on the brokers, so a
    /// relay that had it before can wait for it.
    #[must_use]
    pub fn is_about_access(&self) -> bool {
        matches!(self, Self::Locked { .. } | Self::Missing { .. } | Self::Forbidden { .. })
    }
}

/// Returns the last value of each key in a topic. An open transaction hides later records, so call
/// [`settle_topic`](crate::settle_topic) first if they matter. `servers` overrides the bootstrap servers in `settings`.
///
/// # Errors
/// Fails if the topic is missing or too large, or if the brokers are unreachable or reject the request.
pub fn read_topic(settings: &Settings, servers: Option<&str>, topic: &str) -> Result<LastValues, ReadError> {
    let consumer = connect(settings, servers, topic)?;
    let partitions = partition_ids(&consumer, topic, |_| true)?;
    let mut last: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
    let mut bytes = 0;
    let since = Instant::now();
    let mut take = |message: &BorrowedMessage<'_>| {
        if since.elapsed() > READ_TIMEOUT {
            return Err(ReadError::Deadline { topic: topic.to_owned() });
        }
        let key = message.key().unwrap_or_default();
        bytes += key.len() + message.payload().map_or(0, <[u8]>::len);
        if let Some(replaced) = last.insert(key.to_vec(), message.payload().map(<[u8]>::to_vec)) {
            bytes -= key.len() + replaced.map_or(0, |value| value.len());
        }
        if bytes > MAX_BYTES { Err(ReadError::TooLarge { topic: topic.to_owned() }) } else { Ok(()) }
    };
    for partition in partitions {
        let end = end_offset(&consumer, topic, partition)?;
        read_until(&consumer, topic, (partition, Offset::Beginning), end, &mut take)?;
    }
    Ok(last.into_iter().collect())
}

/// Returns the last value of one key, searching from the end of the partition.
///
/// Compaction skips the active segment and keeps each transaction marker for `delete.retention.ms`. A busy relay
/// therefore leaves millions of records, and the last one is nearly always the one we need.
pub(crate) fn read_last(
    settings: &Settings,
    topic: &str,
    partition: i32,
    key: &[u8],
) -> Result<Option<Vec<u8>>, ReadError> {
    let mut tail = INITIAL_TAIL;
    loop {
        // Use a new consumer for each pass. A buffered end-of-partition event from the previous pass could end this one
        // early.
        let consumer = connect(settings, None, topic)?;
        partition_ids(&consumer, topic, |id| id == partition)?;
        let end = end_offset(&consumer, topic, partition)?;
        let start = if end > tail { Offset::Offset(end - tail) } else { Offset::Beginning };
        let mut last = None;
        read_until(&consumer, topic, (partition, start), end, |message| {
            if message.key() == Some(key) {
                last = Some(message.payload().map(<[u8]>::to_vec));
            }
            Ok(())
        })?;
        run_in_background(move || drop(consumer));
        if last.is_some() || start == Offset::Beginning {
            return Ok(last.flatten());
        }
        tail = tail.saturating_mul(TAIL_GROWTH);
    }
}

/// Checks that the partition exists and that the user may read it. Returns its number of replicas.
pub(crate) fn check_partition(settings: &Settings, topic: &str, partition: i32) -> Result<usize, ReadError> {
    let consumer = connect(settings, None, topic)?;
    let (_, replicas) = first_partition(partitions_with_replicas(&consumer, topic, |id| id == partition)?, topic)?;
    end_offset(&consumer, topic, partition).map(|_| replicas)
}

/// Returns the IDs of the live brokers. The topic only keeps the response small, and need not exist.
pub(crate) fn broker_ids(settings: &Settings, topic: &str) -> Result<Vec<i32>, ReadError> {
    let consumer = connect(settings, None, topic)?;
    let metadata =
        consumer.fetch_metadata(Some(topic), FIRST_RESPONSE_TIMEOUT).map_err(|error| failed(topic, &error))?;
    Ok(metadata.brokers().iter().map(MetadataBroker::id).collect())
}

fn first_partition<T>(partitions: Vec<T>, topic: &str) -> Result<T, ReadError> {
    partitions.into_iter().next().ok_or_else(|| ReadError::Missing { topic: topic.to_owned() })
}

/// Creates a `read_committed` consumer. It has not sent any request yet.
pub(crate) fn connect(settings: &Settings, servers: Option<&str>, topic: &str) -> Result<Client, ReadError> {
    create(settings, &config(settings, servers), servers.unwrap_or_else(|| settings.servers()), topic)
}

/// Creates a `read_uncommitted` consumer, which also sees the records of open transactions.
pub(crate) fn connect_uncommitted(
    settings: &Settings,
    servers: Option<&str>,
    topic: &str,
) -> Result<Client, ReadError> {
    let mut config = config(settings, servers);
    config.set("isolation.level", "read_uncommitted");
    create(settings, &config, servers.unwrap_or_else(|| settings.servers()), topic)
}

fn create(settings: &Settings, config: &ClientConfig, servers: &str, topic: &str) -> Result<Client, ReadError> {
    let context = QuietContext { servers: servers.to_owned(), last: Mutex::new(None) };
    let consumer = config.create_with_context(context);
    let consumer = consumer.and_then(|consumer| {
        Authenticated::new(settings, consumer, |consumer: &BaseConsumer<_>| consumer.client().native_ptr())
    });
    consumer.map_err(|error| failed(topic, &error))
}

/// Returns the ids of the topic's partitions that pass the filter. Fails if there are none.
pub(crate) fn partition_ids(
    consumer: &Client,
    topic: &str,
    is_wanted: impl Fn(i32) -> bool,
) -> Result<Vec<i32>, ReadError> {
    let partitions = partitions_with_replicas(consumer, topic, is_wanted)?;
    Ok(partitions.into_iter().map(|(id, _)| id).collect())
}

/// Like [`partition_ids`], but also returns each partition's number of replicas.
fn partitions_with_replicas(
    consumer: &Client,
    topic: &str,
    is_wanted: impl Fn(i32) -> bool,
) -> Result<Vec<(i32, usize)>, ReadError> {
    let metadata = consumer
        .fetch_metadata(Some(topic), FIRST_RESPONSE_TIMEOUT)
        .map_err(|error| unreachable(consumer, &error).unwrap_or_else(|| failed(topic, &error)))?;
    let missing = || ReadError::Missing { topic: topic.to_owned() };
    let found = metadata.topics().iter().find(|found| found.name() == topic).ok_or_else(missing)?;
    if let Some(error) = found.error() {
        return Err(error_for_code(topic, error.into(), &RDKafkaErrorCode::from(error).to_string()));
    }
    let all = found.partitions().iter().map(|partition| (partition.id(), partition.replicas().len()));
    let partitions: Vec<(i32, usize)> = all.filter(|(id, _)| is_wanted(*id)).collect();
    if partitions.is_empty() { Err(missing()) } else { Ok(partitions) }
}

/// Converts a connection error into a [`ReadError`] that names the brokers. Returns `None` for other errors.
fn unreachable(consumer: &Client, error: &KafkaError) -> Option<ReadError> {
    let connection_errors = [
        RDKafkaErrorCode::BrokerTransportFailure,
        RDKafkaErrorCode::AllBrokersDown,
        RDKafkaErrorCode::Resolve,
        RDKafkaErrorCode::OperationTimedOut,
        RDKafkaErrorCode::Authentication,
    ];
    error.rdkafka_error_code().filter(|code| connection_errors.contains(code))?;
    // Drain the client's events, so that the context records the last broker error.
    let mut events = 0;
    while events < MAX_EVENTS && consumer.poll(EVENT_POLL_TIMEOUT).is_some() {
        events += 1;
    }
    let context = consumer.context();
    let last = context.last.lock().unwrap_or_else(PoisonError::into_inner).take();
    let servers = context.servers.clone();
    Some(match last {
        Some((code, reason)) if is_login_error(code) => ReadError::Locked { servers, reason },
        Some((_, reason)) => ReadError::Unreachable { servers, reason },
        None => ReadError::Unreachable {
            servers,
            reason: format!("no response within {} s", FIRST_RESPONSE_TIMEOUT.as_secs()),
        },
    })
}

/// Extracts `CAUSE` from librdkafka's `HOST:PORT/bootstrap: CAUSE (after 0ms in state CONNECT)`.
fn extract_cause(reason: &str) -> &str {
    let cause = reason.split_once(": ").map_or(reason, |(_, cause)| cause);
    cause.split(" (after ").next().unwrap_or(cause)
}

/// Returns the partition's current end offset under the consumer's `isolation.level`.
///
/// For a `read_committed` consumer this is the last stable offset. No earlier record belongs to an open transaction,
/// but committed records may follow it. [`stable_offset`] waits for those.
///
/// Call [`partition_ids`] first. Without a connection, the client looks for the leader with backoff, which takes most
/// of a second.
pub(crate) fn end_offset(consumer: &Client, topic: &str, partition: i32) -> Result<i64, ReadError> {
    offsets::watermarks(consumer, topic, partition).map(|(_, end)| end)
}

/// Reads a partition from `start` up to the end offset `end`. Stops at the last record, or once [`EofCheck`] confirms
/// that there are no more.
pub(crate) fn read_until(
    consumer: &Client,
    topic: &str,
    (partition, mut start): (i32, Offset),
    end: i64,
    mut take: impl FnMut(&BorrowedMessage<'_>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    if end == 0 {
        return Ok(());
    }
    assign(consumer, topic, partition, start)?;
    let mut eof_check = EofCheck::default();
    let mut since = Instant::now();
    loop {
        if since.elapsed() > STALL_TIMEOUT {
            let reason = format!("no record arrived for {} s", STALL_TIMEOUT.as_secs());
            return Err(ReadError::Kafka { topic: topic.to_owned(), reason });
        }
        match next(consumer, topic)? {
            Next::Message(message) if message.partition() == partition => {
                take(&message)?;
                let next_offset = message.offset() + 1;
                if next_offset >= end {
                    return Ok(());
                }
                (start, eof_check, since) = (Offset::Offset(next_offset), EofCheck::default(), Instant::now());
            }
            Next::End(ended) if ended == partition => {
                if eof_check.confirm(end, || end_offset(consumer, topic, partition))? {
                    return Ok(());
                }
                assign(consumer, topic, partition, start)?;
            }
            Next::Nothing | Next::Message(_) | Next::End(_) => {}
        }
    }
}

/// Confirms the end of a partition whose last record has not arrived. That record may be a transaction marker, which
/// consumers never receive, or compaction may have removed it.
///
/// One end-of-partition event is not enough. It may answer an earlier fetch, and a new leader that does not yet know
/// the high watermark may report an earlier end than its predecessor. So we request the end offset, which a new leader
/// returns only once it knows the high watermark. If that offset has reached the expected end, two more
/// end-of-partition events confirm it.
#[derive(Debug, Default)]
struct EofCheck {
    events: u32,
}

impl EofCheck {
    /// Records an end-of-partition event and returns whether the end is now confirmed.
    fn confirm(&mut self, end: i64, fetch_end: impl FnOnce() -> Result<i64, ReadError>) -> Result<bool, ReadError> {
        if self.events == 0 && fetch_end()? < end {
            return Ok(false);
        }
        self.events += 1;
        Ok(self.events == 3)
    }
}

/// Assigns the consumer to this partition only, starting at `start`. Discards records buffered for the previous
/// assignment.
pub(crate) fn assign(consumer: &Client, topic: &str, partition: i32, start: Offset) -> Result<(), ReadError> {
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, partition, start).map_err(|error| failed(topic, &error))?;
    consumer.assign(&assignment).map_err(|error| failed(topic, &error))
}

/// The result of one poll.
pub(crate) enum Next<'a> {
    /// The poll timed out.
    Nothing,
    /// A record.
    Message(BorrowedMessage<'a>),
    /// The consumer reached the end of this partition.
    End(i32),
}

/// Polls briefly for the next event.
pub(crate) fn next<'a>(consumer: &'a Client, topic: &str) -> Result<Next<'a>, ReadError> {
    match consumer.poll(Duration::from_millis(100)) {
        None => Ok(Next::Nothing),
        Some(Ok(message)) => Ok(Next::Message(message)),
        Some(Err(KafkaError::PartitionEOF(partition))) => Ok(Next::End(partition)),
        // librdkafka reconnects automatically. If it cannot, the caller's deadline ends the read.
        Some(Err(KafkaError::MessageConsumption(
            RDKafkaErrorCode::AllBrokersDown | RDKafkaErrorCode::BrokerTransportFailure,
        ))) => Ok(Next::Nothing),
        // librdkafka requires a `group.id` and looks up its coordinator. We assign partitions manually, so a failed
        // lookup does not matter.
        Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::GroupAuthorizationFailed))) => Ok(Next::Nothing),
        Some(Err(error)) => Err(failed(topic, &error)),
    }
}

pub(crate) fn failed(topic: &str, error: &KafkaError) -> ReadError {
    error_for_code(topic, error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Unknown), &error.to_string())
}

fn error_for_code(topic: &str, code: RDKafkaErrorCode, reason: &str) -> ReadError {
    let topic = topic.to_owned();
    match code {
        RDKafkaErrorCode::TopicAuthorizationFailed => ReadError::Forbidden { topic },
        RDKafkaErrorCode::UnknownTopic | RDKafkaErrorCode::UnknownTopicOrPartition => ReadError::Missing { topic },
        _ => ReadError::Kafka { topic, reason: reason.to_owned() },
    }
}

/// The consumer type for all reads.
pub(crate) type Client = Authenticated<BaseConsumer<QuietContext>>;

/// A consumer context that logs client errors at debug level only. Real failures reach the caller as errors, and
/// librdkafka also reports the end of a partition as an error.
pub(crate) struct QuietContext {
    servers: String,
    /// The last error about a broker that is unreachable or rejects the login.
    last: Mutex<Option<(RDKafkaErrorCode, String)>>,
}

impl ClientContext for QuietContext {
    fn error(&self, error: KafkaError, reason: &str) {
        debug!(%error, "{reason}");
        let code = effective_code(error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Unknown), reason);
        // `AllBrokersDown` follows the per-broker errors and would overwrite the real cause.
        if code != RDKafkaErrorCode::AllBrokersDown {
            *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some((code, extract_cause(reason).to_owned()));
        }
    }
}

impl ConsumerContext for QuietContext {}

/// Builds the consumer configuration. Only the connection properties are taken from the producer's settings.
fn config(settings: &Settings, servers: Option<&str>) -> ClientConfig {
    let mut config = ClientConfig::new();
    // librdkafka waits half of this between the bootstrap connection and the next one (`rd_kafka_connect_any`), and
    // startup creates several consumers in sequence.
    config.set("reconnect.backoff.ms", "20");
    let settings = settings.with_current_secrets().unwrap_or_else(|_| settings.clone());
    config.extend(settings.connection_properties().map(|(name, value)| (name.to_owned(), value.to_owned())));
    if let Some(servers) = servers {
        config.set("bootstrap.servers", servers);
    }
    // The group is never joined, because the consumer neither subscribes nor commits.
    config
        .set("group.id", "walpost-import")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("enable.partition.eof", "true")
        // By default the broker holds an empty fetch for 500 ms, which delays the end-of-partition event and the next
        // fetch.
        .set("fetch.wait.max.ms", "10")
        // By default librdkafka prefetches 64 MiB and then pauses for a second. The fetch limit counts compressed
        // bytes, but the client buffers them uncompressed. A larger batch is still delivered (KIP-74).
        .set("max.partition.fetch.bytes", "131072")
        .set("queued.max.messages.kbytes", "2048")
        .set("queued.min.messages", "2000")
        .set("fetch.queue.backoff.ms", "1")
        .set("isolation.level", "read_committed")
        .set("auto.offset.reset", "earliest")
        .set("allow.auto.create.topics", "false");
    config
}

impl Settings {
    /// Returns the connection and authentication properties.
    fn connection_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.native_properties().filter(|(name, _)| properties::is_connection_property(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_cause_from_broker_error() {
        for (reason, expected) in [
            (
                "127.0.0.1:1/bootstrap: Connect to ipv4#127.0.0.1:1 failed: Connection refused (after 0ms in state \
                 CONNECT)",
                "Connect to ipv4#127.0.0.1:1 failed: Connection refused",
            ),
            (
                "k:1/bootstrap: Failed to resolve 'k:1': Name or service not known (after 2ms in state CONNECT)",
                "Failed to resolve 'k:1': Name or service not known",
            ),
            ("odd", "odd"),
            ("", ""),
        ] {
            assert_eq!(extract_cause(reason), expected);
        }
    }

    #[test]
    fn confirms_eof_only_after_broker_reports_the_expected_end() {
        // Each case has the successive end offsets from the broker, and the number of EOF events needed to confirm the
        // end.
        for (ends, events) in [(&[7i64] as &[i64], 3), (&[9], 3), (&[6, 7], 4), (&[0, 3, 6, 8], 6)] {
            let (mut eof_check, mut responses) = (EofCheck::default(), ends.iter());
            let count = (1..100).find(|_| eof_check.confirm(7, || Ok(*responses.next().unwrap())).unwrap());
            assert_eq!((count, responses.count()), (Some(events), 0), "{ends:?}");
        }
        let failing = || Err(ReadError::Missing { topic: "t".to_owned() });
        assert!(EofCheck::default().confirm(7, failing).is_err());
    }

    #[test]
    fn unreachable_error_names_brokers_and_next_step() {
        let limits = crate::settings::Limits { records: 1, bytes: 1 };
        let settings = Settings::from_properties([("bootstrap.servers", "127.0.0.1:1")], limits).unwrap();
        let error = read_topic(&settings, None, "offsets").unwrap_err();
        let (message, parts) =
            (error.to_string(), ["[kafka_unreachable]", "127.0.0.1:1", "Connection refused", "bootstrap.servers"]);
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
        assert!(error.is_retried());
    }
}
