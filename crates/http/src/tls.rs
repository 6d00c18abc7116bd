//! Loads the TLS files, and verifies the server.

use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;

use openssl::error::ErrorStack;
use openssl::ssl::{SslConnector, SslConnectorBuilder, SslFiletype, SslMethod};
use openssl::x509::X509VerifyResult;
use openssl::x509::store::X509StoreBuilder;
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

pub(crate) fn connector(files: &TlsFiles) -> Result<SslConnector, Error> {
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
