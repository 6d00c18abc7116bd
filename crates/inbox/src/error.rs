//! The crate's error type, and the mapping from SQLSTATEs.

use std::fmt;

/// An error from reading a message or from the database. After an error from `receive`, roll back the transaction, and
/// do not commit the record's offset.
#[derive(Debug)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A header or an argument is missing or malformed. A retry fails again.
    InvalidInput,
    /// Earlier events of the aggregate are missing.
    SequenceGap,
    /// The consumer does not know the message's schema version.
    UnknownVersion,
    /// A serialization failure or a deadlock. Retry the whole transaction.
    Conflict,
    /// The database has no inbox.
    NotInstalled,
    /// A newer version of this crate installed the inbox.
    FormatNewer,
    /// Any other error from the driver, which [`std::error::Error::source`] returns.
    Database,
    /// A key cannot be read, or is malformed.
    InvalidKey,
    /// The keyring lacks the record's key. A retry succeeds once it has that key.
    UnknownKey,
    /// An encrypted value was altered, or the key is wrong, or the value is only a part of a string.
    Undecryptable,
}

impl Error {
    /// Returns the category of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    #[cfg(feature = "decrypt")]
    pub(crate) fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message, source: None }
    }

    pub(crate) fn invalid(problem: impl fmt::Display) -> Self {
        let message = format!("[inbox_input_invalid] cannot read the message: {problem}");
        Self { kind: ErrorKind::InvalidInput, message, source: None }
    }

    pub(crate) fn unknown_result(result: &str) -> Self {
        let message =
            format!("[inbox_format_newer] the inbox returned the unknown result {result:?}; upgrade the inbox");
        Self { kind: ErrorKind::FormatNewer, message, source: None }
    }

    /// Wraps a driver's error. `server` has the SQLSTATE and the message, if the server sent the error.
    pub(crate) fn from_driver(
        source: impl std::error::Error + Send + Sync + 'static,
        server: Option<(String, String)>,
    ) -> Self {
        let (state, cause) = server.unwrap_or_else(|| (String::new(), source.to_string()));
        let (kind, message) = match state.as_str() {
            "WP001" => (ErrorKind::InvalidInput, cause),
            "WP002" => (ErrorKind::SequenceGap, cause),
            "WP003" => (ErrorKind::UnknownVersion, cause),
            "WP004" => (ErrorKind::FormatNewer, cause),
            // serialization_failure, deadlock_detected
            "40001" | "40P01" => (
                ErrorKind::Conflict,
                format!(
                    "[inbox_conflict] the inbox conflicts with another transaction: {cause}; retry the transaction"
                ),
            ),
            // invalid_schema_name, undefined_function, undefined_table
            "3F000" | "42883" | "42P01" => (
                ErrorKind::NotInstalled,
                format!("[inbox_not_installed] cannot use the inbox: {cause}; call `install`, or run inbox.sql"),
            ),
            _ => (ErrorKind::Database, format!("[inbox_query_failed] cannot query the inbox: {cause}")),
        };
        Self { kind, message, source: Some(Box::new(source)) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_deref().map(|source| source as _)
    }
}
