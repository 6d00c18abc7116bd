//! Runs tokio-postgres over a socket that walpost opened, so that SQL and replication sessions follow the same rules.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_postgres::{Client, Config, Connection};

use super::gate::{Gate, Switch};
use crate::client::connection::attempt::Attempt;
use crate::client::connection::require_auth::RequireAuth;
use crate::client::connection::{ConnectionSettings, Endpoint, Host};
use crate::client::error::{Error, Phase};
use crate::client::protection::Protection;
use crate::client::socket::{self, Connected, Socket};
use crate::client::tls::CertificateHash;

/// The tag, the length and the method code of an authentication request.
const REQUEST_HEAD_BYTES: usize = 9;

/// A connection whose login has succeeded.
pub(super) struct LoggedIn {
    pub(super) client: Client,
    pub(super) connection: Connection<Transport, Transport>,
    /// It records what the library engine needs to make the same kind of connection.
    pub(super) endpoint: Endpoint,
    pub(super) protection: Protection,
    /// It is off.
    pub(super) gate: Switch,
}

pub(super) async fn log_in(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
    mut config: Config,
    attempt: Attempt,
) -> Result<LoggedIn, Error> {
    let Connected { socket, certificate_hash, certificate_name, is_encrypted, is_loopback } =
        socket::connect(settings, endpoint, &attempt, None).await?;
    if let Some(password) = attempt.password() {
        config.password(password);
    }
    // In this mode tokio-postgres sends no SSLRequest and passes the socket straight to `Negotiated`.
    config.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct);
    let gate = Gate::default();
    let switch = gate.switch();
    let transport =
        Transport { socket, certificate_hash, require_auth: settings.require_auth.clone(), head: Vec::new(), gate };
    let (client, connection) =
        config.connect_raw(transport, Negotiated).await.map_err(|error| Error::from_sql(error, Phase::Connecting))?;
    let skips_tls = !is_encrypted && settings.tls().mode == crate::client::connection::TlsMode::Prefer;
    let endpoint = Endpoint { certificate_name, skips_tls, is_pooler: false, ..endpoint.clone() };
    let protection = if is_encrypted {
        Protection::with_tls(settings)
    } else if is_loopback || matches!(endpoint.host, Host::SocketFolder(_)) {
        Protection::Local
    } else {
        Protection::Unencrypted
    };
    Ok(LoggedIn { client, connection, endpoint, protection, gate: switch })
}

/// Returns the process ID that the server sent at the login. tokio-postgres reveals it only in a cancel request, so one
/// is written to memory.
pub(super) async fn announced_pid(client: &Client) -> Option<i32> {
    let (socket, mut request) = tokio::io::duplex(1024);
    let memory = Transport {
        socket: Box::new(socket),
        certificate_hash: None,
        require_auth: RequireAuth::default(),
        head: Vec::new(),
        gate: Gate::default(),
    };
    client.cancel_token().cancel_query_raw(memory, Negotiated).await.ok()?;
    let _length_and_code = request.read_u64().await.ok()?;
    request.read_i32().await.ok()
}

/// A socket, encrypted or not, that enforces `require_auth`, which tokio-postgres does not support.
pub(super) struct Transport {
    socket: Box<dyn Socket>,
    certificate_hash: Option<CertificateHash>,
    require_auth: RequireAuth,
    /// The first bytes from the server. tokio-postgres accepts only an authentication request or an error there.
    head: Vec<u8>,
    gate: Gate,
}

/// A TLS connector for a socket whose TLS negotiation is already finished.
struct Negotiated;

impl TlsConnect<Transport> for Negotiated {
    type Stream = Transport;
    type Error = Infallible;
    type Future = Ready<Result<Transport, Infallible>>;

    fn connect(self, transport: Transport) -> Self::Future {
        ready(Ok(transport))
    }
}

impl TlsStream for Transport {
    fn channel_binding(&self) -> ChannelBinding {
        let hash = self.certificate_hash.as_ref();
        hash.map_or_else(ChannelBinding::none, |hash| ChannelBinding::tls_server_end_point(hash.0.clone()))
    }
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = into.filled().len();
        std::task::ready!(Pin::new(&mut self.socket).poll_read(context, into))?;
        let missing = REQUEST_HEAD_BYTES - self.head.len();
        self.head.extend(into.filled().iter().skip(start).take(missing));
        if let [b'R', _, _, _, _, a, b, c, d] = self.head[..]
            && let Err(error) = self.require_auth.check(u32::from_be_bytes([a, b, c, d]))
        {
            into.set_filled(start);
            return Poll::Ready(Err(io::Error::other(error)));
        }
        self.gate.received(&into.filled()[start..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { socket, gate, .. } = &mut *self;
        let admitted = std::task::ready!(gate.poll_admit(context, bytes));
        let written = std::task::ready!(Pin::new(socket).poll_write(context, admitted))?;
        gate.wrote(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
