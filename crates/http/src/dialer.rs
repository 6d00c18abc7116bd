//! Opens TCP connections, with or without TLS.

use openssl::ssl::SslConnector;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::{Error, TlsFiles, tls};

/// An open connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// Opens connections with one set of TLS files.
#[derive(Debug)]
pub struct Dialer {
    tls: Option<SslConnector>,
}

impl Dialer {
    /// Reads the TLS files. Without them, connections are not encrypted.
    ///
    /// # Errors
    /// A TLS file is unusable.
    pub fn new(files: Option<&TlsFiles>) -> Result<Self, Error> {
        Ok(Self { tls: files.map(tls::connector).transpose()? })
    }

    /// Connects without a timeout. An IPv6 address may be in brackets.
    ///
    /// # Errors
    /// The server is unreachable or untrusted.
    pub async fn connect(&self, host: &str, port: u16) -> Result<Box<dyn Stream>, Error> {
        let host = host.trim_matches(['[', ']']);
        let failed = |cause| Error::Connect { address: format!("{host}:{port}"), cause };
        let stream = TcpStream::connect((host, port)).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        match &self.tls {
            Some(connector) => Ok(Box::new(tls::start(connector, host, stream).await?)),
            None => Ok(Box::new(stream)),
        }
    }
}
