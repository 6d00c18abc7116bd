//! Passes OAuth bearer tokens to the clients, and recognizes their errors about a missing one.

mod receiver;
mod shared;

pub(crate) use receiver::TokenReceiver;
pub(crate) use shared::{State, Tokens, lock};
use walpost_http::oauth::TEMPORARY;
pub(crate) use walpost_http::oauth::{Token, TokenError};

/// How librdkafka's error for a missing token starts.
const FAILURE_PREFIX: &str = "Failed to acquire SASL OAUTHBEARER token: ";

/// Returns the [`TokenError`]'s message, if a client's error says that it has no token.
pub(crate) fn token_failure(reason: &str) -> Option<&str> {
    reason.strip_prefix(FAILURE_PREFIX)
}

/// Returns whether a client's error says that the token source is unavailable for now.
pub(crate) fn is_outage(reason: &str) -> bool {
    token_failure(reason).is_some_and(|message| message.starts_with(TEMPORARY))
}
