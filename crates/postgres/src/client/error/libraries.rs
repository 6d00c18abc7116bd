//! Converts errors from sockets, OpenSSL, `tokio-postgres` and `pgwire-replication` into [`Error`].
//!
//! The two client libraries do not distinguish TLS failures, network failures and a missing password by type, so this
//! module matches on their messages. `pgwire-replication` keeps only the text of a server error, so its errors have no
//! detail or hint.

use openssl::error::ErrorStack;
use openssl::ssl;
use pgwire_replication::PgWireError;
use walpost_core::diagnostics::failure::chain;

use super::{Error, Phase, ServerError};

impl Error {
    /// Converts a socket error. A TLS error after the login means a broken connection, not a rejected certificate.
    pub(crate) fn from_socket(error: std::io::Error, phase: Phase) -> Self {
        Self::login_failure(&error, phase).unwrap_or_else(|| Self::Connection { phase, source: Box::new(error) })
    }

    /// Extracts the TLS or `require_auth` failure from an I/O error during login, if there is one.
    fn login_failure(error: &std::io::Error, phase: Phase) -> Option<Self> {
        let inner = error.get_ref().filter(|_| phase == Phase::Connecting)?;
        if let Some(Self::MethodNotAllowed { method }) = inner.downcast_ref() {
            return Some(Self::MethodNotAllowed { method });
        }
        tls_rejection(inner.downcast_ref()?).map(Self::tls)
    }

    /// Converts an error from `pgwire-replication`.
    pub(crate) fn from_replication(error: PgWireError, phase: Phase) -> Self {
        match error {
            PgWireError::Io(source) if is_alert(&source.to_string()) => Self::tls(source),
            PgWireError::Io(source) => Self::Connection { phase, source: Box::new(source) },
            PgWireError::Server(text) => Self::Server { phase, error: ServerError::from_text(&text) },
            PgWireError::Auth(reason) => Self::Authentication { reason },
            // A network failure during the handshake does not mean that a certificate was rejected.
            PgWireError::Tls(reason) if is_network_text(&reason) => Self::Connection { phase, source: reason.into() },
            PgWireError::Tls(reason) => Self::tls(reason),
            PgWireError::Internal(reason) | PgWireError::Task(reason) if reason.contains("already joined") => {
                Self::Ended
            }
            error => Self::Protocol { phase, reason: error.to_string() },
        }
    }

    /// Converts an error from `tokio-postgres`.
    pub(crate) fn from_sql(error: tokio_postgres::Error, phase: Phase) -> Self {
        if let Some(database) = error.as_db_error() {
            let sqlstate = database.code().code();
            // The detail of a constraint violation contains row data.
            let detail = database.detail().filter(|_| !sqlstate.starts_with("23"));
            let error = ServerError {
                sqlstate: Some(sqlstate.to_owned()),
                message: database.message().to_owned(),
                detail: detail.map(str::to_owned),
                hint: database.hint().map(str::to_owned),
            };
            return Self::Server { phase, error };
        }
        let io = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
        if let Some(error) = io.and_then(|io| Self::login_failure(io, phase)) {
            return error;
        }
        let text = chain(&error);
        if error.is_closed() || has_network_cause(&error) {
            Self::Connection { phase, source: Box::new(error) }
        } else if phase == Phase::Connecting && text.contains("password missing") {
            Self::NoPassword
        } else if phase == Phase::Connecting && text.contains("channel binding") {
            Self::NoChannelBinding
        } else if phase == Phase::Connecting && text.contains("authentication") {
            Self::Authentication { reason: text }
        } else {
            Self::Protocol { phase, reason: text }
        }
    }
}

impl ServerError {
    /// Parses "message (SQLSTATE xxxxx)".
    fn from_text(text: &str) -> Self {
        let parsed = text.rsplit_once("(SQLSTATE ").and_then(|(message, rest)| {
            let (sqlstate, _) = rest.split_once(')')?;
            let is_sqlstate = sqlstate.len() == 5 && sqlstate.bytes().all(|byte| byte.is_ascii_alphanumeric());
            is_sqlstate.then(|| (message.trim_end().to_owned(), sqlstate.to_owned()))
        });
        let (message, sqlstate) = match parsed {
            Some((message, sqlstate)) => (message, Some(sqlstate)),
            None => (text.to_owned(), None),
        };
        Self { sqlstate, message, detail: None, hint: None }
    }
}

/// Returns why either side rejected the TLS handshake, or `None` for failures that a retry can fix.
fn tls_rejection(error: &ssl::Error) -> Option<String> {
    let reason = openssl_reasons(error.ssl_error()?);
    let is_temporary = ["unexpected eof", "alert internal error"].iter().any(|text| reason.contains(text));
    (!is_temporary && !reason.is_empty()).then_some(reason)
}

/// Returns OpenSSL's reasons without its codes and source locations.
pub(crate) fn openssl_reasons(stack: &ErrorStack) -> String {
    stack.errors().iter().filter_map(openssl::error::Error::reason).collect::<Vec<_>>().join(", ")
}

/// Returns whether the cause is an I/O error other than a malformed message.
fn has_network_cause(error: &dyn std::error::Error) -> bool {
    let mut cause = error.source();
    while let Some(inner) = cause {
        if let Some(io) = inner.downcast_ref::<std::io::Error>() {
            let kind = io.kind();
            return kind != std::io::ErrorKind::InvalidData && kind != std::io::ErrorKind::InvalidInput;
        }
        cause = inner.source();
    }
    false
}

/// Returns whether the server rejected the handshake with a TLS alert, usually about the client certificate. In TLS 1.3
/// the alert arrives after the client has finished its handshake, so it appears as an I/O error on the first read.
fn is_alert(reason: &str) -> bool {
    reason.contains("received fatal alert") && !reason.contains("InternalError")
}

fn is_network_text(reason: &str) -> bool {
    ["eof", "reset by peer", "broken pipe", "timed out", "unreachable"]
        .iter()
        .any(|word| reason.to_ascii_lowercase().contains(word))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn server(phase: Phase, text: &str) -> Error {
        Error::from_replication(PgWireError::Server(text.to_owned()), phase)
    }

    #[test]
    fn parses_sqlstate_from_library_message() {
        for (text, message, sqlstate) in [
            (
                "replication slot \"s\" is active for PID 7 (SQLSTATE 55006)",
                "replication slot \"s\" is active for PID 7",
                Some("55006"),
            ),
            ("odd (SQLSTATE 12345) name (SQLSTATE 42704)", "odd (SQLSTATE 12345) name", Some("42704")),
            ("no state", "no state", None),
            ("short (SQLSTATE 1234)", "short (SQLSTATE 1234)", None),
            ("cut (SQLSTATE 4270", "cut (SQLSTATE 4270", None),
            ("", "", None),
        ] {
            let error = ServerError::from_text(text);
            assert_eq!((error.message.as_str(), error.sqlstate.as_deref()), (message, sqlstate), "{text}");
        }
    }

    #[test]
    fn classifies_every_replication_library_error() {
        let io = std::sync::Arc::new(std::io::Error::from(std::io::ErrorKind::ConnectionReset));
        let alert = |text| PgWireError::Io(std::sync::Arc::new(std::io::Error::other(text)));
        for (error, is_retried) in [
            (PgWireError::Io(io), true),
            (alert("received fatal alert: UnknownCA"), false),
            (alert("received fatal alert: InternalError"), true),
            (PgWireError::Tls("TLS handshake failed: invalid peer certificate: UnknownIssuer".into()), false),
            (PgWireError::Tls("TLS handshake failed: tls handshake eof".into()), true),
            (PgWireError::Auth("unsupported auth method code: 5".into()), false),
            (PgWireError::Protocol("truncated".into()), true),
            (PgWireError::Task("panicked".into()), true),
            (PgWireError::Internal("replication worker already joined".into()), true),
            (PgWireError::MessageTooLarge { payload_bytes: 2, limit_bytes: 1 }, true),
        ] {
            let text = error.to_string();
            assert_eq!(Error::from_replication(error, Phase::Connecting).class().is_retried(), is_retried, "{text}");
        }
    }
}
