//! A running relay process, and its result after it exits.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use super::http::{Answer, ask};
use super::lines::{Awaited, Lines};
use super::pattern::lacks_code;
use super::{Error, Says};
use crate::consumer::{self, Received, parse_line};
use crate::servers::{Identity, Scratch, Signal, wait_until};

/// How long a killed process may take to exit.
const KILL_LIMIT: Duration = Duration::from_secs(10);

/// The exit code for an invalid command line.
const USAGE: i32 = 2;

/// The exit status and output of a process.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The exit status.
    pub status: ExitStatus,
    /// The standard output.
    pub output: String,
    /// The standard error, which holds the log.
    pub log: String,
    /// Whether the standard output ends in the middle of a line.
    is_torn: bool,
}

impl Ended {
    /// Returns the exit code, or `None` if a signal terminated the process.
    #[must_use]
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Returns the number of the signal that terminated the process.
    #[must_use]
    pub fn signal(&self) -> Option<i32> {
        self.status.signal()
    }

    /// Parses the records on standard output. Ignores a final line that the exit cut short.
    ///
    /// # Errors
    ///
    /// Returns [`consumer::Error::Line`] if a complete line is not a record.
    pub fn records(&self) -> Result<Vec<Received>, consumer::Error> {
        let lines = self.output.lines().count();
        records(self.output.lines().take(lines - usize::from(self.is_torn && lines > 0)))
    }

    /// Asserts that the process exited with `code`, and that its output or its log [matches](Says::says) each pattern.
    /// Also asserts that every error, warning and log event has a code.
    ///
    /// # Panics
    ///
    /// Panics if any of these checks fails. A wrong exit code or a missing pattern prints the full output and log.
    #[track_caller]
    pub fn assert_said(&self, code: i32, patterns: &[&str]) {
        let Self { status, output, log, .. } = self;
        assert!(self.code() == Some(code), "expected exit code {code}, got {status}; output:\n{output}\nlog:\n{log}");
        for pattern in patterns {
            let is_found = output.says(pattern) || log.says(pattern);
            assert!(is_found, "nothing matches {pattern:?}; output:\n{output}\nlog:\n{log}");
        }
        // Command-line syntax errors have no code.
        if code != USAGE {
            let uncoded = output.lines().chain(log.lines()).find(|line| lacks_code(line));
            assert!(uncoded.is_none(), "this message has no code: {}", uncoded.unwrap_or_default());
        }
    }

    /// Asserts that the process exited with code 0.
    ///
    /// # Panics
    ///
    /// Panics in the same cases as [`Ended::assert_said`].
    #[track_caller]
    pub fn assert_success(&self) {
        self.assert_said(0, &[]);
    }
}

/// A running relay. On drop, it is killed, and its log is printed if the test is failing.
#[derive(Debug)]
pub struct Relay {
    child: Child,
    identity: Identity,
    log: Lines,
    output: Lines,
    readers: Vec<JoinHandle<()>>,
    // Keeps the directory until the process has exited, so this field must be dropped last.
    _directory: Arc<Scratch>,
}

impl Relay {
    pub(super) fn spawn(mut command: Command, directory: Arc<Scratch>) -> Result<Self, Error> {
        let mut child = command.spawn().map_err(Error::io("start the relay"))?;
        // The process has not been reaped, so its /proc entry exists even if it has exited.
        let gone = || Error::io("find the relay in /proc")(std::io::ErrorKind::NotFound.into());
        let identity = Identity::of(child.id()).ok_or_else(gone)?;
        let (Some(errors), Some(output)) = (child.stderr.take(), child.stdout.take()) else { return Err(gone()) };
        let (log, log_reader) = Lines::collect(errors);
        let (output, output_reader) = Lines::collect(output);
        Ok(Self { child, identity, log, output, readers: vec![log_reader, output_reader], _directory: directory })
    }

    /// Returns the PID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.identity.pid()
    }

    /// Returns whether the process is still running.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.identity.is_alive()
    }

    /// Returns the log so far.
    #[must_use]
    pub fn log(&self) -> String {
        self.log.since(0).join("\n")
    }

    /// Returns the number of log lines so far, for use with [`Relay::wait_for_log_since`].
    #[must_use]
    pub fn log_lines(&self) -> usize {
        self.log.count()
    }

    /// Waits for a log line that [matches](Says::says) `text`, and returns it.
    ///
    /// # Errors
    ///
    /// Returns [`Error::TimedOut`] or [`Error::EndedEarly`], both with the tail of the log.
    pub fn wait_for_log(&self, text: &str, limit: Duration) -> Result<String, Error> {
        self.wait_for_log_since(0, text, limit)
    }

    /// Waits like [`Relay::wait_for_log`], but skips the first `lines` lines.
    ///
    /// # Errors
    ///
    /// The same as for [`Relay::wait_for_log`].
    pub fn wait_for_log_since(&self, lines: usize, text: &str, limit: Duration) -> Result<String, Error> {
        self.awaited(self.log.wait_for(text, lines, limit), &format!("the log line {text:?}"), limit)
    }

    /// Waits until at least `records` records are on standard output, and returns all of them.
    ///
    /// # Errors
    ///
    /// Returns [`Error::TimedOut`] or [`Error::EndedEarly`], both with the tail of the log.
    pub fn wait_for_output(&self, records: usize, limit: Duration) -> Result<Vec<Received>, Error> {
        let waiting_for = format!("{records} lines of output (there are {})", self.output.count());
        self.awaited(self.output.wait_for_count(records, limit), &waiting_for, limit)?;
        self.output().map_err(|error| Error::io("read the relay's output")(std::io::Error::other(error.to_string())))
    }

    /// Returns the records written to standard output so far.
    ///
    /// # Errors
    ///
    /// Returns [`consumer::Error::Line`] if a line is not a record.
    pub fn output(&self) -> Result<Vec<Received>, consumer::Error> {
        let lines = self.output.since(0);
        records(lines.iter().map(String::as_str))
    }

    /// Waits for a line on standard output that matches `text`, and returns it.
    ///
    /// # Errors
    ///
    /// The same as for [`Relay::wait_for_log`].
    pub fn wait_for_line(&self, text: &str, limit: Duration) -> Result<String, Error> {
        self.awaited(self.output.wait_for(text, 0, limit), &format!("{text:?} on standard output"), limit)
    }

    /// Pauses or resumes reading standard output. While reading is paused, the relay blocks once the pipe is full.
    pub fn stall_output(&self, is_stalled: bool) {
        self.output.stall(is_stalled);
    }

    /// Returns the address of the relay's HTTP server, taken from its log.
    ///
    /// # Errors
    ///
    /// Fails like [`Relay::wait_for_log`] if the relay does not log an address.
    pub fn http_address(&self, limit: Duration) -> Result<SocketAddr, Error> {
        let line = self.wait_for_log("[http_listening]", limit)?;
        // The field is `address=…` in a text log and `"address":"…"` in a JSON log.
        let value = line.split_once("address=").or_else(|| line.split_once(r#""address":""#));
        let address = value.and_then(|(_, rest)| rest.split([' ', '"']).next()?.parse().ok());
        address.ok_or_else(|| Error::io("find the relay's address in its log")(std::io::ErrorKind::InvalidData.into()))
    }

    /// Sends a GET request to the relay.
    ///
    /// # Errors
    ///
    /// Fails like [`Relay::http_address`], or if the relay does not respond in time.
    pub fn get(&self, path: &str, limit: Duration) -> Result<Answer, Error> {
        ask(self.http_address(limit)?, "GET", path).map_err(Error::io("send an HTTP request to the relay"))
    }

    fn awaited(&self, awaited: Awaited, waiting_for: &str, limit: Duration) -> Result<String, Error> {
        let (waiting_for, log) = (waiting_for.to_owned(), self.log.tail());
        match awaited {
            Awaited::Line(line) => Ok(line),
            Awaited::Ended => Err(Error::EndedEarly { waiting_for, log }),
            Awaited::TimedOut => Err(Error::TimedOut { waiting_for, limit, log }),
        }
    }

    /// Sends SIGTERM to request a clean shutdown.
    ///
    /// # Errors
    ///
    /// Fails if the signal cannot be sent.
    pub fn sigterm(&self) -> Result<(), Error> {
        Ok(self.identity.signal(Signal::Terminate)?)
    }

    /// Sends SIGSTOP to freeze the process.
    ///
    /// # Errors
    ///
    /// Fails if the signal cannot be sent.
    pub fn sigstop(&self) -> Result<(), Error> {
        Ok(self.identity.signal(Signal::Stop)?)
    }

    /// Sends SIGCONT to resume the process.
    ///
    /// # Errors
    ///
    /// Fails if the signal cannot be sent.
    pub fn sigcont(&self) -> Result<(), Error> {
        Ok(self.identity.signal(Signal::Continue)?)
    }

    /// Sends any signal.
    ///
    /// # Errors
    ///
    /// Fails if the signal cannot be sent.
    pub fn signal(&self, signal: Signal) -> Result<(), Error> {
        Ok(self.identity.signal(signal)?)
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Errors
    ///
    /// Fails if the signal cannot be sent, or the process does not exit in time.
    pub fn kill9(mut self) -> Result<Ended, Error> {
        self.child.kill().map_err(Error::io("kill the relay"))?;
        self.wait_by_ref(KILL_LIMIT)
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    ///
    /// Returns [`Error::TimedOut`] and kills the process if it is still running after `limit`.
    pub fn stop(self, limit: Duration) -> Result<Ended, Error> {
        self.sigterm()?;
        self.wait(limit)
    }

    /// Waits for the process to exit on its own.
    ///
    /// # Errors
    ///
    /// Returns [`Error::TimedOut`] and kills the process if it is still running after `limit`.
    pub fn wait(mut self, limit: Duration) -> Result<Ended, Error> {
        self.wait_by_ref(limit)
    }

    fn wait_by_ref(&mut self, limit: Duration) -> Result<Ended, Error> {
        let mut status = None;
        let waited = wait_until("the relay to exit", limit, || {
            status = self.child.try_wait().ok().flatten();
            status.is_some()
        });
        let timed_out = || Error::TimedOut { waiting_for: "the relay to exit".to_owned(), limit, log: self.log.tail() };
        let (Ok(_), Some(status)) = (waited, status) else { return Err(timed_out()) };
        self.output.stall(false);
        for reader in self.readers.drain(..) {
            // If the thread panicked, it has already printed its message.
            let _ = reader.join();
        }
        let output = self.output.since(0).join("\n");
        Ok(Ended { status, output, log: self.log(), is_torn: self.output.is_torn() })
    }

    /// Returns the peak resident memory so far, in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited.
    pub fn peak_memory(&self) -> Result<u64, Error> {
        self.memory("VmHWM:")
    }

    /// Returns the current resident memory, in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited.
    pub fn memory_now(&self) -> Result<u64, Error> {
        self.memory("VmRSS:")
    }

    fn memory(&self, field: &str) -> Result<u64, Error> {
        let path = format!("/proc/{}/status", self.pid());
        let status = fs::read_to_string(&path).map_err(Error::io(format_args!("read {path}")))?;
        let kibibytes =
            status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse().ok());
        let missing = || Error::io(format_args!("find {field} in {path}"))(std::io::ErrorKind::InvalidData.into());
        kibibytes.map(|kibibytes: u64| kibibytes * 1024).ok_or_else(missing)
    }
}

fn records<'a>(lines: impl Iterator<Item = &'a str>) -> Result<Vec<Received>, consumer::Error> {
    (0..).zip(lines).map(|(number, line)| parse_line(number, line)).collect()
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("log of relay process {}:\n{}", self.pid(), self.log.tail());
        }
    }
}
