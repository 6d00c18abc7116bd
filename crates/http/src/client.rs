//! Sends requests to one server.

use std::error::Error as _;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{HOST, HeaderMap, HeaderValue, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use hyper::http::uri::PathAndQuery;
use hyper::{Request, StatusCode, Uri, http};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connector::{Connector, default_port};
use crate::{Error, Network, TlsFiles, causes, tls};

const AGENT: &str = concat!("walpost/", env!("CARGO_PKG_VERSION"));

/// Less than the time after which common load balancers and gateways close or forget an idle connection.
const IDLE_LIMIT: Duration = Duration::from_secs(30);

/// After this time, requests use new connections, so that they follow a name that has moved.
const LIFETIME: Duration = Duration::from_mins(1);

/// How often a request is repeated that the server has not begun to process.
const MAX_REFUSALS: u32 = 10;

const MAX_RESPONSE_HEADERS: usize = 500;

/// How long a server has to answer the first message of a TLS handshake that only tests its port.
const TLS_TEST_LIMIT: Duration = Duration::from_secs(1);

/// The bounds of one request.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The time for connecting, sending and receiving together.
    pub timeout: Duration,
    /// The maximum size of the response's body.
    pub max_bytes: usize,
}

/// A server's response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The delay that `Retry-After` asks for.
    pub retry_after: Option<Duration>,
    /// `None` if the body is incomplete or too large.
    pub body: Option<Bytes>,
}

/// A client for one server.
#[derive(Debug)]
pub struct Client {
    server: Uri,
    /// The pool would format it for each request. HTTP/2 does not have it.
    host: Option<HeaderValue>,
    connector: Connector,
    pool: Mutex<Option<Arc<Pool>>>,
}

/// Its connections close once it is replaced and their requests have ended.
#[derive(Debug)]
struct Pool {
    client: legacy::Client<Connector, Full<Bytes>>,
    has_connected: Arc<AtomicBool>,
    expires_at: Instant,
}

impl Client {
    /// Creates a client without connecting. Reads the TLS files if `server` is an `https` URL.
    ///
    /// # Errors
    /// A TLS file is unusable.
    pub fn new(server: &Uri, files: &TlsFiles) -> Result<Self, Error> {
        Self::through(server, &Network { tls: files.clone(), ..Network::default() })
    }

    /// Like [`new`](Self::new), with further settings.
    ///
    /// # Errors
    /// A TLS file is unusable.
    pub fn through(server: &Uri, network: &Network) -> Result<Self, Error> {
        Ok(Self {
            server: server.clone(),
            host: host_header(server).filter(|_| !network.is_http2),
            connector: Connector::new(server, network)?,
            pool: Mutex::default(),
        })
    }

    /// Sends one request, which must be safe to repeat. Only the path and the query of its URI count.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or does not respond in time.
    pub async fn send(&self, request: Request<Bytes>, limits: Limits) -> Result<Response, Error> {
        self.send_for_status(request, limits, limits.timeout).await
    }

    /// Like [`send`](Self::send), but gives up on a body that takes longer than `body_wait`, and keeps the status.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or does not respond in time.
    pub async fn send_for_status(
        &self,
        request: Request<Bytes>,
        limits: Limits,
        body_wait: Duration,
    ) -> Result<Response, Error> {
        let request = self.address(request)?;
        let now = Instant::now();
        let mut pool = self.pool(now);
        let exchange = async {
            let (head, body) = self.request(&mut pool, &request, now + limits.timeout / 10).await?.into_parts();
            let retry_after = head.headers.get(RETRY_AFTER).and_then(|value| delay(value, SystemTime::now()));
            let body = read(body, limits.max_bytes, body_wait).await;
            Ok(Response { status: head.status, headers: head.headers, retry_after, body })
        };
        let outcome = match timeout_at(now + limits.timeout, exchange).await {
            Ok(outcome) => outcome,
            Err(_) if pool.has_connected.load(Relaxed) => Err(Error::ResponseTimeout(limits.timeout)),
            Err(_) => Err(Error::ConnectTimeout(limits.timeout)),
        };
        if outcome.is_err() {
            self.retire(&pool);
        }
        outcome
    }

    /// Sends the request, and repeats it in a new pool if it met the routine end of a connection.
    ///
    /// HTTP/1.1 does not announce that end (RFC 9112, section 9.5), so it looks like a crash. A failure counts as
    /// routine only once, before `early_until`, and if the connection may have been idle.
    async fn request(
        &self,
        pool: &mut Arc<Pool>,
        request: &Request<Full<Bytes>>,
        early_until: Instant,
    ) -> Result<http::Response<Incoming>, Error> {
        let mut may_be_stale = pool.has_connected.load(Relaxed);
        let mut refusals = 0;
        loop {
            match pool.client.request(request.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) if is_unprocessed(&error) && refusals < MAX_REFUSALS => refusals += 1,
                Err(error) if may_be_stale && !error.is_connect() && Instant::now() < early_until => {
                    may_be_stale = false;
                }
                Err(error) => return Err(convert(&error)),
            }
            self.retire(pool);
            *pool = self.pool(Instant::now());
        }
    }

    /// A gateway that has forgotten one connection has probably forgotten the idle ones too.
    fn retire(&self, pool: &Arc<Pool>) {
        self.lock_pool().take_if(|current| Arc::ptr_eq(current, pool));
    }

    /// Opens and closes a connection, without a request.
    ///
    /// # Errors
    /// The server is unreachable or untrusted.
    pub async fn probe(&self, limit: Duration) -> Result<(), Error> {
        timeout(limit, self.connector.connect(&self.server)).await.map_err(|_| Error::ConnectTimeout(limit))?.map(drop)
    }

    /// Returns whether the port of an `http` server speaks only TLS. It sends a request only if the port speaks TLS.
    pub async fn needs_tls(&self, limits: Limits) -> bool {
        if self.server.scheme_str() != Some("http") {
            return false;
        }
        // Loading the system's certificates is slow on a busy machine, so it must not count towards the timeout.
        let Ok(connector) = tls::connector(&TlsFiles::default(), false) else { return false };
        let speaks_tls = async {
            let stream = self.connector.open(&self.server).await.ok()?;
            tls::is_spoken_by(&connector, &self.server, stream).await
        };
        if timeout(TLS_TEST_LIMIT, speaks_tls).await != Ok(Some(true)) {
            return false;
        }
        !self.options(limits).await.is_ok_and(|response| response.status != StatusCode::BAD_REQUEST)
    }

    /// Sends `OPTIONS /`, which changes nothing.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or does not respond in time.
    pub async fn options(&self, limits: Limits) -> Result<Response, Error> {
        let mut request = Request::default();
        *request.method_mut() = http::Method::OPTIONS;
        self.send(request, limits).await
    }

    fn address(&self, mut request: Request<Bytes>) -> Result<Request<Full<Bytes>>, http::Error> {
        let mut parts = self.server.clone().into_parts();
        let path = std::mem::take(request.uri_mut()).into_parts().path_and_query;
        parts.path_and_query = Some(path.unwrap_or(PathAndQuery::from_static("/")));
        *request.uri_mut() = Uri::from_parts(parts)?;
        let headers = request.headers_mut();
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        if let Some(host) = &self.host {
            headers.entry(HOST).or_insert_with(|| host.clone());
        }
        if let Some(authorization) = self.connector.proxy_authorization() {
            headers.insert(PROXY_AUTHORIZATION, authorization);
        }
        Ok(request.map(Full::new))
    }

    fn pool(&self, now: Instant) -> Arc<Pool> {
        let mut pool = self.lock_pool();
        pool.take_if(|pool| pool.expires_at <= now);
        Arc::clone(pool.get_or_insert_with(|| {
            let has_connected = Arc::<AtomicBool>::default();
            let client = legacy::Client::builder(TokioExecutor::new())
                .set_host(false)
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_LIMIT)
                .http2_only(self.connector.is_http2)
                // An odd header must not make a successful request count as failed.
                .http1_max_headers(MAX_RESPONSE_HEADERS)
                .http1_allow_obsolete_multiline_headers_in_responses(true)
                .http1_allow_spaces_after_header_name_in_responses(true)
                .http1_ignore_invalid_headers_in_responses(true)
                .build(self.connector.reporting_to(Arc::clone(&has_connected)));
            Arc::new(Pool { client, has_connected, expires_at: now + LIFETIME })
        }))
    }

    fn lock_pool(&self) -> MutexGuard<'_, Option<Arc<Pool>>> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn host_header(server: &Uri) -> Option<HeaderValue> {
    let port = server.port_u16().filter(|port| *port != default_port(server)).map(|port| format!(":{port}"));
    HeaderValue::try_from(server.host()?.to_owned() + &port.unwrap_or_default()).ok()
}

/// Returns `None` if the body is incomplete or too large.
async fn read(body: Incoming, max_bytes: usize, wait: Duration) -> Option<Bytes> {
    if body.is_end_stream() {
        return Some(Bytes::new());
    }
    Some(timeout(wait, Limited::new(body, max_bytes).collect()).await.ok()?.ok()?.to_bytes())
}

/// Returns whether the request was never sent, or HTTP/2 guarantees that it had no effect (RFC 9113, section 8.7).
fn is_unprocessed(error: &legacy::Error) -> bool {
    let Some(error) = error.source().and_then(|cause| cause.downcast_ref::<hyper::Error>()) else { return false };
    match error.source().and_then(|cause| cause.downcast_ref::<h2::Error>()) {
        Some(cause) if cause.is_go_away() => cause.reason() == Some(h2::Reason::NO_ERROR),
        Some(cause) => cause.reason() == Some(h2::Reason::REFUSED_STREAM),
        None => error.is_canceled(),
    }
}

fn convert(error: &legacy::Error) -> Error {
    let own = error.source().and_then(|cause| cause.downcast_ref::<Error>());
    own.cloned().unwrap_or_else(|| Error::Exchange(causes(error)))
}

/// Reads a number of seconds or a date (RFC 9110, section 10.2.3).
fn delay(value: &HeaderValue, now: SystemTime) -> Option<Duration> {
    let text = value.to_str().ok()?;
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok(),
    }
}

#[cfg(test)]
mod tests;
