//! Stores dead letters in a compacted topic, along with their states and operators' requests.
//!
//! # Records
//!
//! All records go to partition 0, and each relay has its own keys. A dead letter has up to three kinds of record:
//!
//! - The *document* is JSON, split into as many parts as its size requires. The offset of the first part is the
//!   dead letter's id.
//! - The *state record* is rewritten whenever the state changes.
//! - The *mark* is an operator's request. It is the only record that the relay does not write.
//!
//! A dead letter has *ended* once it is sent or dropped. It is retained for a while, and then its keys get tombstones.
//!
//! # Writers
//!
//! When events and the checkpoint share a Kafka transaction, the [`Transactional`](crate::Transactional) sink writes
//! dead letters in that transaction, and [`DlqTopic`] only reads them. Otherwise [`DlqTopic`] writes them with its own
//! producer and returns once all in-sync replicas have them. A relay that was replaced may still have a dead letter in
//! flight when its successor writes the same one. The first complete copy wins, and the other counts as an attempt.
//!
//! Documents are read on demand. Everything else is in an [`Index`](index::Index), built by reading the whole topic.

mod admin;
mod format;
mod index;
mod key;
mod parts;
mod reader;
mod records;
mod sink;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub use admin::DlqAdmin;
use index::PriorState;
use key::RowId;
pub use reader::DlqCache;
use reader::IndexReader;
pub(crate) use reader::SharedIndex;
use records::RecordBuilder;
pub(crate) use sink::TransactionalDlq;
use tracing::debug;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::admin::Unreadable;
use walpost_core::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, ParkingKey};
use walpost_core::port::DeadLetters;
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::hint::command;
use walpost_core::time::Timestamp;
use writer::{DlqWriter, write_failure};

use crate::internal_topic;
use crate::internal_topic::{CreateError, PARTITION, TopicSpec};
use crate::reader::ReadError;
use crate::reader::stable_offset::await_open_transactions;
use crate::settings::Settings;

/// The limit on the row bytes that one call to [`DeadLetters::marked`] returns. A single dead letter may exceed it.
const MAX_MARKED_BYTES: u64 = 8 << 20;

/// How long an inventory waits for other producers' open transactions, which may hide dead letters. At startup the
/// replication stream is paused during this wait, so it is shorter than the server's timeout. The caller retries.
const OPEN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);

/// How often to purge ended dead letters. After a full batch, the next purge runs without waiting.
const PURGE_INTERVAL: Duration = Duration::from_secs(60);
/// The most dead letters that one purge deletes.
const PURGE_BATCH: usize = 300;

/// Kafka's default `max.message.bytes`. Parts are sized to fit.
const MAX_RECORD_BYTES: u64 = 1_048_588;

/// Segments are large enough to hold several records of the maximum size.
const TOPIC_SPEC: TopicSpec = TopicSpec {
    contents: "dead letters",
    item: "a dead letter",
    config_key: "dead_letter.topic",
    deletion_effect: "so their events are lost",
    config: &[
        ("cleanup.policy", "compact"),
        ("segment.bytes", "67108864"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("max.message.bytes", "1048588"),
        ("message.timestamp.type", "CreateTime"),
    ],
    max_record_bytes: Some(MAX_RECORD_BYTES),
};

/// An error in reading or writing dead letters.
#[derive(Debug)]
pub enum DlqError {
    /// The topic cannot be read.
    Read(ReadError),
    /// The topic cannot be written.
    Write(Failure),
    /// Some of this relay's dead letters are unreadable, so the relay cannot know which keys to park.
    Unreadable {
        /// The DLQ topic.
        topic: String,
        /// The first unreadable dead letter.
        first: Unreadable,
        /// The number of other unreadable dead letters.
        more: usize,
    },
    /// A dead letter's document is invalid. The error omits its content, which may include payload data.
    Damaged {
        /// The dead letter's id.
        id: i64,
        /// The DLQ topic.
        topic: String,
        /// Why the document is invalid.
        reason: Reason,
    },
    /// A part is no longer at its indexed offset because the topic was compacted. The next read rebuilds the index and
    /// finds it.
    Moved {
        /// The DLQ topic.
        topic: String,
    },
}

impl DlqError {
    /// Returns whether no retry can succeed until an operator has acted.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::Read(error) => error.needs_operator(),
            Self::Write(failure) => failure.class == Class::Configuration,
            Self::Moved { .. } => false,
            Self::Damaged { .. } | Self::Unreadable { .. } => true,
        }
    }

    /// Returns the problem.
    #[must_use]
    pub fn problem(&self) -> Problem {
        match self {
            Self::Read(error) => Problem::new(codes::DLQ_UNREADABLE, "cannot read the dead letters")
                .because(internal_topic::read_problem(error, &TOPIC_SPEC)),
            Self::Write(failure) => internal_topic::write_problem(failure),
            Self::Unreadable { topic, first: Unreadable { id, key, reason }, more } => {
                let what = format!(
                    "cannot read the dead letter at offset {id} of topic \"{topic}\" (key {key}){}",
                    others(*more)
                );
                let problem = Problem::new(codes::DLQ_ENTRY_UNREADABLE, what).hint(upgrade_or_drop(*id));
                Problem { cause: Some(reason.clone().into()), ..problem }
            }
            Self::Damaged { id, topic, reason } => {
                let what = format!("dead letter {id} in topic \"{topic}\" is damaged");
                let problem = Problem::new(codes::DLQ_ENTRY_DAMAGED, what).hint(upgrade_or_drop(*id));
                Problem { cause: Some(reason.clone().into()), ..problem }
            }
            Self::Moved { topic } => Problem::new(
                codes::DLQ_TOPIC_CHANGED,
                format!("the dead letters in topic \"{topic}\" moved during the read"),
            )
            .hint("rereading the topic"),
        }
    }
}

walpost_core::error_with_problem!(DlqError);

fn upgrade_or_drop(id: i64) -> Hint {
    let text = "run the walpost version that wrote it, or a newer one. To drop it instead, so that its row is never \
                published, run: ";
    Hint::new(text).walpost(format!("dlq drop --id {id} --yes"))
}

fn others(more: usize) -> String {
    if more == 0 { String::new() } else { format!(" (and {more} more, see {})", command("dlq list")) }
}

/// One relay's dead letters in the DLQ topic.
#[derive(Debug)]
pub struct DlqTopic {
    relay: String,
    settings: Settings,
    keep_ended: Duration,
    reader: IndexReader,
    writer: DlqWriter,
    records: RecordBuilder,
    last_purge: Option<Instant>,
    /// The dead letters that `conclude` was called for since the index last caught up.
    concluding: BTreeSet<DeadLetterId>,
    open_transaction_timeout: Duration,
}

impl DlqTopic {
    /// Creates the store for a relay. It connects on first use, and deletes sent or dropped dead letters after
    /// `keep_ended`.
    #[must_use]
    pub fn new(settings: Settings, relay: &str, topic: &str, keep_ended: Duration) -> Self {
        Self::with_index(settings, relay, topic, keep_ended, SharedIndex::new(relay, false))
    }

    /// Like [`new`](Self::new), but reuses the index that an earlier store built in the cache.
    #[must_use]
    pub fn with_cache(settings: Settings, relay: &str, topic: &str, keep_ended: Duration, cache: &DlqCache) -> Self {
        Self::with_index(settings, relay, topic, keep_ended, cache.0.clone())
    }

    /// Returns the table names of the dead letters that have been read.
    #[must_use]
    pub fn table_names(&self) -> walpost_core::dlq::TableNames {
        self.reader.index().table_names.clone()
    }

    pub(crate) fn with_index(
        settings: Settings,
        relay: &str,
        topic: &str,
        keep_ended: Duration,
        index: SharedIndex,
    ) -> Self {
        Self {
            relay: relay.to_owned(),
            keep_ended,
            reader: IndexReader::new(settings.clone(), topic, index),
            writer: DlqWriter::new(settings.clone()),
            records: RecordBuilder::new(relay, topic, settings.message_max_bytes()),
            settings,
            last_purge: None,
            concluding: BTreeSet::new(),
            open_transaction_timeout: OPEN_TRANSACTION_TIMEOUT,
        }
    }

    /// Sets how long to wait for other producers' open transactions.
    #[must_use]
    pub fn with_timeout(self, open_transaction_timeout: Duration) -> Self {
        Self { open_transaction_timeout, ..self }
    }

    /// Describes where the dead letters are stored, for use in messages.
    #[must_use]
    pub fn place(&self) -> String {
        format!("topic {} on {} (relay \"{}\")", self.records.topic(), self.settings.servers(), self.relay)
    }

    /// Creates the topic if it does not exist, and returns whether it did so.
    ///
    /// # Errors
    /// Fails if the brokers are unreachable or reject the request.
    pub async fn create(&self) -> Result<bool, DlqError> {
        let created = internal_topic::create(&self.settings, self.records.topic(), &TOPIC_SPEC).await;
        created.map_err(|error| match error {
            CreateError::Permanent(failure) => DlqError::Write(failure),
            CreateError::Transient(error) => DlqError::Read(error),
        })
    }

    /// Reads the records committed since the last read. Writes nothing.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn catch_up(&mut self) -> Result<(), DlqError> {
        self.reader.catch_up().await.map_err(DlqError::Read)?;
        self.concluding.clear();
        Ok(())
    }

    /// Returns when the oldest open dead letter was stored, as of the last read of the topic.
    #[must_use]
    pub fn oldest_open(&self) -> Option<Timestamp> {
        let index = self.reader.index();
        let (_, _, entry) = index.after(-1).find(|(_, _, entry)| entry.is_open())?;
        entry.document.as_ref().map(|document| document.first_at)
    }

    fn write_error(&self) -> impl Fn(Failure) -> DlqError + use<> {
        let topic = self.records.topic().to_owned();
        move |failure| DlqError::Write(write_failure(failure, &topic))
    }

    fn has_purged_recently(&self) -> bool {
        self.last_purge.is_some_and(|at| at.elapsed() < PURGE_INTERVAL)
    }

    /// Writes tombstones for one batch of dead letters whose retention has expired. A later call retries after a
    /// failure.
    ///
    /// If a purged dead letter's row arrives again, it counts as new. That requires a relay to go down in the second in
    /// which it ended the dead letter, and to stay down for the whole retention period. The result is a duplicate, not
    /// a loss.
    async fn purge(&mut self) {
        if self.has_purged_recently() {
            return;
        }
        let now = now();
        let keep = i64::try_from(self.keep_ended.as_micros()).unwrap_or(i64::MAX);
        let time = Timestamp::from_postgres_micros(now.postgres_micros().saturating_sub(keep));
        let keys = self.reader.index().ended_before(time, PURGE_BATCH);
        self.last_purge = Some(Instant::now());
        let tombstones: Vec<_> = keys.into_iter().map(|key| self.records.tombstone(key, now)).collect();
        self.writer.begin();
        for tombstone in &tombstones {
            if let Err(failure) = self.writer.write(tombstone).await {
                return debug!(%failure, "cannot purge ended dead letters; retrying later");
            }
        }
        match self.writer.flush().await {
            Ok(()) if tombstones.len() >= PURGE_BATCH => self.last_purge = None,
            Ok(()) => {}
            Err(failure) => debug!(%failure, "cannot purge ended dead letters; retrying later"),
        }
    }
}

impl DeadLetters for DlqTopic {
    type Error = DlqError;

    /// Only the inventory shows which keys the topic parks.
    async fn are_unparked(&mut self, _keys: &[ParkingKey]) -> Result<bool, DlqError> {
        Ok(false)
    }

    /// Waits for open transactions first. The relay unparks keys based on the inventory, so no dead letter may be
    /// hidden.
    async fn inventory(&mut self) -> Result<Inventory, DlqError> {
        let waited =
            await_open_transactions(&self.settings, self.records.topic(), PARTITION, self.open_transaction_timeout)
                .await;
        waited.map_err(DlqError::Read)?;
        self.catch_up().await?;
        self.purge().await;
        let index = self.reader.index();
        let mut unreadable = index.unreadable().into_iter();
        match unreadable.next() {
            None => Ok(index.inventory()),
            Some(first) => {
                let topic = self.records.topic().to_owned();
                Err(DlqError::Unreadable { topic, first, more: unreadable.len() })
            }
        }
    }

    /// Reads the topic to its end first, so that an existing dead letter is recognized and only its attempt count
    /// increases. Rewriting it would change its place in the queue.
    async fn write(&mut self, dead_letters: &[DeadLetter]) -> Result<Vec<bool>, DlqError> {
        self.catch_up().await?;
        let now = now();
        let failed = self.write_error();
        self.writer.begin();
        let mut seen = BTreeSet::new();
        let mut is_new = Vec::with_capacity(dead_letters.len());
        for dead_letter in dead_letters {
            let row = RowId::of(dead_letter);
            let prior = if seen.insert(row) { self.reader.index().prior_state(&row, now) } else { PriorState::Ended };
            is_new.push(prior == PriorState::Unknown);
            let records = match prior {
                PriorState::Unknown => self.records.document(dead_letter, now),
                PriorState::Open(state_record) => vec![self.records.state_record(&row, &state_record, now)],
                PriorState::Ended => Vec::new(),
            };
            for record in &records {
                self.writer.write(record).await.map_err(&failed)?;
            }
        }
        self.writer.flush().await.map_err(failed)?;
        Ok(is_new)
    }

    async fn marked(&mut self, limit: usize, is_overtaking: bool) -> Result<Vec<Marked>, DlqError> {
        self.catch_up().await?;
        self.purge().await;
        let chosen = {
            let mut index = self.reader.index();
            let chosen = index.marked(limit, MAX_MARKED_BYTES, is_overtaking);
            index.start_acting_on(chosen.iter().map(|(id, ..)| *id));
            chosen
        };
        if chosen.is_empty() {
            return Ok(Vec::new());
        }
        let offsets = chosen.iter().flat_map(|(_, _, offsets)| offsets.iter().copied()).collect();
        let values = self.reader.values(offsets).await.map_err(DlqError::Read)?;
        let mut marked = Vec::with_capacity(chosen.len());
        for (id, request, offsets) in chosen {
            marked.push(Marked { id, request, letter: self.assemble(id, &offsets, &values)?, fetched: None });
        }
        Ok(marked)
    }

    /// Normally does not read the topic first, because only this relay sends or drops its dead letters. It does so if
    /// an id is unknown, or if an earlier call already tried to store an outcome for that id.
    async fn conclude(&mut self, conclusions: &[(DeadLetterId, Conclusion)]) -> Result<(), DlqError> {
        let is_new = |id: &DeadLetterId| !self.concluding.contains(id) && self.reader.index().get(*id).is_some();
        if !conclusions.iter().all(|(id, _)| is_new(id)) {
            self.catch_up().await?;
        }
        self.concluding.extend(conclusions.iter().map(|(id, _)| *id));
        let now = now();
        let failed = self.write_error();
        self.writer.begin();
        for (id, conclusion) in conclusions {
            let concluded = self.reader.index().concluded(*id, conclusion, now);
            if let Some((row, state_record)) = concluded {
                self.writer.write(&self.records.state_record(&row, &state_record, now)).await.map_err(&failed)?;
            }
        }
        self.writer.flush().await.map_err(failed)?;
        for (id, _) in conclusions {
            self.reader.index().finish_acting_on(*id);
        }
        Ok(())
    }

    async fn tidy(&mut self) {
        if self.has_purged_recently() {
            return;
        }
        match self.catch_up().await {
            Ok(()) => self.purge().await,
            Err(error) => {
                self.last_purge = Some(Instant::now());
                debug!(?error, "cannot purge ended dead letters; retrying later");
            }
        }
    }
}

impl DlqTopic {
    /// Assembles a dead letter from its parts.
    fn assemble(
        &mut self,
        id: DeadLetterId,
        offsets: &[i64],
        values: &BTreeMap<i64, Vec<u8>>,
    ) -> Result<DeadLetter, DlqError> {
        assemble_dead_letter(&self.reader, self.records.topic(), id, offsets, values)
    }
}

/// Assembles a dead letter from its parts and applies its current cause.
fn assemble_dead_letter(
    reader: &IndexReader,
    topic: &str,
    id: DeadLetterId,
    offsets: &[i64],
    values: &BTreeMap<i64, Vec<u8>>,
) -> Result<DeadLetter, DlqError> {
    let mut index = reader.index();
    let parts: Option<Vec<&[u8]>> = offsets.iter().map(|offset| values.get(offset).map(Vec::as_slice)).collect();
    let (Some(parts), Some((row, entry))) = (parts, index.get(id)) else {
        index.clear();
        return Err(DlqError::Moved { topic: topic.to_owned() });
    };
    let damaged =
        |error: format::DecodeError| DlqError::Damaged { id: id.0, topic: topic.to_owned(), reason: error.reason() };
    let mut dead_letter = format::read_document(row, &parts.concat()).map_err(damaged)?.dead_letter;
    let reason = entry.new_reason().map(str::to_owned).or_else(|| dead_letter.cause.stored_reason());
    dead_letter.cause = Cause::from_stored(entry.cause(), &reason.unwrap_or_default());
    Ok(dead_letter)
}

/// Returns the current time on the local clock.
fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let micros = i64::try_from(since.as_micros()).unwrap_or(i64::MAX);
    Timestamp::from_unix_micros(micros).unwrap_or_default()
}

/// Returns the problems with the DLQ topic.
pub async fn dlq_topic_findings(store: &DlqTopic) -> Vec<Finding> {
    internal_topic::check(&store.settings, store.records.topic(), &TOPIC_SPEC).await
}
