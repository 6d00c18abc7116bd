//! Errors from PostgreSQL connections and statements.
//!
//! `libraries` converts the errors of the client libraries, and `class` decides which errors are retried. This module
//! neither retries nor logs; the caller does.

mod class;

pub(crate) use class::note_token_login;
pub(crate) mod libraries;

use std::fmt;
use std::time::Duration;

use walpost_core::problem::text::without_separators;

pub use class::Class;
pub use class::Cloud;
pub(crate) use class::needs_operator;

/// The operation during which an error occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Connecting, TLS and authentication.
    Connecting,
    /// An SQL statement.
    Query,
    /// Running START_REPLICATION, until the server starts to stream.
    Starting,
    /// The replication stream.
    Streaming,
}

/// The available fields of a server's error or notice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerError {
    /// The five-character SQLSTATE code, if the server sent one.
    pub sqlstate: Option<String>,
    /// The message.
    pub message: String,
    /// The detail, omitted if it may contain row data.
    pub detail: Option<String>,
    /// The hint.
    pub hint: Option<String>,
}

/// Why a connection attempt, a session or a statement failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No server is reachable. The message includes the next step, so every command and the log show the same text.
    #[error("[postgres_unreachable] cannot connect to PostgreSQL at {servers}: {reason}; {remedy}")]
    Unreachable {
        /// The servers that were tried, with the database and user.
        servers: String,
        /// The cause.
        reason: String,
        /// The next step.
        remedy: &'static str,
    },
    /// The network failed, or the server process exited.
    #[error("[postgres_connection_failed] the connection to PostgreSQL failed {phase}")]
    Connection {
        /// The operation that failed.
        phase: Phase,
        /// The underlying error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server returned an error.
    #[error("[{}] PostgreSQL reported an error {phase}: {error}", .error.code())]
    Server {
        /// The operation that failed.
        phase: Phase,
        /// The server's error.
        error: ServerError,
    },
    /// TLS cannot be established as configured.
    #[error("[postgres_tls_failed] TLS with PostgreSQL failed: {reason}")]
    Tls {
        /// The cause.
        reason: String,
    },
    /// The server requires an authentication method that walpost does not support.
    #[error(
        "[postgres_auth_unsupported] PostgreSQL requires an authentication method that walpost does not support: \
         {reason}"
    )]
    Authentication {
        /// The method, or the client library's description of the failure.
        reason: String,
    },
    /// The server asks for a password and none is configured.
    #[error("[postgres_password_missing] PostgreSQL asks for a password and none is configured")]
    NoPassword,
    /// `source.password_command` did not produce a password.
    #[error("[password_command_failed] cannot get the PostgreSQL password: source.password_command {reason}")]
    PasswordCommand {
        /// How the command failed.
        reason: String,
    },
    /// The server chose an authentication method that `require_auth` excludes.
    #[error(
        "[postgres_auth_not_allowed] PostgreSQL chose the authentication method \"{method}\", which require_auth \
         does not allow"
    )]
    MethodNotAllowed {
        /// The method, by its name in `require_auth`.
        method: &'static str,
    },
    /// `channel_binding=require` is set, but the login cannot use channel binding.
    #[error(
        "[postgres_channel_binding] channel_binding=require is set, but the PostgreSQL login cannot use channel binding"
    )]
    NoChannelBinding,
    /// The server violated the protocol.
    #[error("[postgres_protocol_error] cannot read PostgreSQL's response {phase}: {reason}")]
    Protocol {
        /// The operation that failed.
        phase: Phase,
        /// What was wrong with the response.
        reason: String,
    },
    /// The server did not respond in time.
    #[error("[postgres_timeout] PostgreSQL did not answer within {after:?} {phase}")]
    Deadline {
        /// The operation that timed out.
        phase: Phase,
        /// The timeout.
        after: Duration,
    },
    /// The replication stream or SQL session ended without a known error. Either it was closed cleanly, or the error
    /// was lost because a read was cancelled.
    #[error("[postgres_stream_ended] the connection to PostgreSQL has ended")]
    Ended,
    /// The server returned a value that walpost cannot interpret.
    #[error("[postgres_unexpected_value] PostgreSQL returned an unexpected value: {what} is \"{value}\"")]
    Unexpected {
        /// A description of the value.
        what: &'static str,
        /// The value.
        value: String,
    },
    /// `source.aws_iam` or `source.google_iam` did not produce a token.
    #[error("[iam_token_failed] cannot get a token for the IAM login: {reason}")]
    LoginToken {
        /// Why not.
        reason: String,
    },
    /// The work needs a backend of its own, and a pooler has dropped the start-up options.
    #[error("[pooler_detected] {work} needs a server connection of its own, but source.url leads to a pooler")]
    SharedBackend {
        /// The work, as a noun phrase.
        work: &'static str,
    },
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connecting => "while connecting",
            Self::Query => "in an SQL statement",
            Self::Starting => "while starting replication",
            Self::Streaming => "while streaming",
        })
    }
}

impl ServerError {
    fn is_refusal_of_options(&self) -> bool {
        self.sqlstate.as_deref() == Some("08P01") && self.message.contains("startup parameter")
    }

    /// Returns walpost's stable error code for the SQLSTATE.
    fn code(&self) -> &'static str {
        match self.sqlstate.as_deref().unwrap_or_default() {
            sqlstate if sqlstate.starts_with("28") => "login_failed",
            "57P01" | "57P02" | "57P03" => "postgres_terminated",
            _ => "postgres_refused",
        }
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The errors of walpost's own SQL start with a code. Any other text may come from a row or a trigger.
        let is_own = self.message.starts_with('[');
        let shown = |text: &str| if is_own { text.to_owned() } else { without_separators(text) };
        f.write_str(&shown(&self.message))?;
        if let Some(detail) = &self.detail {
            write!(f, " ({})", shown(detail))?;
        }
        if let Some(sqlstate) = &self.sqlstate {
            write!(f, " [SQLSTATE {sqlstate}]")?;
        }
        match &self.hint {
            Some(hint) if is_own => write!(f, "; hint: {hint}")?,
            Some(hint) => write!(f, " (the server's hint: {})", shown(hint))?,
            None => {}
        }
        Ok(())
    }
}

impl Error {
    /// Returns whether a statement gave up waiting for a lock (`lock_not_available`).
    #[must_use]
    pub fn is_lock_timeout(&self) -> bool {
        self.sqlstate() == Some("55P03")
    }

    /// Returns whether the role lacks a privilege (`insufficient_privilege`).
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.sqlstate() == Some("42501")
    }

    /// Returns whether a pooler has refused the login because of the start-up options.
    #[must_use]
    pub fn is_refusal_of_options(&self) -> bool {
        matches!(self, Self::Server { error, .. } if error.is_refusal_of_options())
    }

    /// Returns whether the session is gone. The server's last message (`admin_shutdown`) can answer the next statement.
    pub(crate) fn is_end_of_session(&self) -> bool {
        matches!(self, Self::Connection { .. } | Self::Ended) || self.sqlstate() == Some("57P01")
    }

    /// Returns the SQLSTATE, if the server sent one.
    #[must_use]
    pub fn sqlstate(&self) -> Option<&str> {
        match self {
            Self::Server { error, .. } => error.sqlstate.as_deref(),
            _ => None,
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
