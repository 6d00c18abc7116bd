//! The current token, and the clients that receive it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tracing::debug;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, raise};

use super::{Token, TokenError, TokenReceiver};

/// The subject of a finding about the token.
const SUBJECT: &str = "sink.kafka";

/// If a token cannot be renewed, the clients learn of it this long before the token expires. They then report that
/// cause before the brokers start to reject the token.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

/// The token that all clones of one [`Settings`](crate::Settings) share.
#[derive(Clone, Default)]
pub(crate) struct Tokens(pub(crate) Arc<Mutex<State>>);

/// Settings with the same properties are equal, whichever token they hold.
impl PartialEq for Tokens {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Tokens {}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) is_started: bool,
    pub(crate) extensions: Vec<(String, String)>,
    token: Option<Token>,
    /// The last failure, until the next success.
    error: Option<TokenError>,
    pub(crate) clients: Vec<TokenReceiver>,
}

impl State {
    fn valid_token(&self) -> Option<&Token> {
        let margin = if self.error.is_some() { EXPIRY_MARGIN } else { Duration::ZERO };
        self.token.as_ref().filter(|token| token.remaining() > margin)
    }

    /// Gives a client the token, or else the reason why there is none.
    pub(crate) fn supply(&self, client: &TokenReceiver) {
        let outcome = match (self.valid_token(), &self.error) {
            (Some(token), _) => client
                .set_token(&token.value, token.expires_at, &self.extensions)
                .map_err(|cause| TokenError::refused(cause, "")),
            (None, Some(error)) => Err(error.clone()),
            (None, None) => Ok(()),
        };
        if let Err(error) = outcome {
            super::supply_failure(client, &error);
        }
    }

    /// Returns the time until the clients must learn that the token could not be renewed.
    pub(crate) fn until_expiry(&self) -> Duration {
        let token = self.valid_token().filter(|_| self.error.is_some());
        token.map_or(Duration::MAX, |token| token.remaining().saturating_sub(EXPIRY_MARGIN))
    }

    pub(crate) fn update(&mut self, fetched: Result<Token, TokenError>) {
        match fetched {
            Ok(token) => {
                debug!(seconds = token.remaining().as_secs(), "got a Kafka token");
                lasting::clear(codes::KAFKA_TOKEN_RENEWAL_FAILED, SUBJECT);
                self.token = Some(token);
                self.error = None;
            }
            Err(error) => {
                // Without a valid token, the clients report the error.
                if let Some(token) = self.valid_token().filter(|_| self.error.is_none()) {
                    let seconds = token.remaining().as_secs();
                    let message = format!("cannot renew the Kafka token, which expires in {seconds} s");
                    let finding = Finding::warning(codes::KAFKA_TOKEN_RENEWAL_FAILED, SUBJECT, message, "");
                    raise!(finding.cause(&error.cause).hint(&error.hint), Lifetime::For(token.remaining()));
                }
                self.error = Some(error);
            }
        }
        self.clients.iter().for_each(|client| self.supply(client));
    }
}

pub(crate) fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
