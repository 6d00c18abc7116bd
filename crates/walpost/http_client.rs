//! An HTTP/1.1 client for one server, over one connection that it keeps open.

use std::net::IpAddr;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use openssl::ssl::{SslConnector, SslFiletype, SslMethod};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

type Connection = SendRequest<Full<Bytes>>;

/// The paths of the CA certificates, the client certificate and its key.
pub(crate) type TlsFiles = [Option<String>; 3];

#[derive(Debug)]
pub(crate) struct HttpClient {
    server: Uri,
    tls: Option<SslConnector>,
    connection: Option<Connection>,
}

impl HttpClient {
    /// Reads the TLS files if `server` is an `https` URL. Does not connect yet.
    pub(crate) fn new(server: &Uri, files: &TlsFiles) -> Result<Self> {
        let tls = (server.scheme_str() == Some("https")).then(|| connector(files)).transpose()?;
        Ok(Self { server: server.clone(), tls, connection: None })
    }

    /// Sends one request. The response has no body if that is incomplete or exceeds `max_bytes`.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<Full<Bytes>>,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<(StatusCode, Option<Bytes>)> {
        let host = HeaderValue::from_str(self.server.authority().map_or("", |authority| authority.as_str()))?;
        let agent = HeaderValue::from_static(concat!("walpost/", env!("CARGO_PKG_VERSION")));
        for (name, value) in [(HOST, host), (USER_AGENT, agent)] {
            request.headers_mut().entry(name).or_insert(value);
        }
        let exchange = async {
            let mut connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            connection.ready().await?;
            let (head, body) = connection.send_request(request).await?.into_parts();
            let body = Limited::new(body, max_bytes).collect().await.ok().map(|body| body.to_bytes());
            self.connection = body.is_some().then_some(connection);
            Ok((head.status, body))
        };
        tokio::time::timeout(timeout, exchange).await.ok().with_context(|| format!("no response within {timeout:?}"))?
    }

    async fn connect(&self) -> Result<Connection> {
        let host = self.server.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = self.server.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let stream =
            TcpStream::connect((host, port)).await.with_context(|| format!("cannot connect to {host}:{port}"))?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return handshake(stream).await };
        let session = tls.configure()?.use_server_name_indication(host.parse::<IpAddr>().is_err()).into_ssl(host)?;
        let mut stream = SslStream::new(session, stream)?;
        Pin::new(&mut stream).connect().await.with_context(|| format!("the TLS handshake with {host} failed"))?;
        handshake(stream).await
    }
}

async fn handshake(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Connection> {
    let (connection, driver) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(driver);
    Ok(connection)
}

fn connector([roots, certificate, key]: &TlsFiles) -> Result<SslConnector> {
    let mut builder = SslConnector::builder(SslMethod::tls_client())?;
    // A statically linked OpenSSL does not know where the system's trust store is.
    if let Some(path) = roots.as_ref().map(Into::into).or(openssl_probe::probe().cert_file) {
        builder.set_ca_file(&path).with_context(|| format!("cannot read the certificates in {}", path.display()))?;
    }
    if let Some((path, key)) = certificate.as_ref().zip(key.as_ref()) {
        builder.set_certificate_chain_file(path).with_context(|| format!("cannot read the certificate {path}"))?;
        builder.set_private_key_file(key, SslFiletype::PEM).with_context(|| format!("cannot use the key {key}"))?;
    }
    Ok(builder.build())
}
