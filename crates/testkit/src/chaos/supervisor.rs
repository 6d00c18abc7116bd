//! Keeps the relay running, like systemd with `Restart=on-failure`, and records how each process exited.
//!
//! Between an exit and the next start, the supervisor reads the checkpoint, which determines the duplicates that are
//! allowed. It also restarts a process that exited on its own. The run reports such an exit as a violation, because no
//! injected fault justifies it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::Error;
use super::probe::Probe;
use crate::clock::now_ms;
use crate::relay::{Ended, Relay, Walpost};
use crate::servers::{Patience, Signal, tail, wait_until};

/// The delay between an exit and the next start, like systemd's `RestartSec`.
const RESTART_DELAY: Duration = Duration::from_millis(100);
/// The time between reads of the checkpoint.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The timeout for the relay to start, or for its exit to be noticed.
const LIMIT: Duration = Duration::from_secs(30);

/// How a relay process exited.
#[derive(Clone, Debug)]
pub(super) struct RelayExit {
    pub(super) at_ms: i64,
    /// The reason for which the harness ended the process, or `None` if it exited on its own.
    pub(super) cause: Option<String>,
    pub(super) code: Option<i32>,
    /// The commit time of the checkpoint at the exit.
    pub(super) checkpoint_ms: i64,
    /// Whether the checkpoint store was unwritable before the exit.
    pub(super) is_store_unwritable: bool,
    /// The process's log.
    pub(super) log: String,
}

/// A supervised relay, which is killed on drop.
pub(super) struct Supervisor {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    walpost: Arc<Walpost>,
    state: Mutex<State>,
    is_stopping: AtomicBool,
}

#[derive(Default)]
struct State {
    relay: Option<Relay>,
    /// Whether restarts are suspended.
    is_held: bool,
    /// The reason for the signal that was just sent.
    cause: Option<String>,
    is_store_unwritable: bool,
    starts: u32,
    peak: u64,
    checkpoint_ms: i64,
    exits: Vec<RelayExit>,
    start_error: Option<String>,
}

impl Supervisor {
    /// Starts the relay for the first time.
    pub(super) fn start(walpost: Arc<Walpost>, probe: Probe) -> Self {
        let state = Mutex::new(State { checkpoint_ms: now_ms(), ..State::default() });
        let shared = Arc::new(Shared { walpost, state, is_stopping: AtomicBool::new(false) });
        let thread_shared = Arc::clone(&shared);
        // Start the relay from a long-lived thread, because the kernel kills it when that thread exits.
        let thread = thread::spawn(move || thread_shared.supervise(probe));
        Self { shared, thread: Some(thread) }
    }

    /// Returns the PID of the current process.
    pub(super) fn pid(&self) -> Option<u32> {
        self.shared.state().relay.as_ref().map(Relay::pid)
    }

    /// Waits until a process has been started.
    pub(super) fn wait_until_running(&self) -> Result<(), Error> {
        wait_until("the relay to start", LIMIT, || self.pid().is_some()).map(drop).map_err(Error::from)
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), Error> {
        let state = self.shared.state();
        state.relay.as_ref().map_or(Ok(()), |relay| relay.signal(signal)).map_err(Error::from)
    }

    /// Kills the process and waits until its exit is recorded.
    pub(super) fn kill(&self, cause: &str) -> Result<RelayExit, Error> {
        self.end(Signal::Kill, cause)
    }

    /// Sends SIGTERM and waits until the exit is recorded.
    pub(super) fn stop(&self, cause: &str) -> Result<RelayExit, Error> {
        self.end(Signal::Terminate, cause)
    }

    fn end(&self, signal: Signal, cause: &str) -> Result<RelayExit, Error> {
        self.wait_until_running()?;
        let exits = {
            let mut state = self.shared.state();
            state.cause = Some(cause.to_owned());
            if let Some(relay) = &state.relay {
                relay.signal(signal)?;
            }
            state.exits.len()
        };
        let mut exit = None;
        wait_until("the relay to exit", LIMIT, || {
            exit = self.shared.state().exits.get(exits).cloned();
            exit.is_some()
        })?;
        exit.ok_or_else(|| Error::Undone("the relay's exit was not recorded".to_owned()))
    }

    /// Suspends restarts until [`Supervisor::release`] is called.
    pub(super) fn hold(&self) {
        self.shared.state().is_held = true;
    }

    pub(super) fn release(&self) {
        self.shared.state().is_held = false;
    }

    /// Records whether the checkpoint store is unwritable.
    pub(super) fn set_store_unwritable(&self, is_unwritable: bool) {
        self.shared.state().is_store_unwritable = is_unwritable;
    }

    /// Returns the commit time of the newest checkpoint seen.
    pub(super) fn checkpoint_ms(&self) -> i64 {
        self.shared.state().checkpoint_ms
    }

    pub(super) fn starts(&self) -> u32 {
        self.shared.state().starts
    }

    /// Returns the highest memory use of any process, in bytes.
    pub(super) fn peak(&self) -> u64 {
        self.shared.state().peak
    }

    pub(super) fn exits(&self) -> Vec<RelayExit> {
        self.shared.state().exits.clone()
    }

    /// Returns the last error from starting the relay, if any.
    pub(super) fn start_error(&self) -> Option<String> {
        self.shared.state().start_error.clone()
    }

    /// Returns the tail of the current process's log.
    pub(super) fn log(&self) -> String {
        self.shared.state().relay.as_ref().map(|relay| tail(&relay.log())).unwrap_or_default()
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn supervise(&self, mut probe: Probe) {
        let mut sampled_at = Instant::now();
        while !self.is_stopping.load(Ordering::Relaxed) {
            let patience = Patience::of(LIMIT);
            // This only sleeps for one poll interval. The timeout is new in each iteration, so it never expires.
            let _ = patience.pause("the next check of the relay");
            match self.take_exited() {
                Some(relay) => self.on_exit(relay, &mut probe),
                None if sampled_at.elapsed() >= POLL_INTERVAL => {
                    sampled_at = Instant::now();
                    self.sample(&mut probe);
                }
                None => self.start_unless_held(),
            }
        }
        drop(self.state().relay.take());
    }

    fn take_exited(&self) -> Option<Relay> {
        let mut state = self.state();
        if state.relay.as_ref().is_some_and(|relay| !relay.is_running()) { state.relay.take() } else { None }
    }

    fn start_unless_held(&self) {
        let mut state = self.state();
        if state.relay.is_some() || state.is_held {
            return;
        }
        match self.walpost.start() {
            Ok(relay) => {
                state.relay = Some(relay);
                state.starts += 1;
            }
            Err(error) => state.start_error = Some(error.to_string()),
        }
    }

    fn sample(&self, probe: &mut Probe) {
        let seen = probe.commit_ms();
        let mut state = self.state();
        if let Some(seen) = seen {
            state.checkpoint_ms = state.checkpoint_ms.max(seen);
        }
        let memory = state.relay.as_ref().and_then(|relay| relay.peak_memory().ok());
        state.peak = state.peak.max(memory.unwrap_or(0));
    }

    fn on_exit(&self, relay: Relay, probe: &mut Probe) {
        let at_ms = now_ms();
        let ended = relay.wait(LIMIT).ok();
        // If the store cannot be read now, the previous value stays, which only widens the window.
        self.sample(probe);
        let mut state = self.state();
        let log = ended.as_ref().map(|ended| ended.log.clone()).unwrap_or_default();
        let exit = RelayExit {
            at_ms,
            cause: state.cause.take(),
            code: ended.as_ref().and_then(Ended::code),
            checkpoint_ms: state.checkpoint_ms,
            is_store_unwritable: state.is_store_unwritable,
            log,
        };
        state.exits.push(exit);
        drop(state);
        let since = Instant::now();
        let _ = wait_until("the next start", LIMIT, || since.elapsed() >= RESTART_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::chaos::probe::Location;
    use crate::relay::Config;
    use crate::servers::Scratch;

    /// Supervises a shell script in place of the relay, with a checkpoint from the year 2000.
    fn supervised(script: &str) -> (Supervisor, Scratch) {
        let scratch = Scratch::new("supervisor").unwrap();
        let (program, checkpoint) = (scratch.path().join("program"), scratch.path().join("checkpoint"));
        fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(&checkpoint, r#"{"checkpoint": {"commit_time_postgres_micros": 4000000}}"#).unwrap();
        let walpost = Walpost::new(program, &Config::default()).unwrap();
        let supervisor = Supervisor::start(Arc::new(walpost), Probe::new(Location::File(checkpoint)).unwrap());
        supervisor.wait_until_running().unwrap();
        (supervisor, scratch)
    }

    #[test]
    fn restarts_after_kill_and_records_the_cause() {
        let (supervisor, _scratch) = supervised("exec sleep 600");
        let first = supervisor.pid();
        let exit = supervisor.kill("a kill").unwrap();
        assert_eq!((exit.cause.as_deref(), exit.code), (Some("a kill"), None));
        supervisor.wait_until_running().unwrap();
        assert_ne!(supervisor.pid(), first);
        assert_eq!((supervisor.starts(), supervisor.exits().len(), supervisor.start_error()), (2, 1, None));
    }

    #[test]
    fn unexpected_exit_has_no_cause() {
        let (supervisor, _scratch) = supervised("echo trouble >&2; exit 7");
        wait_until("an exit", LIMIT, || !supervisor.exits().is_empty()).unwrap();
        let exit = supervisor.exits().remove(0);
        assert_eq!((exit.cause, exit.code, exit.log.as_str()), (None, Some(7), "trouble"));
    }

    #[test]
    fn hold_suspends_restarts_until_release() {
        let (supervisor, _scratch) = supervised("exec sleep 600");
        supervisor.hold();
        supervisor.kill("a kill").unwrap();
        let since = Instant::now();
        wait_until("time to pass", LIMIT, || since.elapsed() >= 3 * RESTART_DELAY).unwrap();
        assert_eq!(supervisor.pid(), None);
        supervisor.release();
        supervisor.wait_until_running().unwrap();
    }

    #[test]
    fn reads_checkpoint_from_file() {
        let (_supervisor, scratch) = supervised("exec sleep 600");
        let place = Location::File(scratch.path().join("checkpoint"));
        assert_eq!(Probe::new(place).unwrap().commit_ms(), Some(946_684_804_000));
        assert_eq!(Probe::new(Location::File("/nowhere".into())).unwrap().commit_ms(), None);
    }
}
