//! Why there is no token.

use std::fmt;

use walpost_http::oauth::TokenError;

/// A failed login. It never quotes a token, a key or a server's answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginError {
    /// Whether a retry may succeed without an operator.
    pub is_temporary: bool,
    /// What has failed, and why.
    pub what: String,
    /// The next step.
    pub remedy: &'static str,
}

impl LoginError {
    pub(crate) fn refused(what: impl Into<String>, remedy: &'static str) -> Self {
        Self { is_temporary: false, what: what.into(), remedy }
    }

    pub(crate) fn temporary(what: impl Into<String>, remedy: &'static str) -> Self {
        Self { is_temporary: true, what: what.into(), remedy }
    }
}

impl fmt::Display for LoginError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what, self.remedy)
    }
}

impl std::error::Error for LoginError {}

impl From<LoginError> for TokenError {
    fn from(error: LoginError) -> Self {
        Self { is_refused: !error.is_temporary, cause: error.what, hint: error.remedy.to_owned() }
    }
}
