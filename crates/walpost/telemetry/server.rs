//! Serves the status page, `/metrics`, `/livez` and `/readyz` on a dedicated thread.
//!
//! The server must not run on the event loop that it monitors, because a stuck loop could not report itself. To limit
//! the load from clients, it serves one request per connection, closes each connection after a few seconds, and accepts
//! at most [`MAX_CONNECTIONS`] at a time.

mod access;

use crate::report::pauses;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::list::{FindingList, Listed, Origin};

use self::access::{Access, Policy};
use super::findings::{Detail, List, severity_name};
use super::metrics::{self, About, Facts};
use super::page::dead_letters::ListingCache;
use super::page::history::{self, History};
use super::page::{self, Inputs};
use super::probe::Probe;
use super::status::{SharedStatus, Snapshot};
use crate::config::settings::HttpToken;
use crate::report::Route;
pub(crate) use crate::wall_clock::wall_clock;

/// The maximum number of concurrent connections. Others wait in the listen backlog.
const MAX_CONNECTIONS: usize = 32;

/// How long a client may take to send its request headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a connection may last.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(6);

/// The delay after a failed `accept`, for example when the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Binds the address. This is separate from [`spawn`], so that an address in use fails the start immediately.
///
/// # Errors
/// Fails if the address cannot be bound.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The settings of the token and the status page.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) token: Option<HttpToken>,
    pub(crate) is_forwarded_from_loopback: bool,
    pub(crate) is_polling: bool,
    pub(crate) route: Option<Route>,
    /// Without it, the page shows only the number of dead letters.
    pub(crate) dead_letters: Option<ListingCache>,
}

/// Starts the thread that serves `status` until the process exits. It also runs the probe of a relay that has a slot.
pub(crate) fn spawn(
    listener: TcpListener,
    status: SharedStatus,
    about: About,
    probe: Option<Probe>,
    options: Options,
) -> io::Result<()> {
    let handler = Arc::new(Handler::new(listener.local_addr()?, status.clone(), about, options));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let serve = async move {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => {
                let probe = async {
                    if let Some(probe) = probe {
                        probe.run(&status).await;
                    }
                };
                tokio::join!(probe, handler.record_history(), accept(listener, Arc::clone(&handler)));
            }
            Err(error) => tracing::error!(code = "http_listen_failed", %error, "cannot start the HTTP server"),
        }
    };
    std::thread::Builder::new().name("observe".to_owned()).spawn(move || runtime.block_on(serve))?;
    Ok(())
}

async fn accept(listener: tokio::net::TcpListener, handler: Arc<Handler>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        // The semaphore is never closed.
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((client, _)) => {
                let handler = Arc::clone(&handler);
                tokio::spawn(async move {
                    serve(client, handler).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn serve(client: TcpStream, handler: Arc<Handler>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let response = handler.respond(request.method(), request.uri(), request.headers());
        async move { Ok::<_, Infallible>(response) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .keep_alive(false)
        .max_buf_size(16 << 10)
        .serve_connection(TokioIo::new(client), service);
    // A disconnect or a malformed request needs no further handling.
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
}

/// The state from which requests are answered.
struct Handler {
    status: SharedStatus,
    about: About,
    policy: Policy,
    is_polling: bool,
    route: Option<Route>,
    history: Mutex<History>,
    dead_letters: Option<ListingCache>,
}

impl Handler {
    fn new(address: SocketAddr, status: SharedStatus, about: About, options: Options) -> Self {
        let Options { token, is_forwarded_from_loopback, is_polling, route, dead_letters } = options;
        let policy = Policy::new(address, token).forwarded_from_loopback(is_forwarded_from_loopback);
        Self { status, about, policy, is_polling, route, history: Mutex::default(), dead_letters }
    }

    fn respond(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Response<Full<Bytes>> {
        let path = uri.path();
        if !matches!(path, "/" | page::DATA_PATH | "/metrics" | "/livez" | "/readyz") {
            return text(StatusCode::NOT_FOUND, "not found; use /, /metrics, /livez or /readyz\n".to_owned());
        }
        if !matches!(*method, Method::GET | Method::HEAD) {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET or HEAD\n".to_owned());
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        let access = self.policy.access(headers);
        match path {
            // The page holds no data, and a browser must load it to ask for the token.
            "/" => document(),
            // Older versions ignore the query, so the same probe still works after a rollback of the image.
            "/livez" if uri.query() == Some("takeover") => {
                self.with_facts(|_, facts| probe_response(facts.takeover_obstacle().as_ref(), access))
            }
            "/livez" => self.with_facts(|_, facts| probe_response(facts.dead(), access)),
            "/readyz" => self.with_facts(|_, facts| self.readiness(facts, access)),
            _ if access == Access::Unauthorized => unauthorized(),
            "/metrics" => {
                self.with_facts(|_, facts| response(StatusCode::OK, metrics::CONTENT_TYPE, metrics::render(facts)))
            }
            _ => self.with_facts(|snapshot, facts| self.page_data(snapshot, facts, access)),
        }
    }

    fn with_facts<T>(&self, read: impl FnOnce(&Snapshot, &Facts<'_>) -> T) -> T {
        let snapshot = self.status.read();
        read(&snapshot, &Facts::new(&snapshot, &self.about, self.status.clock().now(), wall_clock()))
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Samples the status forever, so that a newly opened page has data for its charts.
    async fn record_history(&self) {
        loop {
            let now = self.status.clock().now();
            self.with_facts(|snapshot, facts| self.history().record(now, snapshot, page::gauges(facts)));
            tokio::time::sleep(history::INTERVAL).await;
        }
    }

    fn readiness(&self, facts: &Facts<'_>, access: Access) -> Response<Full<Bytes>> {
        let health = facts.health();
        let warnings = facts.warnings();
        let findings = facts.findings();
        let mut body = json!({
            "live": health.is_live(),
            "ready": health.is_ready(),
            "state": health.state,
            "reasons": all_visible(facts.reasons(), access),
            "circuit_breaker": facts.circuit_breaker(),
            "warnings": all_visible(&warnings, access),
            "findings": Vec::from_iter(findings.iter().map(|finding| summary(finding, access))),
        });
        if access == Access::Unauthorized {
            body["restricted"] = json!(true);
        } else {
            body["relay"] = json!(&*self.about.relay);
            body["slot"] = json!(&*self.about.slot);
            body["database"] = json!(&*self.about.database);
            body["version"] = json!(env!("CARGO_PKG_VERSION"));
            body["behind_seconds"] = json!(facts.behind_seconds());
            body["events_per_second"] = json!(self.history().recent_rate());
            body["pending_events"] = json!(facts.pending_events());
            body["oldest_pending_seconds"] = json!(facts.oldest_pending_seconds());
            let mut paused = pauses::as_json(facts.pauses());
            if access == Access::Counts {
                paused = paused.into_iter().map(pauses::PauseEntry::anonymous).collect();
            }
            body["paused"] = json!(paused);
            body["details"] = json!(details(facts.reasons(), &warnings, &findings));
        }
        let code = if health.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        response(code, "application/json", format!("{body}\n"))
    }

    fn page_data(&self, snapshot: &Snapshot, facts: &Facts<'_>, access: Access) -> Response<Full<Bytes>> {
        let report = page::report(&Inputs {
            snapshot,
            facts,
            about: &self.about,
            now: self.status.clock().now(),
            is_polling: self.is_polling,
            retrying_rows: self.status.poll().and_then(|poll| poll.retrying_rows),
            route: self.route.as_ref(),
            history: &self.history(),
            dead_letters: self.dead_letters.as_ref(),
            has_details: access == Access::Full,
        });
        response(StatusCode::OK, "application/json", format!("{}\n", json!(report)))
    }
}

fn probe_response(failure: Option<&Finding>, access: Access) -> Response<Full<Bytes>> {
    match failure {
        None => text(StatusCode::OK, "ok\n".to_owned()),
        Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", visible(reason, access))),
    }
}

/// Returns a finding as one line, or only its code if the caller lacks the token.
fn visible(finding: &Finding, access: Access) -> String {
    match access {
        Access::Unauthorized => finding.code.to_string(),
        Access::Full | Access::Counts => finding.to_string(),
    }
}

fn all_visible(findings: &[Finding], access: Access) -> Vec<String> {
    findings.iter().map(|finding| visible(finding, access)).collect()
}

fn summary(finding: &Finding, access: Access) -> serde_json::Value {
    json!({ "severity": severity_name(finding.severity()), "message": visible(finding, access) })
}

/// Returns the entries of the three lists with their parts, for `walpost status`.
fn details(reasons: &[Finding], warnings: &[Finding], findings: &FindingList) -> Vec<Detail> {
    let mut details = Vec::from_iter(reasons.iter().map(|reason| Detail::new(List::Reasons, reason, false)));
    details.extend(warnings.iter().map(|warning| Detail::new(List::Warnings, warning, false)));
    for Listed { finding, origin } in findings.entries() {
        let is_rechecked = matches!(origin, Origin::Check { is_rechecked: true } | Origin::Earlier);
        details.push(Detail::new(List::Findings, finding, is_rechecked));
    }
    details
}

fn document() -> Response<Full<Bytes>> {
    let mut response = response(StatusCode::OK, "text/html; charset=utf-8", page::html());
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, page::content_security_policy());
    response
}

fn unauthorized() -> Response<Full<Bytes>> {
    let message = Problem::new(codes::HTTP_TOKEN_REJECTED, "the token is missing or wrong")
        .hint("send http.token as Authorization: Bearer TOKEN");
    let mut response = text(StatusCode::UNAUTHORIZED, format!("{message}\n"));
    response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"walpost\""));
    response
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    response(status, "text/plain; charset=utf-8", body)
}

fn response(status: StatusCode, media_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests;
