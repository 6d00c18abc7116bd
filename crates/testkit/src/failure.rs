//! Errors that prevent a scenario or benchmark from running. The findings of a completed run are not errors.

use std::process::ExitStatus;
use std::{fmt, io};

use crate::relay::Walpost;
use crate::{checker, consumer, relay, servers, workload};

/// A failure of the test environment or of one of its components.
#[derive(thiserror::Error)]
pub enum Error {
    /// A server could not be started or controlled.
    #[error(transparent)]
    Server(#[from] servers::Error),
    /// The relay could not be started or controlled.
    #[error(transparent)]
    Relay(#[from] relay::Error),
    /// The topics could not be read, or a producer could not be created.
    #[error(transparent)]
    Consumer(#[from] consumer::Error),
    /// The workload failed.
    #[error(transparent)]
    Workload(#[from] workload::Error),
    /// The committed rows could not be read.
    #[error("{0}: {source}", source = std::error::Error::source(.0).map_or_else(String::new, ToString::to_string))]
    Truth(#[from] checker::ReadError),
    /// A file could not be written, or a program could not be started.
    #[error("cannot {doing}: {source}")]
    Io {
        /// The failed operation.
        doing: String,
        /// The underlying error.
        source: io::Error,
    },
    /// A `walpost` command that must succeed failed.
    #[error("`walpost {command}` failed ({status}); its log:\n{log}")]
    Refused {
        /// The command.
        command: &'static str,
        /// The exit status.
        status: ExitStatus,
        /// The command's log.
        log: String,
    },
    /// A component did not complete its step. The message names the component and gives the details.
    #[error("{0}")]
    Undone(String),
    /// The run's options are invalid.
    #[error("{0}")]
    Options(String),
}

impl Error {
    /// Returns a `map_err` adapter that wraps an I/O error in an [`Error::Io`] naming the operation.
    pub fn io(doing: impl fmt::Display) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing: doing.to_string(), source }
    }
}

/// Same as `Display`, because the text appears in test failures and on the terminal.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Runs a `walpost` command that must succeed. `command` is split at spaces.
///
/// # Errors
///
/// [`Error::Refused`] if it does not exit with code 0.
pub fn succeed(walpost: &Walpost, command: &'static str) -> Result<(), Error> {
    let arguments: Vec<&str> = command.split(' ').collect();
    let output = walpost.call_leaving_older_rows(&arguments)?;
    match output.code() {
        Some(0) => Ok(()),
        _ => Err(Error::Refused { command, status: output.status, log: output.log }),
    }
}
