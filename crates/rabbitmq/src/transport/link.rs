//! Moves the frames of an open connection between its socket and its [`Channels`].

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use amq_protocol::frame::AMQPFrame;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use walpost_http::Stream;
use walpost_sink::{ErrorKind, Node, SendError, lock};

use super::channels::{Answer, Channels, Request};
use super::frames::{self, Input};

pub(super) const HEARTBEAT_SECONDS: u16 = 20;
const HEARTBEAT: Duration = Duration::from_secs(HEARTBEAT_SECONDS as u64);

/// Dropping it closes the socket, and discards what was not yet written.
pub(super) struct Link {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

struct Shared {
    node: Node,
    /// An error replaces the channels, which ends the wait of every request.
    channels: Mutex<Result<Channels, SendError>>,
    has_output: Notify,
}

impl Link {
    pub(super) fn start(node: Node, stream: Box<dyn Stream>, input: Input, channels: u16) -> Self {
        let channels = Mutex::new(Ok(Channels::new(channels)));
        let shared = Arc::new(Shared { node, channels, has_output: Notify::new() });
        Self { task: tokio::spawn(Arc::clone(&shared).run(stream, input)), shared }
    }

    /// Queues a request. If it gets no answer, [`health`](Self::health) returns the reason.
    pub(super) fn send(&self, request: Request, is_alone: bool) -> Result<oneshot::Receiver<Answer>, SendError> {
        self.health()?;
        let answer = self.shared.update(|channels| channels.send(request, is_alone))?;
        self.shared.has_output.notify_one();
        Ok(answer)
    }

    /// Fails if the connection is lost or blocked.
    pub(super) fn health(&self) -> Result<(), SendError> {
        let Some(reason) = self.shared.update(|channels| Ok(channels.blocked.clone()))? else { return Ok(()) };
        let what = format!("RabbitMQ blocks its publishers, because it is {reason}");
        Err(SendError::new(ErrorKind::Temporary, what).hint("free memory or disk space to clear the alarm"))
    }

    /// Gives up the connection.
    pub(super) fn fail(&self, error: SendError) {
        *lock(&self.shared.channels) = Err(error);
        self.task.abort();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    async fn run(self: Arc<Self>, stream: Box<dyn Stream>, input: Input) {
        let (reader, writer) = tokio::io::split(stream);
        let Err(error) = tokio::try_join!(self.read(reader, input), self.write(writer));
        *lock(&self.channels) = Err(error);
    }

    async fn read(&self, mut reader: impl AsyncRead + Unpin, mut input: Input) -> Result<Infallible, SendError> {
        loop {
            let frame = timeout(2 * HEARTBEAT, input.next(&mut reader)).await;
            let frame = frame.map_err(|_| lost(&self.node, &"its heartbeats have stopped"))?;
            if self.update(|channels| channels.receive(frame?).map(|()| !channels.output.is_empty()))? {
                self.has_output.notify_one();
            }
        }
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin) -> Result<Infallible, SendError> {
        loop {
            if timeout(HEARTBEAT / 2, self.has_output.notified()).await.is_err() {
                self.update(|channels| frames::write(&AMQPFrame::Heartbeat, &mut channels.output))?;
            }
            let output = self.update(|channels| Ok(std::mem::take(&mut channels.output)))?;
            writer.write_all(&output).await.map_err(|error| lost(&self.node, &error))?;
        }
    }

    /// Any error ends the connection, because the delivery tags may no longer match those of the broker.
    fn update<T>(&self, change: impl FnOnce(&mut Channels) -> io::Result<T>) -> Result<T, SendError> {
        let mut channels = lock(&self.channels);
        let changed = change(channels.as_mut().map_err(|error| error.clone())?);
        changed.map_err(|error| lost(&self.node, &error)).inspect_err(|error| *channels = Err(error.clone()))
    }
}

pub(super) fn lost(node: &Node, cause: &dyn fmt::Display) -> SendError {
    SendError::new(ErrorKind::Unreachable, format!("the connection to {node} failed")).cause(cause)
}
