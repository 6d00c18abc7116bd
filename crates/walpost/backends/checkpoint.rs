//! The configured checkpoint store: a PostgreSQL table, a file, the slot itself, or a Kafka topic.

use std::time::Duration;

#[cfg(feature = "kafka")]
use walpost_core::diagnostics::failure::Class as FailureClass;
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::wal::startup::{Expected, ServerState, SlotState};
#[cfg(feature = "kafka")]
use walpost_kafka::{CheckpointError, CheckpointTopic, ReadError};
use walpost_postgres::checkpoint::{self, Store, at_slot};
use walpost_postgres::client::error::Class;

use crate::exit::Exit;

/// How long to wait for other producers' open transactions before acting on the checkpoint. Nothing reads the
/// replication stream during this wait, so the stream must be able to survive it.
pub(crate) const SETTLE_LIMIT: Duration = Duration::from_secs(20);

/// How long read-only commands wait for other producers' open transactions.
const PEEK_TIMEOUT: Duration = Duration::from_secs(8);

/// A checkpoint store of any supported kind.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one or two of them")]
pub(crate) enum AnyStore {
    /// A table row, a file, or the slot.
    Own(Store),
    /// A Kafka topic. A running relay writes it through its sink, so this store writes only when there is no sink.
    #[cfg(feature = "kafka")]
    Kafka(CheckpointTopic),
}

/// An error from reading or writing a checkpoint.
#[derive(Debug)]
pub(crate) enum Error {
    /// An error from the table, file or slot store.
    Own(checkpoint::Error),
    /// An error from the checkpoint topic.
    #[cfg(feature = "kafka")]
    Kafka(CheckpointError),
}

walpost_core::error_with_problem!(Error);

impl From<checkpoint::Error> for Error {
    fn from(error: checkpoint::Error) -> Self {
        Self::Own(error)
    }
}

#[cfg(feature = "kafka")]
impl From<CheckpointError> for Error {
    fn from(error: CheckpointError) -> Self {
        Self::Kafka(error)
    }
}

impl Error {
    /// Returns the problem.
    pub(crate) fn problem(&self) -> Problem {
        match self {
            Self::Own(error) => error.problem(),
            #[cfg(feature = "kafka")]
            Self::Kafka(error) => error.problem(),
        }
    }

    /// Returns whether the checkpoint topic does not exist yet.
    pub(crate) fn is_missing_topic(&self) -> bool {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::Read(walpost_kafka::ReadError::Missing { .. })) => true,
            _ => false,
        }
    }

    /// Returns whether a retry can help.
    #[must_use]
    pub(crate) fn is_retried(&self) -> bool {
        match self {
            Self::Own(error) => error.class().is_retried(),
            #[cfg(feature = "kafka")]
            Self::Kafka(error) => !error.needs_operator(),
        }
    }

    /// Returns the class of a PostgreSQL or file error, or `None` for a Kafka error.
    #[must_use]
    pub(crate) fn class(&self) -> Option<Class> {
        match self {
            Self::Own(error) => Some(error.class()),
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => None,
        }
    }

    /// Returns whether a relay that has already streamed keeps retrying.
    ///
    /// A missing directory or read-only disk may never come back, but the relay has written there before and can keep
    /// publishing. A missing or forbidden topic is waited for like any other topic. When it returns, the relay checks
    /// that it still holds the checkpoint.
    #[must_use]
    pub(crate) fn is_retried_while_streaming(&self) -> bool {
        match self {
            Self::Own(checkpoint::Error::File { .. }) => true,
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::Read(error)) if error.is_about_access() => true,
            _ => self.is_retried(),
        }
    }

    /// Returns the exit code, which identifies the component that failed.
    #[must_use]
    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Own(checkpoint::Error::Postgres { source }) => Exit::of_source(source.class()),
            Self::Own(checkpoint::Error::NoPosition { .. }) => Exit::SourceRefused,
            Self::Own(checkpoint::Error::SlotKeepsNothing) => Exit::Configuration,
            Self::Own(checkpoint::Error::NotClaimed | checkpoint::Error::GivenUp) => Exit::Unexpected,
            Self::Own(_) => Exit::CheckpointRefused,
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::Write(failure)) if failure.class == FailureClass::Sink => Exit::Unreachable,
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::Read(error)) if error.is_retried() => Exit::Unreachable,
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::Write(_)) => Exit::SinkRefused,
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::Read(_)) => Exit::SinkRefused,
            #[cfg(feature = "kafka")]
            Self::Kafka(CheckpointError::NotClaimed) => Exit::Unexpected,
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => Exit::CheckpointRefused,
        }
    }
}

impl AnyStore {
    /// Returns whether another relay's open transaction can hide the latest checkpoint, as it can in a shared topic.
    #[must_use]
    pub(crate) fn can_be_hidden(&self) -> bool {
        match self {
            Self::Own(_) => false,
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => true,
        }
    }

    /// Waits until no open transaction hides a checkpoint that was written before this call.
    ///
    /// # Errors
    /// Fails if the store cannot be read, or if such a transaction is still open after `limit`.
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only a topic has open transactions"))]
    pub(crate) async fn await_open_transactions(&self, limit: Duration) -> Result<(), Error> {
        match self {
            Self::Own(_) => Ok(()),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.await_open_transactions(limit).await.map(drop)?),
        }
    }

    /// Reads the checkpoint for a read-only command. If a transaction is still open after a short wait, also returns a
    /// warning that the checkpoint may be stale.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub(crate) async fn peek(&mut self) -> Result<(Option<Checkpoint>, Option<Problem>), Error> {
        let warning = match self.await_open_transactions(PEEK_TIMEOUT).await {
            Ok(()) => None,
            #[cfg(feature = "kafka")]
            Err(error @ Error::Kafka(CheckpointError::Read(ReadError::Hidden { .. }))) => {
                let what = "a newer checkpoint may exist but is not visible yet";
                Some(Problem::new(walpost_core::codes::CHECKPOINT_MAYBE_STALE, what).because(error))
            }
            Err(error) => return Err(error),
        };
        Ok((self.load().await?, warning))
    }

    /// Describes where the checkpoint is stored, for use in messages.
    #[must_use]
    pub(crate) fn place(&self) -> String {
        match self {
            Self::Own(store) => store.place(),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => topic.place(),
        }
    }

    /// Returns whether the store keeps a position separate from the slot's.
    #[must_use]
    pub(crate) fn keeps_a_checkpoint(&self) -> bool {
        match self {
            Self::Own(store) => store.keeps_a_checkpoint(),
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => true,
        }
    }

    /// Creates the checkpoint topic if the store needs one. Returns its description if this call created it.
    ///
    /// # Errors
    /// Fails if the brokers are unreachable or reject the request.
    pub(crate) async fn create(&self) -> Result<Option<String>, Error> {
        match self {
            Self::Own(_) => Ok(None),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.create().await?.then(|| topic.place())),
        }
    }

    /// Overwrites the checkpoint and returns its new epoch. See [`Store::replace`].
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub(crate) async fn replace(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        match self {
            Self::Own(store) => Ok(store.replace(checkpoint).await?),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.replace(checkpoint).await?),
        }
    }

    /// Deletes the checkpoint and returns whether there was one. See [`Store::forget`].
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub(crate) async fn forget(&mut self) -> Result<bool, Error> {
        match self {
            Self::Own(store) => Ok(store.forget().await?),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.forget().await?),
        }
    }

    /// Overwrites the checkpoint with the slot's confirmed position. Creates the checkpoint topic if it is missing.
    ///
    /// # Errors
    /// Fails if the slot has no position or the store cannot be written.
    pub(crate) async fn adopt_slot(
        &mut self,
        server: &ServerState,
        slot: &SlotState,
        expected: &Expected,
    ) -> Result<Checkpoint, Error> {
        let checkpoint = at_slot(server, slot, expected)?;
        self.create().await?;
        let epoch = self.replace(&checkpoint).await?;
        Ok(Checkpoint { epoch, ..checkpoint })
    }

    /// Copies the checkpoint into another store.
    ///
    /// # Errors
    /// Fails if this store is empty or unreadable, or if `to` cannot be written.
    pub(crate) async fn copy_to(&mut self, to: &mut Self) -> Result<Checkpoint, Error> {
        self.await_open_transactions(SETTLE_LIMIT).await?;
        let checkpoint = self.load().await?.ok_or(checkpoint::Error::Empty)?;
        let epoch = to.replace(&checkpoint).await?;
        Ok(Checkpoint { epoch, ..checkpoint })
    }
}

impl Checkpoints for AnyStore {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Checkpoint>, Error> {
        match self {
            Self::Own(store) => Ok(store.load().await?),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.load().await?),
        }
    }

    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        match self {
            Self::Own(store) => Ok(store.claim(checkpoint).await?),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.claim(checkpoint).await?),
        }
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), Error> {
        match self {
            Self::Own(store) => Ok(store.save(checkpoint).await?),
            #[cfg(feature = "kafka")]
            Self::Kafka(topic) => Ok(topic.save(checkpoint).await?),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use walpost_core::codes;

    #[cfg(feature = "kafka")]
    use walpost_core::diagnostics::failure::Failure;
    use walpost_core::position::{SystemIdentifier, Timeline};
    use walpost_core::protocol::lsn::Lsn;
    use walpost_core::wal::startup::SlotKind;
    use walpost_postgres::checkpoint::FileStore;
    use walpost_testkit::servers::Scratch;

    use super::*;

    fn file(kind: ErrorKind) -> Error {
        checkpoint::Error::File { path: "c".into(), action: "write", source: kind.into() }.into()
    }

    #[tokio::test]
    async fn adopts_copies_and_forgets_checkpoint() {
        let directory = Scratch::new("store").unwrap();
        let at = |name: &str| AnyStore::Own(Store::file(FileStore::new(directory.path().join(name))));
        let (mut store, mut other) = (at("a"), at("b"));
        let server = ServerState {
            system: SystemIdentifier(7),
            timeline: Timeline(2),
            history: None,
            flushed: Lsn::new(100),
            in_recovery: false,
            database: "app".to_owned(),
        };
        let mut slot = SlotState {
            name: "walpost".to_owned(),
            kind: SlotKind::Logical,
            temporary: false,
            plugin: Some("pgoutput".to_owned()),
            database: Some("app".to_owned()),
            active_pid: None,
            restart: None,
            confirmed: Some(Lsn::new(5)),
            lost: None,
        };
        let expected = Expected {
            relay: "relay".to_owned(),
            database: "app".to_owned(),
            slot: "walpost".to_owned(),
            plugin: "pgoutput".to_owned(),
            is_exactly_once: false,
        };
        let adoptable = at_slot(&server, &slot, &expected).unwrap();
        let older = Checkpoint { timeline: Timeline(3), position: Lsn::new(10), ..adoptable };
        store.replace(&older).await.unwrap();
        let adopted = store.adopt_slot(&server, &slot, &expected).await.unwrap();
        assert_eq!((adopted.position, adopted.epoch, adopted.timeline), (Lsn::new(5), Epoch(2), Timeline(2)));
        assert_eq!(store.load().await.unwrap(), Some(adopted.clone()));
        store.copy_to(&mut other).await.unwrap();
        assert_eq!(other.load().await.unwrap().unwrap().position, adopted.position);
        assert!(store.forget().await.unwrap());
        assert!(!store.forget().await.unwrap());
        assert!(matches!(store.copy_to(&mut other).await, Err(Error::Own(checkpoint::Error::Empty))));
        slot.confirmed = None;
        assert!(matches!(
            store.adopt_slot(&server, &slot, &expected).await,
            Err(Error::Own(checkpoint::Error::NoPosition { .. }))
        ));
        std::fs::write(directory.path().join("a"), "damaged").unwrap();
        slot.confirmed = Some(Lsn::new(6));
        store.adopt_slot(&server, &slot, &expected).await.unwrap();
    }

    #[test]
    fn exit_code_identifies_failed_component() {
        let unreachable = checkpoint::Error::Postgres { source: walpost_postgres::Error::Ended };
        let value = checkpoint::Error::Value { field: "epoch", value: "-1".to_owned() };
        let cases: Vec<(Error, Exit)> = vec![
            (unreachable.into(), Exit::Unreachable),
            (
                checkpoint::Error::NoPosition { slot: "s".to_owned(), reason: "r".to_owned() }.into(),
                Exit::SourceRefused,
            ),
            (checkpoint::Error::SlotKeepsNothing.into(), Exit::Configuration),
            (checkpoint::Error::NotClaimed.into(), Exit::Unexpected),
            (checkpoint::Error::Locked { path: "c".into() }.into(), Exit::CheckpointRefused),
            (checkpoint::Error::Fenced { ours: 1, theirs: 2 }.into(), Exit::CheckpointRefused),
            (checkpoint::Error::Gone { relay: "r".to_owned() }.into(), Exit::CheckpointRefused),
            (checkpoint::Error::Empty.into(), Exit::CheckpointRefused),
            (value.into(), Exit::CheckpointRefused),
            (file(ErrorKind::PermissionDenied), Exit::CheckpointRefused),
        ];
        for (error, exit) in cases {
            assert_eq!(error.exit(), exit, "{error}");
        }
    }

    #[cfg(feature = "kafka")]
    #[test]
    fn exit_code_distinguishes_broker_errors_from_bad_content() {
        let topic = || "c".to_owned();
        let damaged =
            CheckpointError::Damaged { relay: "r".to_owned(), topic: topic(), reason: "it is empty".to_owned() };
        for (error, exit) in [
            (
                CheckpointError::Read(ReadError::Unreachable { servers: "h:1".to_owned(), reason: "r".to_owned() }),
                Exit::Unreachable,
            ),
            (
                CheckpointError::Write(Failure::new(
                    FailureClass::Sink,
                    Problem::new(codes::SINK_UNREACHABLE, "unreachable"),
                )),
                Exit::Unreachable,
            ),
            (
                CheckpointError::Write(Failure::new(
                    FailureClass::Configuration,
                    Problem::new(codes::UNEXPECTED, "no ACL"),
                )),
                Exit::SinkRefused,
            ),
            (CheckpointError::Read(ReadError::Missing { topic: topic() }), Exit::SinkRefused),
            (CheckpointError::Read(ReadError::Forbidden { topic: topic() }), Exit::SinkRefused),
            (
                CheckpointError::Read(ReadError::Locked { servers: "h:1".to_owned(), reason: "r".to_owned() }),
                Exit::SinkRefused,
            ),
            (CheckpointError::NewerFormat { found: 9 }, Exit::CheckpointRefused),
            (damaged, Exit::CheckpointRefused),
        ] {
            let error = Error::from(error);
            assert_eq!(error.exit(), exit, "{error}");
        }
    }

    #[test]
    fn file_errors_are_retried_while_streaming() {
        for (error, at_start, streaming) in [
            (file(ErrorKind::StorageFull), true, true),
            (file(ErrorKind::ReadOnlyFilesystem), false, true),
            (file(ErrorKind::NotFound), false, true),
            (checkpoint::Error::Fenced { ours: 1, theirs: 2 }.into(), false, false),
            (checkpoint::Error::NewerFormat { found: 9 }.into(), false, false),
        ] {
            assert_eq!((error.is_retried(), error.is_retried_while_streaming()), (at_start, streaming), "{error}");
        }
    }

    #[cfg(feature = "kafka")]
    #[test]
    fn only_topic_access_errors_become_retriable_while_streaming() {
        let topic = || "c".to_owned();
        for (error, at_start, streaming) in [
            (CheckpointError::Read(ReadError::Missing { topic: topic() }), false, true),
            (CheckpointError::Read(ReadError::Forbidden { topic: topic() }), false, true),
            (
                CheckpointError::Read(ReadError::Locked { servers: "h:1".to_owned(), reason: "r".to_owned() }),
                false,
                true,
            ),
            (CheckpointError::Read(ReadError::Deadline { topic: topic() }), true, true),
            (
                CheckpointError::Write(Failure::new(
                    FailureClass::Configuration,
                    Problem::new(codes::UNEXPECTED, "no ACL"),
                )),
                false,
                false,
            ),
            (CheckpointError::NewerFormat { found: 9 }, false, false),
        ] {
            let error = Error::from(error);
            assert_eq!((error.is_retried(), error.is_retried_while_streaming()), (at_start, streaming), "{error}");
        }
    }
}
