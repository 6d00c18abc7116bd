//! Checkpoint stores: a row in the source database, a file, or only the slot's confirmed position.
//!
//! A store only moves forward, and accepts writes only from the process that claimed its current epoch. It does not
//! check that the checkpoint matches the server; `walpost_core::wal::startup` does that.

mod file;
mod postgres;
mod slot;

use std::io::{self, ErrorKind};
use std::path::PathBuf;

pub use file::FileStore;
pub use postgres::PostgresStore;
pub use slot::SlotStore;
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::{Expected, ServerState, SlotState};

use crate::client::error::Class;

/// Why a checkpoint could not be read or written.
#[derive(Debug)]
pub enum Error {
    /// The source database was unreachable or returned an error.
    Postgres {
        /// The underlying error.
        source: crate::client::error::Error,
    },
    /// Another writer has claimed the checkpoint.
    Fenced {
        /// The epoch that this process claimed.
        ours: u64,
        /// The stored epoch.
        theirs: u64,
    },
    /// The position to save is older than the stored one.
    Backwards {
        /// The stored position.
        stored: Lsn,
        /// The rejected position.
        offered: Lsn,
    },
    /// The checkpoint was removed while it was in use.
    Gone {
        /// The name of the relay.
        relay: String,
    },
    /// The process tried to save the checkpoint without claiming it first.
    NotClaimed,
    /// A newer version of walpost wrote the checkpoint.
    NewerFormat {
        /// The stored format version.
        found: u32,
    },
    /// A stored field has an invalid value.
    Value {
        /// The name of the field.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
    /// An operation on the checkpoint file failed.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The operation that failed, as a verb such as "read".
        action: &'static str,
        /// The underlying error.
        source: io::Error,
    },
    /// The file does not contain a complete, valid checkpoint.
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with the content.
        reason: String,
    },
    /// Another process holds the lock on the file.
    Locked {
        /// The path of the file.
        path: PathBuf,
    },
    /// There is nothing to copy.
    Empty,
    /// The slot cannot be adopted.
    NoPosition {
        /// The name of the slot.
        slot: String,
        /// Why the slot has no usable position.
        reason: String,
    },
    /// The `slot` store has no checkpoint of its own to replace or remove.
    SlotKeepsNothing,
    /// The process began to shut down during the write.
    GivenUp,
}

walpost_core::error_with_problem!(Error);

impl Error {
    /// Returns what failed and why, with the next step if there is one.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let adopt_slot =
            || Hint::new("to resume from the slot's confirmed position, run: ").walpost("repair --adopt-slot --yes");
        match self {
            Self::Postgres { source } => {
                let what = "cannot access the checkpoint in the source database";
                Problem::new(codes::CHECKPOINT_UNREACHABLE, what).because(source)
            }
            Self::Fenced { ours, theirs } => Problem::new(codes::CHECKPOINT_FENCED, "cannot write the checkpoint")
                .cause(format!("it was claimed by another process (epoch {theirs}, ours is {ours})"))
                .hint("run only one relay per slot (the relay that claimed the checkpoint keeps running)"),
            Self::Backwards { stored, offered } => {
                let what = format!("cannot move the checkpoint back from {stored} to {offered}");
                let hint =
                    Hint::new("restart the relay; to see the stored checkpoint, run: ").walpost("checkpoint show");
                Problem::new(codes::CHECKPOINT_BACKWARDS, what).hint(hint)
            }
            Self::Gone { relay } => {
                let what = format!("the checkpoint of relay \"{relay}\" was removed while the relay was running");
                Problem::new(codes::CHECKPOINT_REMOVED, what)
                    .hint("restart the relay, which then compares the slot and the checkpoint again")
            }
            Self::NotClaimed => Problem::new(codes::CHECKPOINT_NOT_CLAIMED, "cannot save the checkpoint")
                .cause("this process has not claimed it"),
            Self::NewerFormat { found } => {
                let newest = Checkpoint::FORMAT_VERSION;
                let what =
                    format!("the checkpoint has format {found}, but this walpost only supports formats up to {newest}");
                Problem::new(codes::CHECKPOINT_FORMAT_NEWER, what)
                    .hint("run the walpost version that wrote it, or a newer one")
            }
            Self::Value { field, value } => {
                let what = format!("the stored checkpoint has an invalid {field}");
                Problem::new(codes::CHECKPOINT_DAMAGED, what).cause(format!("\"{value}\"")).hint(adopt_slot())
            }
            Self::File { path, action, source } => {
                let what = format!("cannot {action} the checkpoint file {}", path.display());
                let hint = file_hint(source).unwrap_or_default();
                Problem::new(codes::CHECKPOINT_FILE_FAILED, what).cause(chain(source)).hint(hint)
            }
            Self::Damaged { path, reason } => {
                let what = format!("the checkpoint file {} is damaged", path.display());
                Problem::new(codes::CHECKPOINT_DAMAGED, what).cause(reason).hint(adopt_slot())
            }
            Self::Locked { path } => {
                let what = format!("the checkpoint file {} is in use by another process", path.display());
                Problem::new(codes::CHECKPOINT_FILE_LOCKED, what)
                    .hint("stop the other process, or give this relay its own file in checkpoint.path")
            }
            Self::Empty => Problem::new(codes::CHECKPOINT_EMPTY, "there is no checkpoint to copy")
                .hint(Hint::new("to see what a store contains, run: ").walpost("checkpoint show")),
            Self::NoPosition { slot, reason } => {
                let what = format!("cannot adopt the position of slot \"{slot}\"");
                let hint = Hint::new("drop the slot with pg_drop_replication_slot, then run: ").walpost("init");
                Problem::new(codes::SLOT_NOT_ADOPTABLE, what).cause(reason).hint(hint)
            }
            Self::SlotKeepsNothing => {
                Problem::new(codes::CHECKPOINT_STORE_IS_SLOT, "the \"slot\" store has no checkpoint of its own")
                    .cause("it only uses the slot's confirmed position")
                    .hint("choose a store that keeps a checkpoint (postgres or file)")
            }
            Self::GivenUp => Problem::new(codes::CHECKPOINT_WRITE_FAILED, "cannot write the checkpoint file")
                .cause("the process is shutting down"),
        }
    }

    /// Classifies the error as retryable or as needing an operator.
    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::Postgres { source } => source.class(),
            Self::File { source, .. } if file_hint(source).is_some() => Class::NeedsOperator,
            Self::File { .. } | Self::GivenUp => Class::Transient,
            Self::Locked { .. }
            | Self::Fenced { .. }
            | Self::Gone { .. }
            | Self::Backwards { .. }
            | Self::NewerFormat { .. }
            | Self::Damaged { .. }
            | Self::Value { .. }
            | Self::Empty
            | Self::NoPosition { .. }
            | Self::SlotKeepsNothing => Class::NeedsOperator,
            Self::NotClaimed => Class::Unforeseen,
        }
    }

    /// Returns whether the error persists until an operator takes the step in its hint.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        self.class() == Class::NeedsOperator
    }

    /// Returns whether the login to PostgreSQL failed.
    #[must_use]
    pub fn is_login_failure(&self) -> bool {
        matches!(self, Self::Postgres { source } if source.is_login_failure())
    }
}

/// Returns the next step for a file error that needs an operator: a wrong path, missing permissions or a read-only file
/// system. Other errors, such as a full disk, may clear up.
fn file_hint(error: &io::Error) -> Option<&'static str> {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
            Some("create its directory, or set checkpoint.path to a file in an existing directory")
        }
        ErrorKind::PermissionDenied => Some(
            "let the user that walpost runs as read and write the file and its directory, or correct checkpoint.path",
        ),
        ErrorKind::ReadOnlyFilesystem => Some(
            "remount the read-only file system as writable, or set checkpoint.path to a file on another file system",
        ),
        _ => None,
    }
}

/// The checkpoint store that the configuration selects.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one or two of them")]
pub enum Store {
    /// A row in the source database.
    Postgres(Box<PostgresStore>),
    /// A file.
    File(FileStore),
    /// Only the slot's confirmed position.
    Slot(Box<SlotStore>),
}

impl Store {
    /// Wraps a store that uses a row in the source database.
    #[must_use]
    pub fn postgres(store: PostgresStore) -> Self {
        Self::Postgres(Box::new(store))
    }

    /// Wraps a store that uses a file.
    #[must_use]
    pub fn file(store: FileStore) -> Self {
        Self::File(store)
    }

    /// Wraps a store that uses only the slot.
    #[must_use]
    pub fn slot(store: SlotStore) -> Self {
        Self::Slot(Box::new(store))
    }

    /// Describes where the checkpoint is stored, for use in messages.
    #[must_use]
    pub fn place(&self) -> String {
        match self {
            Self::Postgres(store) => store.place(),
            Self::File(store) => store.place(),
            Self::Slot(store) => store.place(),
        }
    }

    /// Returns whether the store keeps a checkpoint separately from the slot.
    #[must_use]
    pub fn keeps_a_checkpoint(&self) -> bool {
        !matches!(self, Self::Slot(_))
    }

    /// Overwrites the checkpoint, even with an older position, for operator commands. It increments the epoch, which
    /// fences any relay that is still running.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn replace(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        match self {
            Self::Postgres(store) => store.replace(checkpoint).await,
            Self::File(store) => store.replace(checkpoint).await,
            Self::Slot(_) => Err(Error::SlotKeepsNothing),
        }
    }

    /// Removes the checkpoint and returns whether one existed. A relay that is still running then fails.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn forget(&mut self) -> Result<bool, Error> {
        match self {
            Self::Postgres(store) => store.forget().await,
            Self::File(store) => store.forget().await,
            Self::Slot(_) => Err(Error::SlotKeepsNothing),
        }
    }
}

impl Checkpoints for Store {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Checkpoint>, Error> {
        match self {
            Self::Postgres(store) => store.load().await,
            Self::File(store) => store.load().await,
            Self::Slot(store) => store.load().await,
        }
    }

    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        match self {
            Self::Postgres(store) => store.claim(checkpoint).await,
            Self::File(store) => store.claim(checkpoint).await,
            Self::Slot(store) => store.claim(checkpoint).await,
        }
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), Error> {
        match self {
            Self::Postgres(store) => store.save(checkpoint).await,
            Self::File(store) => store.save(checkpoint).await,
            Self::Slot(store) => store.save(checkpoint).await,
        }
    }
}

/// Builds a checkpoint at the slot's confirmed position, for a relay's first start or for `repair --adopt-slot`.
///
/// # Errors
/// The slot has been invalidated, or has no confirmed position.
pub fn at_slot(server: &ServerState, slot: &SlotState, expected: &Expected) -> Result<Checkpoint, Error> {
    let no_position = |reason: &str| Error::NoPosition { slot: slot.name.clone(), reason: reason.to_owned() };
    if let Some(reason) = &slot.lost {
        return Err(no_position(reason));
    }
    let position = slot.confirmed.filter(|lsn| lsn.is_valid()).ok_or_else(|| no_position("it was never confirmed"))?;
    Ok(Checkpoint {
        relay: expected.relay.clone(),
        system: server.system,
        timeline: server.timeline,
        database: expected.database.clone(),
        slot: expected.slot.clone(),
        position,
        commit_time: None,
        settled_rows: None,
        epoch: Epoch(0),
    })
}
