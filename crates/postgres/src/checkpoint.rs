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
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::hint::command;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::{Expected, ServerState, SlotState};

use crate::client::error::{Class, needs_operator};

/// Why a checkpoint could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source database was unreachable or returned an error.
    #[error("[checkpoint_unreachable] cannot access the checkpoint in the source database")]
    Postgres {
        /// The underlying error.
        #[source]
        source: crate::client::error::Error,
    },
    /// Another writer has claimed the checkpoint.
    #[error(
        "[checkpoint_fenced] cannot write the checkpoint: it was claimed by another process \
         (epoch {theirs}, ours is {ours})"
    )]
    Fenced {
        /// The epoch that this process claimed.
        ours: u64,
        /// The stored epoch.
        theirs: u64,
    },
    /// The position to save is older than the stored one.
    #[error("[checkpoint_backwards] cannot move the checkpoint back from {stored} to {offered}")]
    Backwards {
        /// The stored position.
        stored: Lsn,
        /// The rejected position.
        offered: Lsn,
    },
    /// The checkpoint was removed while it was in use.
    #[error("[checkpoint_removed] the checkpoint of relay \"{relay}\" was removed while the relay was running")]
    Gone {
        /// The name of the relay.
        relay: String,
    },
    /// The process tried to save the checkpoint without claiming it first.
    #[error("[checkpoint_not_claimed] cannot save the checkpoint: this process has not claimed it")]
    NotClaimed,
    /// A newer version of walpost wrote the checkpoint.
    #[error(
        "[checkpoint_format_newer] the checkpoint has format {found}, but this walpost only supports formats up to {}",
        Checkpoint::FORMAT_VERSION
    )]
    NewerFormat {
        /// The stored format version.
        found: u32,
    },
    /// A stored field has an invalid value.
    #[error("[checkpoint_damaged] the stored checkpoint has an invalid {field}: \"{value}\"")]
    Value {
        /// The name of the field.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
    /// An operation on the checkpoint file failed.
    #[error("[checkpoint_file_failed] cannot {action} the checkpoint file {}", .path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The operation that failed, as a verb such as "read".
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The file does not contain a complete, valid checkpoint.
    #[error("[checkpoint_damaged] the checkpoint file {} is damaged: {reason}", .path.display())]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with the content.
        reason: String,
    },
    /// Another process holds the lock on the file.
    #[error("[checkpoint_file_locked] the checkpoint file {} is in use by another process", .path.display())]
    Locked {
        /// The path of the file.
        path: PathBuf,
    },
    /// There is nothing to copy.
    #[error("[checkpoint_empty] there is no checkpoint to copy")]
    Empty,
    /// The slot cannot be adopted.
    #[error("[slot_not_adoptable] cannot adopt the position of slot \"{slot}\": {reason}")]
    NoPosition {
        /// The name of the slot.
        slot: String,
        /// Why the slot has no usable position.
        reason: String,
    },
    /// The `slot` store has no checkpoint of its own to replace or remove.
    #[error(
        "[checkpoint_store_is_slot] the \"slot\" store has no checkpoint of its own: it only uses the slot's \
         confirmed position"
    )]
    SlotKeepsNothing,
    /// The process began to shut down during the write.
    #[error("[checkpoint_write_failed] cannot write the checkpoint file: the process is shutting down")]
    GivenUp,
}

impl Error {
    /// Classifies the error as retryable or as needing an operator.
    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::Postgres { source } => source.class(),
            Self::File { source, .. } => classify_file_error(source),
            Self::GivenUp => Class::Transient,
            Self::Locked { .. } => {
                Class::NeedsOperator("stop the other process, or give this relay its own file in checkpoint.path")
            }
            Self::Fenced { .. } => Class::NeedsOperator(
                "run only one relay per slot (the relay that claimed the checkpoint keeps running)",
            ),
            Self::Gone { .. } => {
                Class::NeedsOperator("restart the relay, which then compares the slot and the checkpoint again")
            }
            Self::Backwards { .. } => {
                needs_operator!("restart the relay; to see the stored checkpoint, run: {}", command("checkpoint show"))
            }
            Self::NewerFormat { .. } => Class::NeedsOperator("run the walpost version that wrote it, or a newer one"),
            Self::Damaged { .. } | Self::Value { .. } => {
                needs_operator!(
                    "to resume from the slot's confirmed position, run: {}",
                    command("checkpoint adopt-slot")
                )
            }
            Self::Empty => needs_operator!("to see what a store contains, run: {}", command("checkpoint show")),
            Self::NoPosition { .. } => {
                needs_operator!("drop the slot with pg_drop_replication_slot, then run: {}", command("init"))
            }
            Self::SlotKeepsNothing => Class::NeedsOperator("choose a store that keeps a checkpoint (postgres or file)"),
            Self::NotClaimed => Class::Unforeseen,
        }
    }

    /// Returns the next step for the operator, if the error needs one.
    #[must_use]
    pub fn remedy(&self) -> Option<&'static str> {
        match self.class() {
            Class::NeedsOperator(remedy) => Some(remedy),
            _ => None,
        }
    }
}

/// Classifies a file error. A wrong path, missing permissions and a read-only file system need an operator. Other
/// errors, such as a full disk, may clear up.
fn classify_file_error(error: &io::Error) -> Class {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
            Class::NeedsOperator("create its directory, or set checkpoint.path to a file in an existing directory")
        }
        ErrorKind::PermissionDenied => Class::NeedsOperator(
            "let the user that walpost runs as read and write the file and its directory, or correct checkpoint.path",
        ),
        ErrorKind::ReadOnlyFilesystem => Class::NeedsOperator(
            "remount the read-only file system as writable, or set checkpoint.path to a file on another file system",
        ),
        _ => Class::Transient,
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

/// Builds a checkpoint at the slot's confirmed position, for a relay's first start or for `adopt-slot`.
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
