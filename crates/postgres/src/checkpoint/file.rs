//! Stores the checkpoint in a file, which stays locked while the relay runs.
//!
//! Each write goes to a temporary file that is synced and then renamed, so a crash leaves either the old or the new
//! checkpoint intact. A checksum detects other damage, such as a disk error or a manual edit. A missing file means that
//! there is no checkpoint.
//!
//! # Format 1
//!
//! The file holds one JSON object with the members `checksum` and `checkpoint`. In Kafka, the record's key is the
//! relay's name, and its value is that inner object. Besides `format_version` and `relay`, it has these fields:
//!
//! - `system_identifier`, `timeline`, `database`, `slot`: These identify the WAL that the position belongs to.
//! - `position`: Every transaction before this LSN is settled.
//! - `commit_time_postgres_micros`: The last settled commit's time, in microseconds since 2000-01-01 UTC, if there was
//!   one.
//! - `epoch`: Each new writer increments it, and a previous writer can then no longer write.
//! - `settled_rows`: Present after taking over from Debezium in mid-transaction. The rows of transaction `commit_lsn`
//!   up to the LSN `through` are already published.
//!
//! The temporary file is `<path>.tmp`, and the lock is on `<path>.lock`.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch, SettledRows, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::Error;

/// A checkpoint file. The store also creates `<file>.lock`, and `<file>.tmp` during a write.
#[derive(Debug, Clone)]
pub struct FileStore {
    /// Blocking calls run on other threads and may outlive a cancelled caller, so the mutex serializes them.
    state: Arc<Mutex<State>>,
    path: PathBuf,
}

#[derive(Debug)]
struct State {
    path: PathBuf,
    /// The lock file, while the lock is held.
    lock: Option<Lock>,
    claimed: Option<Epoch>,
}

/// A locked file, which is unlocked when dropped.
///
/// Closing it is not enough: a child process, such as `source.password_command`, shares the lock between its `fork`
/// and its `exec` (see flock(2)).
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, closing the file still releases the lock.
        let _ = self.0.unlock();
    }
}

impl FileStore {
    /// Creates a store for this path without accessing it. The directory must exist by the first use.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self { state: Arc::new(Mutex::new(State { path: path.clone(), lock: None, claimed: None })), path }
    }

    pub(super) fn place(&self) -> String {
        self.path.display().to_string()
    }

    pub(super) async fn replace(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        let checkpoint = checkpoint.clone();
        self.blocking(move |state| state.replace(&checkpoint)).await
    }

    pub(super) async fn forget(&mut self) -> Result<bool, Error> {
        self.blocking(State::forget).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let state = Arc::clone(&self.state);
        // A poisoned mutex is safe to use, because each call starts from the file's content.
        let work = move || work(&mut state.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::spawn_blocking(work).await.unwrap_or(Err(Error::GivenUp))
    }
}

impl Checkpoints for FileStore {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Checkpoint>, Error> {
        self.blocking(|state| read(&state.path)).await
    }

    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        let checkpoint = checkpoint.clone();
        self.blocking(move |state| state.claim(&checkpoint)).await
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let checkpoint = checkpoint.clone();
        self.blocking(move |state| state.save(&checkpoint)).await
    }
}

impl State {
    fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        self.acquire()?;
        let claimed = checkpoint.claimed(read(&self.path)?.as_ref());
        write(&self.path, &claimed)?;
        self.claimed = Some(claimed.epoch);
        Ok(claimed.epoch)
    }

    /// Reads the file first, because the lock file may have been removed and another process may have claimed the
    /// checkpoint since.
    fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let ours = self.claimed.ok_or(Error::NotClaimed)?;
        let stored = read(&self.path)?.ok_or_else(|| Error::Gone { relay: checkpoint.relay.clone() })?;
        if stored.epoch != ours {
            return Err(Error::Fenced { ours: ours.0, theirs: stored.epoch.0 });
        }
        if stored.position > checkpoint.position {
            return Err(Error::Backwards { stored: stored.position, offered: checkpoint.position });
        }
        let commit_time = checkpoint.commit_time.or(stored.commit_time);
        write(&self.path, &Checkpoint { epoch: ours, commit_time, ..checkpoint.clone() })
    }

    /// Also overwrites a damaged file, because that is how an operator repairs it.
    fn replace(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        self.while_locked(|path| {
            let stored = match read(path) {
                Err(Error::Damaged { .. } | Error::Value { .. }) => None,
                stored => stored?,
            };
            let epoch = next_epoch(stored.as_ref());
            write(path, &Checkpoint { epoch, ..checkpoint.clone() })?;
            Ok(epoch)
        })
    }

    fn forget(&mut self) -> Result<bool, Error> {
        self.while_locked(|path| match fs::remove_file(path) {
            Ok(()) => sync_directory(path).map(|()| true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(source) => Err(Error::File { path: path.to_owned(), action: "remove", source }),
        })
    }

    /// Runs `operation` under the lock. Releases the lock afterwards, unless this store has claimed the checkpoint.
    fn while_locked<T>(&mut self, operation: impl FnOnce(&Path) -> Result<T, Error>) -> Result<T, Error> {
        self.acquire()?;
        let outcome = operation(&self.path);
        if self.claimed.is_none() {
            self.lock = None;
        }
        outcome
    }

    fn acquire(&mut self) -> Result<(), Error> {
        if self.lock.is_some() {
            return Ok(());
        }
        let path = with_suffix(&self.path, "lock");
        let failed = |source| Error::File { path: path.clone(), action: "lock", source };
        let lock = File::options().create(true).truncate(false).write(true).open(&path).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => self.lock = Some(Lock(lock)),
            Err(TryLockError::WouldBlock) => return Err(Error::Locked { path: self.path.clone() }),
            Err(TryLockError::Error(source)) => return Err(failed(source)),
        }
        Ok(())
    }
}

fn next_epoch(stored: Option<&Checkpoint>) -> Epoch {
    Epoch(stored.map_or(0, |stored| stored.epoch.0).saturating_add(1))
}

fn with_suffix(path: &Path, extension: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(extension);
    PathBuf::from(name)
}

fn read(path: &Path) -> Result<Option<Checkpoint>, Error> {
    match fs::read(path) {
        Ok(bytes) => decode(path, &bytes).map(Some),
        // If the directory is missing too, its volume may be unmounted, so the checkpoint may still exist.
        Err(error) if error.kind() == io::ErrorKind::NotFound && directory_of(path).is_dir() => Ok(None),
        Err(source) => Err(Error::File { path: path.to_owned(), action: "read", source }),
    }
}

fn write(path: &Path, checkpoint: &Checkpoint) -> Result<(), Error> {
    let temporary = with_suffix(path, "tmp");
    let bytes = encode(path, checkpoint)?;
    let failed = |source| Error::File { path: path.to_owned(), action: "write", source };
    let mut file = File::create(&temporary).map_err(failed)?;
    file.write_all(&bytes).and_then(|()| file.sync_all()).map_err(failed)?;
    fs::rename(&temporary, path).map_err(failed)?;
    sync_directory(path)
}

/// Syncs the directory that contains `path`, which makes a rename or removal durable.
fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(directory_of(path)).and_then(|directory| directory.sync_all()).map_err(|source| Error::File {
        path: path.to_owned(),
        action: "sync",
        source,
    })
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The content of the file: the checkpoint and a checksum of its JSON text.
#[derive(Serialize, Deserialize)]
struct Document {
    checksum: String,
    checkpoint: Body,
}

#[derive(Serialize, Deserialize)]
struct Body {
    format_version: u32,
    relay: String,
    /// A string, because many JSON parsers round large numbers.
    system_identifier: String,
    timeline: u32,
    database: String,
    slot: String,
    position: String,
    commit_time_postgres_micros: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settled_rows: Option<Rows>,
    epoch: u64,
}

#[derive(Serialize, Deserialize)]
struct Rows {
    commit_lsn: String,
    through: String,
}

/// Parsed first, to distinguish a newer format from a damaged file.
#[derive(Deserialize)]
struct Format {
    checkpoint: FormatVersion,
}

#[derive(Deserialize)]
struct FormatVersion {
    format_version: u32,
}

fn encode(path: &Path, checkpoint: &Checkpoint) -> Result<Vec<u8>, Error> {
    let body = Body {
        format_version: Checkpoint::FORMAT_VERSION,
        relay: checkpoint.relay.clone(),
        system_identifier: checkpoint.system.0.to_string(),
        timeline: checkpoint.timeline.0,
        database: checkpoint.database.clone(),
        slot: checkpoint.slot.clone(),
        position: checkpoint.position.to_string(),
        commit_time_postgres_micros: checkpoint.commit_time.map(Timestamp::postgres_micros),
        settled_rows: checkpoint
            .settled_rows
            .map(|rows| Rows { commit_lsn: rows.commit_lsn.to_string(), through: rows.through.to_string() }),
        epoch: checkpoint.epoch.0,
    };
    let failed =
        |error: serde_json::Error| Error::File { path: path.to_owned(), action: "write", source: error.into() };
    let document = Document { checksum: checksum(&body).map_err(failed)?, checkpoint: body };
    let mut bytes = serde_json::to_vec_pretty(&document).map_err(failed)?;
    bytes.push(b'\n');
    Ok(bytes)
}

fn decode(path: &Path, bytes: &[u8]) -> Result<Checkpoint, Error> {
    let damaged = |reason: String| Error::Damaged { path: path.to_owned(), reason };
    if bytes.is_empty() {
        return Err(damaged("it is empty".to_owned()));
    }
    if let Ok(format) = serde_json::from_slice::<Format>(bytes)
        && format.checkpoint.format_version > Checkpoint::FORMAT_VERSION
    {
        return Err(Error::NewerFormat { found: format.checkpoint.format_version });
    }
    let document: Document = serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
    let body = document.checkpoint;
    if checksum(&body).ok() != Some(document.checksum) {
        return Err(damaged("its checksum does not match its content".to_owned()));
    }
    let value = |field, value: &str| Error::Value { field, value: value.to_owned() };
    let system = body.system_identifier.parse().map_err(|_| value("system_identifier", &body.system_identifier))?;
    let lsn = |field, text: &str| text.parse::<Lsn>().map_err(|_| value(field, text));
    let position = lsn("position", &body.position)?;
    let settled = |rows: &Rows| {
        let commit_lsn = lsn("settled_rows.commit_lsn", &rows.commit_lsn)?;
        Ok(SettledRows { commit_lsn, through: lsn("settled_rows.through", &rows.through)? })
    };
    let settled_rows = body.settled_rows.as_ref().map(settled).transpose()?;
    Ok(Checkpoint {
        relay: body.relay,
        system: SystemIdentifier(system),
        timeline: Timeline(body.timeline),
        database: body.database,
        slot: body.slot,
        position,
        commit_time: body.commit_time_postgres_micros.map(Timestamp::from_postgres_micros),
        settled_rows,
        epoch: Epoch(body.epoch),
    })
}

/// Returns the FNV-1a hash of the body's compact JSON. It only has to detect accidental damage, not tampering.
fn checksum(body: &Body) -> Result<String, serde_json::Error> {
    const OFFSET: u64 = 0xCBF2_9CE4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01B3;
    let text = serde_json::to_vec(body)?;
    let sum = text.iter().fold(OFFSET, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(PRIME));
    Ok(format!("{sum:016x}"))
}

#[cfg(test)]
mod tests;
