//! Gets a token from an OAuth 2.0 token endpoint, with the client credentials grant (RFC 6749, section 4.4).
//!
//! librdkafka's own client needs libcurl, and accepts only JWTs.

use std::error::Error;
use std::fmt;
use std::pin::Pin;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use openssl::error::ErrorStack;
use openssl::ssl::{Ssl, SslConnector, SslMethod};
use openssl::x509::X509VerifyResult;
use openssl::x509::store::X509StoreBuilder;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use super::TokenError;
use super::source::{CA_LOCATION, CLIENT_ID, CLIENT_SECRET, SCOPE, URL};
use super::token::{MAX_BYTES, Token};

const MAX_QUOTED_CHARACTERS: usize = 200;

/// A token endpoint, and the credentials for it.
pub(crate) struct Endpoint {
    /// An `http` or `https` URL with a host.
    pub(super) url: Uri,
    pub(super) client_id: String,
    pub(super) client_secret: String,
    /// Empty for no scope.
    pub(super) scope: String,
    /// Empty for the system's trust store.
    pub(super) ca_file: String,
}

/// Omits the URL's query, which may hold a secret.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the token endpoint {}{}", self.authority(), self.url.path())
    }
}

impl Endpoint {
    fn authority(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    fn unavailable(&self, error: impl fmt::Display) -> TokenError {
        TokenError::Unavailable(format!(
            "the request to {self} failed ({error}); check that it is reachable, and {URL}"
        ))
    }

    /// Builds the request. Like Kafka's Java client and librdkafka, it does not form-encode the credentials.
    fn request(&self) -> hyper::http::Result<Request<Full<Bytes>>> {
        let credentials = BASE64_STANDARD.encode(format!("{}:{}", self.client_id, self.client_secret));
        let body = match self.scope.as_str() {
            "" => "grant_type=client_credentials".to_owned(),
            scope => format!("grant_type=client_credentials&scope={}", utf8_percent_encode(scope, NON_ALPHANUMERIC)),
        };
        Request::post(self.url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, self.authority())
            .header(header::USER_AGENT, "walpost")
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, format!("Basic {credentials}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::from(body))
    }

    fn tls(&self, host: &str) -> Result<Ssl, ErrorStack> {
        let mut connector = SslConnector::builder(SslMethod::tls_client())?;
        if !self.ca_file.is_empty() {
            connector.set_cert_store(X509StoreBuilder::new()?.build());
            connector.set_ca_file(&self.ca_file)?;
        } else if let Some(file) = openssl_probe::probe().cert_file {
            // A statically linked OpenSSL does not know the system's trust store.
            connector.set_ca_file(file)?;
        }
        connector.build().configure()?.into_ssl(host)
    }

    /// Converts a response that has no token. Only the standard error fields are quoted (RFC 6749, section 5.2).
    fn rejection(&self, status: StatusCode, body: &str) -> TokenError {
        let fields: Value = body.parse().unwrap_or_default();
        let texts: Vec<&str> = ["error", "error_description"].iter().filter_map(|name| fields[name].as_str()).collect();
        let text = texts.join(": ").replace(&self.client_secret, "***");
        let text: String = text.chars().take(MAX_QUOTED_CHARACTERS).collect();
        let message =
            format!("{self} answered {status}") + &if text.is_empty() { text } else { format!(" ({text:?})") };
        if status.is_server_error() || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) {
            return TokenError::Unavailable(format!("{message}; check that service"));
        }
        TokenError::Refused(match status {
            _ if fields["error"] == "invalid_scope" => format!("{message}; correct {SCOPE}"),
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                format!("{message}; check {CLIENT_ID}, {CLIENT_SECRET} and {SCOPE}")
            }
            _ => format!("{message}; correct {URL}"),
        })
    }
}

pub(super) async fn fetch(endpoint: &Endpoint) -> Result<Token, TokenError> {
    let host = endpoint.url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_tls = endpoint.url.scheme_str() == Some("https");
    let port = endpoint.url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let socket = TcpStream::connect((host, port)).await.map_err(|error| endpoint.unavailable(error))?;
    let response = match is_tls {
        true => exchange(endpoint, start_tls(endpoint, host, socket).await?).await,
        false => exchange(endpoint, socket).await,
    };
    let (status, body) = response.map_err(|error| endpoint.unavailable(error))?;
    match String::from_utf8_lossy(&body) {
        body if !status.is_success() => Err(endpoint.rejection(status, &body)),
        body if !body.trim_start().starts_with('{') => {
            Err(TokenError::Refused(format!("{endpoint} returned no JSON; correct {URL}")))
        }
        body => {
            Token::parse(&body).map_err(|what| TokenError::Refused(format!("{endpoint} returned {what}; check {URL}")))
        }
    }
}

async fn start_tls(endpoint: &Endpoint, host: &str, socket: TcpStream) -> Result<SslStream<TcpStream>, TokenError> {
    let stream = endpoint.tls(host).and_then(|tls| SslStream::new(tls, socket));
    let mut stream = stream
        .map_err(|error| TokenError::Refused(format!("cannot load the CA file ({error}); correct {CA_LOCATION}")))?;
    match (Pin::new(&mut stream).connect().await, stream.ssl().verify_result()) {
        (Ok(()), _) => Ok(stream),
        (Err(error), X509VerifyResult::OK) => Err(endpoint.unavailable(error)),
        (Err(_), cause) => Err(TokenError::Refused(format!(
            "cannot verify the certificate of {endpoint} ({cause}); for a private CA, set {CA_LOCATION}"
        ))),
    }
}

async fn exchange(
    endpoint: &Endpoint,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let response = sender.send_request(endpoint.request()?).await?;
    let status = response.status();
    Ok((status, Limited::new(response.into_body(), MAX_BYTES).collect().await?.to_bytes()))
}
