//! Loads the TLS files, and verifies the server.

use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;

use hyper::Uri;
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::ssl::{SslConnector, SslConnectorBuilder, SslFiletype, SslMethod};
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::{X509, X509VerifyResult};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use crate::Error;

/// The certificate authorities that a client trusts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Roots {
    /// Those of the system.
    #[default]
    System,
    /// Those of the system, and those in this file.
    SystemAnd(String),
    /// Only those in this file.
    Only(String),
}

/// The paths of a client's PEM files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trusted authorities.
    pub roots: Roots,
    /// The client's certificate chain. It is used only together with the key.
    pub certificate: Option<String>,
    /// The client's private key.
    pub key: Option<String>,
}

impl TlsFiles {
    /// Returns why no server can accept the client's certificate at this time. An unreadable file is no such reason.
    #[must_use]
    pub fn expiry_error(&self) -> Option<String> {
        let path = self.certificate.as_ref()?;
        let certificate = X509::from_pem(&std::fs::read(path).ok()?).ok()?;
        let now = Asn1Time::days_from_now(0).ok()?;
        if certificate.not_before() > now {
            return Some(format!("the client certificate {path} is not valid before {}", certificate.not_before()));
        }
        let has_expired = certificate.not_after() < now;
        has_expired.then(|| format!("the client certificate {path} expired on {}", certificate.not_after()))
    }
}

pub(crate) fn connector(files: &TlsFiles, is_http2: bool) -> Result<SslConnector, Error> {
    let mut builder = SslConnector::builder(SslMethod::tls_client()).map_err(unusable("OpenSSL".to_owned()))?;
    match &files.roots {
        Roots::System => trust_system(&mut builder)?,
        Roots::SystemAnd(path) => {
            // The file may be all that works on a system whose own store is empty.
            let _ = trust_system(&mut builder);
            trust(&mut builder, Path::new(path))?;
        }
        Roots::Only(path) => {
            let empty = X509StoreBuilder::new().map_err(unusable("OpenSSL".to_owned()))?;
            builder.set_cert_store(empty.build());
            trust(&mut builder, Path::new(path))?;
        }
    }
    if let Some(certificate) = &files.certificate
        && let Some(key) = &files.key
    {
        builder.set_certificate_chain_file(certificate).map_err(unusable(format!("the certificate {certificate}")))?;
        builder.set_private_key_file(key, SslFiletype::PEM).map_err(unusable(format!("the key {key}")))?;
    }
    if is_http2 {
        builder.set_alpn_protos(b"\x02h2").map_err(unusable("OpenSSL".to_owned()))?;
    }
    Ok(builder.build())
}

/// A statically linked OpenSSL does not know where the system's trust store is.
fn trust_system(builder: &mut SslConnectorBuilder) -> Result<(), Error> {
    match openssl_probe::probe().cert_file {
        Some(path) => trust(builder, &path),
        None => Ok(()),
    }
}

fn trust(builder: &mut SslConnectorBuilder, path: &Path) -> Result<(), Error> {
    builder.set_ca_file(path).map_err(unusable(format!("the certificates in {}", path.display())))
}

fn unusable(what: String) -> impl FnOnce(ErrorStack) -> Error {
    |cause| Error::TlsFile { what, cause: cause.to_string() }
}

pub(crate) async fn start(
    connector: &SslConnector,
    host: &str,
    stream: TcpStream,
) -> Result<SslStream<TcpStream>, Error> {
    let host = host.trim_matches(['[', ']']);
    let failed = |cause: String| Error::Handshake { host: host.to_owned(), cause };
    let mut stream = wrap(connector, host, stream).map_err(|error| failed(error.to_string()))?;
    let Err(error) = Pin::new(&mut stream).connect().await else { return Ok(stream) };
    match stream.ssl().verify_result() {
        X509VerifyResult::OK => Err(failed(error.to_string())),
        cause => Err(Error::Untrusted { host: host.to_owned(), cause: cause.to_string() }),
    }
}

fn wrap(connector: &SslConnector, host: &str, stream: TcpStream) -> Result<SslStream<TcpStream>, ErrorStack> {
    let is_name = host.parse::<IpAddr>().is_err();
    let session = connector.configure()?.use_server_name_indication(is_name).into_ssl(host)?;
    SslStream::new(session, stream)
}

/// Returns whether the server presents any certificate.
pub(crate) async fn is_spoken_by(connector: &SslConnector, server: &Uri, stream: TcpStream) -> Option<bool> {
    // After a reset, a server without TLS does not take the handshake for the end of a request.
    stream.set_zero_linger().ok()?;
    Some(matches!(start(connector, server.host()?, stream).await, Ok(_) | Err(Error::Untrusted { .. })))
}
