//! Gets SASL/OAUTHBEARER tokens, and keeps every client supplied with a valid one.
//!
//! librdkafka's refresh callback runs only when a client is polled, which admin clients and metadata requests never do.
//! One thread therefore fetches the tokens for all clients with the same settings, and sets them on each client.
//! librdkafka connects once it has a token, and uses the latest one to reauthenticate (KIP-368).

mod file;
#[cfg(feature = "msk-iam")]
mod msk;

use std::ops::Deref;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use rdkafka::bindings::rd_kafka_t;
use rdkafka::error::KafkaError;
use walpost_google::{Login, Service};
use walpost_http::oauth::{FETCH_LIMIT, from_command};

use crate::bearer::{State, Token, TokenError, TokenReceiver, Tokens, lock};
use crate::settings::Settings;
use crate::settings::token_source::{self, Source, TOKEN_COMMAND};

/// The bounds of the wait after a failure, which doubles. The lower one also bounds the wait after a success.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);
const LONGEST_RETRY_WAIT: Duration = Duration::from_secs(30);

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
        let tokens = settings.tokens().clone();
        let receiver = TokenReceiver::new(native(&client));
        let mut state = lock(&tokens.0);
        if !state.is_started {
            state.extensions = token_source::extensions(settings).unwrap_or_default();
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
        // It keeps its token between two fetches, and does nothing unless it is the source.
        let google = Login::new(Service::Kafka, None);
        let mut retry_wait = SHORTEST_WAIT;
        while let Some(state) = state.upgrade() {
            let fetched = fetch(&settings, &google);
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
fn fetch(settings: &Settings, google: &Login) -> Result<Token, TokenError> {
    let settings = settings.with_current_secrets().map_err(|cause| TokenError::unavailable(cause, ""))?;
    match Source::of(&settings).map_err(|error| TokenError::refused(error.to_string(), ""))? {
        Some(Source::Oidc(endpoint)) => block_on(&endpoint.to_string(), endpoint.fetch()),
        Some(Source::File(path)) => file::read(&path),
        Some(Source::Command(command)) => block_on(TOKEN_COMMAND, from_command(TOKEN_COMMAND, &command)),
        Some(Source::Google) => block_on("Google's login", google_token(google)),
        #[cfg(feature = "msk-iam")]
        Some(Source::Msk { region }) => block_on("the AWS credential chain", msk::fetch(region)),
        None => Err(TokenError::refused("no token source is configured", "")),
    }
}

async fn google_token(login: &Login) -> Result<Token, TokenError> {
    // The login's own limit must end first, because it then replaces a session that hangs.
    let access = login.access(FETCH_LIMIT - SHORTEST_WAIT).await?;
    Ok(walpost_google::kafka::token(&access))
}

/// Runs a request to `what` within the time limit.
fn block_on(what: &str, request: impl Future<Output = Result<Token, TokenError>>) -> Result<Token, TokenError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| TokenError::unavailable(error.to_string(), ""))?;
    let fetched = runtime.block_on(async { tokio::time::timeout(FETCH_LIMIT, request).await });
    // Dropping the runtime would wait for a DNS lookup that hangs.
    runtime.shutdown_background();
    fetched.map_err(|_| TokenError::timed_out(what))?
}
