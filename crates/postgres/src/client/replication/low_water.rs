//! A TCP connection that is read in gulps while bytes pour in, and at once while they do not.
//!
//! The walsender sends each message by itself. A reader that waits for the next is woken for every few of them, and on one machine that costs
//! either side more than the rows do. With a low-water mark (`SO_RCVLOWAT`) the kernel wakes it only for so many bytes.
//!
//! What stays below the mark would wait for ever. So it is never waited for without a timer, after which the mark is lowered and the socket is read
//! whatever the kernel has said of it; and it is raised again only by bytes that have come.

use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// While bytes pour in.
const GULP: Mark = Mark { bytes: 64 << 10, patience: Duration::from_millis(1) };
/// During [`Chatter`]: eight keepalives, and less than a transaction with a row of ordinary length, so that no event waits.
const SIP: Mark = Mark { bytes: 180, patience: Duration::from_millis(10) };
/// So many reads in a row that bring nothing but keepalives are chatter. A few stand between any two events.
const CHATTER_READS: u8 = 4;
/// Bytes pour in from this rate on: some four thousand small events a second.
const POURING_BYTES_PER_MS: u128 = 1_600;
/// Over how long a time the rate is taken, so that one large row is no flood.
const WINDOW: Duration = Duration::from_millis(20);

/// See the module's documentation.
pub(super) struct LowWater {
    tcp: TcpStream,
    state: State,
    timer: Pin<Box<Sleep>>,
    /// How many bytes were read since the last wait.
    fresh: usize,
    rate: Rate,
    chatter: Chatter,
}

/// Whether the server sends nothing but keepalives, as it does for each commit that concerns no outbox (`WalSndWaitForWal`). Told by whoever
/// reads the frames, which may be encrypted here.
#[derive(Clone, Default)]
pub(crate) struct Chatter(Arc<AtomicU8>);

/// So many bytes are waited for, so long. The runtime's timers add up to a millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    bytes: libc::c_int,
    patience: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Any byte wakes.
    Lowered,
    /// Its bytes wake, or the timer.
    Raised(Mark),
    /// Lowered, and what came meanwhile is still to be read.
    Sweeping,
}

/// Whether bytes poured in during the last window.
struct Rate {
    since: Instant,
    bytes: usize,
    is_pouring: bool,
}

impl LowWater {
    pub(super) fn new(tcp: TcpStream, chatter: Chatter) -> Self {
        // One timer for all gulps; it is set, and waited for, only while the mark is raised.
        Self {
            tcp,
            state: State::Lowered,
            timer: Box::pin(sleep(GULP.patience)),
            fresh: 0,
            rate: Rate::new(Instant::now()),
            chatter,
        }
    }

    fn poll_bytes(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.state == State::Sweeping && self.sweep(into)? {
                return Poll::Ready(Ok(()));
            }
            if let Poll::Ready(read) = Pin::new(&mut self.tcp).poll_read(context, into) {
                return Poll::Ready(read);
            }
            self.raise_if_worth_it();
            match self.state {
                State::Lowered => return Poll::Pending,
                // The rest of a transaction may be less.
                State::Raised(SIP) if !self.chatter.goes_on() => {}
                _ => ready!(self.timer.as_mut().poll(context)),
            }
            set_mark(&self.tcp, 1)?;
            self.state = State::Sweeping;
        }
    }

    /// Reads past the runtime, which knows of nothing to read; answers whether there was something.
    fn sweep(&mut self, into: &mut ReadBuf<'_>) -> io::Result<bool> {
        let room = into.remaining().min(GULP.bytes.unsigned_abs() as usize);
        let read = match (&*SockRef::from(&self.tcp)).read(into.initialize_unfilled_to(room)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            read => read?,
        };
        into.advance(read);
        if read < room {
            self.state = State::Lowered;
        }
        Ok(read > 0)
    }

    /// A system that knows no mark is read without one.
    fn raise_if_worth_it(&mut self) {
        let (fresh, now) = (std::mem::take(&mut self.fresh), Instant::now());
        let mark = match fresh {
            1.. if self.rate.is_pouring_with(fresh, now) => GULP,
            1.. if self.chatter.goes_on() => SIP,
            _ => return,
        };
        if self.state == State::Raised(mark) || set_mark(&self.tcp, mark.bytes).is_ok() {
            self.state = State::Raised(mark);
            self.timer.as_mut().reset(now + mark.patience);
        }
    }
}

impl Chatter {
    /// Takes note of a read.
    pub(crate) fn note(&self, has_only_keepalives: bool) {
        let reads = if has_only_keepalives { self.0.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.0.store(reads, Ordering::Relaxed);
    }

    fn goes_on(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= CHATTER_READS
    }
}

impl Rate {
    fn new(now: Instant) -> Self {
        Self { since: now, bytes: 0, is_pouring: false }
    }

    fn is_pouring_with(&mut self, bytes: usize, now: Instant) -> bool {
        let elapsed = now - self.since;
        if elapsed >= WINDOW {
            let is_pouring = self.bytes as u128 >= POURING_BYTES_PER_MS * elapsed.as_millis();
            *self = Self { is_pouring, ..Self::new(now) };
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.is_pouring
    }
}

#[allow(unsafe_code, reason = "socket2 does not know this option")]
#[allow(clippy::cast_possible_truncation, reason = "the size of an int")]
fn set_mark(tcp: &TcpStream, bytes: libc::c_int) -> io::Result<()> {
    let (value, length) = ((&raw const bytes).cast(), size_of_val(&bytes) as libc::socklen_t);
    // SAFETY: the descriptor is open as long as the stream is borrowed; the call reads `length` bytes at `value`, and keeps neither.
    match unsafe { libc::setsockopt(tcp.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

impl AsyncRead for LowWater {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(self.poll_bytes(context, into))?;
        self.fresh = self.fresh.saturating_add(into.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LowWater {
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

    /// A connection in the midst of a flood or of chatter, and its other end.
    async fn raised(mark: Mark) -> (LowWater, std::net::TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut ours =
            LowWater::new(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), Chatter::default());
        (0..CHATTER_READS).for_each(|_| ours.chatter.note(mark == SIP));
        (ours.fresh, ours.rate) = (1, Rate { since: Instant::now() + LIMIT, bytes: 0, is_pouring: mark == GULP });
        ours.raise_if_worth_it();
        assert_eq!(ours.state, State::Raised(mark));
        (ours, listener.accept().unwrap().0)
    }

    #[tokio::test]
    async fn a_tail_below_the_mark_is_read_in_pieces_of_any_size() {
        for (tail, piece) in [(1, 100), (100, 100), (101, 100), (20_000, 4096)] {
            let (mut ours, mut theirs) = raised(GULP).await;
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
    async fn below_the_mark_nothing_but_the_timer_wakes() {
        let (mut ours, mut theirs) = raised(GULP).await;
        ours.timer.as_mut().reset(Instant::now() + LIMIT);
        theirs.write_all(b"x").unwrap();
        assert!(timeout(50 * GULP.patience, ours.read_u8()).await.is_err());
        ours.timer.as_mut().reset(Instant::now());
        assert_eq!(timeout(LIMIT, ours.read_u8()).await.unwrap().unwrap(), b'x');
    }

    #[tokio::test]
    async fn once_a_flood_is_over_the_mark_stays_down_and_one_byte_wakes() {
        let (mut ours, mut theirs) = raised(GULP).await;
        assert!(timeout(50 * GULP.patience, ours.read_u8()).await.is_err());
        assert_eq!(ours.state, State::Lowered);
        theirs.write_all(b"x").unwrap();
        assert_eq!(timeout(LIMIT, ours.read_u8()).await.unwrap().unwrap(), b'x');
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn amid_chatter_a_keepalive_waits_and_no_part_of_a_transaction_does() {
        let (mut ours, mut theirs) = raised(SIP).await;
        let mut hear = async |ours: &mut LowWater, bytes: usize, limit| {
            ours.fresh = 0;
            ours.timer.as_mut().reset(Instant::now() + 2 * LIMIT);
            theirs.write_all(&vec![7; bytes]).unwrap();
            timeout(limit, ours.read(&mut [0; 1024])).await.ok().map(Result::unwrap)
        };
        assert_eq!(hear(&mut ours, 23, 5 * SIP.patience).await, None);
        assert_eq!(hear(&mut ours, 180, LIMIT).await, Some(23 + 180));
        ours.chatter.note(false);
        assert_eq!(hear(&mut ours, 56, LIMIT).await, Some(56));
    }

    #[tokio::test]
    async fn the_last_keepalive_of_chatter_is_read_too() {
        let (mut ours, mut theirs) = raised(SIP).await;
        theirs.write_all(b"k").unwrap();
        assert_eq!(timeout(LIMIT, ours.read_u8()).await.unwrap().unwrap(), b'k');
    }

    #[test]
    fn bytes_pour_in_only_where_many_come_for_a_while() {
        for (bytes, every_ms, expected) in
            [(400, 2, false), (4_000, 1, true), (20_000, 100, false), (500_000, 1_000, false)]
        {
            let start = Instant::now();
            let mut rate = Rate::new(start);
            let mut at = |step: u64| rate.is_pouring_with(bytes, start + Duration::from_millis(step * every_ms));
            assert!(!at(0), "the first are never waited for");
            assert_eq!((1..100).map(&mut at).collect::<Vec<_>>()[50..], [expected; 49], "{bytes} in {every_ms} ms");
            assert!(!at(10_000), "nor the first after a pause");
        }
    }
}
