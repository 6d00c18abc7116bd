//! Decides how much a request may see.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::uri::Authority;

use crate::config::settings::HttpToken;

/// What a request may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Everything.
    Full,
    /// No token is set, and the caller may be remote. The status page shows only counts and codes.
    Counts,
    /// The caller lacks the token. Only the probes respond, and only with codes.
    Unauthorized,
}

/// The access rules of one listener.
pub(super) struct Policy {
    is_loopback: bool,
    token: Option<HttpToken>,
}

impl Policy {
    pub(super) fn new(listen: SocketAddr, token: Option<HttpToken>) -> Self {
        Self { is_loopback: listen.ip().to_canonical().is_loopback(), token }
    }

    /// Treats the listener like one on loopback if only a host's loopback is forwarded to it.
    pub(super) fn forwarded_from_loopback(self, is_forwarded: bool) -> Self {
        Self { is_loopback: self.is_loopback || is_forwarded, ..self }
    }

    pub(super) fn access(&self, headers: &HeaderMap) -> Access {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        match &self.token {
            Some(token) if bearer(header(AUTHORIZATION)).is_some_and(|sent| token.matches(sent)) => Access::Full,
            Some(_) => Access::Unauthorized,
            // With DNS rebinding, a website can reach a loopback listener, but its requests carry its own host name.
            None if self.is_loopback && is_loopback_host(header(HOST)) => Access::Full,
            None => Access::Counts,
        }
    }
}

/// Extracts a bearer token. The scheme's name is case-insensitive (RFC 9110, section 11.1).
fn bearer(authorization: &str) -> Option<&str> {
    let (scheme, token) = authorization.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start())
}

fn is_loopback_host(header: &str) -> bool {
    header.parse::<Authority>().is_ok_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef";

    fn access(listen: &str, token: Option<&str>, host: &str, authorization: &str) -> Access {
        let headers =
            [(HOST, host), (AUTHORIZATION, authorization)].map(|(name, value)| (name, value.parse().unwrap()));
        let policy = Policy::new(listen.parse().unwrap(), token.map(|token| HttpToken::new(token).unwrap()));
        policy.access(&headers.into_iter().collect())
    }

    #[test]
    fn without_a_token_details_need_a_loopback_listener_and_host() {
        for host in ["127.0.0.1:9464", "127.0.0.2", "localhost:8000", "LOCALHOST", "[::1]:9464"] {
            for listen in ["127.0.0.1:9464", "[::1]:9464"] {
                assert_eq!(access(listen, None, host, ""), Access::Full, "{listen} {host}");
            }
            for listen in ["0.0.0.0:9464", "[::]:9464", "192.0.2.1:9464"] {
                assert_eq!(access(listen, None, host, ""), Access::Counts, "{listen} {host}");
            }
        }
        for host in ["", "relay.test:9464", "localhost.test", "127.0.0.1.test", "0.0.0.0:9464", "192.0.2.1"] {
            assert_eq!(access("127.0.0.1:9464", None, host, ""), Access::Counts, "{host}");
        }
    }

    #[test]
    fn with_a_token_only_that_token_counts() {
        for authorization in [format!("Bearer {TOKEN}"), format!("bearer  {TOKEN}")] {
            assert_eq!(access("0.0.0.0:9464", Some(TOKEN), "relay.test", &authorization), Access::Full);
        }
        let (longer, basic) = (format!("Bearer {TOKEN}0"), format!("Basic {TOKEN}"));
        for wrong in
            ["", "Bearer", "Bearer ", "Bearer 0123456789abcde", "Bearer 0123456789abcdeF", TOKEN, &longer, &basic]
        {
            assert_eq!(access("127.0.0.1:9464", Some(TOKEN), "localhost", wrong), Access::Unauthorized, "{wrong}");
        }
    }
}
