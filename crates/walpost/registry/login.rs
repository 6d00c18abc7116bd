//! Gets the `Authorization` header for a registry: from a password or a token, or from an OAuth token endpoint.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::time::{Duration, Instant};

use hyper::header::HeaderValue;
use walpost_http::oauth::{Endpoint, Token, TokenError};

/// The least and the greatest age at which a token is replaced if it was rejected like its predecessor.
const FIRST_PAUSE: Duration = Duration::from_secs(30);
const LONGEST_PAUSE: Duration = Duration::from_mins(10);

/// The credentials. Each function reads the current secret files.
pub(crate) enum Authorization {
    Header { first: HeaderValue, reread: Box<dyn Fn() -> Option<HeaderValue> + Send + Sync + RefUnwindSafe> },
    OAuth(Box<dyn Fn() -> Endpoint + Send + Sync + RefUnwindSafe>),
}

impl PartialEq for Authorization {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Header { first, .. }, Self::Header { first: other, .. }) => first == other,
            (Self::OAuth(one), Self::OAuth(other)) => identity(&one()) == identity(&other()),
            _ => false,
        }
    }
}

/// The settings for which a token is issued.
type Identity = [String; 5];

fn identity(endpoint: &Endpoint) -> Identity {
    let Endpoint { url, client_id, client_secret, scope, audience, .. } = endpoint;
    [url.to_string(), client_id.clone(), client_secret.clone(), scope.clone(), audience.clone()]
}

impl Eq for Authorization {}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Keeps the last OAuth token, because identity providers limit or bill the tokens that they issue.
#[derive(Default)]
pub(super) struct Login(Option<Issued>);

struct Issued {
    token: Token,
    identity: Identity,
    fetched_at: Instant,
    is_rejected: bool,
    /// The age from which it is replaced if it is rejected. It doubles while new tokens do not help.
    pause: Duration,
}

impl Issued {
    fn is_usable(&self) -> bool {
        !self.token.remaining().is_zero()
    }

    fn is_due(&self, age: Duration, current: &Identity) -> bool {
        let may_help = age >= self.pause || self.identity != *current;
        !self.is_usable() || age >= self.token.renew_after || (self.is_rejected && may_help)
    }

    /// Returns the pause of the token that replaces this one.
    fn next_pause(&self) -> Duration {
        if self.is_rejected { (self.pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE) } else { Duration::ZERO }
    }
}

impl Login {
    pub(super) async fn header(&mut self, authorization: &Authorization) -> Result<HeaderValue, TokenError> {
        let endpoint = match authorization {
            Authorization::Header { first, reread } => return Ok(reread().unwrap_or_else(|| first.clone())),
            Authorization::OAuth(endpoint) => endpoint(),
        };
        let header = HeaderValue::try_from(format!("Bearer {}", self.token(&endpoint).await?));
        let mut header = header.map_err(|_| TokenError::refused("the token cannot be sent in a header", ""))?;
        header.set_sensitive(true);
        Ok(header)
    }

    async fn token(&mut self, endpoint: &Endpoint) -> Result<String, TokenError> {
        let identity = identity(endpoint);
        if let Some(last) = &self.0
            && !last.is_due(last.fetched_at.elapsed(), &identity)
        {
            return Ok(last.token.value.clone());
        }
        let token = match (endpoint.fetch().await, &self.0) {
            (Ok(token), _) => token,
            // The last token outlasts an outage of the endpoint.
            (Err(_), Some(last)) if last.is_usable() && !last.is_rejected => return Ok(last.token.value.clone()),
            (Err(error), _) => return Err(error),
        };
        let pause = self.0.as_ref().map_or(Duration::ZERO, Issued::next_pause);
        let issued = self.0.insert(Issued { token, identity, fetched_at: Instant::now(), is_rejected: false, pause });
        Ok(issued.token.value.clone())
    }

    /// Records that the registry has rejected the last token.
    pub(super) fn reject(&mut self) {
        if let Some(last) = &mut self.0 {
            last.is_rejected = true;
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(pause: Duration) -> Issued {
        let token = Token::new("token".to_owned(), Duration::from_hours(24));
        Issued { token, identity: Identity::default(), fetched_at: Instant::now(), is_rejected: true, pause }
    }

    #[test]
    fn rejected_tokens_are_replaced_less_and_less_often() {
        let mut issued = rejected(Duration::ZERO);
        let mut seconds = Vec::new();
        for _ in 0..8 {
            let is_due = |age: &u64| issued.is_due(Duration::from_secs(*age), &Identity::default());
            seconds.push((0..).find(is_due).unwrap());
            issued = rejected(issued.next_pause());
        }
        assert_eq!(seconds, [0, 30, 60, 120, 240, 480, 600, 600]);
        let accepted = Issued { is_rejected: false, ..issued };
        assert_eq!(accepted.next_pause(), Duration::ZERO);
    }

    #[test]
    fn new_secret_replaces_a_rejected_token_at_once() {
        let rotated: Identity = std::array::from_fn(|_| "new".to_owned());
        assert!(rejected(LONGEST_PAUSE).is_due(Duration::ZERO, &rotated));
    }
}
