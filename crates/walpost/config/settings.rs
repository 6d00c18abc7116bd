//! The validated settings that the rest of the program uses.
//!
//! All fields are private and [`from_file`] is the only constructor, so code that holds a [`Settings`] need not
//! validate it again.

mod adapters;
mod conversion;
mod destination;
mod files;
mod guard;
mod http_token;
mod outboxes;
mod retention;
mod rotation;
mod router_checks;
mod session;

pub(super) use self::adapters::undecided;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use adapters::KafkaSettings;
pub(super) use conversion::from_file;
pub(crate) use conversion::password_of;
pub(crate) use destination::{Destination, SinkSettings};
pub(crate) use guard::Guard;
pub(crate) use http_token::HttpToken;
pub(crate) use outboxes::Backfill;
use outboxes::{OutboxList, OutboxSettings};
pub(crate) use retention::{Reconcile, Retention};
use walpost_core::delivery::attempts::RetryLimits;
use walpost_core::delivery::throttle::RateLimit;
use walpost_core::dlq::{Keep, Policy};
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::wal::stream::{Engine, StreamSettings};
use walpost_postgres::{ConnectionSettings, SlotName, poll};

use super::Omitted;
pub use super::raw::LogFormat;

/// The whole configuration of one relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    name: String,
    source: Source,
    outboxes: OutboxList,
    is_polling: bool,
    /// Whether the file is meant to give the records of a Debezium connector.
    pub(crate) is_imported: bool,
    poll: poll::Options,
    checkpoint: Checkpoint,
    /// If there is a `destination`, this is a placeholder, which the public loaders never return.
    sink: Sink,
    destination: Option<Destination>,
    /// The secrets that this command has no use for, and could not read.
    pub(crate) omitted: Omitted,
    dead_letter: DeadLetter,
    retention: Retention,
    reconcile: Reconcile,
    limits: Limits,
    guard: Guard,
    retry: Retry,
    retry_limits: RetryLimits,
    stop_timeout: Duration,
    http: Http,
    http_token: Option<HttpToken>,
    /// `http.forwarded_from_loopback`.
    pub(crate) is_forwarded_from_loopback: bool,
    log: Log,
}

impl Settings {
    /// Returns the relay's name, under which its checkpoint is stored.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the `[source]` settings.
    #[must_use]
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Returns whether `source.mode` is `poll`. There is then exactly one outbox, and it is a table.
    pub(crate) fn is_polling(&self) -> bool {
        self.is_polling
    }

    /// Returns the `[poll]` settings.
    pub(crate) fn poll(&self) -> &poll::Options {
        &self.poll
    }

    /// Returns the `[checkpoint]` settings.
    #[must_use]
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Returns the sink.
    #[must_use]
    pub fn sink(&self) -> &Sink {
        &self.sink
    }

    /// Returns the `[dead_letter]` settings.
    #[must_use]
    pub fn dead_letter(&self) -> &DeadLetter {
        &self.dead_letter
    }

    /// Returns whether the checkpoint or the dead letters are in Kafka, where even an inspection must read them.
    pub(super) fn keeps_state_in_kafka(&self) -> bool {
        let has_dlq_topic = self.dead_letter.is_used() && !self.dead_letter.is_used_table();
        !self.is_polling && (matches!(self.checkpoint.store, Store::Kafka(_)) || has_dlq_topic)
    }

    /// Returns the `[retention]` settings.
    pub(crate) fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Returns the in-flight limits.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Returns the `[guard]` settings.
    pub(crate) fn guard(&self) -> Guard {
        self.guard
    }

    /// Returns whether the configuration states that only walpost removes outbox rows.
    pub(crate) fn rows_are_kept(&self) -> bool {
        self.guard.rows_are_kept || self.source.fills_lost_slot
    }

    /// Returns the retry backoff.
    #[must_use]
    pub fn retry(&self) -> Retry {
        self.retry
    }

    /// Returns how long a shutdown waits for in-flight records. Zero means that it does not wait.
    #[must_use]
    pub fn stop_timeout(&self) -> Duration {
        self.stop_timeout
    }

    /// Returns the `[http]` settings.
    #[must_use]
    pub fn http(&self) -> Http {
        self.http
    }

    /// Returns `http.token`. It is not part of [`Http`], because that type is `Copy`.
    pub(crate) fn http_token(&self) -> Option<&HttpToken> {
        self.http_token.as_ref()
    }

    /// Returns the `[log]` settings.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.log
    }
}

/// The source database, with its replication slot and publications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    connection: ConnectionSettings,
    slot: SlotName,
    publications: Vec<String>,
    may_create: bool,
    is_for_standbys: bool,
    fills_lost_slot: bool,
    wal_sender_timeout: Duration,
    engine: Engine,
    is_streaming: bool,
}

impl Source {
    /// Returns whether `source.on_slot_lost` is `fill`.
    pub(crate) fn fills_lost_slot(&self) -> bool {
        self.fills_lost_slot
    }

    /// Returns whether the relay asks for large transactions before they commit (`source.streaming`).
    pub(crate) fn is_streaming(&self) -> bool {
        self.is_streaming && self.engine == Engine::Native
    }

    /// Returns the PostgreSQL connection settings.
    #[must_use]
    pub fn connection(&self) -> &ConnectionSettings {
        &self.connection
    }

    /// Returns the name of the replication slot.
    #[must_use]
    pub fn slot(&self) -> &SlotName {
        &self.slot
    }

    /// Returns the publication names as they appear in the catalog. There is at least one, and there are no duplicates.
    #[must_use]
    pub fn publications(&self) -> &[String] {
        &self.publications
    }

    /// Returns whether `walpost run` may create missing objects (`source.create`).
    #[must_use]
    pub fn may_create(&self) -> bool {
        self.may_create
    }

    /// Returns whether the slot should be a failover slot (`source.failover`).
    #[must_use]
    pub fn is_for_standbys(&self) -> bool {
        self.is_for_standbys
    }

    /// Returns `wal_sender_timeout` for the replication connection. It is at least one second, and its milliseconds fit
    /// a PostgreSQL integer.
    #[must_use]
    pub fn wal_sender_timeout(&self) -> Duration {
        self.wal_sender_timeout
    }

    /// Returns the settings for streaming from this slot at `start`. The stream immediately confirms `acknowledged` to
    /// the server.
    #[must_use]
    pub fn stream(&self, start: Lsn, acknowledged: Lsn) -> StreamSettings {
        StreamSettings::new(self.slot.clone(), self.publications.clone(), start, acknowledged)
            .with_wal_sender_timeout(self.wal_sender_timeout)
            .with_engine(self.engine)
    }
}

/// Where the checkpoint is stored and how often it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    store: Store,
    topic: String,
    transaction_limits: TransactionLimits,
    interval: Duration,
    events: u64,
    idle: Idle,
}

/// The limits at which a Kafka transaction commits with its checkpoint, from the `checkpoint.group_*` keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TransactionLimits {
    interval: Duration,
    events: u64,
    bytes: u64,
}

impl Checkpoint {
    /// Returns the checkpoint store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns whether the checkpoint is stored separately from the slot's own position.
    #[must_use]
    pub fn is_beside_the_slot(&self) -> bool {
        !matches!(self.store, Store::Slot)
    }

    /// Returns `checkpoint.topic`. It is set even if the store is not `kafka`, so that a checkpoint can be copied there
    /// before switching stores.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the maximum time between checkpoints while records are being delivered.
    #[must_use]
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// Returns the number of settled events that triggers a checkpoint. It is at least one.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the thresholds for idle checkpoints.
    #[must_use]
    pub fn idle(&self) -> Idle {
        self.idle
    }
}

/// The checkpoint store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Store {
    /// A row in the source database.
    Postgres,
    /// The file at this path.
    File(PathBuf),
    /// The slot's own position, with no separate copy.
    Slot,
    /// A topic on the sink's Kafka cluster, written by the sink.
    Kafka(KafkaSettings),
}

/// The thresholds for writing a checkpoint while there are no events to deliver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Idle {
    interval: Duration,
    bytes: u64,
    max_age: Duration,
}

impl Idle {
    /// Returns the minimum time between idle checkpoints.
    #[must_use]
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// Returns the number of WAL bytes that triggers an idle checkpoint.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the checkpoint age after which any new WAL triggers an idle checkpoint.
    #[must_use]
    pub fn max_age(&self) -> Duration {
        self.max_age
    }
}

/// The destination of the records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sink {
    /// A Kafka cluster.
    Kafka(KafkaSettings),
    /// Standard output.
    Stdout,
    /// Discards all records.
    Null,
}

impl Sink {
    /// Returns the value of `sink.type`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "kafka",
            Self::Stdout => "stdout",
            Self::Null => "null",
        }
    }

    /// Describes the destination for messages, such as `kafka 127.0.0.1:9092`.
    #[must_use]
    pub fn place(&self) -> String {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(kafka) => format!("kafka {}", kafka.servers()),
            #[cfg(not(feature = "kafka"))]
            Self::Kafka(never) => match *never {},
            Self::Stdout | Self::Null => self.word().to_owned(),
        }
    }
}

/// The settings of the dead-letter queue (DLQ).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    store: DlqStoreKind,
    topic: String,
    policy: Policy,
    /// Whether `on_closed_route` is `"defer"`, explicitly or by default.
    pub(crate) defers: bool,
    keep_ended: Duration,
}

/// Where dead letters are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DlqStoreKind {
    /// The table `walpost.dead_letter` of the source database.
    Postgres,
    /// A topic on the sink's Kafka cluster.
    Kafka(KafkaSettings),
}

impl DeadLetter {
    /// Returns the DLQ store.
    #[must_use]
    pub fn store(&self) -> &DlqStoreKind {
        &self.store
    }

    /// Returns `dead_letter.topic`. It is set even if the store is not `kafka`.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the policy that the session applies to undeliverable rows.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns how long a replayed or dropped dead letter is kept. It is at least one day.
    #[must_use]
    pub fn keep_ended(&self) -> Duration {
        self.keep_ended
    }

    /// Returns whether the policy can dead-letter a row, and therefore needs a store.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.policy.needs_store()
    }

    /// Returns whether the DLQ is in use and stores row references instead of whole rows.
    #[must_use]
    pub fn keeps_references(&self) -> bool {
        self.is_used() && self.policy.keep == Keep::Reference
    }

    /// Returns whether the DLQ is in use and is stored in the PostgreSQL table.
    #[must_use]
    pub fn is_used_table(&self) -> bool {
        self.is_used() && self.store == DlqStoreKind::Postgres
    }
}

/// The limits on records in flight to the sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    in_flight_records: usize,
    in_flight_bytes: usize,
    rate: RateLimit,
}

impl Limits {
    pub(crate) fn rate(&self) -> RateLimit {
        self.rate
    }

    /// Returns the maximum number of records in flight. It is at least one.
    #[must_use]
    pub fn in_flight_records(&self) -> usize {
        self.in_flight_records
    }

    /// Returns the maximum total size of the records in flight, in bytes as counted by
    /// [`Record::weight`](walpost_core::record::Record::weight). It is at least one.
    #[must_use]
    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }
}

/// The bounds of the retry backoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    initial: Duration,
    max: Duration,
}

impl Retry {
    /// Returns the delay before the first retry. It is at least one millisecond.
    #[must_use]
    pub fn initial(&self) -> Duration {
        self.initial
    }

    /// Returns the maximum delay. It is at least the initial delay.
    #[must_use]
    pub fn max(&self) -> Duration {
        self.max
    }
}

/// The settings of the metrics and health endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Http {
    listen: Option<SocketAddr>,
    stalled_after: Duration,
}

impl Http {
    /// Returns the listen address, or `None` if the server is disabled.
    #[must_use]
    pub fn listen(&self) -> Option<SocketAddr> {
        self.listen
    }

    /// Returns how long pending work may stall before `/readyz` fails. It is at least one second.
    #[must_use]
    pub fn stalled_after(&self) -> Duration {
        self.stalled_after
    }
}

/// The log settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Log {
    format: LogFormat,
    style: super::raw::LogStyle,
    filter: String,
    has_event_keys: bool,
}

impl Log {
    pub(crate) fn has_event_keys(&self) -> bool {
        self.has_event_keys
    }

    /// Returns whether the log is for people.
    pub(crate) fn is_brief(&self, is_terminal: bool) -> bool {
        use super::raw::LogStyle;
        let is_chosen = self.style == LogStyle::Brief || (self.style == LogStyle::Auto && is_terminal);
        self.format == LogFormat::Text && is_chosen
    }

    /// Returns the format of log lines.
    #[must_use]
    pub fn format(&self) -> LogFormat {
        self.format
    }

    /// Returns the validated log level or filter directives.
    #[must_use]
    pub fn filter(&self) -> &str {
        &self.filter
    }
}

impl Store {
    /// Returns the path of the checkpoint file, or `None` for the other stores.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Postgres | Self::Slot | Self::Kafka(_) => None,
        }
    }
}
