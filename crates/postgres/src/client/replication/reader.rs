//! Cuts what a server sends into messages: many of one read, which share a block of memory.
//!
//! A record is a slice of its message, so a small one that waits for the broker keeps its whole block, with the rows of all other tables in it,
//! and no limit of the session's counts those. Therefore blocks are counted while they live, and beyond [`MAX_SHARED`] each message is a copy.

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

/// How many bytes one read takes at most, but for a message that is longer.
const BUFFER: usize = 128 << 10;

/// How many bytes may be kept by blocks that messages share.
const MAX_SHARED: usize = 4 << 20;

/// See the module's documentation.
pub(crate) struct Reader<R> {
    socket: R,
    /// What is read and in no block yet. Between two reads: the beginning of a message.
    buffer: Vec<u8>,
    /// Whether the last read ended for want of room.
    was_full: bool,
    /// Whole messages that are not taken yet.
    block: Bytes,
    /// Whether they leave as copies.
    is_copying: bool,
    /// The bytes of all shared blocks that live.
    shared: Arc<AtomicUsize>,
    /// Why nothing more comes, while what came before is taken.
    ended: Option<io::Error>,
}

/// A block that is counted while it lives.
struct Counted {
    bytes: Box<[u8]>,
    shared: Arc<AtomicUsize>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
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

    /// The next message that is at hand. An ErrorResponse is an error; what a server may say at any time, and asks for nothing, is passed over.
    pub(crate) fn take(&mut self, phase: Phase) -> Result<Option<Message>, Error> {
        while let Some(length) = message::length(&self.block, phase)? {
            let mut body = self.block.split_to(length);
            let tag = body.get_u8();
            body.advance(HEADER - 1);
            let message = Message { tag, body: if self.is_copying { Bytes::copy_from_slice(&body) } else { body } };
            match tag {
                tag::ERROR_RESPONSE => return Err(Error::Server { phase, error: message.fields() }),
                tag::NOTICE_RESPONSE => tracing::debug!("PostgreSQL notes: {}", message.fields()),
                tag::PARAMETER_STATUS => {}
                _ => return Ok(Some(message)),
            }
        }
        Ok(None)
    }

    /// Unless messages are at hand, waits for bytes, which need not make a whole one. Cancel-safe.
    pub(crate) async fn fill(&mut self, phase: Phase) -> Result<(), Error> {
        if self.block.is_empty() {
            // Behind a server that is ahead no read ever waits, and nothing else on this thread would have its turn.
            if std::mem::take(&mut self.was_full) {
                tokio::task::yield_now().await;
            }
            self.make_room(phase)?;
            poll_fn(|context| self.poll_read(context)).await.map_err(|error| Error::from_socket(error, phase))?;
            self.was_full = self.buffer.len() == self.buffer.capacity();
            self.cut_block(phase);
        }
        Ok(())
    }

    /// A long message gets a buffer of just its length, which becomes its block.
    fn make_room(&mut self, phase: Phase) -> Result<(), Error> {
        let wanted = message::length(&self.buffer, phase)?.unwrap_or(0).max(BUFFER);
        self.buffer.try_reserve_exact(wanted.saturating_sub(self.buffer.len())).map_err(|_| Error::Protocol {
            phase,
            reason: format!("there is no memory for a message of {wanted} bytes"),
        })
    }

    /// Reads all that is there and has room: TLS gives it a few records at a time.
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

    /// Makes a block of the messages that are whole. A length that cannot be stays where it is, for the next read to refuse.
    fn cut_block(&mut self, phase: Phase) {
        let mut rest = self.buffer.as_slice();
        while let Ok(Some(length)) = message::length(rest, phase)
            && let Some(behind) = rest.get(length..)
        {
            rest = behind;
        }
        let whole = self.buffer.len() - rest.len();
        if whole > BUFFER {
            let rest = self.buffer.split_off(whole);
            (self.block, self.is_copying) = (std::mem::replace(&mut self.buffer, rest).into(), false);
        } else if whole > 0 {
            let bytes = self.buffer.drain(..whole).as_slice().into();
            self.is_copying = self.shared.fetch_add(whole, Ordering::Relaxed) + whole > MAX_SHARED;
            self.block = Bytes::from_owner(Counted { bytes, shared: Arc::clone(&self.shared) });
        }
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Counted {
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

    async fn next(reader: &mut Reader<&[u8]>) -> Bytes {
        reader.next(Phase::Streaming).await.unwrap().body
    }

    fn are_neighbours(first: &Bytes, second: &Bytes) -> bool {
        first.as_ptr_range().end.addr() + HEADER == second.as_ptr().addr()
    }

    #[tokio::test]
    async fn messages_of_every_length_around_that_of_the_buffer_come_whole_wherever_they_begin() {
        for before in [0, 1, BUFFER - 2 * HEADER, BUFFER - HEADER - 1] {
            for length in (BUFFER - 3 * HEADER..BUFFER + HEADER).chain([3 * BUFFER]) {
                let bodies = [vec![1; before], vec![2; length], vec![3; 1]];
                let sent = bodies.each_ref().map(|body| copy_data(body)).concat();
                let mut reader = Reader::new(&sent[..]);
                for body in bodies {
                    assert!(next(&mut reader).await == body, "{length} bytes behind {before}");
                }
                assert_eq!(reader.buffer.capacity(), BUFFER, "the room for a long message goes with it");
            }
        }
    }

    #[tokio::test]
    async fn other_tasks_have_their_turn_though_no_read_ever_waits() {
        let sent = copy_data(&[7; BUFFER - HEADER]).repeat(2);
        let (mut reader, other) = (Reader::new(&sent[..]), tokio::spawn(async {}));
        next(&mut reader).await;
        next(&mut reader).await;
        assert!(other.is_finished());
    }

    #[tokio::test]
    async fn a_few_messages_that_are_kept_keep_a_bounded_part_of_all_that_came_with_them() {
        let sent = copy_data(&[7; 1024 - HEADER]).repeat(3 * MAX_SHARED / 1024);
        let mut reader = Reader::new(&sent[..]);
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

    /// Mostly messages, of any content and with a length that may be a little off; now and then anything.
    fn any_piece() -> impl Strategy<Value = Vec<u8>> {
        let body = || prop::collection::vec(prop_oneof![any::<u8>(), 0..3_u8], 0..40);
        let message = (prop::sample::select(&b"dDENSRZ"[..]), body(), prop_oneof![9 => Just(4), 1 => 0..8_usize])
            .prop_map(|(tag, body, more)| {
                [&[tag][..], &u32::try_from(body.len() + more).unwrap().to_be_bytes(), &body].concat()
            });
        prop_oneof![9 => message, 1 => body()]
    }

    /// Every message, read in each way that there is, and how it ended.
    async fn all_of(socket: impl AsyncRead + Unpin, phase: Phase) -> Vec<String> {
        let (mut reader, mut all) = (Reader::new(socket), Vec::new());
        loop {
            match reader.next(phase).await {
                Ok(message) => all.push(format!("{} {:?} {}", message.tag, message.row(), message.fields())),
                Err(error) => return [all, vec![error.to_string()]].concat(),
            }
        }
    }

    proptest! {
        #[test]
        fn any_bytes_come_to_the_same_in_reads_of_any_size_and_never_to_a_panic(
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
                (all_of(&sent[..], phase).await, all_of(ours, phase).await)
            });
            prop_assert_eq!(at_once, bit_by_bit);
        }
    }
}
