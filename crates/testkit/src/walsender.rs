//! A walsender that says what a test tells it to, byte by byte, and nothing by itself.
//!
//! For what no real server can be made to do: to stop in the midst of a message, or to say what the protocol forbids. It shares no code with the relay.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// What a client asks for in place of a protocol's version, if it wants TLS.
const SSL_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();

/// A port that clients can connect to.
#[derive(Debug)]
pub struct Postmaster(TcpListener);

/// The server's end of one connection. Every method fails where the client has gone.
#[derive(Debug)]
pub struct Walsender(TcpStream);

/// A standby status update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The position that moves a slot.
    pub flushed: u64,
    /// Whether it asks for a keepalive.
    pub reply_requested: bool,
}

impl Postmaster {
    /// Listens on loopback.
    pub async fn listen() -> io::Result<Self> {
        TcpListener::bind("127.0.0.1:0").await.map(Self)
    }

    /// The URL of the user `relay` with the password `pearl`.
    pub fn url(&self) -> io::Result<String> {
        Ok(format!("postgres://relay:pearl@{}/app", self.0.local_addr()?))
    }

    /// The next client, of which nothing is read yet.
    pub async fn accept(&self) -> io::Result<Walsender> {
        let (socket, _) = self.0.accept().await?;
        socket.set_nodelay(true)?;
        Ok(Walsender(socket))
    }
}

impl Walsender {
    /// Refuses TLS where it is asked for, and reads the startup message.
    pub async fn greet(&mut self) -> io::Result<()> {
        while self.body().await? == SSL_REQUEST {
            self.send(b"N").await?;
        }
        Ok(())
    }

    /// Sends these bytes at once, whatever they are.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
    }

    /// Sends no more, and goes on listening.
    pub async fn hang_up(&mut self) -> io::Result<()> {
        self.0.shutdown().await
    }

    /// Tag and body of the client's next message.
    pub async fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        Ok((self.0.read_u8().await?, self.body().await?))
    }

    /// The client's next message, which has to be a status, or CopyDone: `None`.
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
            _ => Err(io::Error::other(format!("no status: {:?} {body:?}", char::from(tag)))),
        }
    }

    async fn body(&mut self) -> io::Result<Vec<u8>> {
        let mut body = vec![0; self.0.read_u32().await?.saturating_sub(4) as usize];
        self.0.read_exact(&mut body).await?;
        Ok(body)
    }
}

/// Any message.
#[must_use]
pub fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &u32::try_from(body.len() + 4).unwrap_or(u32::MAX).to_be_bytes(), body].concat()
}

/// A step of a login.
#[must_use]
pub fn authentication(code: u32, data: &[u8]) -> Vec<u8> {
    message(b'R', &[&code.to_be_bytes(), data].concat())
}

/// All from "you are in" to the consent to stream.
#[must_use]
pub fn welcome() -> Vec<u8> {
    let version = message(b'S', b"server_version\x0018\0");
    [authentication(0, b""), version, message(b'K', &[0; 8]), message(b'Z', b"I"), message(b'W', &[0; 3])].concat()
}

/// A message of the output plugin at this position.
#[must_use]
pub fn xlog_data(position: u64, data: &[u8]) -> Vec<u8> {
    message(b'd', &[&b"w"[..], &position.to_be_bytes(), &position.to_be_bytes(), &[0; 8], data].concat())
}

/// A keepalive that asks for nothing.
#[must_use]
pub fn keepalive(position: u64) -> Vec<u8> {
    message(b'd', &[&b"k"[..], &position.to_be_bytes(), &[0; 9]].concat())
}
