//! The lifecycle that all servers share: start on free ports, log to a file, wait for readiness, stop, suspend and
//! kill.
//!
//! This module knows nothing about specific programs or settings, and never restarts a server that has exited.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::process::{Identity, Process, Signal, tail};
use super::wait::Patience;
use super::{Error, Result};

/// How often to try the first start. Another process may take a port between its selection and the server's start.
const ATTEMPTS: usize = 5;

/// A server's process, if it has one.
#[derive(Debug)]
pub(super) struct Daemon {
    server: &'static str,
    process: Option<Process>,
}

/// Appends the command's stdout and stderr to `log`.
pub(super) fn log_into(command: &mut Command, log: &Path, server: &str) -> Result<()> {
    let file = fs::OpenOptions::new().create(true).append(true).open(log);
    let file = file.map_err(Error::io(format_args!("write {}", log.display())))?;
    let errors = file.try_clone().map_err(Error::io(format_args!("duplicate the log file handle of {server}")))?;
    command.stdout(file).stderr(errors);
    Ok(())
}

/// Returns the contents of a log, or an empty string if it cannot be read.
pub(super) fn log_text(log: &Path) -> String {
    fs::read(log).map(|log| String::from_utf8_lossy(&log).into_owned()).unwrap_or_default()
}

/// Waits until `is_ready` returns true. If the server exits or times out first, the error includes the tail of `log`.
pub(super) fn wait_until_ready(
    server: &'static str,
    process: &mut Process,
    limit: Duration,
    is_ready: impl Fn() -> bool,
    log: impl Fn() -> String,
) -> Result<()> {
    let deadline = Patience::of(limit);
    let waiting_for = format!("{server} to be ready");
    loop {
        if is_ready() {
            return Ok(());
        }
        if let Some(status) = process.exit_status() {
            return Err(Error::Ended { server, status, log: tail(&log()) });
        }
        if deadline.pause(&waiting_for).is_err() {
            return Err(Error::TimedOut { waiting_for, limit, log: tail(&log()) });
        }
    }
}

/// Waits until `ready` appears in the log after the first `logged` bytes.
pub(super) fn wait_until_logged(
    server: &'static str,
    process: &mut Process,
    limit: Duration,
    ready: &str,
    log: &Path,
    logged: usize,
) -> Result<()> {
    let new = || log_text(log).get(logged..).unwrap_or_default().to_owned();
    wait_until_ready(server, process, limit, || new().contains(ready), new)
}

/// The outcome of one start attempt: the process, its ports, and whether it became ready.
pub(super) type Attempt<Ports> = (Process, Ports, Result<()>);

/// Starts a server for the first time, and retries with other ports while its log contains `bind_error`. The argument
/// of `attempt` is true on the first attempt.
pub(super) fn first_start<Ports>(
    server: &'static str,
    bind_error: &str,
    log: &Path,
    attempt: impl Fn(bool) -> Result<Attempt<Ports>>,
) -> Result<(Daemon, Ports)> {
    let mut number = 1;
    loop {
        let (mut process, ports, ready) = attempt(number == 1)?;
        match ready {
            Ok(()) => return Ok((Daemon { server, process: Some(process) }, ports)),
            Err(Error::Ended { .. }) if number < ATTEMPTS && log_text(log).contains(bind_error) => number += 1,
            Err(error) => {
                // The caller gets no handle to this process and could not stop it.
                let _ = process.kill(server);
                return Err(error);
            }
        }
    }
}

impl Daemon {
    /// Returns the identity of the process, if there is one.
    pub(super) fn identity(&self) -> Option<Identity> {
        self.process.as_ref().map(Process::identity)
    }

    /// Returns whether the process is still running.
    pub(super) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    pub(super) fn process(&mut self) -> Option<&mut Process> {
        self.process.as_mut()
    }

    /// Stores a new process before it is ready, so that the owner stops it even if startup fails.
    pub(super) fn set_process(&mut self, process: Process) -> &mut Process {
        self.process.insert(process)
    }

    /// Removes and returns the process.
    pub(super) fn take(&mut self) -> Option<Process> {
        self.process.take()
    }

    /// Sends `signal`, waits for the process to exit, and returns the elapsed time. On timeout, the process keeps
    /// running.
    pub(super) fn stop(&mut self, signal: Signal, limit: Duration) -> Result<Duration> {
        let Some(running) = &mut self.process else { return Ok(Duration::ZERO) };
        running.identity().signal(signal)?;
        let took = running.wait(self.server, limit)?;
        self.process = None;
        Ok(took)
    }

    /// Kills the process and its children, like a power failure, and waits for them to exit.
    pub(super) fn kill9(&mut self) -> Result<()> {
        self.take().map_or(Ok(()), |mut process| process.kill(self.server))
    }

    /// Sends `signal` to the process and its children, to suspend or resume them.
    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        self.process.as_ref().map_or(Ok(()), |process| process.signal_with_children(signal))
    }
}
