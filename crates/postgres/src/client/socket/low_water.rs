//! A TCP stream that coalesces reads at high data rates and reads immediately otherwise.
//!
//! The walsender sends each message separately, so the kernel wakes a waiting reader every few messages. When both run
//! on one machine, those wakeups cost each side more than processing the rows. A low-water mark (`SO_RCVLOWAT`) delays
//! the wakeup until enough bytes have arrived.
//!
//! Bytes below the mark would wait forever, so a timer always runs while the mark is raised. When it fires, the mark is
//! lowered and the socket is read regardless of its readiness. The mark is raised again only after more bytes arrive.

use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// The mark at high data rates.
const BULK_MARK: Mark = Mark { bytes: 64 << 10, max_wait: Duration::from_millis(1) };
/// The mark between transactions. It covers seven keepalives, or a keepalive and a Begin. It is smaller than a
/// transaction with one typical row. A tiny transaction, or the commit of a streamed one, may wait for the timer.
const KEEPALIVE_MARK: Mark = Mark { bytes: 180, max_wait: Duration::from_millis(10) };
/// The data rate that counts as high: about 4,000 small events per second.
const HIGH_RATE_BYTES_PER_MS: u128 = 1_600;
/// The window over which the rate is measured, so that one large row does not count as a high rate.
const WINDOW: Duration = Duration::from_millis(20);

/// A TCP stream that adapts its low-water mark to the traffic.
pub(super) struct LowWaterStream {
    tcp: TcpStream,
    state: State,
    timer: Pin<Box<Sleep>>,
    /// The number of bytes read since the last wait.
    bytes_since_wait: usize,
    rate: Rate,
    boundary: TransactionBoundary,
}

/// Tracks whether the stream is between transactions. The server then sends a keepalive for each commit, even one that
/// touches no outbox (`WalSndWaitForWal`). The frame reader updates it, because the bytes may still be encrypted here.
#[derive(Clone, Default)]
pub(crate) struct TransactionBoundary(Arc<AtomicBool>);

/// How many bytes to wait for, and for how long. The runtime's timers can add up to a millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    bytes: libc::c_int,
    max_wait: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Any byte wakes the reader.
    Lowered,
    /// The reader wakes when the mark is reached or the timer fires.
    Raised(Mark),
    /// The mark was just lowered, and the bytes that arrived below it have not been read yet.
    Draining,
}

/// Measures whether the data rate was high during the last window.
struct Rate {
    since: Instant,
    bytes: usize,
    is_high: bool,
}

impl LowWaterStream {
    pub(super) fn new(tcp: TcpStream, boundary: TransactionBoundary) -> Self {
        // The timer is reused. It is reset and polled only while the mark is raised.
        Self {
            tcp,
            state: State::Lowered,
            timer: Box::pin(sleep(BULK_MARK.max_wait)),
            bytes_since_wait: 0,
            rate: Rate::new(Instant::now()),
            boundary,
        }
    }

    fn poll_bytes(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.state == State::Draining && self.drain(into)? {
                return Poll::Ready(Ok(()));
            }
            if let Poll::Ready(read) = Pin::new(&mut self.tcp).poll_read(context, into) {
                return Poll::Ready(read);
            }
            self.raise_if_worth_it();
            match self.state {
                State::Lowered => return Poll::Pending,
                // The rest of a transaction may be smaller than the mark, so do not wait for the timer.
                State::Raised(KEEPALIVE_MARK) if !self.boundary.is_reached() => {}
                _ => ready!(self.timer.as_mut().poll(context)),
            }
            set_mark(&self.tcp, 1)?;
            self.state = State::Draining;
        }
    }

    /// Reads the socket directly, because the runtime has not seen it become readable. Returns whether it read any
    /// bytes.
    fn drain(&mut self, into: &mut ReadBuf<'_>) -> io::Result<bool> {
        let limit = into.remaining().min(BULK_MARK.bytes.unsigned_abs() as usize);
        let read = match (&*SockRef::from(&self.tcp)).read(into.initialize_unfilled_to(limit)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            read => read?,
        };
        into.advance(read);
        if read < limit {
            self.state = State::Lowered;
        }
        Ok(read > 0)
    }

    /// Raises the mark at a high data rate or between transactions, if the system supports `SO_RCVLOWAT`.
    fn raise_if_worth_it(&mut self) {
        let (bytes_since_wait, now) = (std::mem::take(&mut self.bytes_since_wait), Instant::now());
        let mark = match bytes_since_wait {
            1.. if self.rate.is_high_after(bytes_since_wait, now) => BULK_MARK,
            1.. if self.boundary.is_reached() => KEEPALIVE_MARK,
            _ => return,
        };
        if self.state == State::Raised(mark) || set_mark(&self.tcp, mark.bytes).is_ok() {
            self.state = State::Raised(mark);
            self.timer.as_mut().reset(now + mark.max_wait);
        }
    }
}

impl TransactionBoundary {
    /// Records where the last read ended.
    pub(crate) fn record(&self, is_reached: bool) {
        self.0.store(is_reached, Ordering::Relaxed);
    }

    fn is_reached(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Rate {
    fn new(now: Instant) -> Self {
        Self { since: now, bytes: 0, is_high: false }
    }

    fn is_high_after(&mut self, bytes: usize, now: Instant) -> bool {
        let elapsed = now - self.since;
        if elapsed >= WINDOW {
            let is_high = self.bytes as u128 >= HIGH_RATE_BYTES_PER_MS * elapsed.as_millis();
            *self = Self { is_high, ..Self::new(now) };
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.is_high
    }
}

#[allow(unsafe_code, reason = "socket2 does not support this option")]
#[allow(clippy::cast_possible_truncation, reason = "the size of an int")]
fn set_mark(tcp: &TcpStream, bytes: libc::c_int) -> io::Result<()> {
    let (value, length) = ((&raw const bytes).cast(), size_of_val(&bytes) as libc::socklen_t);
    // SAFETY: the descriptor stays open while the stream is borrowed. The call reads `length` bytes at `value` and does
    // not retain the pointer.
    match unsafe { libc::setsockopt(tcp.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

impl AsyncRead for LowWaterStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(self.poll_bytes(context, into))?;
        self.bytes_since_wait = self.bytes_since_wait.saturating_add(into.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LowWaterStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use tokio::io::AsyncReadExt;
    use tokio::time::timeout;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    /// Returns a connection whose mark is raised to `mark`, and its peer.
    async fn raised(mark: Mark) -> (LowWaterStream, std::net::TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut ours = LowWaterStream::new(
            TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(),
            TransactionBoundary::default(),
        );
        ours.boundary.record(mark == KEEPALIVE_MARK);
        (ours.bytes_since_wait, ours.rate) =
            (1, Rate { since: Instant::now() + LIMIT, bytes: 0, is_high: mark == BULK_MARK });
        ours.raise_if_worth_it();
        assert_eq!(ours.state, State::Raised(mark));
        (ours, listener.accept().unwrap().0)
    }

    #[tokio::test]
    async fn reads_tail_below_mark_in_any_chunk_size() {
        for (tail, piece) in [(1, 100), (100, 100), (101, 100), (20_000, 4096)] {
            let (mut ours, mut theirs) = raised(BULK_MARK).await;
            theirs.write_all(&vec![7; tail]).unwrap();
            let mut read = vec![0; tail];
            for piece in read.chunks_mut(piece) {
                timeout(LIMIT, ours.read_exact(piece)).await.unwrap().unwrap();
            }
            assert_eq!(read, vec![7; tail]);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_timer_wakes_reader_below_mark() {
        let (mut ours, mut theirs) = raised(BULK_MARK).await;
        ours.timer.as_mut().reset(Instant::now() + LIMIT);
        theirs.write_all(b"x").unwrap();
        assert!(timeout(50 * BULK_MARK.max_wait, ours.read_u8()).await.is_err());
        ours.timer.as_mut().reset(Instant::now());
        assert_eq!(timeout(LIMIT, ours.read_u8()).await.unwrap().unwrap(), b'x');
    }

    #[tokio::test]
    async fn mark_stays_lowered_after_burst() {
        let (mut ours, mut theirs) = raised(BULK_MARK).await;
        assert!(timeout(50 * BULK_MARK.max_wait, ours.read_u8()).await.is_err());
        assert_eq!(ours.state, State::Lowered);
        theirs.write_all(b"x").unwrap();
        assert_eq!(timeout(LIMIT, ours.read_u8()).await.unwrap().unwrap(), b'x');
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn delays_keepalives_but_not_transactions() {
        let (mut ours, mut theirs) = raised(KEEPALIVE_MARK).await;
        let mut receive = async |ours: &mut LowWaterStream, bytes: usize, limit| {
            ours.bytes_since_wait = 0;
            ours.timer.as_mut().reset(Instant::now() + 2 * LIMIT);
            theirs.write_all(&vec![7; bytes]).unwrap();
            timeout(limit, ours.read(&mut [0; 1024])).await.ok().map(Result::unwrap)
        };
        assert_eq!(receive(&mut ours, 23, 5 * KEEPALIVE_MARK.max_wait).await, None);
        assert_eq!(receive(&mut ours, 180, LIMIT).await, Some(23 + 180));
        ours.boundary.record(false);
        assert_eq!(receive(&mut ours, 56, LIMIT).await, Some(56));
    }

    #[tokio::test]
    async fn reads_the_last_keepalive() {
        let (mut ours, mut theirs) = raised(KEEPALIVE_MARK).await;
        theirs.write_all(b"k").unwrap();
        assert_eq!(timeout(LIMIT, ours.read_u8()).await.unwrap().unwrap(), b'k');
    }

    #[test]
    fn rate_is_high_only_under_sustained_load() {
        for (bytes, every_ms, expected) in
            [(400, 2, false), (4_000, 1, true), (20_000, 100, false), (500_000, 1_000, false)]
        {
            let start = Instant::now();
            let mut rate = Rate::new(start);
            let mut at = |step: u64| rate.is_high_after(bytes, start + Duration::from_millis(step * every_ms));
            assert!(!at(0), "the first read is never delayed");
            assert_eq!((1..100).map(&mut at).collect::<Vec<_>>()[50..], [expected; 49], "{bytes} in {every_ms} ms");
            assert!(!at(10_000), "the first read after a pause is never delayed");
        }
    }
}
