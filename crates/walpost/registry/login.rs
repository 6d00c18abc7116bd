//! Gets the `Authorization` header for a registry: from a password or a token, or from an OAuth token endpoint.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::time::Instant;

use hyper::header::HeaderValue;
use walpost_http::oauth::{Endpoint, Token, TokenError};

/// The credentials. Each function reads the current secret files.
pub(crate) enum Authorization {
    Header { first: HeaderValue, reread: Box<dyn Fn() -> Option<HeaderValue> + Send + Sync + RefUnwindSafe> },
    OAuth(Box<dyn Fn() -> Endpoint + Send + Sync + RefUnwindSafe>),
}

impl PartialEq for Authorization {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Header { first, .. }, Self::Header { first: other, .. }) => first == other,
            (Self::OAuth(one), Self::OAuth(other)) => identity(one()) == identity(other()),
            _ => false,
        }
    }
}

fn identity(endpoint: Endpoint) -> [String; 5] {
    [endpoint.url.to_string(), endpoint.client_id, endpoint.client_secret, endpoint.scope, endpoint.audience]
}

impl Eq for Authorization {}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The last OAuth token, and when it was fetched.
#[derive(Default)]
pub(super) struct Login(Option<(Token, Instant)>);

impl Login {
    pub(super) async fn header(&mut self, authorization: &Authorization) -> Result<HeaderValue, TokenError> {
        let endpoint = match authorization {
            Authorization::Header { first, reread } => return Ok(reread().unwrap_or_else(|| first.clone())),
            Authorization::OAuth(endpoint) => endpoint,
        };
        let current = match self.0.take().filter(|(token, _)| !token.remaining().is_zero()) {
            Some((token, fetched_at)) if fetched_at.elapsed() < token.renew_after => (token, fetched_at),
            old => match endpoint().fetch().await {
                Ok(token) => (token, Instant::now()),
                // The old token outlasts an outage of the endpoint.
                Err(error) => old.ok_or(error)?,
            },
        };
        let (token, _) = self.0.insert(current);
        let header = HeaderValue::try_from(format!("Bearer {}", token.value));
        let mut header = header.map_err(|_| TokenError::Refused("the token cannot be sent in a header".to_owned()))?;
        header.set_sensitive(true);
        Ok(header)
    }

    /// Makes the next request get a new token.
    pub(super) fn forget(&mut self) {
        self.0 = None;
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
