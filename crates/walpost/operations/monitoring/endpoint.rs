//! Queries the relay's HTTP endpoints.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use serde_json::Value;
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::finding::Finding;
use walpost_http::{Client, Error, Limits, Request, Response, TlsFiles, Uri};

use crate::config::Settings;
use crate::config::settings::HttpToken;
use crate::report::{Events, Movement, Precision};
use crate::telemetry::findings::{Detail, List};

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
    /// A relay requires the token, and this user cannot read its file or variable.
    WithoutToken { address: SocketAddr },
    /// A different relay or another program responded.
    Other { address: SocketAddr },
    /// This relay responded.
    Responded { address: SocketAddr, response: Value, details: Vec<Reported> },
}

/// A problem that the relay reports.
#[derive(Debug, Clone)]
pub(crate) struct Reported {
    pub(crate) list: List,
    pub(crate) finding: Finding,
    /// Whether `walpost status` has just looked for it itself.
    pub(crate) is_rechecked: bool,
}

impl Readiness {
    /// Returns the problems that the relay reports, or a message saying that it does not respond.
    pub(crate) fn reasons(&self) -> Vec<Finding> {
        match self {
            Self::Responded { .. } => self.list(List::Reasons).map(|reported| reported.finding.clone()).collect(),
            Self::Unresponsive { address } => {
                let message =
                    format!("the process listening on {address} did not respond within {} s", TIMEOUT.as_secs());
                let finding = Finding::error(codes::RELAY_UNRESPONSIVE, "", message, "if it is the relay, restart it");
                vec![finding.cause("it is frozen or stuck")]
            }
            Self::Unauthorized { address } => vec![token_rejected(*address)],
            Self::NotQueried | Self::Unreachable { .. } | Self::WithoutToken { .. } | Self::Other { .. } => Vec::new(),
        }
    }

    /// Returns whether the instance's only reason not to be ready is that another one has the slot.
    pub(crate) fn is_standby(&self) -> bool {
        matches!(self.reasons().as_slice(), [only] if only.code == codes::STANDING_BY)
    }

    /// Returns how long the relay's oldest event has waited.
    pub(crate) fn oldest_pending(&self) -> Option<Duration> {
        let Self::Responded { response, .. } = self else { return None };
        Duration::try_from_secs_f64(response["oldest_pending_seconds"].as_f64()?).ok()
    }

    /// Returns what the relay says about the events in its stream.
    pub(crate) fn events(&self) -> Events {
        let Self::Responded { response, .. } = self else { return Events::default() };
        // A relay without a connection does not know what is waiting.
        if self.reasons().iter().any(|reason| reason.code == codes::RECONNECTING) {
            return Events::default();
        }
        Events {
            per_second: response["events_per_second"].as_f64(),
            pending: response["pending_events"].as_f64().map(Events::count),
            precision: Precision::Estimate,
            oldest: self.oldest_pending(),
            movement: response["circuit_breaker"].as_str().map_or_default(Movement::of_breaker),
            ..Events::default()
        }
    }

    /// Returns the entries of one list of `/readyz`.
    pub(crate) fn list(&self, list: List) -> impl Iterator<Item = &Reported> {
        let details = if let Self::Responded { details, .. } = self { details.as_slice() } else { &[] };
        details.iter().filter(move |reported| reported.list == list)
    }
}

pub(crate) fn token_rejected(address: SocketAddr) -> Finding {
    let message = format!("the relay on {address} requires a token");
    let hint = "use the token that the relay was started with";
    Finding::error(codes::HTTP_TOKEN_REJECTED, "", message, hint).cause("http.token is missing or different")
}

pub(crate) async fn query(settings: &Settings) -> Readiness {
    let Some(address) = settings.http().listen().and_then(reachable) else { return Readiness::NotQueried };
    let response = match fetch(address, "/readyz", settings.http().token()).await {
        Ok(response) => serde_json::from_slice::<Value>(&response.body.unwrap_or_default()).unwrap_or_default(),
        Err(FetchError::Unresponsive) => return Readiness::Unresponsive { address },
        Err(FetchError::Unreachable(reason)) => return Readiness::Unreachable { address, reason },
    };
    if response["restricted"] == true && settings.omitted.http_token {
        return Readiness::WithoutToken { address };
    }
    if response["restricted"] == true {
        return Readiness::Unauthorized { address };
    }
    let is = |key: &str, expected: &str| response[key].as_str() == Some(expected);
    // The relays of several databases can have the same name, slot and port.
    let is_of_other_database = response["database"].is_string() && !is("database", settings.connection().database());
    if !is("relay", settings.name()) || !is("slot", settings.slot().as_str()) || is_of_other_database {
        return Readiness::Other { address };
    }
    let Some(details) = details(&response) else {
        let reason = "this version of walpost cannot read the relay's response".to_owned();
        return Readiness::Unreachable { address, reason };
    };
    Readiness::Responded { address, response, details }
}

fn details(response: &Value) -> Option<Vec<Reported>> {
    let details: Vec<Detail> = serde_json::from_value(response["details"].clone()).ok()?;
    let reported =
        |detail: Detail| Reported { list: detail.list, is_rechecked: detail.rechecked, finding: detail.into_finding() };
    Some(details.into_iter().map(reported).collect())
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
