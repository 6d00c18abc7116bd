//! Queries the relay's HTTP endpoints.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use serde_json::Value;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::internal::codes;
use walpost_http::{Client, Error, Limits, Request, Response, TlsFiles, Uri};

use crate::config::Settings;
use crate::config::settings::HttpToken;

/// How long to wait for the response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum size of a response body, far above what the relay sends.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The result of querying `/readyz`.
pub(crate) enum Readiness {
    /// The configuration has no fixed address to query.
    NotQueried,
    /// The request failed. The relay may be running on another host.
    Unreachable { address: SocketAddr, reason: String },
    /// The connection was accepted, but the process did not respond.
    Unresponsive { address: SocketAddr },
    /// A relay responded, but requires a token that this configuration does not have.
    Unauthorized { address: SocketAddr },
    /// A different relay or another program responded.
    Other { address: SocketAddr },
    /// This relay responded.
    Responded { address: SocketAddr, response: Value, reasons: Vec<String> },
}

impl Readiness {
    /// Returns the problems that the relay reports, or a message saying that it does not respond.
    pub(crate) fn reasons(&self) -> Vec<String> {
        match self {
            Self::Responded { reasons, .. } => reasons.clone(),
            Self::Unresponsive { address } => vec![format!(
                "[relay_unresponsive] the process listening on {address} did not respond within {} s: it is frozen or \
                 stuck; if it is the relay, restart it",
                TIMEOUT.as_secs()
            )],
            Self::Unauthorized { address } => vec![token_rejected(*address)],
            Self::NotQueried | Self::Unreachable { .. } | Self::Other { .. } => Vec::new(),
        }
    }

    /// Returns whether the instance's only reason not to be ready is that another one has the slot.
    pub(crate) fn is_standby(&self) -> bool {
        let reasons: Vec<&str> = self.list("reasons").filter_map(Value::as_str).collect();
        matches!(reasons[..], [only] if codes::STANDING_BY.is_code_of(only))
    }

    /// Says how many events wait, and for how long.
    pub(crate) fn backlog(&self) -> Option<String> {
        let Self::Responded { response, .. } = self else { return None };
        let count = response["pending_events"].as_f64()?;
        let seconds = response["oldest_pending_seconds"].as_f64()?;
        Some(match count < 1.0 {
            true => "no event is waiting in the stream".to_owned(),
            false => format!("about {count:.0} pending, the oldest for {seconds:.0} s"),
        })
    }

    /// Returns the problems that leave the relay ready: those of the guard and of `[reconcile]`.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.list("warnings").filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Returns what the relay's own checks have found.
    pub(crate) fn findings(&self) -> Vec<(Severity, String)> {
        let finding = |finding: &Value| {
            let severity = if finding["severity"] == "note" { Severity::Note } else { Severity::Warning };
            Some((severity, finding["message"].as_str()?.to_owned()))
        };
        self.list("findings").filter_map(finding).collect()
    }

    fn list(&self, name: &str) -> impl Iterator<Item = &Value> {
        let list = if let Self::Responded { response, .. } = self { response[name].as_array() } else { None };
        list.into_iter().flatten()
    }
}

pub(crate) fn token_rejected(address: SocketAddr) -> String {
    format!(
        "[http_token_rejected] the relay on {address} requires a token: http.token is missing or different; use the \
         token that the relay was started with"
    )
}

pub(crate) async fn query(settings: &Settings) -> Readiness {
    let Some(address) = settings.http().listen().and_then(reachable) else { return Readiness::NotQueried };
    let response = match fetch(address, "/readyz", settings.http_token()).await {
        Ok(response) => serde_json::from_slice::<Value>(&response.body.unwrap_or_default()).unwrap_or_default(),
        Err(FetchError::Unresponsive) => return Readiness::Unresponsive { address },
        Err(FetchError::Unreachable(reason)) => return Readiness::Unreachable { address, reason },
    };
    if response["restricted"] == true {
        return Readiness::Unauthorized { address };
    }
    let is = |key: &str, expected: &str| response[key].as_str() == Some(expected);
    if !is("relay", settings.name()) || !is("slot", settings.slot().as_str()) {
        return Readiness::Other { address };
    }
    let messages = response["reasons"].as_array().into_iter().flatten();
    let reasons = messages.filter_map(Value::as_str).map(|reason| format!("the relay reports: {reason}")).collect();
    Readiness::Responded { address, response, reasons }
}

/// Returns the address at which a local client can reach `listen`, or `None` if the operating system picks the port.
pub(crate) fn reachable(listen: SocketAddr) -> Option<SocketAddr> {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    (listen.port() != 0).then(|| SocketAddr::new(ip, listen.port()))
}

/// Why a request got no response.
pub(crate) enum FetchError {
    Unreachable(String),
    /// The connection was accepted, but the process did not respond in time.
    Unresponsive,
}

/// Sends a GET request with the token, if there is one.
pub(crate) async fn fetch(address: SocketAddr, path: &str, token: Option<&HttpToken>) -> Result<Response, FetchError> {
    get(address, path, token).await.map_err(|error| match error {
        Error::ResponseTimeout(_) => FetchError::Unresponsive,
        Error::ConnectTimeout(_) => FetchError::Unreachable("connection timed out".to_owned()),
        Error::Connect { cause, .. } => FetchError::Unreachable(cause),
        error => FetchError::Unreachable(chain(&error)),
    })
}

async fn get(address: SocketAddr, path: &str, token: Option<&HttpToken>) -> Result<Response, Error> {
    let server = Uri::builder().scheme("http").authority(address.to_string()).path_and_query("/").build()?;
    let mut request = Request::get(path);
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, token.authorization());
    }
    let limits = Limits { timeout: TIMEOUT, max_bytes: MAX_RESPONSE_BYTES };
    Client::new(&server, &TlsFiles::default())?.send(request.body(Bytes::new())?, limits).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_is_queried_on_localhost() {
        for (listen, queried) in [
            ("127.0.0.1:9464", Some("127.0.0.1:9464")),
            ("0.0.0.0:9464", Some("127.0.0.1:9464")),
            ("[::]:9464", Some("[::1]:9464")),
            ("10.0.0.7:80", Some("10.0.0.7:80")),
            ("127.0.0.1:0", None),
        ] {
            assert_eq!(reachable(listen.parse().unwrap()), queried.map(|queried| queried.parse().unwrap()), "{listen}");
        }
    }
}
