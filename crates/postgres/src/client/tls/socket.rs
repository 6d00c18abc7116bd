//! The socket beneath OpenSSL.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket that can hide from OpenSSL that the server has closed it.
///
/// In TLS 1.3 the server rejects a client certificate after the client has finished its handshake, so the startup
/// message can meet a closed socket. The read that follows reports the server's alert, or the close. But OpenSSL 4
/// reads nothing once a write has failed.
pub(super) struct Socket<S> {
    pub(super) inner: S,
    /// Whether a write to a closed socket counts as complete.
    pub(super) ignores_close: bool,
}

pub(super) fn is_close(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.inner).poll_write(context, bytes) {
            Poll::Ready(Err(error)) if self.ignores_close && is_close(&error) => Poll::Ready(Ok(bytes.len())),
            result => result,
        }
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
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn write_to_a_closed_socket_fails_unless_the_close_is_ignored() {
        let (inner, server) = tokio::io::duplex(16);
        drop(server);
        let mut socket = Socket { inner, ignores_close: true };
        assert_eq!(socket.write(b"startup").await.unwrap(), 7);
        socket.ignores_close = false;
        assert!(is_close(&socket.write(b"query").await.unwrap_err()));
    }
}
