//! Stores checkpoints in a dedicated compacted topic. Each relay has one record, keyed by its name and written in the
//! Kafka transaction that carries the events.
//!
//! The store reads only committed records, so it cannot read past a transaction that an earlier relay left open. A
//! relay therefore opens its [`Transactional`] sink first, which ends that transaction, and then reads the checkpoint.
//! That sink also writes the relay's checkpoints. The writer in this module serves callers that have no open sink, such
//! as operator commands, and it fences a running relay.
//!
//! When relays share the topic, another relay's open transaction blocks reads in the same way. Until that transaction
//! [ends](CheckpointTopic::await_open_transactions), a read may return an outdated checkpoint or none.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port;
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;

use crate::internal_topic;
use crate::internal_topic::{CreateError, PARTITION, TopicSpec};
use crate::reader::stable_offset::await_open_transactions;
use crate::reader::{ReadError, read_last};
use crate::settings::Settings;
use crate::transaction::checkpoint_format::DecodeError;
use crate::transaction::{Transactional, backfill_key, checkpoint_format};

/// How long a writer waits for other producers' open transactions before it reads the stored checkpoint.
const OPEN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(70);

/// How long the writer may take to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Small segments and a short `delete.retention.ms` keep the topic quick to read.
///
/// A relay that was down must read all the uncompacted records that other relays wrote in the meantime. Kafka compacts
/// only closed segments, and at ten checkpoints a second the default 1 GiB segment would hold weeks of them.
/// Transaction markers remain for `delete.retention.ms`.
const TOPIC_SPEC: TopicSpec = TopicSpec {
    contents: "checkpoints",
    item: "a checkpoint",
    config_key: "checkpoint.topic",
    deletion_effect: "so an idle relay restarts without its checkpoint",
    config: &[
        ("cleanup.policy", "compact"),
        ("segment.bytes", "16777216"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", "3600000"),
    ],
    max_record_bytes: None,
};

/// An error in reading or writing a checkpoint.
#[derive(Debug)]
pub enum CheckpointError {
    /// The topic cannot be read.
    Read(ReadError),
    /// The Kafka transaction that carries the checkpoint failed.
    Write(Failure),
    /// A newer version of walpost wrote the checkpoint.
    NewerFormat {
        /// The format version of the stored checkpoint.
        found: u64,
    },
    /// The record is not a valid checkpoint.
    Damaged {
        /// The relay's name.
        relay: String,
        /// The checkpoint topic.
        topic: String,
        /// Why the record is invalid.
        reason: String,
    },
    /// The new position is before the stored one.
    Backwards {
        /// The stored position.
        stored: Lsn,
        /// The rejected position.
        offered: Lsn,
    },
    /// The caller tried to save the checkpoint without claiming it first.
    NotClaimed,
}

impl CheckpointError {
    /// Returns whether no retry can succeed until an operator has acted.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::Read(error) => error.needs_operator(),
            Self::Write(failure) => failure.class == Class::Configuration,
            Self::NotClaimed => false,
            Self::NewerFormat { .. } | Self::Damaged { .. } | Self::Backwards { .. } => true,
        }
    }

    /// Returns the problem.
    #[must_use]
    pub fn problem(&self) -> Problem {
        match self {
            Self::Read(error) => Problem::new(codes::CHECKPOINT_UNREADABLE, "cannot read the checkpoint")
                .because(internal_topic::read_problem(error, &TOPIC_SPEC)),
            Self::Write(failure) => Problem::new(codes::CHECKPOINT_WRITE_FAILED, "cannot write the checkpoint")
                .because(internal_topic::write_problem(failure)),
            Self::NewerFormat { found } => Problem::new(codes::CHECKPOINT_FORMAT_NEWER, "cannot read the checkpoint")
                .cause(format!(
                    "it has format version {found}, but this walpost supports only up to {}",
                    Checkpoint::FORMAT_VERSION
                ))
                .hint("run the walpost version that wrote it, or a newer one"),
            Self::Damaged { relay, topic, reason } => Problem::new(
                codes::CHECKPOINT_DAMAGED,
                format!("the checkpoint of relay \"{relay}\" in topic \"{topic}\" is damaged"),
            )
            .cause(reason)
            .hint(
                Hint::new("to resume from the slot's confirmed position, run: ").walpost("repair --adopt-slot --yes"),
            ),
            Self::Backwards { stored, offered } => Problem::new(
                codes::CHECKPOINT_BACKWARDS,
                format!("cannot move the checkpoint back from {stored} to {offered}"),
            )
            .hint(Hint::new("restart the relay. To see the stored checkpoint, run: ").walpost("checkpoint show")),
            Self::NotClaimed => Problem::new(codes::CHECKPOINT_NOT_CLAIMED, "cannot save the checkpoint")
                .cause("this process has not claimed it"),
        }
    }
}

walpost_core::error_with_problem!(CheckpointError);

/// One relay's record in the checkpoint topic.
#[derive(Debug)]
pub struct CheckpointTopic {
    settings: Settings,
    relay: String,
    topic: String,
    writer: Option<Transactional>,
    /// The last checkpoint that this store wrote.
    claimed: Option<Checkpoint>,
}

impl CheckpointTopic {
    /// Creates the store for a relay. It connects on first use.
    #[must_use]
    pub fn new(settings: Settings, relay: impl Into<String>, topic: impl Into<String>) -> Self {
        Self { settings, relay: relay.into(), topic: topic.into(), writer: None, claimed: None }
    }

    /// Describes where the checkpoint is stored, for use in messages.
    #[must_use]
    pub fn place(&self) -> String {
        format!("topic {} on {} (relay \"{}\")", self.topic, self.settings.servers(), self.relay)
    }

    /// Creates the topic if it does not exist, and returns whether it did so. The brokers' defaults determine the
    /// replication factor.
    ///
    /// # Errors
    /// Fails if the brokers are unreachable or reject the request.
    pub async fn create(&self) -> Result<bool, CheckpointError> {
        internal_topic::create(&self.settings, &self.topic, &TOPIC_SPEC).await.map_err(|error| match error {
            CreateError::Permanent(failure) => CheckpointError::Write(failure),
            CreateError::Transient(error) => CheckpointError::Read(error),
        })
    }

    /// Waits until every record written so far is either aborted or committed and readable. Returns whether it had to
    /// wait.
    ///
    /// # Errors
    /// Fails if the topic cannot be read, or if a transaction stays open for longer than `limit`.
    pub async fn await_open_transactions(&self, limit: Duration) -> Result<bool, CheckpointError> {
        await_open_transactions(&self.settings, &self.topic, PARTITION, limit).await.map_err(CheckpointError::Read)
    }

    /// Overwrites the stored checkpoint under the next epoch, even if that moves it backwards. Fences a running relay.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or written.
    pub async fn replace(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, CheckpointError> {
        self.open().await?;
        let stored = match port::Checkpoints::load(self).await {
            // Replacing a damaged checkpoint is how an operator repairs it.
            Err(CheckpointError::Damaged { .. }) => None,
            stored => stored?,
        };
        let epoch = next_epoch(stored.as_ref());
        self.write(Some(&Checkpoint { epoch, ..checkpoint.clone() })).await?;
        self.close().await;
        Ok(epoch)
    }

    /// Deletes the checkpoint and returns whether one existed. Fences a running relay.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or written.
    pub async fn forget(&mut self) -> Result<bool, CheckpointError> {
        self.open().await?;
        let had_one = !matches!(port::Checkpoints::load(self).await, Ok(None));
        if had_one {
            self.write(None).await?;
        }
        self.close().await;
        Ok(had_one)
    }

    /// Returns the last value that [`Transactional::commit_backfill`] has committed.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn load_backfill(&self) -> Result<Option<Vec<u8>>, CheckpointError> {
        self.read(backfill_key(&self.relay)).await
    }

    async fn read(&self, key: String) -> Result<Option<Vec<u8>>, CheckpointError> {
        let settings = self.settings.clone();
        let topic = self.topic.clone();
        let read = tokio::task::spawn_blocking(move || read_last(&settings, &topic, PARTITION, key.as_bytes())).await;
        let task_failed =
            |_| ReadError::Kafka { topic: self.topic.clone(), reason: "the reader task exited".to_owned() };
        read.map_err(task_failed).flatten().map_err(CheckpointError::Read)
    }

    /// Opens the writer, which ends any open transaction of this relay, then waits until the last checkpoint is
    /// readable.
    async fn open(&mut self) -> Result<(), CheckpointError> {
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => none
                .insert(Transactional::new(&self.settings, &self.relay, &self.topic).map_err(CheckpointError::Write)?),
        };
        writer.open().await.map_err(CheckpointError::Write)?;
        self.await_open_transactions(OPEN_TRANSACTION_TIMEOUT).await.map(drop)
    }

    async fn write(&mut self, checkpoint: Option<&Checkpoint>) -> Result<(), CheckpointError> {
        let writer = self.writer.as_mut().ok_or(CheckpointError::NotClaimed)?;
        writer.commit_with(checkpoint).await.map_err(CheckpointError::Write)?;
        self.claimed = checkpoint.cloned();
        Ok(())
    }

    async fn close(&mut self) {
        self.claimed = None;
        if let Some(writer) = self.writer.take() {
            writer.close(CLOSE_TIMEOUT).await;
        }
    }
}

impl port::Checkpoints for CheckpointTopic {
    type Error = CheckpointError;

    /// Returns the last committed checkpoint, without waiting for concurrent writes.
    async fn load(&mut self) -> Result<Option<Checkpoint>, CheckpointError> {
        let Some(value) = self.read(self.relay.clone()).await? else { return Ok(None) };
        let checkpoint = checkpoint_format::decode(&value).map_err(|error| match error {
            DecodeError::Newer(found) => CheckpointError::NewerFormat { found },
            DecodeError::Damaged(reason) => {
                CheckpointError::Damaged { relay: self.relay.clone(), topic: self.topic.clone(), reason }
            }
        })?;
        Ok(Some(checkpoint))
    }

    /// Fences earlier writers, then writes the checkpoint under the next epoch.
    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, CheckpointError> {
        self.open().await?;
        let claimed = checkpoint.claimed(self.load().await?.as_ref());
        self.write(Some(&claimed)).await?;
        Ok(claimed.epoch)
    }

    /// Commits a Kafka transaction that contains only the checkpoint.
    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), CheckpointError> {
        let last = self.claimed.as_ref().ok_or(CheckpointError::NotClaimed)?;
        if last.position > checkpoint.position {
            return Err(CheckpointError::Backwards { stored: last.position, offered: checkpoint.position });
        }
        let epoch = last.epoch;
        let commit_time = checkpoint.commit_time.or(last.commit_time);
        self.write(Some(&Checkpoint { epoch, commit_time, ..checkpoint.clone() })).await
    }
}

fn next_epoch(stored: Option<&Checkpoint>) -> Epoch {
    Epoch(stored.map_or(0, |stored| stored.epoch.0).saturating_add(1))
}

/// Returns the problems with the checkpoint topic.
pub async fn checkpoint_topic_findings(store: &CheckpointTopic) -> Vec<Finding> {
    internal_topic::check(&store.settings, &store.topic, &TOPIC_SPEC).await
}
