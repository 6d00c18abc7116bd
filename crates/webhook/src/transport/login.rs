//! Keeps a bearer token from a command or an OAuth endpoint valid.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::time::timeout;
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

pub(super) struct Login {
    source: Source,
    state: Mutex<State>,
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
                let reason =
                    "[config_conflict] set either token_command, or token_url with client_id and client_secret";
                return Err(OptionError::new("", reason));
            }
        };
        Ok(Some(Self { source, state: Mutex::default(), turn: tokio::sync::Mutex::default() }))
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
            Some(error @ TokenError::Refused(_)) => SendError::new(ErrorKind::Denied, error.to_string()),
            Some(error) => SendError::new(ErrorKind::Unreachable, error.to_string()),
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
        state.renew_after = Duration::ZERO;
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
