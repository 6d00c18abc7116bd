//! Runs the relay under test as an operator would: through its configuration file, its log and signals.
//!
//! Tests run the real binary as a black box. A relay is killed when its handle is dropped, and the kernel kills it when
//! the thread that started it exits, so a failed test never leaves a process running.

mod config;
mod http;
mod lines;
mod pattern;
mod process;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

pub use config::{Config, toml_string};
pub use http::{Answer, ask, ask_with};
pub use pattern::Says;
pub use process::{Ended, Relay};

use crate::servers::{self, Scratch};

/// The timeout for a command that exits on its own.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// An error from running or observing a relay.
#[derive(thiserror::Error)]
pub enum Error {
    /// An I/O operation failed.
    #[error("cannot {doing}: {source}")]
    Io {
        /// The operation that failed.
        doing: String,
        /// The underlying error.
        source: io::Error,
    },
    /// A server or process could not be controlled.
    #[error(transparent)]
    Server(#[from] servers::Error),
    /// A condition was not met in time.
    #[error("timed out after {limit:?} waiting for {waiting_for}; the relay's log:\n{log}")]
    TimedOut {
        /// The condition.
        waiting_for: String,
        /// The timeout.
        limit: Duration,
        /// The tail of the relay's log.
        log: String,
    },
    /// The relay exited before the condition was met.
    #[error("the relay exited while the test was waiting for {waiting_for}; its log:\n{log}")]
    EndedEarly {
        /// The condition.
        waiting_for: String,
        /// The tail of the relay's log.
        log: String,
    },
}

impl Error {
    fn io(doing: impl fmt::Display) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing: doing.to_string(), source }
    }
}

/// Same as `Display`, because `unwrap` prints the error when a test fails.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The `walpost` binary, with its own configuration file in a temporary directory.
#[derive(Debug)]
pub struct Walpost {
    program: PathBuf,
    /// Shared with each process started in it, so that the directory outlives them.
    directory: Arc<Scratch>,
    variables: Vec<(String, String)>,
}

impl Walpost {
    /// Writes the configuration for the binary at this path.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn new(program: impl Into<PathBuf>, config: &Config) -> Result<Self, Error> {
        let walpost =
            Self { program: program.into(), directory: Arc::new(Scratch::new("walpost")?), variables: Vec::new() };
        walpost.configure(config)?;
        Ok(walpost)
    }

    /// Replaces the configuration for processes that start from now on.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn configure(&self, config: &Config) -> Result<(), Error> {
        self.configure_as(&config.to_string())
    }

    /// Replaces the configuration with raw TOML.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn configure_as(&self, text: &str) -> Result<(), Error> {
        // Default to an ephemeral port, because many tests run relays concurrently.
        let text = if text.contains("[http]") {
            text.to_owned()
        } else {
            format!("{text}\n[http]\nlisten = \"127.0.0.1:0\"\n")
        };
        fs::write(self.file(), text).map_err(Error::io("write the relay's configuration"))
    }

    /// Sets an environment variable for processes that start from now on. They do not inherit the caller's `PG*` and
    /// `WALPOST*` variables.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Runs another program from now on, such as a wrapper that executes `walpost`.
    pub fn set_program(&mut self, program: impl Into<PathBuf>) {
        self.program = program.into();
    }

    /// Returns the path of the program.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Returns the directory of the configuration file. Tests may put other files in it.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.directory.path()
    }

    /// Runs a command that exits on its own, such as `init`, with this configuration.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be started, or is still running after a minute.
    pub fn call(&self, arguments: &[&str]) -> Result<Ended, Error> {
        self.begin(arguments)?.wait(COMMAND_LIMIT)
    }

    /// Like [`call`](Self::call). If `init` asks about rows from before the slot, runs it again to leave them unsent.
    ///
    /// # Errors
    ///
    /// Fails like that method.
    pub fn call_leaving_older_rows(&self, arguments: &[&str]) -> Result<Ended, Error> {
        let ended = self.call(arguments)?;
        if arguments.first() == Some(&"init") && ended.log.contains("--older-rows") {
            return self.call(&[arguments, &["--older-rows", "leave"]].concat());
        }
        Ok(ended)
    }

    /// Starts `walpost run`.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started.
    pub fn start(&self) -> Result<Relay, Error> {
        self.begin(&["run"])
    }

    /// Starts a command with this configuration, without waiting for it.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started.
    pub fn begin(&self, arguments: &[&str]) -> Result<Relay, Error> {
        // `--pdeathsig` makes the kernel kill the process when this thread exits. `setpriv` executes the program in
        // place, so the PID stays the same.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig=KILL", "--"]).arg(&self.program).args(arguments).arg("-c").arg(self.file());
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(|name| {
                ["PG", "WALPOST", "OTEL_", "NOTIFY_", "GOOGLE_", "PUBSUB_"].iter().any(|start| name.starts_with(start))
            }) {
                // These could point the relay at the developer's own servers.
                command.env_remove(name);
            }
        }
        // No test may ask a real metadata server for a token. Nothing listens on this port.
        command.env("GCE_METADATA_HOST", "127.0.0.1:1");
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command.env("RUST_BACKTRACE", "1").current_dir(self.directory.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Relay::spawn(command, Arc::clone(&self.directory))
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("walpost.toml")
    }
}

#[cfg(test)]
mod tests;
