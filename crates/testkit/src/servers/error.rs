//! Errors from test servers. Each includes the tail of the relevant log or output where there is one.

use std::process::ExitStatus;
use std::time::Duration;
use std::{fmt, io};

/// A failure to install, start, signal or query a server.
#[derive(Debug)]
pub enum Error {
    /// An operating system call failed.
    Io {
        /// The failed operation, phrased as "cannot …".
        doing: String,
        /// The underlying error.
        source: io::Error,
    },
    /// An external program exited with an error.
    Command {
        /// A description of the command.
        command: String,
        /// The exit status.
        status: ExitStatus,
        /// The tail of its output.
        output: String,
    },
    /// Required packages are missing.
    Missing {
        /// The Debian package names.
        packages: Vec<&'static str>,
        /// What shows that they are missing.
        reason: String,
    },
    /// A server exited unexpectedly.
    Ended {
        /// The server's name.
        server: &'static str,
        /// The exit status.
        status: ExitStatus,
        /// The tail of its log.
        log: String,
    },
    /// A condition did not become true in time.
    TimedOut {
        /// The condition.
        waiting_for: String,
        /// The timeout.
        limit: Duration,
        /// The tail of the server's log, or empty.
        log: String,
    },
    /// An input is malformed or unusable.
    Malformed {
        /// A description of the input.
        what: &'static str,
        /// The input's text.
        text: String,
    },
    /// A server rejected a request.
    Refused {
        /// The failed operation, phrased as "cannot …".
        doing: String,
        /// The server's error message.
        answer: String,
    },
    /// A Kafka client call failed.
    #[cfg(feature = "clients")]
    Kafka {
        /// The failed operation, phrased as "cannot …".
        doing: String,
        /// The underlying error.
        source: rdkafka::error::KafkaError,
    },
}

impl Error {
    /// Returns a `map_err` adapter that wraps an I/O error in an [`Error::Io`] naming the operation.
    pub(super) fn io(doing: impl fmt::Display) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing: format!("cannot {doing}"), source }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { doing, .. } => f.write_str(doing),
            Self::Command { command, status, output } => write!(f, "{command} failed ({status}):\n{output}"),
            Self::Missing { packages, reason } => write!(
                f,
                "the tests need Debian packages that are missing: {reason}; install them with \
                 `apt-get install {}`, then try again",
                packages.join(" ")
            ),
            Self::Ended { server, status, log } => {
                write!(f, "{server} exited unexpectedly ({status}); its log:\n{log}")
            }
            Self::TimedOut { waiting_for, limit, log } => {
                write!(f, "timed out after {limit:?} waiting for {waiting_for}")?;
                if log.is_empty() { Ok(()) } else { write!(f, "; server log:\n{log}") }
            }
            Self::Refused { doing, answer } => write!(f, "{doing}: {answer}"),
            Self::Malformed { what, text } => write!(f, "cannot use {what}: {text:?}"),
            #[cfg(feature = "clients")]
            Self::Kafka { doing, .. } => f.write_str(doing),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            #[cfg(feature = "clients")]
            Self::Kafka { source, .. } => Some(source),
            _ => None,
        }
    }
}
