//! Unstable: only walpost's own crates may use this one, and any release can change it.
//!
//! An HTTP/1.1 client for one server, which keeps its idle connections open. It follows no redirect, because that would
//! send the credentials to another server. Other protocols use its [`Dialer`] for TCP and TLS.

mod dialer;
mod tls;

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
pub use dialer::{Dialer, Stream};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue, RETRY_AFTER, USER_AGENT};
pub use hyper::{Request, StatusCode, Uri, header, http};
use hyper_util::rt::TokioIo;
pub use tls::{Roots, TlsFiles};
use tokio::time::{Instant, timeout, timeout_at};

const AGENT: &str = concat!("walpost/", env!("CARGO_PKG_VERSION"));

type Connection = SendRequest<Full<Bytes>>;

/// Why a request got no response. No message contains the request's path or headers.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A CA file, a client certificate or its key is unusable.
    #[error("cannot use {what}: {cause}")]
    TlsFile {
        /// The file's role and path.
        what: String,
        /// OpenSSL's error.
        cause: String,
    },
    /// The server does not accept a TCP connection.
    #[error("cannot connect to {address}: {cause}")]
    Connect {
        /// The host and port.
        address: String,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The server's certificate is not trusted, or is for another host.
    #[error("the TLS handshake with {host} failed: certificate verify failed: {cause}")]
    Untrusted {
        /// The host.
        host: String,
        /// OpenSSL's description.
        cause: String,
    },
    /// The TLS handshake failed for another reason.
    #[error("the TLS handshake with {host} failed: {cause}")]
    Handshake {
        /// The host.
        host: String,
        /// OpenSSL's error.
        cause: String,
    },
    /// The connection failed, or the server does not speak HTTP.
    #[error(transparent)]
    Exchange(#[from] hyper::Error),
    /// The request cannot be sent as it is.
    #[error(transparent)]
    Request(#[from] http::Error),
    /// No connection was established in time.
    #[error("no response within {0:?}")]
    ConnectTimeout(Duration),
    /// The server accepted the connection, but did not respond in time.
    #[error("no response within {0:?}")]
    ResponseTimeout(Duration),
}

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
    pub headers: header::HeaderMap,
    /// The delay that `Retry-After` asks for.
    pub retry_after: Option<Duration>,
    /// `None` if the body is incomplete or too large.
    pub body: Option<Bytes>,
}

/// A client for one server.
#[derive(Debug)]
pub struct Client {
    server: Uri,
    default_port: u16,
    dialer: Dialer,
    idle: Mutex<Vec<Connection>>,
}

impl Client {
    /// Creates a client without connecting. Reads the TLS files if `server` is an `https` URL.
    ///
    /// # Errors
    /// A TLS file is unusable.
    pub fn new(server: &Uri, files: &TlsFiles) -> Result<Self, Error> {
        let is_tls = server.scheme_str() == Some("https");
        let dialer = Dialer::new(is_tls.then_some(files))?;
        let default_port = if is_tls { 443 } else { 80 };
        Ok(Self { server: server.clone(), default_port, dialer, idle: Mutex::default() })
    }

    /// Sends one request, on an idle connection if there is one.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or does not respond in time.
    pub async fn send(&self, request: Request<Bytes>, limits: Limits) -> Result<Response, Error> {
        self.send_for_status(request, limits, Duration::MAX).await
    }

    /// Like [`send`](Self::send), but gives up on a body that takes longer than `body_wait`, and keeps the status.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or does not respond in time.
    pub async fn send_for_status(
        &self,
        mut request: Request<Bytes>,
        limits: Limits,
        body_wait: Duration,
    ) -> Result<Response, Error> {
        let authority = self.server.authority().map_or("", |authority| authority.as_str());
        let host = HeaderValue::from_str(authority).map_err(http::Error::from)?;
        request.headers_mut().entry(HOST).or_insert(host);
        request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        let deadline = Instant::now() + limits.timeout;
        let connected = timeout_at(deadline, self.connection()).await;
        let connection = connected.map_err(|_| Error::ConnectTimeout(limits.timeout))??;
        let exchanged = timeout_at(deadline, self.exchange(connection, request, limits.max_bytes, body_wait)).await;
        exchanged.map_err(|_| Error::ResponseTimeout(limits.timeout))?
    }

    /// Opens and closes a connection, without a request.
    ///
    /// # Errors
    /// The server is unreachable or untrusted.
    pub async fn probe(&self, limit: Duration) -> Result<(), Error> {
        timeout(limit, self.connect()).await.map_err(|_| Error::ConnectTimeout(limit))?.map(drop)
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request<Bytes>,
        max_bytes: usize,
        body_wait: Duration,
    ) -> Result<Response, Error> {
        connection.ready().await?;
        let (head, body) = connection.send_request(request.map(Full::new)).await?.into_parts();
        let retry_after = head.headers.get(RETRY_AFTER).and_then(|value| delay(value, SystemTime::now()));
        let mut response = Response { status: head.status, headers: head.headers, retry_after, body: None };
        if let Ok(Ok(body)) = timeout(body_wait, Limited::new(body, max_bytes).collect()).await {
            response.body = Some(body.to_bytes());
            self.idle().push(connection);
        }
        Ok(response)
    }

    async fn connection(&self) -> Result<Connection, Error> {
        match self.take_idle() {
            Some(connection) => Ok(connection),
            None => self.connect().await,
        }
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle();
        std::iter::from_fn(|| idle.pop()).find(|connection| !connection.is_closed())
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let port = self.server.port_u16().unwrap_or(self.default_port);
        let stream = self.dialer.connect(self.server.host().unwrap_or_default(), port).await?;
        let (connection, driver) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(connection)
    }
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
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const LIMITS: Limits = Limits { timeout: Duration::from_secs(60), max_bytes: 100 };

    /// Starts a server that responds to each request with the number of its connection.
    async fn client_of_a_counting_server() -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for number in 1..10 {
                let (mut stream, _) = listener.accept().await.unwrap();
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                while stream.read(&mut [0; 1000]).await.is_ok_and(|bytes| bytes > 0) {
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            }
        });
        Client::new(&url.parse().unwrap(), &TlsFiles::default()).unwrap()
    }

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        for (text, seconds) in [("7", Some(7)), ("Thu, 01 Jan 1970 00:01:00 GMT", Some(60)), ("soon", None)] {
            assert_eq!(
                delay(&HeaderValue::from_static(text), SystemTime::UNIX_EPOCH),
                seconds.map(Duration::from_secs)
            );
        }
    }

    #[tokio::test]
    async fn reuses_a_connection_unless_its_body_was_too_large() {
        let client = client_of_a_counting_server().await;
        for (max_bytes, expected) in [(100, Some("1")), (100, Some("1")), (0, None), (100, Some("2"))] {
            let response = client.send(Request::default(), Limits { max_bytes, ..LIMITS }).await.unwrap();
            assert_eq!(response.body, expected.map(Bytes::from));
        }
    }

    #[tokio::test]
    async fn keeps_the_status_of_a_stalled_body() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = Client::new(&url.parse().unwrap(), &TlsFiles::default()).unwrap();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            stream.write_all(b"HTTP/1.1 422 No\r\ncontent-length: 1\r\n\r\n").await.unwrap();
            stream
        };
        let (response, _open) =
            tokio::join!(client.send_for_status(Request::default(), LIMITS, Duration::ZERO), server);
        assert_eq!(response.unwrap().status, 422);
    }

    #[tokio::test]
    async fn distinguishes_a_silent_server_from_an_absent_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = Client::new(&url.parse().unwrap(), &TlsFiles::default()).unwrap();
        let connection = client.connect().await.unwrap();
        client.idle().push(connection);
        let silent = client.send(Request::default(), Limits { timeout: Duration::from_millis(20), ..LIMITS }).await;
        assert!(matches!(silent, Err(Error::ResponseTimeout(_))), "{silent:?}");
        drop(listener);
        let absent = client.send(Request::default(), LIMITS).await;
        assert!(matches!(absent, Err(Error::Connect { .. })), "{absent:?}");
    }
}
