//! TLS for SQL and replication sessions, with OpenSSL and libpq's rules.
//!
//! `pgwire-replication` has its own TLS, which checks the host name even under `verify-ca`. The SQL session connects
//! first and records a name from the certificate, and the library then verifies that name.

mod context;
mod names;
mod socket;

use std::ffi::c_ulong;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::ssl::{self, Ssl, SslRef};
use openssl::x509::X509VerifyResult;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_openssl::SslStream;

use walpost_core::codes;
use walpost_core::problem::Problem;

use self::socket::{Socket, is_close};
use crate::client::connection::tls_options::{Files, Roots};
use crate::client::connection::{ConnectionSettings, TlsMode};
use crate::client::error::libraries::openssl_reasons;
use crate::client::error::{Error, Phase};
use crate::client::warnings;

/// Without a buffer, OpenSSL makes two system calls for each record.
const READ_BUFFER_BYTES: usize = 32 << 10;

/// The reset can overtake the server's alert. A network fault looks the same, so the relay still retries.
const CLOSED_AFTER_HANDSHAKE: &str = "the server closed the connection right after the TLS handshake, as it does when \
                                      it rejects the client certificate in sslcert";

/// The channel binding data of type `tls-server-end-point` (RFC 5929, section 4.1).
pub(crate) struct CertificateHash(pub(crate) Vec<u8>);

/// An encrypted connection.
pub(crate) struct Stream<S> {
    inner: SslStream<BufReader<Socket<S>>>,
    /// An error that followed data in the same read. The next read returns it.
    deferred: Option<io::Error>,
    /// Whether the client has a certificate, and the server has sent nothing since the handshake.
    awaits_acceptance: bool,
}

/// Reads the certificate files, performs the handshake and verifies the server as `sslmode` requires.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
    host: &str,
    settings: &ConnectionSettings,
) -> Result<Stream<S>, Error> {
    let (tls, options) = (settings.tls().clone(), settings.tls_options.clone());
    // Parsing a trust store can take 100 ms, which must not stall a running stream.
    let built = tokio::task::spawn_blocking(move || {
        let files = Files::find(&tls, &options);
        context::build(&files, &options).map(|context| (context, files))
    });
    let (context, files) =
        built.await.map_err(|error| Error::from_socket(io::Error::other(error), Phase::Connecting))??;
    let mut ssl = Ssl::new(&context).map_err(internal)?;
    if !settings.tls_options.omits_server_name && host.parse::<IpAddr>().is_err() && !host.contains(['\0', '%']) {
        ssl.set_hostname(host.trim_end_matches('.')).map_err(internal)?;
    }
    let socket = Socket { inner: socket, ignores_close: false };
    let mut inner = SslStream::new(ssl, BufReader::with_capacity(READ_BUFFER_BYTES, socket)).map_err(internal)?;
    if let Err(error) = Pin::new(&mut inner).connect().await {
        let result = inner.ssl().verify_result();
        if files.mode.verifies() && result != X509VerifyResult::OK {
            return Err(Error::tls(format!("cannot verify the server's certificate: {result}")));
        }
        let error = error.into_io_error().unwrap_or_else(io::Error::other);
        return Err(Error::from_socket(as_socket_error(error), Phase::Connecting));
    }
    check_peer(inner.ssl(), host, &files)?;
    let awaits_acceptance = inner.ssl().certificate().is_some();
    inner.get_mut().get_mut().ignores_close = true;
    Ok(Stream { inner, deferred: None, awaits_acceptance })
}

impl TlsMode {
    fn verifies(self) -> bool {
        matches!(self, Self::VerifyCa | Self::VerifyFull)
    }
}

/// Checks the host name, and warns where libpq would have refused the certificate.
fn check_peer(ssl: &SslRef, host: &str, files: &Files) -> Result<(), Error> {
    let certificate = ssl.peer_certificate().ok_or_else(|| Error::tls("the server sent no certificate"))?;
    if files.mode == TlsMode::VerifyFull && !names::matches(&certificate, host) {
        let names = names::all(&certificate);
        return Err(Error::tls(format!("the server's certificate is for {names:?}, not for {host:?}")));
    }
    let Roots::File(path) = &files.roots else { return Ok(()) };
    let path = path.display();
    let anchor = ssl.verified_chain().and_then(|chain| chain.iter().next_back());
    if anchor.is_some_and(|anchor| anchor.issuer_name().to_der().ok() != anchor.subject_name().to_der().ok()) {
        let what = format!("trusting a certificate in {path} that is not a root CA, which psql refuses");
        warnings::weak_setting(Problem::new(codes::TLS_PARTIAL_CHAIN, what).hint("add the root"));
    }
    Ok(())
}

/// Returns the operating system's error, if OpenSSL has wrapped it in one of its own. OpenSSL 4 does that for a write.
fn as_socket_error(error: io::Error) -> io::Error {
    let wrapped = error.get_ref().and_then(|inner| inner.downcast_ref::<ssl::Error>());
    wrapped.and_then(ssl::Error::ssl_error).and_then(system_error).unwrap_or(error)
}

fn system_error(stack: &ErrorStack) -> Option<io::Error> {
    /// `ERR_SYSTEM_FLAG`. The other bits of such a code are `errno`.
    const SYSTEM_FLAG: c_ulong = 1 << 31;
    let code = stack.errors().iter().map(openssl::error::Error::code).find(|code| code & SYSTEM_FLAG != 0)?;
    i32::try_from(code & !SYSTEM_FLAG).ok().map(io::Error::from_raw_os_error)
}

#[allow(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
fn internal(stack: ErrorStack) -> Error {
    Error::tls(openssl_reasons(&stack))
}

impl<S> Stream<S> {
    /// Hashes the server's certificate with its signature's digest, or with SHA-256 in place of MD5 and SHA-1.
    /// Signatures that name no digest, such as Ed25519, have no channel binding.
    pub(crate) fn certificate_hash(&self) -> Option<CertificateHash> {
        let certificate = self.inner.ssl().peer_certificate()?;
        let digest = match certificate.signature_algorithm().object().nid().signature_algorithms()?.digest {
            Nid::UNDEF => return None,
            Nid::MD5 | Nid::SHA1 => MessageDigest::sha256(),
            digest => MessageDigest::from_nid(digest)?,
        };
        Some(CertificateHash(certificate.digest(digest).ok()?.to_vec()))
    }

    /// Returns a name that the certificate is valid for, if it is not valid for `host`.
    pub(crate) fn other_name(&self, host: &str) -> Option<String> {
        let certificate = self.inner.ssl().peer_certificate().filter(|peer| !names::matches(peer, host))?;
        names::alternative(&certificate).first().map(|name| name.replacen("*.", "any.", 1))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    /// Decrypts all buffered records. OpenSSL returns one per call, and the walsender sends one per message.
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(error) = self.deferred.take() {
            return Poll::Ready(Err(error));
        }
        let mut filled = into.filled().len();
        let result = std::task::ready!(Pin::new(&mut self.inner).poll_read(context, into)).map_err(as_socket_error);
        let is_closed = match &result {
            Ok(()) => into.filled().len() == filled && into.remaining() > 0,
            Err(error) => is_close(error),
        };
        if std::mem::take(&mut self.awaits_acceptance) && is_closed {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, CLOSED_AFTER_HANDSHAKE)));
        }
        result?;
        while into.filled().len() > filled && into.remaining() > 0 && !self.inner.get_ref().buffer().is_empty() {
            filled = into.filled().len();
            if let Poll::Ready(Err(error)) = Pin::new(&mut self.inner).poll_read(context, into) {
                self.deferred = Some(as_socket_error(error));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = std::task::ready!(Pin::new(&mut self.inner).poll_write(context, bytes)).map_err(as_socket_error);
        self.inner.get_mut().get_mut().ignores_close = false;
        Poll::Ready(result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::connection::TlsSettings;
    use crate::client::connection::tls_options::TlsOptions;

    fn build(settings: &TlsSettings) -> Result<(), Error> {
        let options = TlsOptions::default();
        context::build(&Files::find(settings, &options), &options).map(drop)
    }

    #[test]
    fn builds_context_without_files_in_every_mode() {
        for mode in [TlsMode::Prefer, TlsMode::Require, TlsMode::VerifyCa, TlsMode::VerifyFull] {
            assert!(build(&TlsSettings { mode, ..TlsSettings::default() }).is_ok(), "{mode:?}");
        }
    }

    #[test]
    fn finds_the_error_of_the_operating_system_among_those_of_openssl() {
        let mut builder = ssl::SslContext::builder(ssl::SslMethod::tls()).unwrap();
        let wrapped = ssl::Error::from(builder.set_ca_file("/nonexistent/ca.pem").unwrap_err());
        assert_eq!(as_socket_error(io::Error::other(wrapped)).kind(), io::ErrorKind::NotFound);
        let own = ssl::Error::from(builder.set_cipher_list("none of them").unwrap_err());
        assert_eq!(as_socket_error(io::Error::other(own)).kind(), io::ErrorKind::Other);
    }

    #[test]
    fn error_names_file_without_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let empty = directory.path().join("empty.pem");
        std::fs::write(&empty, "nothing").unwrap();
        for path in [empty, directory.path().join("absent.pem")] {
            let settings = TlsSettings { root_certificate: Some(path.clone()), ..TlsSettings::default() };
            let error = build(&settings).expect_err("no certificate").to_string();
            assert!(error.contains(path.file_name().unwrap().to_str().unwrap()), "{error}");
        }
    }
}
