//! Opens a Unix-domain or TCP socket to a server, and negotiates TLS according to `sslmode`.

mod low_water;

use std::io;

use bytes::BytesMut;
use low_water::LowWaterStream;
pub(crate) use low_water::TransactionBoundary;
use postgres_protocol::message::frontend;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

use crate::client::connection::attempt::Attempt;
use crate::client::connection::{ConnectionSettings, Endpoint, Host, Keepalive, TlsMode};
use crate::client::error::{Error, Phase};
use crate::client::tls;
use crate::client::tls::CertificateHash;

/// The receive buffer of a replication session on loopback. Linux doubles it to a socket's usual initial size and stops
/// growing it. A larger buffer gains nothing without network latency, and a read pause needs the window to close.
const LOOPBACK_BUFFER: usize = 64 << 10;

/// Any socket type, with or without TLS.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// A connected socket and its properties.
pub(crate) struct Connected {
    pub(crate) socket: Box<dyn Socket>,
    /// The hash for channel binding.
    pub(crate) certificate_hash: Option<CertificateHash>,
    /// A name in the server's certificate, if the certificate does not match the host.
    pub(crate) certificate_name: Option<String>,
    pub(crate) is_encrypted: bool,
    pub(crate) is_loopback: bool,
}

impl Connected {
    fn unencrypted(socket: Box<dyn Socket>, is_loopback: bool) -> Self {
        Self { socket, certificate_hash: None, certificate_name: None, is_encrypted: false, is_loopback }
    }
}

/// Connects and negotiates TLS. A replication session passes `boundary`, which tunes the socket for streaming.
pub(crate) async fn connect(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
    attempt: &Attempt,
    boundary: Option<TransactionBoundary>,
) -> Result<Connected, Error> {
    let host = match &endpoint.host {
        Host::Name(host) => host,
        // Like libpq, never use TLS over a Unix-domain socket.
        Host::SocketFolder(directory) => {
            let file = directory.join(format!(".s.PGSQL.{}", endpoint.port));
            return Ok(Connected::unencrypted(Box::new(UnixStream::connect(file).await.map_err(failed)?), false));
        }
    };
    let tcp = match endpoint.address {
        Some(address) => TcpStream::connect((address, endpoint.port)).await,
        None => TcpStream::connect((host.as_str(), endpoint.port)).await,
    };
    let mut tcp = tcp.map_err(failed)?;
    set_options(&tcp, settings.keepalive()).map_err(failed)?;
    let is_loopback = cfg!(target_os = "linux") && tcp.peer_addr().map_err(failed)?.ip().is_loopback();
    if is_loopback && boundary.is_some() {
        SockRef::from(&tcp).set_recv_buffer_size(LOOPBACK_BUFFER).map_err(failed)?;
    }
    let uses_tls = attempt.requests_tls && offers_tls(&mut tcp).await?;
    let socket: Box<dyn Socket> = match boundary {
        Some(boundary) => Box::new(LowWaterStream::new(tcp, boundary)),
        None => Box::new(tcp),
    };
    if uses_tls {
        attempt.record_tls_offer();
        let stream = tls::handshake(socket, host, settings).await?;
        let (certificate_hash, certificate_name) = (stream.certificate_hash(), stream.other_name(host));
        return Ok(Connected {
            socket: Box::new(stream),
            certificate_hash,
            certificate_name,
            is_encrypted: true,
            is_loopback,
        });
    }
    match settings.tls().mode {
        TlsMode::Disable | TlsMode::Prefer => Ok(Connected::unencrypted(socket, is_loopback)),
        _ => Err(Error::tls("the server does not offer TLS")),
    }
}

fn set_options(tcp: &TcpStream, keepalive: &Keepalive) -> io::Result<()> {
    let socket = SockRef::from(tcp);
    socket.set_tcp_nodelay(true)?;
    #[cfg(target_os = "linux")]
    if keepalive.user_timeout.is_some() {
        socket.set_tcp_user_timeout(keepalive.user_timeout)?;
    }
    if keepalive.enabled {
        let probes = TcpKeepalive::new().with_time(keepalive.idle);
        let probes = keepalive.interval.into_iter().fold(probes, TcpKeepalive::with_interval);
        socket.set_tcp_keepalive(&keepalive.retries.into_iter().fold(probes, TcpKeepalive::with_retries))?;
    }
    Ok(())
}

/// Sends an SSLRequest and reads exactly one byte, so that no plaintext is later mistaken for encrypted data
/// (CVE-2021-23222).
async fn offers_tls(tcp: &mut TcpStream) -> Result<bool, Error> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    tcp.write_all(&request).await.map_err(failed)?;
    match tcp.read_u8().await.map_err(failed)? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        // A postmaster that cannot fork sends an error here. Its text is not shown, because the server is not
        // authenticated yet (CVE-2024-10977).
        _ => Err(failed(io::Error::other("the server sent an invalid response to the TLS request"))),
    }
}

fn failed(error: io::Error) -> Error {
    Error::from_socket(error, Phase::Connecting)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn applies_keepalive_and_user_timeout_from_url() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let url = "postgres://u@h/d?keepalives_idle=7&keepalives_interval=2&keepalives_count=4&tcp_user_timeout=9000";
        set_options(&tcp, ConnectionSettings::from_url(url, |_| None).unwrap().keepalive()).unwrap();
        let socket = SockRef::from(&tcp);
        assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(7));
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), Duration::from_secs(2));
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), 4);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_secs(9)));
    }
}
