//! Writes outbox rows like a real application: concurrently, and with some rollbacks.
//!
//! Each writer has its own connection. A transaction may write one row, write rows for several keys and tables, roll
//! back to a savepoint, write to an unpublished table, or roll back completely. Each row takes its key's next sequence
//! number under a row lock that is held until commit. Sequence numbers therefore follow commit order, which the checker
//! relies on. Writers lock keys in ascending order, so they never deadlock.
//!
//! Writers reconnect until an unreachable server is back. A commit that got no response is in doubt, so the writer
//! looks up one of its rows and counts them all if that row exists. The checker treats the final table contents as the
//! truth.

pub mod connection;
pub mod interleaved;
mod misfit;
pub(crate) mod random;
mod tables;
mod writer;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use connection::{block_on, connect};
pub use misfit::Misfit;
pub use tables::{NARROW_TOPIC, Outbox};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::servers;

/// How long the writers get to finish their transactions after a stop request.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// The configuration of a workload.
#[derive(Clone, Debug)]
pub struct Workload {
    url: String,
    outboxes: Vec<Outbox>,
    writers: u32,
    hot_keys: u32,
    cold_keys: u32,
    payload_bytes: u32,
    largest_payload: u32,
    large_rows: u32,
    misfit_one_in: u32,
    pause: Duration,
    transactions: Option<u64>,
    seed: u64,
}

impl Workload {
    /// Creates a workload with four writers, three hot keys, 200 cold keys and up to 400 bytes of payload padding. It
    /// runs at full speed until it is stopped.
    #[must_use]
    pub fn new(url: &str, outboxes: &[Outbox]) -> Self {
        Self {
            url: url.to_owned(),
            outboxes: outboxes.to_vec(),
            writers: 4,
            hot_keys: 3,
            cold_keys: 200,
            payload_bytes: 400,
            largest_payload: 0,
            large_rows: 0,
            misfit_one_in: 0,
            pause: Duration::ZERO,
            transactions: None,
            seed: 1,
        }
    }

    /// Sets the number of concurrent connections.
    #[must_use]
    pub fn writers(mut self, count: u32) -> Self {
        self.writers = count;
        self
    }

    /// Sets the number of hot and cold keys. Each set receives half of the rows.
    #[must_use]
    pub fn keys(mut self, hot: u32, cold: u32) -> Self {
        (self.hot_keys, self.cold_keys) = (hot, cold);
        self
    }

    /// Sets the maximum padding of a payload, in bytes.
    #[must_use]
    pub fn payload_bytes(mut self, largest: u32) -> Self {
        self.payload_bytes = largest;
        self
    }

    /// Pads one row in 200 with up to `largest` bytes.
    #[must_use]
    pub fn largest_payload(mut self, largest: u32) -> Self {
        self.largest_payload = largest;
        self
    }

    /// Makes one transaction in 200 a large one, with up to `largest` rows. Some of these are rolled back.
    #[must_use]
    pub fn large_rows(mut self, largest: u32) -> Self {
        self.large_rows = largest;
        self
    }

    /// Makes one row in `one_in` undeliverable (a [`Misfit`]), or one in `8 * one_in` for hot keys. The workload first
    /// writes one row of each kind, and rotates the hot keys as it runs. Every table must use
    /// [`with_misfits`](Outbox::with_misfits).
    #[must_use]
    pub fn misfits(mut self, one_in: u32) -> Self {
        self.misfit_one_in = one_in;
        self
    }

    /// Sets how long each writer pauses between transactions.
    #[must_use]
    pub fn pause(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }

    /// Stops the workload after `count` transactions across all writers.
    #[must_use]
    pub fn transactions(mut self, count: u64) -> Self {
        self.transactions = Some(count);
        self
    }

    /// Sets the random seed. With the same seed, each writer makes the same random choices.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Creates any missing tables.
    ///
    /// # Errors
    ///
    /// [`Error::Postgres`] if the server is unreachable or a statement fails.
    pub fn create(&self) -> Result<(), Error> {
        let script = tables::script(&self.outboxes, self.hot_keys + self.cold_keys);
        block_on(async { connect(&self.url).await?.batch_execute(&script).await })
            .map_err(|source| Error::Postgres { doing: "create the workload's tables", source })
    }

    /// Starts the writers.
    #[must_use]
    pub fn start(&self) -> Running {
        let state = Arc::new(State::of(self));
        let shared = Arc::clone(&state);
        let thread = thread::spawn(move || block_on(write_all(&shared)));
        Running { state, thread: Some(thread) }
    }

    /// Runs the workload to completion.
    ///
    /// # Errors
    ///
    /// Same as [`Running::finish`].
    pub fn run(&self, limit: Duration) -> Result<Report, Error> {
        self.start().finish(limit)
    }
}

/// The workload's counters. The database is authoritative, because an in-doubt commit may have succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Outbox rows whose commit was acknowledged, or was later found to have succeeded.
    pub committed_rows: u64,
    /// Outbox rows that were written and rolled back.
    pub rolled_back_rows: u64,
    /// Completed transactions of any kind.
    pub transactions: u64,
    /// Transactions whose `COMMIT` got no response.
    pub in_doubt: u64,
    /// Transactions that failed before `COMMIT`.
    pub failed: u64,
    /// Transactions in progress.
    pub open: u64,
}

/// A workload failure.
#[derive(thiserror::Error)]
pub enum Error {
    /// A PostgreSQL call failed.
    #[error("cannot {doing}: {source}")]
    Postgres {
        /// The failed operation.
        doing: &'static str,
        /// The underlying error.
        source: tokio_postgres::Error,
    },
    /// A condition did not become true in time.
    #[error("timed out after {limit:?} waiting for {waiting_for} (last writer error: {trouble}, {report:?})")]
    TimedOut {
        /// The condition.
        waiting_for: String,
        /// The timeout.
        limit: Duration,
        /// The last error that any writer got.
        trouble: String,
        /// The counters at the time of the timeout.
        report: Report,
    },
}

/// Same as `Display`, because the text appears in test failures.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A running workload. Dropping it stops the writers.
#[derive(Debug)]
pub struct Running {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

impl Running {
    /// Returns the current counters.
    #[must_use]
    pub fn report(&self) -> Report {
        self.state.report()
    }

    /// Waits until `count` outbox rows are committed.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if that does not happen within `limit`.
    pub fn wait_for_rows(&self, count: u64, limit: Duration) -> Result<(), Error> {
        self.wait(&format!("{count} committed rows"), limit, || self.report().committed_rows >= count)
    }

    /// Waits until `count` more outbox rows are committed.
    ///
    /// # Errors
    ///
    /// Same as [`Running::wait_for_rows`].
    pub fn wait_for_more_rows(&self, count: u64, limit: Duration) -> Result<(), Error> {
        self.wait_for_rows(self.report().committed_rows + count, limit)
    }

    /// Stops the writers after their current transactions. Waits at most ten seconds for an unresponsive server.
    #[must_use]
    pub fn stop(mut self) -> Report {
        self.shut_down();
        self.report()
    }

    /// Waits until the configured number of transactions has run.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if that does not happen within `limit`.
    pub fn finish(self, limit: Duration) -> Result<Report, Error> {
        let is_done = || self.thread.as_ref().is_none_or(JoinHandle::is_finished);
        self.wait("the workload to finish", limit, is_done)?;
        Ok(self.stop())
    }

    fn wait(&self, what: &str, limit: Duration, condition: impl FnMut() -> bool) -> Result<(), Error> {
        servers::wait_until(what, limit, condition).map(drop).map_err(|_| Error::TimedOut {
            waiting_for: what.to_owned(),
            limit,
            trouble: self.state.last_error(),
            report: self.report(),
        })
    }

    fn shut_down(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.state.is_stopping.store(true, Ordering::Relaxed);
        let ended = servers::wait_until("the writers to stop", STOP_LIMIT, || thread.is_finished());
        if ended.is_err() {
            self.state.abandon.notify_one();
        }
        // If a writer panicked, it has already printed its message.
        let _ = thread.join();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shut_down();
    }
}

/// State shared by the writers.
#[derive(Debug)]
struct State {
    workload: Workload,
    is_stopping: AtomicBool,
    abandon: Notify,
    begun: AtomicU64,
    committed_rows: AtomicU64,
    rolled_back_rows: AtomicU64,
    transactions: AtomicU64,
    in_doubt: AtomicU64,
    failed: AtomicU64,
    open: AtomicU64,
    last_error: std::sync::Mutex<Option<String>>,
}

impl State {
    fn of(workload: &Workload) -> Self {
        Self {
            workload: workload.clone(),
            is_stopping: AtomicBool::new(false),
            abandon: Notify::new(),
            begun: AtomicU64::new(0),
            committed_rows: AtomicU64::new(0),
            rolled_back_rows: AtomicU64::new(0),
            transactions: AtomicU64::new(0),
            in_doubt: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            open: AtomicU64::new(0),
            last_error: std::sync::Mutex::new(None),
        }
    }

    /// Returns the number of the next transaction, or `None` if the workload is finished.
    fn next_transaction(&self) -> Option<u64> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return None;
        }
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        self.workload.transactions.is_none_or(|count| number < count).then_some(number)
    }

    fn last_error(&self) -> String {
        let last_error = self.last_error.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        last_error.clone().unwrap_or_else(|| "none".to_owned())
    }

    fn report(&self) -> Report {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Report {
            committed_rows: read(&self.committed_rows),
            rolled_back_rows: read(&self.rolled_back_rows),
            transactions: read(&self.transactions),
            in_doubt: read(&self.in_doubt),
            failed: read(&self.failed),
            open: read(&self.open),
        }
    }
}

async fn write_all(state: &Arc<State>) {
    if state.workload.misfit_one_in > 0 {
        writer::write_initial_misfits(state).await;
    }
    let mut writers = JoinSet::new();
    for writer in 0..state.workload.writers {
        writers.spawn(writer::write(Arc::clone(state), writer));
    }
    tokio::select! {
        _ = writers.join_all() => {}
        () = state.abandon.notified() => {}
    }
}

#[cfg(test)]
mod tests;
