//! Speeds up draining a backlog over loopback by pausing between reads.
//!
//! On one machine, each `send()` in the walsender carries its message through both TCP stacks on the walsender's CPU,
//! which limits the drain rate. While the reader's window is closed, `send()` only appends to the socket buffer. The
//! data is transferred later in a few large segments, on the reader's CPU.
//!
//! Each frame carries its send time, so the reader pauses when the frames that it reads were sent just now. A reader
//! that lags behind the server for any reason never pauses. Pauses apply only to a backlog, whose rows are already old,
//! and only on loopback, where both sides share a clock and no network link would sit idle.

use std::time::Duration;

use walpost_core::protocol::frame::{Frame, XLogData};
use walpost_core::protocol::pgoutput::Message;
use walpost_core::time::Timestamp;

/// A pause lasts as long as the server needs to send this many bytes. Linux gives the server's socket two to four times
/// as much buffer space, so the server does not block.
const BYTES_PER_PAUSE: u32 = 1 << 20;

/// The limits of a pause. A shorter one is skipped, because the runtime's timers are too coarse for it.
const MAX_PAUSE: Duration = Duration::from_millis(20);
const MIN_PAUSE: Duration = Duration::from_millis(3);

/// The size of a frame's headers on the wire.
const FRAME_OVERHEAD: usize = 30;

/// A transaction that is sent at least this long after its commit is part of a backlog.
const BACKLOG_AGE: Duration = Duration::from_secs(1);

/// Decides how long to pause between reads during a backlog.
#[derive(Debug, Default)]
pub(super) struct ReadPause {
    /// Whether the most recent transaction is part of a backlog.
    is_backlog: bool,
}

impl ReadPause {
    /// Returns how long to pause after the frames of one read, if at all.
    pub(super) fn after(&mut self, frames: &[Frame], now: Timestamp) -> Option<Duration> {
        let mut all = frames.iter().filter_map(data);
        self.is_backlog = all.clone().rev().find_map(begins_backlog).unwrap_or(self.is_backlog);
        if !self.is_backlog {
            return None;
        }
        // A final keepalive means that the server has nothing more to send.
        let last = frames.last().and_then(data)?;
        let elapsed = last.server_time.since(all.next()?.server_time)?;
        let bytes = u32::try_from(all.map(|frame| FRAME_OVERHEAD + frame.data.len()).sum::<usize>()).ok()?;
        let pause = elapsed.saturating_mul(BYTES_PER_PAUSE).checked_div(bytes)?.min(MAX_PAUSE);
        if pause < MIN_PAUSE {
            return None;
        }
        // An older frame means that more of them are waiting in the socket already.
        let is_fresh = now.since(last.server_time)? < pause / 3;
        is_fresh.then_some(pause)
    }
}

fn data(frame: &Frame) -> Option<&XLogData> {
    match frame {
        Frame::XLogData(data) => Some(data),
        Frame::Keepalive(_) => None,
    }
}

/// Returns whether a Begin starts a backlog transaction, by the server's clock, or `None` for any other message.
fn begins_backlog(frame: &XLogData) -> Option<bool> {
    if !frame.data.starts_with(b"B") {
        return None;
    }
    let Ok(Message::Begin(begin)) = Message::parse(&frame.data) else { return None };
    Some(frame.server_time.since(begin.commit_time).is_some_and(|age| age >= BACKLOG_AGE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(sent_ms: i64, data: &[u8]) -> Frame {
        Frame::parse([&b"w"[..], &[0; 16], &(sent_ms * 1000).to_be_bytes(), data].concat().into()).unwrap()
    }

    #[test]
    fn pauses_only_when_close_behind_server_in_backlog() {
        let begin = |age_ms: i64| frame(0, &[&b"B"[..], &[0; 8], &(-age_ms * 1000).to_be_bytes(), &[0; 4]].concat());
        let (old, fresh) = (|| begin(1000), || begin(999));
        let row = |sent_ms, kib: usize| frame(sent_ms, &vec![b'I'; kib * 1024 - FRAME_OVERHEAD]);
        let keepalive = Frame::parse([&b"k"[..], &[0; 17]].concat().into()).unwrap();
        let mut read_pause = ReadPause::default();
        for (case, frames, now_ms, expected_ms) in [
            ("fresh rows", vec![fresh(), row(1, 1)], 1, None),
            ("old rows", vec![old(), row(1, 1)], 1, Some(20)),
            ("more of that transaction", vec![row(0, 1), row(1, 1)], 7, Some(20)),
            ("the server is ahead", vec![row(0, 1), row(1, 1)], 8, None),
            ("a tunnel to a clock that is ahead", vec![row(0, 1), row(1, 1)], 0, None),
            ("a fast server", vec![row(0, 1), row(1, 128)], 1, Some(8)),
            ("a faster server", vec![row(0, 1), row(1, 512)], 1, None),
            ("one long row", vec![row(1, 512)], 1, None),
            ("part of a row", vec![], 1, None),
            ("the end of the WAL", vec![row(0, 1), row(1, 1), keepalive], 1, None),
            ("caught up", vec![old(), fresh(), row(1, 1)], 1, None),
        ] {
            let now = data(&frame(now_ms, b"I")).unwrap().server_time;
            assert_eq!(read_pause.after(&frames, now), expected_ms.map(Duration::from_millis), "{case}");
        }
    }
}
