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
use super::description::{Description, StoredKeys};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use walpost_core::codes::Code;
use walpost_core::dlq::OnBadRow;

pub(crate) use adapters::KafkaSettings;
pub(super) use conversion::from_file;
pub(crate) use conversion::password_of;
pub(crate) use destination::Destination;
pub(crate) use guard::Guard;
pub(crate) use http_token::HttpToken;
pub(crate) use outboxes::Backfill;
use outboxes::{OutboxList, OutboxSettings};
pub(crate) use retention::{Reconcile, Retention};
use walpost_core::delivery::attempts::RetryLimits;
use walpost_core::delivery::throttle::RateLimit;
use walpost_core::delivery::topic_queues::TopicLimits;
use walpost_core::dlq::{Keep, Policy};
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::wal::stream::{Engine, StreamSettings};
use walpost_postgres::{ConnectionSettings, SlotName, poll};

use super::Omitted;
pub(crate) use super::raw::LogFormat;

/// The whole configuration of one relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    name: String,
    source: Source,
    outboxes: OutboxList,
    is_polling: bool,
    poll: poll::Options,
    checkpoint: Checkpoint,
    sink: Sink,
    /// The secrets that this command has no use for, and could not read.
    pub(crate) omitted: Omitted,
    dead_letter: DeadLetter,
    retention: Retention,
    reconcile: Reconcile,
    limits: Limits,
    topic_limits: TopicLimits,
    guard: Guard,
    retry: Retry,
    stop_timeout: Duration,
    http: Http,
    log: Log,
    accepted_warnings: Vec<Code>,
    stored_keys: StoredKeys,
    /// Set if the settings come from the database, and not from a file.
    description: Option<Description>,
}

impl Settings {
    pub(super) fn stored_keys(&self) -> &StoredKeys {
        &self.stored_keys
    }

    pub(super) fn set_stored_keys(&mut self, keys: StoredKeys) {
        self.stored_keys = keys;
    }

    /// Completes the settings that were parsed from a description.
    pub(super) fn described_by(mut self, description: Description) -> Self {
        self.dead_letter.defers = description.defers;
        if description.has_dlq_topic {
            // No check must look for the dead letters in a table.
            self.dead_letter.policy.on_bad_row = OnBadRow::Stop;
        }
        if !description.has_checkpoint_table {
            self.checkpoint.store = Store::Slot;
        }
        Self { description: Some(description), ..self }
    }

    /// Returns what the relay has stored about itself, if the command has no file.
    pub(crate) fn description(&self) -> Option<&Description> {
        self.description.as_ref()
    }

    pub(crate) fn accepted_warnings(&self) -> &[Code] {
        &self.accepted_warnings
    }

    /// Returns whether the team has accepted the advice with this code.
    pub(crate) fn accepts(&self, code: Code) -> bool {
        self.accepted_warnings.contains(&code)
    }

    /// Returns the relay's name, under which its checkpoint is stored.
    #[must_use]
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the `[source]` settings.
    #[must_use]
    pub(crate) fn source(&self) -> &Source {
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
    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Returns the sink.
    #[must_use]
    pub(crate) fn sink(&self) -> &Sink {
        &self.sink
    }

    /// Returns the `[dead_letter]` settings.
    #[must_use]
    pub(crate) fn dead_letter(&self) -> &DeadLetter {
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
    pub(crate) fn limits(&self) -> Limits {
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

    /// Returns the `[retry]` settings.
    #[must_use]
    pub(crate) fn retry(&self) -> Retry {
        self.retry
    }

    /// Returns how long a shutdown waits for in-flight records. Zero means that it does not wait.
    #[must_use]
    pub(crate) fn stop_timeout(&self) -> Duration {
        self.stop_timeout
    }

    /// Returns the `[http]` settings.
    #[must_use]
    pub(crate) fn http(&self) -> &Http {
        &self.http
    }

    /// Returns the `[log]` settings.
    #[must_use]
    pub(crate) fn log(&self) -> &Log {
        &self.log
    }
}

/// The source database, with its replication slot and publications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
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
    pub(crate) fn connection(&self) -> &ConnectionSettings {
        &self.connection
    }

    /// Returns the name of the replication slot.
    #[must_use]
    pub(crate) fn slot(&self) -> &SlotName {
        &self.slot
    }

    /// Returns the publication names as they appear in the catalog. There is at least one, and there are no duplicates.
    #[must_use]
    pub(crate) fn publications(&self) -> &[String] {
        &self.publications
    }

    /// Returns whether `walpost run` may create missing objects (`source.create`).
    #[must_use]
    pub(crate) fn may_create(&self) -> bool {
        self.may_create
    }

    /// Returns whether the slot should be a failover slot (`source.failover`).
    #[must_use]
    pub(crate) fn is_for_standbys(&self) -> bool {
        self.is_for_standbys
    }

    /// Returns `wal_sender_timeout` for the replication connection. It is at least one second, and its milliseconds fit
    /// a PostgreSQL integer.
    #[must_use]
    pub(crate) fn wal_sender_timeout(&self) -> Duration {
        self.wal_sender_timeout
    }

    /// Returns the settings for streaming from this slot at `start`. The stream immediately confirms `acknowledged` to
    /// the server.
    #[must_use]
    pub(crate) fn stream(&self, start: Lsn, acknowledged: Lsn) -> StreamSettings {
        StreamSettings::new(self.slot.clone(), self.publications.clone(), start, acknowledged)
            .with_wal_sender_timeout(self.wal_sender_timeout)
            .with_engine(self.engine)
    }
}

/// Where the checkpoint is stored and how often it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    store: Store,
    topic: String,
    transaction_limits: TransactionLimits,
    /// The maximum time between checkpoints while records are being delivered.
    interval: Duration,
    /// The number of settled events that triggers a checkpoint. It is at least one.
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
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Returns whether the checkpoint is stored separately from the slot's own position.
    #[must_use]
    pub(crate) fn is_beside_the_slot(&self) -> bool {
        !matches!(self.store, Store::Slot)
    }

    /// Returns `checkpoint.topic`. It is set even if the store is not `kafka`, so that a checkpoint can be copied there
    /// before switching stores.
    #[must_use]
    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }
}

/// The checkpoint store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Store {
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
struct Idle {
    /// The minimum time between idle checkpoints.
    interval: Duration,
    /// The number of WAL bytes that triggers one.
    bytes: u64,
    /// The checkpoint age after which any new WAL triggers one.
    max_age: Duration,
}

/// The destination of the records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Sink {
    /// A Kafka cluster.
    Kafka(KafkaSettings),
    /// Standard output.
    Stdout,
    /// Discards all records.
    Null,
    /// A broker or endpoint that has its own crate and its own `[sink.TYPE]` section.
    Destination(Destination),
}

/// The settings of the dead-letter queue (DLQ).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeadLetter {
    store: DlqStoreKind,
    topic: String,
    policy: Policy,
    /// Whether `on_closed_route` is `"defer"`, explicitly or by default.
    pub(crate) defers: bool,
    /// Whether the destination's addresses depend on the key, so that a closed one defers only that key.
    addresses_by_key: bool,
    keep_ended: Duration,
}

/// Where dead letters are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DlqStoreKind {
    /// The table `walpost.dead_letter` of the source database.
    Postgres,
    /// A topic on the sink's Kafka cluster.
    Kafka(KafkaSettings),
}

impl DeadLetter {
    /// Returns the DLQ store.
    #[must_use]
    pub(crate) fn store(&self) -> &DlqStoreKind {
        &self.store
    }

    /// Returns `dead_letter.topic`. It is set even if the store is not `kafka`.
    #[must_use]
    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns the policy that the session applies to undeliverable rows.
    #[must_use]
    pub(crate) fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns how long a replayed or dropped dead letter is kept. It is at least one day.
    #[must_use]
    pub(crate) fn keep_ended(&self) -> Duration {
        self.keep_ended
    }

    /// Returns whether the policy can dead-letter a row, and therefore needs a store.
    #[must_use]
    pub(crate) fn is_used(&self) -> bool {
        self.policy.needs_store()
    }

    /// Returns whether the DLQ is in use and stores row references instead of whole rows.
    #[must_use]
    pub(crate) fn keeps_references(&self) -> bool {
        self.is_used() && self.policy.keep == Keep::Reference
    }

    /// Returns whether the DLQ is in use and is stored in the PostgreSQL table.
    #[must_use]
    pub(crate) fn is_used_table(&self) -> bool {
        self.is_used() && self.store == DlqStoreKind::Postgres
    }
}

/// The limits on records in flight to the sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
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
    pub(crate) fn in_flight_records(&self) -> usize {
        self.in_flight_records
    }

    /// Returns the maximum total size of the records in flight, in bytes as counted by
    /// [`Record::weight`](walpost_core::record::Record::weight). It is at least one.
    #[must_use]
    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }
}

/// The bounds of the retry backoff, and the limits at which retries end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retry {
    initial: Duration,
    max: Duration,
    limits: RetryLimits,
}

impl Retry {
    /// Returns the limits for a failing row and for a closed route.
    pub(crate) fn limits(&self) -> RetryLimits {
        self.limits
    }

    /// Returns the delay before the first retry. It is at least one millisecond.
    #[must_use]
    pub(crate) fn initial(&self) -> Duration {
        self.initial
    }

    /// Returns the maximum delay. It is at least the initial delay.
    #[must_use]
    pub(crate) fn max(&self) -> Duration {
        self.max
    }
}

/// The settings of the metrics and health endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Http {
    listen: Option<SocketAddr>,
    stalled_after: Duration,
    token: Option<HttpToken>,
    is_forwarded_from_loopback: bool,
}

impl Http {
    /// Returns `http.token`.
    pub(crate) fn token(&self) -> Option<&HttpToken> {
        self.token.as_ref()
    }

    /// Returns `http.forwarded_from_loopback`.
    pub(crate) fn is_forwarded_from_loopback(&self) -> bool {
        self.is_forwarded_from_loopback
    }

    /// Returns the listen address, or `None` if the server is disabled.
    #[must_use]
    pub(crate) fn listen(&self) -> Option<SocketAddr> {
        self.listen
    }

    /// Returns how long pending work may stall before `/readyz` fails. It is at least one second.
    #[must_use]
    pub(crate) fn stalled_after(&self) -> Duration {
        self.stalled_after
    }
}

/// The log settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Log {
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
    pub(crate) fn format(&self) -> LogFormat {
        self.format
    }

    /// Returns the validated log level or filter directives.
    #[must_use]
    pub(crate) fn filter(&self) -> &str {
        &self.filter
    }
}
