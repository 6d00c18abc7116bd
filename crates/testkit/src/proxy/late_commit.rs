//! Makes a request to commit a Kafka transaction (`EndTxn`) reach the broker during a later transaction.
//!
//! The request arrives at the worst moment: the later transaction has events, but its checkpoint has yet to be written.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::kafka::Request;

/// Where a late request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateCommit {
    /// The proxy holds the request back and cuts its connection, so that the client sends another.
    AfterLostConnection,
    /// The proxy forwards the request and keeps a copy, so that the client notices nothing.
    Copied,
}

/// What the proxy does with the bytes of a request.
pub(super) enum Handling {
    Forward,
    CutConnection,
    /// Send this request first, on a connection of its own.
    ForwardAfter(Vec<u8>),
}

/// One injection of the fault.
#[derive(Debug)]
pub(super) struct Injection {
    kind: LateCommit,
    checkpoint_topic: String,
    step: Step,
}

#[derive(Debug)]
enum Step {
    AwaitingCommit,
    AwaitingEvents(Vec<u8>),
    AwaitingCheckpoint(Vec<u8>),
    Sending,
    /// The broker has answered with this error code.
    Answered(i16),
}

impl Injection {
    pub(super) fn new(kind: LateCommit, checkpoint_topic: &str) -> Self {
        Self { kind, checkpoint_topic: checkpoint_topic.to_owned(), step: Step::AwaitingCommit }
    }

    /// Takes a client's bytes, and the requests that they complete.
    pub(super) fn on_requests(&mut self, requests: &[Request], bytes: &[u8]) -> Handling {
        let batches = requests.iter().filter_map(|request| request.batch.as_ref());
        let checkpoints = batches.clone().filter(|batch| batch.is_for(&self.checkpoint_topic)).count();
        let has_events = batches.count() > checkpoints;
        match &mut self.step {
            Step::AwaitingCommit if is_whole_commit(requests, bytes) => {
                self.step = Step::AwaitingEvents(bytes.to_vec());
                if self.kind == LateCommit::AfterLostConnection {
                    return Handling::CutConnection;
                }
            }
            Step::AwaitingEvents(commit) if has_events => self.step = Step::AwaitingCheckpoint(std::mem::take(commit)),
            Step::AwaitingCheckpoint(commit) if checkpoints > 0 => {
                let commit = std::mem::take(commit);
                self.step = Step::Sending;
                return Handling::ForwardAfter(commit);
            }
            _ => {}
        }
        Handling::Forward
    }

    pub(super) fn on_answer(&mut self, error: i16) {
        self.step = Step::Answered(error);
    }

    pub(super) fn answer(&self) -> Option<i16> {
        match self.step {
            Step::Answered(error) => Some(error),
            _ => None,
        }
    }
}

/// Returns whether the bytes are exactly one request to commit. Up to version 2, its last byte is 0 for an abort.
fn is_whole_commit(requests: &[Request], bytes: &[u8]) -> bool {
    let Some((length, frame)) = bytes.split_first_chunk() else { return false };
    let is_whole = usize::try_from(u32::from_be_bytes(*length)) == Ok(frame.len());
    is_whole && matches!(requests, [Request { name: "EndTxn", .. }]) && frame.last() == Some(&1)
}

/// Sends the request, and returns the error code of the response.
pub(super) async fn send(broker: SocketAddr, commit: &[u8]) -> io::Result<i16> {
    let mut connection = TcpStream::connect(broker).await?;
    connection.write_all(commit).await?;
    // The length, the correlation id and the throttle time precede the error code.
    connection.read_exact(&mut [0; 12]).await?;
    connection.read_i16().await
}
