//! An HTTP server on its own thread, which a test can kill and restart.

use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use openssl::ssl::{Ssl, SslAcceptor, SslFiletype, SslMethod};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio_openssl::SslStream;

use super::client::{Outcome, failed};
use crate::failure::Error;
use crate::servers::{Certificates, ports};

/// A request with its whole body.
pub type Request = hyper::Request<Bytes>;

type Handler = Arc<dyn Fn(Request) -> Pin<Box<dyn Future<Output = Response<String>> + Send>> + Send + Sync>;

/// How to answer a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// With this status.
    Status(u16),
    /// With 429, and this many seconds in `Retry-After`.
    RetryAfter(u32),
    /// With 204, at this time.
    At(Instant),
    /// Not at all.
    Never,
}

/// A server on the loopback address. Dropping it closes all connections.
pub struct HttpServer {
    port: u16,
    handler: Handler,
    tls: Option<SslAcceptor>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl HttpServer {
    /// Starts a server.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen.
    pub fn start(handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Result<Self, Error> {
        Self::serve(Arc::new(move |request| Box::pin(response(handler(&request)))))
    }

    /// Starts a server whose handler builds the whole response.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen.
    pub fn answering<F>(handler: impl Fn(Request) -> F + Send + Sync + 'static) -> Result<Self, Error>
    where
        F: Future<Output = (u16, String)> + Send + 'static,
    {
        Self::serve(Arc::new(move |request| {
            let answer = handler(request);
            Box::pin(async {
                let (status, body) = answer.await;
                response(Reply::Status(status)).await.map(|_| body)
            })
        }))
    }

    pub(super) fn serve(handler: Handler) -> Result<Self, Error> {
        Self::serve_with(handler, None)
    }

    pub(super) fn serve_with_tls(handler: Handler, certificates: &Certificates) -> Result<Self, Error> {
        Self::serve_with(handler, Some(acceptor(certificates).map_err(failed)?))
    }

    fn serve_with(handler: Handler, tls: Option<SslAcceptor>) -> Result<Self, Error> {
        let mut server = Self { port: ports::free()?, handler, tls, running: None };
        server.start_again()?;
        Ok(server)
    }

    /// Returns its port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn start_again(&mut self) -> Result<(), Error> {
        if self.running.is_some() {
            return Ok(());
        }
        let failed = |source| Error::Io { doing: "start an HTTP server".to_owned(), source };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let listener = runtime.block_on(listen_when_free(self.port)).map_err(failed)?;
        runtime.spawn(accept(listener, Arc::clone(&self.handler), self.tls.clone()));
        let (stop, stopped) = oneshot::channel();
        self.running = Some((stop, thread::spawn(move || runtime.block_on(stopped).unwrap_or_default())));
        Ok(())
    }

    pub(super) fn kill(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // If the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.kill();
    }
}

impl fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpServer").field("port", &self.port).finish_non_exhaustive()
    }
}

/// A child that another thread has just forked can still hold the listener of a killed server.
async fn listen_when_free(port: u16) -> io::Result<TcpListener> {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        match listen(port) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            result => return result,
        }
    }
}

fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    socket.listen(1024)
}

fn acceptor(certificates: &Certificates) -> Outcome<SslAcceptor> {
    let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    tls.set_certificate_chain_file(&certificates.certificate)?;
    tls.set_private_key_file(&certificates.key, SslFiletype::PEM)?;
    Ok(tls.build())
}

async fn accept(listener: TcpListener, handler: Handler, tls: Option<SslAcceptor>) {
    while let Ok((stream, _)) = listener.accept().await {
        let handler = Arc::clone(&handler);
        match tls.clone() {
            Some(tls) => tokio::spawn(serve_encrypted(stream, handler, tls)),
            None => tokio::spawn(serve_connection(stream, handler)),
        };
    }
}

async fn serve_encrypted(stream: TcpStream, handler: Handler, tls: SslAcceptor) -> Outcome<()> {
    let mut stream = SslStream::new(Ssl::new(tls.context())?, stream)?;
    Pin::new(&mut stream).accept().await?;
    serve_connection(stream, handler).await
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin, handler: Handler) -> Outcome<()> {
    let service = service_fn(move |request| answer(request, Arc::clone(&handler)));
    Ok(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await?)
}

async fn answer(request: hyper::Request<Incoming>, handler: Handler) -> hyper::Result<Response<String>> {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, body.collect().await?.to_bytes());
    Ok(handler(request).await)
}

async fn response(reply: Reply) -> Response<String> {
    let mut response = Response::default();
    *response.status_mut() = match reply {
        Reply::Status(status) => StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        Reply::RetryAfter(seconds) => {
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
            StatusCode::TOO_MANY_REQUESTS
        }
        Reply::At(time) => {
            tokio::time::sleep_until(time.into()).await;
            StatusCode::NO_CONTENT
        }
        Reply::Never => std::future::pending().await,
    };
    response
}
