//! OAuth bearer tokens: where one comes from, when it expires, and why there may be none.

mod endpoint;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
pub use endpoint::{Endpoint, KeyNames};
use serde_json::Value;
use walpost_core::problem::Problem;
use walpost_core::util::text_file;

/// The time limit for getting one token. Commands wait ten seconds for a broker, and should show this error instead.
pub const FETCH_LIMIT: Duration = Duration::from_secs(8);

/// The most bytes that a token source may return.
const MAX_BYTES: usize = 64 * 1024;

/// The lifetime of a token that states none.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(5);
const LONGEST_LIFETIME: Duration = Duration::from_hours(24);

/// Why there is no token. The message ends with a remedy. It never contains a token or the client secret, but it
/// may quote a command's standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenError {
    /// Whether a setting or a credential is wrong. At startup that ends the relay, as a wrong password does. Otherwise
    /// it is an outage, which a retry may outlast.
    pub is_refused: bool,
    /// What happened.
    pub cause: String,
    /// The next step. It may be empty.
    pub hint: String,
}

impl TokenError {
    /// Creates the error for a wrong setting or credential.
    pub fn refused(cause: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { is_refused: true, cause: cause.into(), hint: hint.into() }
    }

    /// Creates the error for an outage.
    pub fn unavailable(cause: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { is_refused: false, cause: cause.into(), hint: hint.into() }
    }

    /// Creates the error for a source that has exceeded [`FETCH_LIMIT`].
    #[must_use]
    pub fn timed_out(source: &str) -> Self {
        Self::unavailable(format!("{source} did not answer within {FETCH_LIMIT:?}"), "check that it works")
    }

    /// Returns what failed.
    #[must_use]
    pub fn summary(&self) -> &'static str {
        if self.is_refused { "cannot get an OAuth token" } else { "no OAuth token is available" }
    }

    /// Gives a problem this error as its cause, and its next step.
    #[must_use]
    pub fn explain(&self, problem: Problem) -> Problem {
        problem.cause(format!("{}: {}", self.summary(), self.cause)).hint(&self.hint)
    }
}

impl std::fmt::Display for TokenError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.summary(), self.cause)?;
        if self.hint.is_empty() { Ok(()) } else { write!(f, "; {}", self.hint) }
    }
}

impl std::error::Error for TokenError {}

/// A bearer token. It has no `Debug`, so that it cannot be logged.
#[allow(missing_debug_implementations, reason = "it is a secret")]
pub struct Token {
    /// The token itself.
    pub value: String,
    /// When it expires.
    pub expires_at: SystemTime,
    /// When to get the next token, counted from now.
    pub renew_after: Duration,
}

impl Token {
    /// Creates a token that is renewed after half its lifetime, which leaves the other half for retries.
    #[must_use]
    pub fn new(value: String, lifetime: Duration) -> Self {
        let lifetime = lifetime.min(LONGEST_LIFETIME);
        Self { value, expires_at: SystemTime::now() + lifetime, renew_after: lifetime / 2 }
    }

    /// Parses a bare token, or a token response (RFC 6749, section 5.1).
    ///
    /// # Errors
    /// Returns the end of the phrase "X returned".
    pub fn parse(bytes: &[u8]) -> Result<Self, &'static str> {
        let text = text_file::decode(bytes).map_err(|_| "bytes that are not UTF-8 text")?;
        let text = text.trim();
        let response = if text.starts_with('{') { text.parse().map_err(|_| "invalid JSON")? } else { Value::Null };
        let value = match &response {
            Value::Null => text,
            response => response["access_token"].as_str().ok_or("JSON without an access_token")?,
        };
        if value.is_empty() {
            return Err("nothing");
        }
        // RFC 6749 allows any visible character. Others could break the SASL message, and `<` starts an error page.
        if value.len() > MAX_BYTES || value.starts_with('<') || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("text other than one token, without \"Bearer\"");
        }
        match seconds(&response["expires_in"]).or_else(|| jwt_lifetime(value)).unwrap_or(DEFAULT_LIFETIME) {
            Duration::ZERO => Err("a token that has expired by this machine's clock"),
            lifetime => Ok(Self::new(value.to_owned(), lifetime)),
        }
    }

    /// Returns the time until it expires.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.expires_at.duration_since(SystemTime::now()).unwrap_or_default()
    }
}

/// Gets a token from the shell command in the key `name`. Dropping the future kills the command.
///
/// # Errors
/// The command fails, or prints no token.
pub async fn from_command(name: &str, command: &str) -> Result<Token, TokenError> {
    let hint = "test the command in a shell";
    // A secrets agent may not be up yet when the machine boots.
    let output = walpost_shell::read_secret(command)
        .await
        .map_err(|what| TokenError::unavailable(format!("{name} {what}"), hint))?;
    Token::parse(&output).map_err(|what| TokenError::refused(format!("{name} printed {what}"), hint))
}

/// Reads a number of seconds. Microsoft Entra ID's first API sends them as a string.
fn seconds(value: &Value) -> Option<Duration> {
    Duration::try_from_secs_f64(value.as_f64().or_else(|| value.as_str()?.parse().ok())?).ok()
}

/// Returns the time until a JWT's `exp` claim. The server verifies the signature.
fn jwt_lifetime(token: &str) -> Option<Duration> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let expiry = seconds(&serde_json::from_slice::<Value>(&claims).ok()?["exp"])?;
    Some(expiry.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwt(seconds_from_now: i64) -> String {
        let expiry = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed() + seconds_from_now;
        format!("e30.{}.", BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"exp":{expiry}}}"#)))
    }

    #[test]
    fn lifetime_comes_from_the_response_or_the_claims() {
        for (text, seconds) in [
            ("opaque\r\n".to_owned(), 300),
            (jwt(1_000), 1_000),
            (jwt(1 << 60), 86_400),
            (format!(r#"{{"access_token": "{}"}}"#, jwt(1_000)), 1_000),
            (format!(r#"{{"access_token": "{}", "expires_in": 600}}"#, jwt(-5)), 600),
            (r#"{"access_token": "opaque", "expires_in": "3599"}"#.to_owned(), 3_599),
        ] {
            let token = Token::parse(text.as_bytes()).unwrap();
            assert!(token.remaining().as_secs().abs_diff(seconds) < 60, "{text}");
            assert!(token.renew_after.as_secs().abs_diff(seconds / 2) < 60, "{text}");
        }
    }

    #[test]
    fn rejects_text_that_is_not_a_valid_token() {
        assert_eq!(Token::parse(b"org!session|1").unwrap().value, "org!session|1");
        for text in ["", "Bearer abc", "a\nb", "a\u{1}b", "<html>", "{", "{}", r#"{"access_token": ""}"#, &jwt(-5)] {
            assert!(Token::parse(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn returns_the_output_and_never_quotes_it() {
        assert_eq!(from_command("c", "sleep 5 & echo hunter2; echo note >&2").await.unwrap().value, "hunter2");
        let error =
            from_command("c", "echo hunter2; echo expired hunter2 >&2; exit 7").await.err().unwrap().to_string();
        assert!(error.contains('7') && error.contains("expired") && !error.contains("hunter2"), "{error}");
        for (command, is_final) in
            [("false | cat", false), ("echo hunter2; echo hunter2", true), ("yes hunter2", false), ("a\0b", false)]
        {
            let error = from_command("c", command).await.err().unwrap();
            assert!(!error.to_string().contains("hunter2"), "{command}: {error}");
            assert_eq!(error.is_refused, is_final, "{command}");
        }
    }
}
