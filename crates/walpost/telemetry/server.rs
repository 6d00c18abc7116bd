//! Serves `GET /metrics`, `/livez` and `/readyz` on a dedicated thread.
//!
//! The server must not run on the event loop that it monitors, because a stuck loop could not report itself. To limit
//! the load from clients, it serves one request per connection, closes each connection after a few seconds, and accepts
//! at most [`MAX_CONNECTIONS`] at a time.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use walpost_core::time::Timestamp;

use super::metrics::{self, About, Facts};
use super::probe::Probe;
use super::status::SharedStatus;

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
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Starts the thread that serves `status` and runs the slot probe until the process exits.
///
/// # Errors
/// Fails if the thread or its runtime cannot be created.
pub fn spawn(listener: TcpListener, status: SharedStatus, about: About, probe: Probe) -> io::Result<()> {
    spawn_with(listener, status, about, Some(probe))
}

/// Like [`spawn`], for a relay that may have no slot.
pub(crate) fn spawn_with(
    listener: TcpListener,
    status: SharedStatus,
    about: About,
    probe: Option<Probe>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let serve = async move {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => {
                let probe = async {
                    if let Some(probe) = probe {
                        probe.run(&status).await;
                    }
                };
                tokio::join!(probe, accept(listener, Arc::new(Handler { status: status.clone(), about })));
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
        let response = handler.respond(request.method(), request.uri().path());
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
}

impl Handler {
    fn respond(&self, method: &Method, path: &str) -> Response<Full<Bytes>> {
        if !matches!(path, "/metrics" | "/livez" | "/readyz") {
            return text(StatusCode::NOT_FOUND, "not found; use /metrics, /livez or /readyz\n".to_owned());
        }
        if !matches!(*method, Method::GET | Method::HEAD) {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET or HEAD\n".to_owned());
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        let snapshot = self.status.read();
        let facts = Facts::of(&self.status, &snapshot, &self.about);
        match path {
            "/metrics" => response(StatusCode::OK, metrics::CONTENT_TYPE, metrics::render(&facts)),
            "/livez" => match &facts.health().dead {
                None => text(StatusCode::OK, "ok\n".to_owned()),
                Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
            },
            _ => self.readiness(&facts),
        }
    }

    fn readiness(&self, facts: &Facts<'_>) -> Response<Full<Bytes>> {
        let health = facts.health();
        let body = json!({
            "relay": &*self.about.relay,
            "slot": &*self.about.slot,
            "live": health.is_live(),
            "ready": health.is_ready(),
            "state": health.state,
            "reasons": health.unready,
            "behind_seconds": facts.behind_seconds(),
            "circuit_breaker": facts.circuit_breaker(),
            "warnings": facts.warnings(),
        });
        let code = if health.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        response(code, "application/json", format!("{body}\n"))
    }
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    response(status, "text/plain; charset=utf-8", body)
}

fn response(status: StatusCode, media_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns the current wall-clock time as a PostgreSQL timestamp.
#[must_use]
pub fn wall_clock() -> Timestamp {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = i64::try_from(since_1970.as_micros()).unwrap_or(i64::MAX);
    Timestamp::from_unix_micros(micros).unwrap_or_default()
}

#[cfg(test)]
mod tests;
