//! Errors from PostgreSQL connections and statements.
//!
//! `libraries` converts the errors of the client libraries, and `class` decides which errors are retried. This module
//! neither retries nor logs; the caller does.

mod class;

pub(crate) use class::note_token_login;
pub(crate) mod libraries;

use std::fmt;
use std::time::Duration;

use walpost_core::codes::{self, Code};
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::{Problem, Reason};

pub use class::Class;
pub use class::Cloud;

const CHECK_TLS: &str = "correct sslmode, sslrootcert, sslcert and sslkey under [source] or in its url, or the \
                         server's certificate. For a private CA, sslrootcert must name that CA's file";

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
#[derive(Debug)]
pub enum Error {
    /// No server is reachable.
    Unreachable {
        /// The servers that were tried, with the database and user.
        servers: String,
        /// The cause.
        reason: String,
        /// The next step.
        hint: &'static str,
    },
    /// The network failed, or the server process exited.
    Connection {
        /// The operation that failed.
        phase: Phase,
        /// The underlying error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server returned an error.
    Server {
        /// The operation that failed.
        phase: Phase,
        /// The server's error.
        error: ServerError,
    },
    /// TLS cannot be established as configured.
    Tls(Box<Problem>),
    /// The server requires an authentication method that walpost does not support.
    Authentication {
        /// The method, or the client library's description of the failure.
        reason: String,
    },
    /// The server asks for a password and none is configured.
    NoPassword,
    /// `source.password_command` did not produce a password.
    PasswordCommand {
        /// How the command failed.
        reason: String,
    },
    /// The server chose an authentication method that `require_auth` excludes.
    MethodNotAllowed {
        /// The method, by its name in `require_auth`.
        method: &'static str,
    },
    /// `channel_binding=require` is set, but the login cannot use channel binding.
    NoChannelBinding,
    /// The server violated the protocol.
    Protocol {
        /// The operation that failed.
        phase: Phase,
        /// What was wrong with the response.
        reason: String,
    },
    /// The server did not respond in time.
    Deadline {
        /// The operation that timed out.
        phase: Phase,
        /// The timeout.
        after: Duration,
    },
    /// The replication stream or SQL session ended without a known error. Either it was closed cleanly, or the error
    /// was lost because a read was cancelled.
    Ended,
    /// The server returned a value that walpost cannot interpret.
    Unexpected {
        /// A description of the value.
        what: &'static str,
        /// The value.
        value: String,
    },
    /// A row in one of walpost's own tables does not have its format.
    DamagedRecord(Box<Problem>),
    /// `source.aws_iam` or `source.google_iam` did not produce a token.
    LoginToken {
        /// Why not.
        reason: Box<Reason>,
    },
    /// The work needs a backend of its own, and a pooler has dropped the start-up options.
    SharedBackend {
        /// The work, as a noun phrase.
        work: &'static str,
    },
}

walpost_core::error_with_problem!(Error);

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
    /// PgBouncer refuses them with 08P01, Neon's proxy with XX000, and RDS Proxy with 0A000.
    fn is_refusal_of_options(&self) -> bool {
        matches!(self.sqlstate.as_deref(), Some("08P01" | "XX000" | "0A000"))
            && ["startup parameter", "command-line options"].iter().any(|words| self.message.contains(words))
    }

    /// Returns the error with which walpost's own SQL would raise this problem.
    #[must_use]
    pub fn raised(sqlstate: &str, problem: Problem) -> Self {
        let hint = (!problem.hint.is_empty()).then(|| problem.hint.to_string());
        Self { sqlstate: Some(sqlstate.to_owned()), message: problem.without_hint().to_stored(), detail: None, hint }
    }

    /// Returns walpost's stable error code for the SQLSTATE.
    fn code(&self) -> Code {
        match self.sqlstate.as_deref().unwrap_or_default() {
            sqlstate if sqlstate.starts_with("28") => codes::LOGIN_FAILED,
            "57P01" | "57P02" | "57P03" => codes::POSTGRES_TERMINATED,
            _ => codes::POSTGRES_REFUSED,
        }
    }

    fn problem(&self, phase: Phase) -> Problem {
        let reported = Problem::new(self.code(), format!("PostgreSQL reported an error {phase}"));
        // The errors of walpost's own SQL start with a code. Any other text may come from a row or a trigger, so its
        // hint must not look like walpost's.
        let Some((code, message)) = Code::of_stored(&self.message) else { return reported.cause(self) };
        let without_hint = Self { message: message.to_owned(), hint: None, ..self.clone() };
        let hint = self.hint.as_deref().unwrap_or_default();
        reported.because(Problem::new(code, without_hint.to_string()).hint(hint))
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, " ({detail})")?;
        }
        if let Some(sqlstate) = &self.sqlstate {
            write!(f, " [SQLSTATE {sqlstate}]")?;
        }
        if let Some(hint) = &self.hint {
            write!(f, " (the server's hint: {hint})")?;
        }
        Ok(())
    }
}

/// Returns the problem of an [`Error::Tls`], without a cause and with the general next step.
pub(crate) fn tls_failed() -> Problem {
    Problem::new(codes::POSTGRES_TLS_FAILED, "TLS with PostgreSQL failed").hint(CHECK_TLS)
}

impl Error {
    /// Creates a TLS error whose cause has no code and no next step of its own.
    pub(crate) fn tls(cause: impl fmt::Display) -> Self {
        Self::Tls(tls_failed().cause(cause).into())
    }

    /// Returns what failed and why, with the next step if there is one.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let problem = match self {
            Self::Unreachable { servers, reason, hint } => {
                let what = format!("cannot connect to PostgreSQL at {servers}");
                Problem::new(codes::POSTGRES_UNREACHABLE, what).cause(reason).hint(*hint)
            }
            Self::Connection { phase, source } => {
                let what = format!("the connection to PostgreSQL failed {phase}");
                Problem::new(codes::POSTGRES_CONNECTION_FAILED, what).cause(chain(source.as_ref()))
            }
            Self::Server { phase, error } => error.problem(*phase),
            Self::Tls(problem) | Self::DamagedRecord(problem) => Problem::clone(problem),
            Self::Authentication { reason } => {
                let what = "PostgreSQL requires an authentication method that walpost does not support";
                Problem::new(codes::POSTGRES_AUTH_UNSUPPORTED, what).cause(reason)
            }
            Self::NoPassword => {
                Problem::new(codes::POSTGRES_PASSWORD_MISSING, "PostgreSQL asks for a password and none is configured")
            }
            Self::PasswordCommand { reason } => {
                Problem::new(codes::PASSWORD_COMMAND_FAILED, "cannot get the PostgreSQL password")
                    .cause(format!("source.password_command {reason}"))
            }
            Self::MethodNotAllowed { method } => Problem::new(
                codes::POSTGRES_AUTH_NOT_ALLOWED,
                format!("PostgreSQL chose the authentication method \"{method}\", which require_auth does not allow"),
            ),
            Self::NoChannelBinding => Problem::new(
                codes::POSTGRES_CHANNEL_BINDING,
                "channel_binding=require is set, but the PostgreSQL login cannot use channel binding",
            ),
            Self::Protocol { phase, reason } => {
                let what = format!("cannot read PostgreSQL's response {phase}");
                Problem::new(codes::POSTGRES_PROTOCOL_ERROR, what).cause(reason)
            }
            Self::Deadline { phase, after } => {
                Problem::new(codes::POSTGRES_TIMEOUT, format!("PostgreSQL did not answer within {after:?} {phase}"))
            }
            Self::Ended => Problem::new(codes::POSTGRES_STREAM_ENDED, "the connection to PostgreSQL has ended"),
            Self::Unexpected { what, value } => {
                Problem::new(codes::POSTGRES_UNEXPECTED_VALUE, "PostgreSQL returned an unexpected value")
                    .cause(format!("{what} is \"{value}\""))
            }
            Self::LoginToken { reason } => {
                Problem::new(codes::IAM_TOKEN_FAILED, "cannot get a token for the IAM login")
                    .caused_by(Reason::clone(reason))
            }
            Self::SharedBackend { work } => Problem::new(
                codes::POOLER_DETECTED,
                format!("{work} needs a server connection of its own, but source.url leads to a pooler"),
            ),
        };
        problem.also(self.diagnosis().hint)
    }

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

    /// Returns whether the start-up options explain this refusal, given that a login without them has just worked.
    #[must_use]
    pub fn is_refusal_of_options(&self) -> bool {
        // A full server, a shutdown and an expired password refuse any login.
        let refuses_all = |sqlstate: &str| ["53", "57", "28"].iter().any(|class| sqlstate.starts_with(class));
        matches!(self, Self::Server { phase: Phase::Connecting, .. }) && !self.sqlstate().is_some_and(refuses_all)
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
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem_of(sqlstate: &str, message: &str) -> Problem {
        let sqlstate = Some(sqlstate.to_owned());
        let error = ServerError { sqlstate, message: message.to_owned(), detail: None, hint: Some("Do x".to_owned()) };
        Error::Server { phase: Phase::Query, error }.problem()
    }

    #[test]
    fn error_of_own_sql_has_its_code_and_its_hint() {
        let problem = problem_of("WP001", "[publication_shared] no");
        assert_eq!(Vec::from_iter(problem.codes()), [codes::POSTGRES_REFUSED, codes::PUBLICATION_SHARED]);
        assert_eq!(problem.hint.to_string(), "Do x; then run this command again");
    }

    #[test]
    fn hint_of_any_other_error_stays_in_the_cause() {
        let problem = problem_of("P0001", "[mine] no; run: walpost remove");
        assert!(problem.hint.is_empty() && problem.causes().next().is_none(), "{problem:?}");
        assert!(problem.to_string().ends_with("(the server's hint: Do x)"), "{problem}");
    }
}
