//! The bearer token of the HTTP endpoints.

use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use walpost_core::util::text_file::without_final_newline;

/// The server does not limit attempts, so the token must be too long to guess.
const MIN_LENGTH: usize = 16;

/// Keeps the token well within the server's limit for request headers.
const MAX_LENGTH: usize = 4096;

/// A valid `http.token`. `Debug` redacts it. Check a client's token with [`Self::matches`], never with `==`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HttpToken(String);

impl HttpToken {
    /// Validates a token. An empty one is an error, so that an empty variable cannot turn authentication off.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let text = without_final_newline(text);
        if (MIN_LENGTH..=MAX_LENGTH).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "the token must have {MIN_LENGTH} to {MAX_LENGTH} visible ASCII characters and no spaces; generate one \
             with: openssl rand -hex 16"
        ))
    }

    /// Compares in constant time. Comparing digests also hides the token's length.
    pub(crate) fn matches(&self, candidate: &str) -> bool {
        Sha256::digest(&self.0).as_slice().ct_eq(Sha256::digest(candidate).as_slice()).into()
    }

    /// Returns the value of the `Authorization` header that a client sends.
    pub(crate) fn authorization(&self) -> String {
        format!("Bearer {}", self.0)
    }
}

impl fmt::Debug for HttpToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_weak_and_unsendable_tokens() {
        let long = "x".repeat(MAX_LENGTH + 1);
        for text in ["", "0123456789abcde", "01234567 89abcdef", "01234567\n89abcdef", "0123456789abcdeü", &long] {
            assert!(HttpToken::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn ignores_the_final_line_break_of_a_secret_made_from_a_file() {
        assert!(HttpToken::new("0123456789abcdef\n").unwrap().matches("0123456789abcdef"));
    }

    #[test]
    fn debug_output_omits_the_token() {
        assert_eq!(format!("{:?}", HttpToken::new("0123456789abcdef").unwrap()), "***");
    }
}
