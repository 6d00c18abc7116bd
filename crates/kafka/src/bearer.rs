//! Passes OAuth bearer tokens to the clients, and recognizes their errors about a missing one.

mod receiver;
mod shared;

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

pub(crate) use receiver::TokenReceiver;
pub(crate) use shared::{State, Tokens, lock};
pub(crate) use walpost_http::oauth::{Token, TokenError};

/// How librdkafka's error for a missing token starts.
const FAILURE_PREFIX: &str = "Failed to acquire SASL OAUTHBEARER token: ";

/// How many errors are remembered. Each token source has one at a time.
const MAX_SUPPLIED: usize = 16;

/// The last errors that clients were given. librdkafka takes only an error's text, and reports that text back.
static SUPPLIED: Mutex<VecDeque<TokenError>> = Mutex::new(VecDeque::new());

/// Makes a client report that it has no token.
fn supply_failure(client: &TokenReceiver, error: &TokenError) {
    let mut supplied = SUPPLIED.lock().unwrap_or_else(PoisonError::into_inner);
    supplied.retain(|known| known != error);
    supplied.push_front(error.clone());
    supplied.truncate(MAX_SUPPLIED);
    drop(supplied);
    client.set_failure(&error.to_string());
}

/// Returns the error, if a client's error says that it has no token.
pub(crate) fn token_failure(reason: &str) -> Option<TokenError> {
    let text = reason.strip_prefix(FAILURE_PREFIX)?;
    let supplied = SUPPLIED.lock().unwrap_or_else(PoisonError::into_inner);
    // librdkafka cuts a long text short.
    let known = supplied.iter().find(|error| error.to_string().starts_with(text));
    Some(known.cloned().unwrap_or_else(|| TokenError::refused(text, "")))
}

/// Returns whether a client's error says that the token source is unavailable for now.
pub(crate) fn is_outage(reason: &str) -> bool {
    token_failure(reason).is_some_and(|error| !error.is_refused)
}
