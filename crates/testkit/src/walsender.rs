//! A scripted walsender that sends exactly the bytes that a test specifies.
//!
//! It covers cases that a real server cannot be made to produce, such as stopping in the middle of a message or
//! violating the protocol. It shares no code with the relay.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The code that an `SSLRequest` carries in place of the protocol version.
const SSL_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();

/// A listener that accepts client connections.
#[derive(Debug)]
pub struct Postmaster(TcpListener);

/// The server side of one connection. Every method fails if the client has disconnected.
#[derive(Debug)]
pub struct Walsender(TcpStream);

/// A standby status update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The flush LSN, which advances the slot.
    pub flushed: u64,
    /// Whether the client requests a keepalive in reply.
    pub reply_requested: bool,
}

impl Postmaster {
    /// Listens on loopback.
    pub async fn listen() -> io::Result<Self> {
        TcpListener::bind("127.0.0.1:0").await.map(Self)
    }

    /// Returns a URL for the user `relay` with the password `pearl`.
    pub fn url(&self) -> io::Result<String> {
        Ok(format!("postgres://relay:pearl@{}/app", self.0.local_addr()?))
    }

    /// Accepts the next client without reading from it.
    pub async fn accept(&self) -> io::Result<Walsender> {
        let (socket, _) = self.0.accept().await?;
        socket.set_nodelay(true)?;
        Ok(Walsender(socket))
    }
}

impl Walsender {
    /// Declines any `SSLRequest` and reads the startup message.
    pub async fn greet(&mut self) -> io::Result<()> {
        while self.body().await? == SSL_REQUEST {
            self.send(b"N").await?;
        }
        Ok(())
    }

    /// Sends raw bytes immediately.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
    }

    /// Shuts down the write side of the connection. Reading still works.
    pub async fn hang_up(&mut self) -> io::Result<()> {
        self.0.shutdown().await
    }

    /// Reads the client's next message and returns its tag and body.
    pub async fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        Ok((self.0.read_u8().await?, self.body().await?))
    }

    /// Reads the client's next message, which must be a standby status update or `CopyDone`. Returns `None` for
    /// `CopyDone`.
    pub async fn status(&mut self) -> io::Result<Option<Status>> {
        let (tag, body) = self.receive().await?;
        let status = |fields: &[u8]| match fields.as_chunks() {
            ([_, flushed, _, _], [flag]) => {
                Some(Status { flushed: u64::from_be_bytes(*flushed), reply_requested: *flag == 1 })
            }
            _ => None,
        };
        match (tag, body.strip_prefix(b"r").and_then(status)) {
            (b'd', Some(status)) => Ok(Some(status)),
            (b'c', _) => Ok(None),
            _ => Err(io::Error::other(format!("expected a standby status update, got {:?} {body:?}", char::from(tag)))),
        }
    }

    async fn body(&mut self) -> io::Result<Vec<u8>> {
        let mut body = vec![0; self.0.read_u32().await?.saturating_sub(4) as usize];
        self.0.read_exact(&mut body).await?;
        Ok(body)
    }
}

/// Encodes a backend message with the given tag.
#[must_use]
pub fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &u32::try_from(body.len() + 4).unwrap_or(u32::MAX).to_be_bytes(), body].concat()
}

/// Encodes an authentication message.
#[must_use]
pub fn authentication(code: u32, data: &[u8]) -> Vec<u8> {
    message(b'R', &[&code.to_be_bytes(), data].concat())
}

/// Encodes the messages from `AuthenticationOk` through `CopyBothResponse`.
#[must_use]
pub fn welcome() -> Vec<u8> {
    let version = message(b'S', b"server_version\x0018\0");
    [authentication(0, b""), version, message(b'K', &[0; 8]), message(b'Z', b"I"), message(b'W', &[0; 3])].concat()
}

/// Encodes an `XLogData` message that carries output plugin data at `position`.
#[must_use]
pub fn xlog_data(position: u64, data: &[u8]) -> Vec<u8> {
    message(b'd', &[&b"w"[..], &position.to_be_bytes(), &position.to_be_bytes(), &[0; 8], data].concat())
}

/// Encodes a primary keepalive that does not request a reply.
#[must_use]
pub fn keepalive(position: u64) -> Vec<u8> {
    message(b'd', &[&b"k"[..], &position.to_be_bytes(), &[0; 9]].concat())
}
