//! Splits the server's bytes into messages. All messages from one read share one block of memory.
//!
//! A record is a slice of its message, so one small record that waits for the broker keeps its whole block alive,
//! including rows of other tables. The session's limits do not count that memory. The reader therefore counts the live
//! blocks, and copies each message once they exceed [`MAX_SHARED`].

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::message::{self, HEADER, Message, tag};
use crate::client::error::{Error, Phase};

/// The maximum size of one read, unless a single message is longer.
const BUFFER: usize = 128 << 10;

/// The maximum total size of the live shared blocks.
const MAX_SHARED: usize = 4 << 20;

/// Reads backend messages from a socket without copying each one.
pub(crate) struct MessageReader<R> {
    socket: R,
    /// Bytes that are not in a block yet. Between reads, it holds the start of an incomplete message.
    buffer: Vec<u8>,
    /// Whether the last read filled the buffer.
    was_full: bool,
    /// Complete messages that have not been taken yet.
    block: Bytes,
    /// Whether the messages in `block` are returned as copies.
    is_copying: bool,
    /// The total size of the live shared blocks.
    shared: Arc<AtomicUsize>,
    /// The error that ended the stream. It is returned after the messages that preceded it.
    ended: Option<io::Error>,
}

/// A block that counts toward the shared total until it is dropped.
struct CountedBlock {
    bytes: Box<[u8]>,
    shared: Arc<AtomicUsize>,
}

impl<R: AsyncRead + Unpin> MessageReader<R> {
    pub(super) fn new(socket: R) -> Self {
        Self {
            socket,
            buffer: Vec::new(),
            was_full: false,
            block: Bytes::new(),
            is_copying: false,
            shared: Arc::default(),
            ended: None,
        }
    }

    /// Waits for the next message. Cancel-safe.
    pub(crate) async fn next(&mut self, phase: Phase) -> Result<Message, Error> {
        loop {
            match self.take(phase)? {
                Some(message) => return Ok(message),
                None => self.fill(phase).await?,
            }
        }
    }

    /// Returns the next buffered message. An ErrorResponse becomes an error. NoticeResponse and ParameterStatus, which
    /// may arrive at any time and need no reply, are skipped.
    pub(crate) fn take(&mut self, phase: Phase) -> Result<Option<Message>, Error> {
        while let Some(length) = message::length(&self.block, phase)? {
            let mut body = self.block.split_to(length);
            let tag = body.get_u8();
            body.advance(HEADER - 1);
            let message = Message { tag, body: if self.is_copying { Bytes::copy_from_slice(&body) } else { body } };
            match tag {
                tag::ERROR_RESPONSE => return Err(Error::Server { phase, error: message.fields() }),
                tag::NOTICE_RESPONSE => tracing::debug!("PostgreSQL notice: {}", message.fields()),
                tag::PARAMETER_STATUS => {}
                _ => return Ok(Some(message)),
            }
        }
        Ok(None)
    }

    /// Waits for more bytes, unless messages are buffered. The bytes may not complete a message. Cancel-safe.
    pub(crate) async fn fill(&mut self, phase: Phase) -> Result<(), Error> {
        if self.block.is_empty() {
            // While the server is ahead, no read ever waits, so yield to avoid starving the other tasks on this thread.
            if std::mem::take(&mut self.was_full) {
                tokio::task::yield_now().await;
            }
            self.reserve(phase)?;
            poll_fn(|context| self.poll_read(context)).await.map_err(|error| Error::from_socket(error, phase))?;
            self.was_full = self.buffer.len() == self.buffer.capacity();
            self.cut_block(phase);
        }
        Ok(())
    }

    /// Reserves space for the next read. A long message gets a buffer of exactly its length, which becomes its block.
    fn reserve(&mut self, phase: Phase) -> Result<(), Error> {
        let needed = message::length(&self.buffer, phase)?.unwrap_or(0).max(BUFFER);
        self.buffer.try_reserve_exact(needed.saturating_sub(self.buffer.len())).map_err(|_| Error::Protocol {
            phase,
            reason: format!("cannot allocate memory for a message of {needed} bytes"),
        })
    }

    /// Reads until the socket has no more data or the buffer is full, because TLS returns only a few records per call.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let before = self.buffer.len();
        while self.ended.is_none() && self.buffer.len() < self.buffer.capacity() {
            match pin!(self.socket.read_buf(&mut self.buffer)).poll(context) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => self.ended = Some(io::ErrorKind::UnexpectedEof.into()),
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => self.ended = Some(error),
            }
        }
        if self.buffer.len() > before {
            return Poll::Ready(Ok(()));
        }
        self.ended.take().map_or(Poll::Pending, |error| Poll::Ready(Err(error)))
    }

    /// Moves the complete messages into a block. An invalid length stays in the buffer, and the next read rejects it.
    fn cut_block(&mut self, phase: Phase) {
        let mut rest = self.buffer.as_slice();
        while let Ok(Some(length)) = message::length(rest, phase)
            && let Some(after) = rest.get(length..)
        {
            rest = after;
        }
        let whole = self.buffer.len() - rest.len();
        if whole > BUFFER {
            let rest = self.buffer.split_off(whole);
            (self.block, self.is_copying) = (std::mem::replace(&mut self.buffer, rest).into(), false);
        } else if whole > 0 {
            let bytes = self.buffer.drain(..whole).as_slice().into();
            self.is_copying = self.shared.fetch_add(whole, Ordering::Relaxed) + whole > MAX_SHARED;
            self.block = Bytes::from_owner(CountedBlock { bytes, shared: Arc::clone(&self.shared) });
        }
    }
}

impl AsRef<[u8]> for CountedBlock {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for CountedBlock {
    fn drop(&mut self) {
        self.shared.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn copy_data(body: &[u8]) -> Vec<u8> {
        [&b"d"[..], &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
    }

    async fn next(reader: &mut MessageReader<&[u8]>) -> Bytes {
        reader.next(Phase::Streaming).await.unwrap().body
    }

    fn are_neighbours(first: &Bytes, second: &Bytes) -> bool {
        first.as_ptr_range().end.addr() + HEADER == second.as_ptr().addr()
    }

    #[tokio::test]
    async fn reads_messages_near_buffer_size_at_any_offset() {
        for before in [0, 1, BUFFER - 2 * HEADER, BUFFER - HEADER - 1] {
            for length in (BUFFER - 3 * HEADER..BUFFER + HEADER).chain([3 * BUFFER]) {
                let bodies = [vec![1; before], vec![2; length], vec![3; 1]];
                let sent = bodies.each_ref().map(|body| copy_data(body)).concat();
                let mut reader = MessageReader::new(&sent[..]);
                for body in bodies {
                    assert!(next(&mut reader).await == body, "{length} bytes after {before}");
                }
                assert_eq!(reader.buffer.capacity(), BUFFER, "the buffer shrinks after a long message");
            }
        }
    }

    #[tokio::test]
    async fn yields_to_other_tasks_when_reads_never_wait() {
        let sent = copy_data(&[7; BUFFER - HEADER]).repeat(2);
        let (mut reader, other) = (MessageReader::new(&sent[..]), tokio::spawn(async {}));
        next(&mut reader).await;
        next(&mut reader).await;
        assert!(other.is_finished());
    }

    #[tokio::test]
    async fn retained_messages_pin_bounded_memory() {
        let sent = copy_data(&[7; 1024 - HEADER]).repeat(3 * MAX_SHARED / 1024);
        let mut reader = MessageReader::new(&sent[..]);
        let mut kept = Vec::new();
        for number in 0..2 * MAX_SHARED / 1024 {
            let body = next(&mut reader).await;
            kept.extend((number % 100 == 0).then_some(body));
        }
        assert_eq!(reader.shared.load(Ordering::Relaxed), MAX_SHARED);
        drop(kept);
        assert_eq!(reader.shared.load(Ordering::Relaxed), 0);
        assert!(are_neighbours(&next(&mut reader).await, &next(&mut reader).await), "they share a block again");
    }

    /// Generates mostly messages, with any content and sometimes a slightly wrong length, and occasionally random
    /// bytes.
    fn any_piece() -> impl Strategy<Value = Vec<u8>> {
        let body = || prop::collection::vec(prop_oneof![any::<u8>(), 0..3_u8], 0..40);
        let message = (prop::sample::select(&b"dDENSRZ"[..]), body(), prop_oneof![9 => Just(4), 1 => 0..8_usize])
            .prop_map(|(tag, body, more)| {
                [&[tag][..], &u32::try_from(body.len() + more).unwrap().to_be_bytes(), &body].concat()
            });
        prop_oneof![9 => message, 1 => body()]
    }

    /// Returns every message, parsed with each parser, followed by the error that ended the stream.
    async fn read_all(socket: impl AsyncRead + Unpin, phase: Phase) -> Vec<String> {
        let (mut reader, mut all) = (MessageReader::new(socket), Vec::new());
        loop {
            match reader.next(phase).await {
                Ok(message) => all.push(format!("{} {:?} {}", message.tag, message.row(), message.fields())),
                Err(error) => return [all, vec![error.to_string()]].concat(),
            }
        }
    }

    proptest! {
        #[test]
        fn read_size_does_not_affect_result_for_any_input(
            pieces in prop::collection::vec(any_piece(), 0..12),
            read in 1..50_usize,
            phase in prop::sample::select(&[Phase::Connecting, Phase::Streaming][..]),
        ) {
            let sent = pieces.concat();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let (at_once, bit_by_bit) = runtime.block_on(async {
                let (ours, mut theirs) = tokio::io::duplex(read);
                let bytes = sent.clone();
                tokio::spawn(async move { tokio::io::AsyncWriteExt::write_all(&mut theirs, &bytes).await });
                (read_all(&sent[..], phase).await, read_all(ours, phase).await)
            });
            prop_assert_eq!(at_once, bit_by_bit);
        }
    }
}
