//! Posts requests to an OTLP/HTTP receiver, over one connection that it keeps open.

use std::io::Write as _;
use std::net::IpAddr;
use std::pin::Pin;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use openssl::ssl::{SslConnector, SslFiletype, SslMethod};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use super::options::Options;

const MAX_RESPONSE_BYTES: usize = 64 << 10;

type Connection = SendRequest<Full<Bytes>>;

pub(super) struct Client {
    pub(super) options: Options,
    tls: Option<SslConnector>,
    connection: Option<Connection>,
}

impl Client {
    pub(super) fn new(options: Options) -> Result<Self> {
        let tls = (options.endpoint.scheme_str() == Some("https")).then(|| connector(&options)).transpose()?;
        Ok(Self { options, tls, connection: None })
    }

    /// Sends one request, and returns the status of the response.
    pub(super) async fn post(&mut self, body: &[u8]) -> Result<StatusCode> {
        let request = self.request(body)?;
        let timeout = self.options.timeout;
        let exchange = async {
            let mut connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            connection.ready().await?;
            let (head, body) = connection.send_request(request).await?.into_parts();
            self.connection = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.ok().map(|_| connection);
            Ok(head.status)
        };
        tokio::time::timeout(timeout, exchange).await.ok().with_context(|| format!("no response within {timeout:?}"))?
    }

    fn request(&self, body: &[u8]) -> Result<Request<Full<Bytes>>> {
        let Options { endpoint, headers, is_compressed, .. } = &self.options;
        let mut request = Request::post(endpoint.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, endpoint.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, concat!("walpost/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, "application/x-protobuf")
            .body(Full::default())?;
        request.headers_mut().extend(headers.clone());
        *request.body_mut() = if *is_compressed {
            request.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(body)?;
            encoder.finish()?.into()
        } else {
            body.to_vec().into()
        };
        Ok(request)
    }

    async fn connect(&self) -> Result<Connection> {
        let endpoint = &self.options.endpoint;
        let host = endpoint.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = endpoint.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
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

fn connector(Options { tls_files: [roots, certificate, key], .. }: &Options) -> Result<SslConnector> {
    let mut builder = SslConnector::builder(SslMethod::tls_client())?;
    // A statically linked OpenSSL does not know where the system's trust store is.
    if let Some(path) = roots.as_ref().map(Into::into).or(openssl_probe::probe().cert_file) {
        builder.set_ca_file(&path).with_context(|| format!("cannot read the certificates in {}", path.display()))?;
    }
    if let Some(path) = certificate {
        builder.set_certificate_chain_file(path).with_context(|| format!("cannot read the certificate {path}"))?;
        let key = key.as_ref().context("OTEL_EXPORTER_OTLP_CLIENT_KEY is not set")?;
        builder.set_private_key_file(key, SslFiletype::PEM).with_context(|| format!("cannot use the key {key}"))?;
    }
    Ok(builder.build())
}
