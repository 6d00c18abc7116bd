//! A sink that writes one JSON object per line to standard output.
//!
//! Writing to a pipe blocks when nothing reads it, so a dedicated thread writes, fed by a queue that is bounded in
//! records and bytes. The relay's event loop never blocks. It only sees a full queue.
//!
//! A record is acknowledged once its line is written and flushed, so that the reader or the kernel has it. Durability
//! is then up to the reader. The first write error closes the sink, and a partly written line is never repaired.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, Window};
use walpost_core::problem::Problem;
use walpost_core::record::Record;

use super::line;
use crate::config::settings::Limits;

/// The size of one write, which is the most that a reset waits for. It matches the capacity of a Linux pipe.
const CHUNK_BYTES: usize = 64 * 1024;

/// How long to wait before retrying a write to a full non-blocking pipe.
const BLOCKED_PAUSE: Duration = Duration::from_millis(5);

/// A sink that writes JSON lines from a dedicated thread.
#[derive(Debug)]
pub(crate) struct Stdout {
    shared: Arc<Shared>,
    max_records: usize,
    max_bytes: usize,
}

impl Stdout {
    /// Opens a sink for this process's standard output.
    ///
    /// # Errors
    /// Fails if standard output is not open or the thread cannot be started.
    pub(crate) fn of_this_process(limits: Limits) -> Result<Self, Failure> {
        // `io::stdout()` is line-buffered and reports success when the descriptor is closed, so use a duplicate.
        let output = io::stdout().as_fd().try_clone_to_owned().map(File::from);
        output
            .and_then(|output| Self::into_writer(output, limits.in_flight_records(), limits.in_flight_bytes()))
            .map_err(|error| failure(&error))
    }

    /// Opens a sink for any writer. The queue holds at most `max_records` lines and `max_bytes` bytes. A line larger
    /// than `max_bytes` is accepted only when the queue is empty.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(crate) fn into_writer(
        output: impl Write + Send + 'static,
        max_records: usize,
        max_bytes: usize,
    ) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let for_thread = Arc::clone(&shared);
        std::thread::Builder::new().name("stdout".to_owned()).spawn(move || run_writer(output, &for_thread))?;
        Ok(Self { shared, max_records, max_bytes })
    }

    /// Waits at most `timeout` for every accepted record to be written or to fail, and closes the sink. Returns the
    /// remaining delivery reports.
    pub(crate) async fn close(mut self, timeout: Duration) -> Vec<Delivery> {
        let deadline = tokio::time::Instant::now() + timeout;
        let mut deliveries = Vec::new();
        while self.has_unsettled() {
            if tokio::time::timeout_at(deadline, self.next_deliveries(&mut deliveries)).await.is_err() {
                break;
            }
        }
        deliveries.append(&mut self.shared.lock().reports);
        deliveries
    }

    fn has_unsettled(&self) -> bool {
        self.shared.lock().unsettled_records > 0
    }
}

impl Sink for Stdout {
    fn window(&self) -> Window {
        Window::SMALLEST
    }

    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        let mut state = self.shared.lock();
        if let Some(failure) = &state.closed {
            return Err(failure.clone().into());
        }
        let is_resetting = self.shared.is_resetting.load(Ordering::Relaxed);
        if is_resetting || state.unsettled_records >= self.max_records || state.unsettled_bytes >= self.max_bytes {
            return Err(Refusal::Full);
        }
        let start = state.accepted.bytes.len();
        line::write(&mut state.accepted.bytes, record);
        let end = state.accepted.bytes.len();
        if state.unsettled_records > 0 && state.unsettled_bytes.saturating_add(end - start) > self.max_bytes {
            state.accepted.bytes.truncate(start);
            return Err(Refusal::Full);
        }
        state.accepted.ends.push((ticket, end));
        state.unsettled_records += 1;
        state.unsettled_bytes += end - start;
        self.shared.work.notify_one();
        Ok(())
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        loop {
            {
                let mut state = self.shared.lock();
                if !state.reports.is_empty() {
                    into.append(&mut state.reports);
                    return;
                }
            }
            self.shared.changed.notified().await;
        }
    }

    /// Withdraws the queued lines and waits for the write in progress, which is at most [`CHUNK_BYTES`] or one line.
    /// That write cannot be cancelled, and a partial line would corrupt the next one, so a stalled pipe stalls the
    /// reset.
    ///
    /// If the future is dropped, the sink reports a full queue until `reset` is called again.
    async fn reset(&mut self) -> Result<(), Failure> {
        self.shared.is_resetting.store(true, Ordering::Relaxed);
        self.shared.lock().withdraw_accepted();
        loop {
            {
                let state = self.shared.lock();
                if !state.is_writing {
                    self.shared.is_resetting.store(false, Ordering::Relaxed);
                    return state.closed.clone().map_or(Ok(()), Err);
                }
            }
            self.shared.changed.notified().await;
        }
    }
}

impl Drop for Stdout {
    /// Signals the thread to exit before its next write. The thread is not joined, because it may be blocked forever.
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::Relaxed);
        drop(self.shared.lock());
        self.shared.work.notify_one();
    }
}

/// State shared by the event loop and the writer thread.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Wakes the thread when there are lines to write or the sink was dropped.
    work: Condvar,
    /// Wakes the event loop's single waiting task when there are reports or the thread has finished its batch.
    changed: Notify,
    /// Whether the thread must withdraw the lines of its batch that it has not started to write.
    is_resetting: AtomicBool,
    is_dropped: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Lines that the thread has not taken yet.
    accepted: Lines,
    /// Whether the thread is working on a batch.
    is_writing: bool,
    /// Records that were accepted and not yet reported, whether queued or being written.
    unsettled_records: usize,
    unsettled_bytes: usize,
    /// Reports that wait for `next_deliveries`.
    reports: Vec<Delivery>,
    /// The error that closed the sink.
    closed: Option<Failure>,
}

/// Lines in one buffer, each with its ticket and end offset.
#[derive(Debug, Default)]
struct Lines {
    bytes: Vec<u8>,
    ends: Vec<(Ticket, usize)>,
}

impl Lines {
    fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

impl Shared {
    /// Locks the state. It is consistent between any two statements, so a poisoned lock is safe to use.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the thread should skip the rest of its batch.
    fn should_stop(&self) -> bool {
        self.is_resetting.load(Ordering::Relaxed) || self.is_dropped.load(Ordering::Relaxed)
    }

    /// Waits for lines and swaps them into the empty `lines`. Returns false once the sink is dropped.
    fn take(&self, lines: &mut Lines) -> bool {
        let mut state = self.lock();
        loop {
            if self.is_dropped.load(Ordering::Relaxed) {
                return false;
            }
            if !state.accepted.ends.is_empty() {
                std::mem::swap(&mut state.accepted, lines);
                state.is_writing = true;
                return true;
            }
            state = self.work.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Reports the outcome of a batch. `written` is the number of its lines that were written and flushed.
    fn settle(&self, lines: &mut Lines, written: io::Result<usize>) {
        let mut state = self.lock();
        match written {
            Ok(count) => {
                let (written, withheld) = lines.ends.split_at(count.min(lines.ends.len()));
                state.report(written, || Ok(()));
                state.report(withheld, || Err(withdrawn()));
            }
            Err(error) => {
                let failure = failure(&error);
                state.report(&lines.ends, || Err(failure.clone()));
                let accepted = std::mem::take(&mut state.accepted);
                state.report(&accepted.ends, || Err(failure.clone()));
                state.closed = Some(failure);
            }
        }
        state.unsettled_bytes = state.accepted.bytes.len();
        state.is_writing = false;
        lines.clear();
        self.changed.notify_one();
    }
}

impl State {
    /// Withdraws the lines that the thread has not taken.
    fn withdraw_accepted(&mut self) {
        let mut accepted = std::mem::take(&mut self.accepted);
        self.report(&accepted.ends, || Err(withdrawn()));
        self.unsettled_bytes -= accepted.bytes.len();
        accepted.clear();
        self.accepted = accepted;
    }

    fn report(&mut self, lines: &[(Ticket, usize)], outcome: impl Fn() -> Result<(), Failure>) {
        self.unsettled_records -= lines.len();
        self.reports.extend(lines.iter().map(|(ticket, _)| Delivery { ticket: *ticket, outcome: outcome() }));
    }
}

/// Runs the writer thread: writes all queued lines, flushes once, and reports them.
fn run_writer(mut output: impl Write, shared: &Shared) {
    let mut lines = Lines::default();
    while shared.take(&mut lines) {
        let written = write(&mut output, &lines, shared);
        shared.settle(&mut lines, written);
        if lines.bytes.capacity() > 2 * CHUNK_BYTES {
            // Do not keep the buffer of one huge row forever.
            lines = Lines::default();
        }
    }
}

/// Writes lines until all are written or the sink is reset or dropped. Returns the number written.
fn write(output: &mut impl Write, lines: &Lines, shared: &Shared) -> io::Result<usize> {
    let mut count = 0;
    let mut start = 0;
    while count < lines.ends.len() && !shared.should_stop() {
        let (taken, end) = chunk(lines, count, start);
        write_fully(output, lines.bytes.get(start..end).unwrap_or_default(), shared)?;
        (count, start) = (count + taken, end);
    }
    loop {
        match output.flush() {
            Err(error) if should_retry(&error, shared) => {}
            flushed => return flushed.map(|()| count),
        }
    }
}

/// Returns how many lines after the first `count` fit in one chunk (at least one), and the end offset of the last.
fn chunk(lines: &Lines, count: usize, start: usize) -> (usize, usize) {
    let mut fitting = (0, start);
    for (_, end) in lines.ends.iter().skip(count) {
        if fitting.0 > 0 && end - start > CHUNK_BYTES {
            break;
        }
        fitting = (fitting.0 + 1, *end);
    }
    fitting
}

/// Like `write_all`, but also handles a pipe that another process has made non-blocking.
fn write_fully(output: &mut impl Write, mut bytes: &[u8], shared: &Shared) -> io::Result<()> {
    while !bytes.is_empty() {
        match output.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => bytes = bytes.get(written..).unwrap_or_default(),
            Err(error) if should_retry(&error, shared) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns whether the write can be retried. Sleeps first if the pipe is full.
fn should_retry(error: &io::Error, shared: &Shared) -> bool {
    match error.kind() {
        ErrorKind::Interrupted => true,
        ErrorKind::WouldBlock if !shared.is_dropped.load(Ordering::Relaxed) => {
            std::thread::sleep(BLOCKED_PAUSE);
            true
        }
        _ => false,
    }
}

fn withdrawn() -> Failure {
    Failure::new(
        Class::Withdrawn,
        Problem::new(codes::RECORD_WITHDRAWN, "the line was withdrawn before it was written"),
    )
}

fn failure(error: &io::Error) -> Failure {
    let problem = match error.kind() {
        ErrorKind::BrokenPipe => Problem::new(codes::OUTPUT_CLOSED, "the reader closed standard output")
            .hint("restart walpost with a reader that keeps the pipe open (it resumes from its checkpoint)"),
        _ => Problem::new(codes::OUTPUT_FAILED, "cannot write to standard output")
            .cause(error)
            .hint("fix the cause and restart walpost (it resumes from its checkpoint)"),
    };
    Failure::new(Class::Configuration, problem)
}

#[cfg(test)]
mod tests;
