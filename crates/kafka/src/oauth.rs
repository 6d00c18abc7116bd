//! Gets SASL/OAUTHBEARER tokens, and keeps every client supplied with a valid one.
//!
//! librdkafka's refresh callback runs only when a client is polled, which admin clients and metadata requests never do.
//! One thread therefore fetches the tokens for all clients with the same settings, and sets them on each client.
//! librdkafka connects once it has a token, and uses the latest one to reauthenticate (KIP-368).

mod command;
#[cfg(feature = "msk-iam")]
mod msk;
mod oidc;
pub(crate) mod source;
mod token;

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use rdkafka::bindings::rd_kafka_t;
use rdkafka::error::KafkaError;
use source::Source;
use token::Token;
use tracing::{debug, warn};

use crate::client::raw::TokenReceiver;
use crate::settings::Settings;

/// The time limit for getting one token. Commands wait ten seconds for a broker, and should show this error instead.
const FETCH_LIMIT: Duration = Duration::from_secs(8);

/// The bounds of the wait after a failure, which doubles. The lower one also bounds the wait after a success.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);
const LONGEST_RETRY_WAIT: Duration = Duration::from_secs(30);

/// If a token cannot be renewed, the clients learn of it this long before the token expires. They then report that
/// cause before the brokers start to reject the token.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

/// How librdkafka's error for a missing token starts, and the text that marks the cause as temporary.
const FAILURE_PREFIX: &str = "Failed to acquire SASL OAUTHBEARER token: ";
const TEMPORARY: &str = "no OAuth token is available";

/// Why there is no token. The message ends with a remedy. It never contains a token or the client secret, but it
/// may quote a command's standard error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum TokenError {
    /// An outage, which a retry may outlast.
    #[error("{TEMPORARY}: {0}")]
    Unavailable(String),
    /// A wrong setting or credential. At startup it ends the relay, as a wrong password does.
    #[error("cannot get an OAuth token: {0}")]
    Refused(String),
}

impl TokenError {
    fn message(&self) -> &str {
        let (Self::Unavailable(message) | Self::Refused(message)) = self;
        message
    }
}

/// Returns the [`TokenError`]'s message, if a client's error says that it has no token.
pub(crate) fn token_failure(reason: &str) -> Option<&str> {
    reason.strip_prefix(FAILURE_PREFIX)
}

/// Returns whether a client's error says that the token source is unavailable for now.
pub(crate) fn is_outage(reason: &str) -> bool {
    token_failure(reason).is_some_and(|message| message.starts_with(TEMPORARY))
}

/// The token that all clones of one [`Settings`] share.
#[derive(Clone, Default)]
pub(crate) struct Tokens(Arc<Mutex<State>>);

/// Settings with the same properties are equal, whichever token they hold.
impl PartialEq for Tokens {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Tokens {}

#[derive(Default)]
struct State {
    is_started: bool,
    extensions: Vec<(String, String)>,
    token: Option<Token>,
    /// The last failure, until the next success.
    error: Option<TokenError>,
    clients: Vec<TokenReceiver>,
}

impl State {
    fn valid_token(&self) -> Option<&Token> {
        let margin = if self.error.is_some() { EXPIRY_MARGIN } else { Duration::ZERO };
        self.token.as_ref().filter(|token| token.remaining() > margin)
    }

    /// Gives a client the token, or else the reason why there is none.
    fn supply(&self, client: &TokenReceiver) {
        let outcome = match (self.valid_token(), &self.error) {
            (Some(token), _) => client.set_token(&token.value, token.expires_at, &self.extensions),
            (None, Some(error)) => Err(error.to_string()),
            (None, None) => Ok(()),
        };
        if let Err(reason) = outcome {
            client.set_failure(&reason);
        }
    }

    /// Returns the time until the clients must learn that the token could not be renewed.
    fn until_expiry(&self) -> Duration {
        let token = self.valid_token().filter(|_| self.error.is_some());
        token.map_or(Duration::MAX, |token| token.remaining().saturating_sub(EXPIRY_MARGIN))
    }

    fn update(&mut self, fetched: Result<Token, TokenError>) {
        match fetched {
            Ok(token) => {
                debug!(seconds = token.remaining().as_secs(), "got a Kafka token");
                (self.token, self.error) = (Some(token), None);
            }
            Err(error) => {
                // Without a valid token, the clients report the error.
                if let Some(token) = self.valid_token().filter(|_| self.error.is_none()) {
                    let seconds = token.remaining().as_secs();
                    warn!(
                        code = "kafka_token_renewal_failed",
                        "cannot renew the Kafka token, which expires in {seconds} s: {}",
                        error.message()
                    );
                }
                self.error = Some(error);
            }
        }
        self.clients.iter().for_each(|client| self.supply(client));
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client that receives tokens for as long as it lives, if its settings have a token source.
pub(crate) struct Authenticated<C> {
    client: C,
    registration: Option<(Tokens, TokenReceiver)>,
}

impl<C> Authenticated<C> {
    /// Wraps a new client. `native` must return the client's own handle.
    pub(crate) fn new(settings: &Settings, client: C, native: fn(&C) -> *mut rd_kafka_t) -> Result<Self, KafkaError> {
        let source = Source::of(settings).map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        if source.is_none() {
            return Ok(Self { client, registration: None });
        }
        let (tokens, receiver) = (settings.tokens().clone(), TokenReceiver::new(native(&client)));
        let mut state = lock(&tokens.0);
        if !state.is_started {
            state.extensions = source::extensions(settings).unwrap_or_default();
            start_thread(settings.without_tokens(), Arc::downgrade(&tokens.0))
                .map_err(|error| KafkaError::ClientCreation(format!("cannot start the token thread: {error}")))?;
            state.is_started = true;
        }
        state.supply(&receiver);
        state.clients.push(receiver.clone());
        drop(state);
        Ok(Self { client, registration: Some((tokens, receiver)) })
    }
}

impl<C> Deref for Authenticated<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.client
    }
}

impl<C> Drop for Authenticated<C> {
    /// Runs before the client is dropped, and waits for any call that the token thread is making on it.
    fn drop(&mut self) {
        if let Some((tokens, receiver)) = &self.registration {
            lock(&tokens.0).clients.retain(|client| client != receiver);
        }
    }
}

/// Starts the thread that renews the token. It ends when it finds that the settings and all clients are gone.
fn start_thread(settings: Settings, state: Weak<Mutex<State>>) -> std::io::Result<()> {
    let renew = move || {
        let mut retry_wait = SHORTEST_WAIT;
        while let Some(state) = state.upgrade() {
            let fetched = fetch(&settings);
            let wait = fetched.as_ref().map_or(retry_wait, |token| token.renew_after.max(SHORTEST_WAIT));
            retry_wait = if fetched.is_ok() { SHORTEST_WAIT } else { (2 * retry_wait).min(LONGEST_RETRY_WAIT) };
            lock(&state).update(fetched);
            let wait = wait.min(lock(&state).until_expiry());
            drop(state);
            thread::sleep(wait);
        }
    };
    thread::Builder::new().name("kafka-token".to_owned()).spawn(renew).map(drop)
}

/// Gets a token, with the current contents of the secret files.
fn fetch(settings: &Settings) -> Result<Token, TokenError> {
    let settings = settings.with_current_secrets().map_err(TokenError::Unavailable)?;
    match Source::of(&settings).map_err(|error| TokenError::Refused(error.to_string()))? {
        Some(Source::Oidc(endpoint)) => block_on(endpoint.to_string(), oidc::fetch(&endpoint)),
        Some(Source::File(path)) => Token::read(&path),
        Some(Source::Command(command)) => block_on(source::TOKEN_COMMAND.to_owned(), command::fetch(&command)),
        #[cfg(feature = "msk-iam")]
        Some(Source::Msk { region }) => block_on("the AWS credential chain".to_owned(), msk::fetch(region)),
        None => Err(TokenError::Refused("no token source is configured".to_owned())),
    }
}

/// Runs a request to `what` within the time limit.
fn block_on(what: String, request: impl Future<Output = Result<Token, TokenError>>) -> Result<Token, TokenError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| TokenError::Unavailable(error.to_string()))?;
    let fetched = runtime.block_on(async { tokio::time::timeout(FETCH_LIMIT, request).await });
    // Dropping the runtime would wait for a DNS lookup that hangs.
    runtime.shutdown_background();
    fetched.map_err(|_| {
        TokenError::Unavailable(what + &format!(" did not answer within {FETCH_LIMIT:?}; check that it works"))
    })?
}
