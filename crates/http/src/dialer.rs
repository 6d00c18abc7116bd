//! Opens TCP connections, with or without TLS.

use std::time::Duration;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use openssl::ssl::SslConnector;
use tokio::io::{AsyncRead, AsyncWrite};
use tower_service::Service as _;

use crate::{Error, TlsFiles, causes, tls};

/// The time for a TCP connection, unless the caller has another. A name's addresses share it.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Gateways and firewalls forget a connection after a minute or more without traffic.
const KEEPALIVE: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 3;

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
        Ok(Self { tls: files.map(|files| tls::connector(files, false)).transpose()? })
    }

    /// Connects. The handshake has no timeout. An IPv6 address must be in brackets.
    ///
    /// # Errors
    /// The server is unreachable or untrusted.
    pub async fn connect(&self, host: &str, port: u16) -> Result<Box<dyn Stream>, Error> {
        let address = format!("{host}:{port}");
        let server = Uri::builder().scheme("tcp").authority(address.as_str()).path_and_query("/").build()?;
        let connected = tcp(CONNECT_TIMEOUT).call(server).await;
        let stream = connected.map_err(|error| Error::Connect { address, cause: causes(&error) })?.into_inner();
        match &self.tls {
            Some(connector) => Ok(Box::new(tls::start(connector, host, stream).await?)),
            None => Ok(Box::new(stream)),
        }
    }
}

/// Returns a connector that resolves the name each time, and tries its addresses in turn.
pub(crate) fn tcp(timeout: Duration) -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(timeout));
    connector.set_keepalive(Some(KEEPALIVE));
    connector.set_keepalive_interval(Some(KEEPALIVE));
    connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    connector
}
