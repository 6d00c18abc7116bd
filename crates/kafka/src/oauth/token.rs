//! Parses a token, and finds out when it expires.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::Value;

use super::TokenError;
use super::source::TOKEN_FILE;
use crate::settings::secret_files;

/// The most bytes that a token source may return.
pub(super) const MAX_BYTES: usize = 64 * 1024;

/// The lifetime of a token that states none.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(5);
const LONGEST_LIFETIME: Duration = Duration::from_hours(24);

/// How often a token file is read, because its writer may replace the token long before it expires.
const FILE_INTERVAL: Duration = Duration::from_secs(5);

/// A bearer token. It has no `Debug`, so that it cannot be logged.
pub(super) struct Token {
    pub(super) value: String,
    pub(super) expires_at: SystemTime,
    /// When to get the next token, counted from now.
    pub(super) renew_after: Duration,
}

impl Token {
    /// Creates a token that is renewed after half its lifetime, which leaves the other half for retries.
    pub(super) fn new(value: String, lifetime: Duration) -> Self {
        let lifetime = lifetime.min(LONGEST_LIFETIME);
        Self { value, expires_at: SystemTime::now() + lifetime, renew_after: lifetime / 2 }
    }

    /// Parses a bare token, or a token response (RFC 6749, section 5.1). An error completes the phrase "X returned".
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let response = if text.starts_with('{') { text.parse().map_err(|_| "invalid JSON")? } else { Value::Null };
        let value = match &response {
            Value::Null => text,
            response => response["access_token"].as_str().ok_or("JSON without an access_token")?,
        };
        if value.is_empty() {
            return Err("nothing");
        }
        // The characters of RFC 6750's b64token. Others could break the SASL message.
        if value.len() > MAX_BYTES
            || !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte))
        {
            return Err("text other than one bearer token");
        }
        match seconds(&response["expires_in"]).or_else(|| jwt_lifetime(value)).unwrap_or(DEFAULT_LIFETIME) {
            Duration::ZERO => Err("a token that has expired by this machine's clock"),
            lifetime => Ok(Self::new(value.to_owned(), lifetime)),
        }
    }

    pub(super) fn read(path: &str) -> Result<Self, TokenError> {
        let text = secret_files::read(path).map_err(|cause| format!("cannot read {TOKEN_FILE} {path}: {cause}"));
        let token =
            text.and_then(|text| Self::parse(&text).map_err(|what| format!("{TOKEN_FILE} {path} holds {what}")));
        token.map(|token| Self { renew_after: token.renew_after.min(FILE_INTERVAL), ..token }).map_err(|cause| {
            TokenError::Refused(format!("{cause}; check the path, and the program that writes the file"))
        })
    }

    pub(super) fn remaining(&self) -> Duration {
        self.expires_at.duration_since(SystemTime::now()).unwrap_or_default()
    }
}

/// Reads a number of seconds. Microsoft Entra ID's first API sends them as a string.
fn seconds(value: &Value) -> Option<Duration> {
    Duration::try_from_secs_f64(value.as_f64().or_else(|| value.as_str()?.parse().ok())?).ok()
}

/// Returns the time until a JWT's `exp` claim. The broker verifies the signature.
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
            let token = Token::parse(&text).unwrap();
            assert!(token.remaining().as_secs().abs_diff(seconds) < 60, "{text}");
            assert!(token.renew_after.as_secs().abs_diff(seconds / 2) < 60, "{text}");
        }
    }

    #[test]
    fn rejects_text_that_is_not_a_valid_token() {
        for text in ["", "Bearer abc", "a\nb", "a\u{1}b", "<html>", "{", "{}", r#"{"access_token": ""}"#, &jwt(-5)] {
            assert!(Token::parse(text).is_err(), "{text}");
        }
    }
}
