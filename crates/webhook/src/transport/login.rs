//! Keeps a bearer token from a command or an OAuth endpoint valid.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::options::OptionError;
use walpost_http::header::HeaderValue;
use walpost_http::oauth::{Endpoint, FETCH_LIMIT, KeyNames, Token, TokenError, from_command};
use walpost_http::{Network, Roots};
use walpost_sink::{ErrorKind, SendError, Values, lock};

const COMMAND_KEY: &str = "sink.webhook.token_command";

const KEYS: KeyNames = KeyNames {
    url: "sink.webhook.token_url",
    client_id: "client_id",
    client_secret: "client_secret",
    scope: "scope",
    ca_file: "sink.webhook.ca_file",
};

/// The least time between two requests for a token.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);

/// The greatest age at which an endpoint's token is replaced while the receiver rejects each new one.
const LONGEST_PAUSE: Duration = Duration::from_mins(5);

/// The settings for which an endpoint issues a token.
type Identity = [String; 5];

/// The state of the last login at an endpoint. Identity providers limit or bill their tokens, and each takeover check of
/// a standby builds a new login.
static LAST_STATE: Mutex<Option<(Identity, Arc<Mutex<State>>)>> = Mutex::new(None);

pub(super) struct Login {
    source: Source,
    state: Arc<Mutex<State>>,
    /// Lets one request at a time fetch a token.
    turn: tokio::sync::Mutex<()>,
}

enum Source {
    Command(String),
    Endpoint(Box<Endpoint>),
}

#[derive(Default)]
struct State {
    token: Option<Token>,
    /// Why the last fetch failed.
    error: Option<TokenError>,
    fetched_at: Option<Instant>,
    renew_after: Duration,
    is_rejected: bool,
    /// Whether the token has replaced one that the receiver rejected.
    is_replacement: bool,
    /// The age from which an endpoint's token is replaced if it is rejected. It doubles while new tokens do not help.
    pause: Duration,
}

impl State {
    fn is_due(&self) -> bool {
        self.fetched_at.is_none_or(|at| at.elapsed() >= self.renew_after.max(FETCH_INTERVAL))
    }

    fn header(&self) -> Option<HeaderValue> {
        let token = self.token.as_ref().filter(|token| !token.remaining().is_zero())?;
        HeaderValue::try_from(format!("Bearer {}", token.value)).ok()
    }

    fn update(&mut self, fetched: Result<Token, TokenError>) {
        self.fetched_at = Some(Instant::now());
        match fetched {
            Ok(token) => {
                self.renew_after = token.renew_after;
                self.is_replacement = std::mem::take(&mut self.is_rejected);
                self.pause = match self.is_replacement {
                    true => (self.pause * 2).clamp(FETCH_INTERVAL, LONGEST_PAUSE),
                    false => Duration::ZERO,
                };
                self.token = Some(token);
            }
            Err(error) => {
                self.token.take_if(|_| self.is_rejected);
                self.renew_after = self.token.as_ref().map_or(Duration::ZERO, |token| token.remaining() / 2);
                self.error = Some(error);
            }
        }
    }
}

impl Login {
    /// Returns `None` if the section has no source of tokens.
    pub(super) fn new(values: &Values, network: &Network) -> Result<Option<Self>, OptionError> {
        let keys = ["token_command", "token_url", "client_id", "client_secret", "scope", "audience"];
        let source = match keys.map(|key| values.text(key).map(str::trim)) {
            [None, None, None, None, None, None] => return Ok(None),
            [Some(command), None, None, None, None, None] => Source::Command(command.to_owned()),
            [None, Some(url), Some(id), Some(secret), scope, audience] => {
                let invalid = || OptionError::new("token_url", "write https://HOST/PATH, without a user name");
                let mut network = Network { is_http2: false, ..network.clone() };
                // The receiver may have a private authority, and the endpoint a public one.
                if let Roots::Only(path) = network.tls.roots {
                    network.tls.roots = Roots::SystemAnd(path);
                }
                Source::Endpoint(Box::new(Endpoint {
                    url: Endpoint::parse_url(url).ok_or_else(invalid)?,
                    client_id: id.to_owned(),
                    client_secret: secret.to_owned(),
                    encodes_credentials: false,
                    scope: scope.unwrap_or_default().to_owned(),
                    audience: audience.unwrap_or_default().to_owned(),
                    network,
                    keys: KEYS,
                }))
            }
            _ => {
                let reason = Problem::new(
                    codes::CONFIG_CONFLICT,
                    "set either token_command, or token_url with client_id and client_secret",
                );
                return Err(OptionError::new("", reason));
            }
        };
        let state = match &source {
            Source::Endpoint(endpoint) => shared_state(endpoint),
            Source::Command(_) => Arc::default(),
        };
        Ok(Some(Self { source, state, turn: tokio::sync::Mutex::default() }))
    }

    pub(super) fn endpoint(&self) -> Option<&Endpoint> {
        if let Source::Endpoint(endpoint) = &self.source { Some(endpoint) } else { None }
    }

    /// Returns the header `Authorization`. While a token is being renewed, or cannot be, the others use the old one.
    pub(super) async fn authorization(&self) -> Result<HeaderValue, SendError> {
        let has_token = lock(&self.state).header().is_some();
        let turn = if has_token { self.turn.try_lock().ok() } else { Some(self.turn.lock().await) };
        if turn.is_some() && lock(&self.state).is_due() {
            let fetched = self.fetch().await;
            lock(&self.state).update(fetched);
        }
        let state = lock(&self.state);
        state.header().ok_or_else(|| match &state.error {
            Some(error) => {
                let kind = if error.is_refused { ErrorKind::Denied } else { ErrorKind::Unreachable };
                SendError::new(kind, error.summary()).cause(&error.cause).hint(&error.hint)
            }
            None => SendError::new(ErrorKind::Temporary, "the token has expired"),
        })
    }

    /// Schedules the replacement of a rejected token. Returns `false` if that has been tried already.
    pub(super) fn replace(&self, rejected: &HeaderValue) -> bool {
        let mut state = lock(&self.state);
        if state.header().as_ref() != Some(rejected) {
            return true;
        }
        state.is_rejected = true;
        let pause = if self.endpoint().is_some() { state.pause } else { Duration::ZERO };
        state.renew_after = state.renew_after.min(pause);
        !state.is_replacement
    }

    async fn fetch(&self) -> Result<Token, TokenError> {
        match &self.source {
            Source::Endpoint(endpoint) => endpoint.fetch().await,
            Source::Command(command) => {
                let printed = timeout(FETCH_LIMIT, from_command(COMMAND_KEY, command)).await;
                printed.unwrap_or_else(|_| Err(TokenError::timed_out(COMMAND_KEY)))
            }
        }
    }
}

/// Returns the state of the last login if it had the same settings, and otherwise a new one.
fn shared_state(endpoint: &Endpoint) -> Arc<Mutex<State>> {
    let Endpoint { url, client_id, client_secret, scope, audience, .. } = endpoint;
    let identity = [url.to_string(), client_id.clone(), client_secret.clone(), scope.clone(), audience.clone()];
    let mut last = lock(&LAST_STATE);
    last.take_if(|(known, _)| *known != identity);
    let (_, state) = last.get_or_insert_with(|| (identity, Arc::default()));
    Arc::clone(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_tokens_are_replaced_less_and_less_often() {
        let mut state = State::default();
        let mut seconds = Vec::new();
        for is_rejected in [false, true, true, true, false] {
            state.is_rejected = is_rejected;
            state.update(Ok(Token::new("token".to_owned(), Duration::from_hours(1))));
            seconds.push(state.pause.as_secs());
        }
        assert_eq!(seconds, [0, 1, 2, 4, 0]);
    }
}
