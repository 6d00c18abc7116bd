//! When a backlog is drained faster by not reading it.
//!
//! On one machine each `send()` of the walsender carries its message through both TCP stacks, on the walsender's own processor, which is the limit of
//! a drain. While the reader's window is closed a `send()` only appends, and all goes in a few large segments later, on the reader's processor.
//!
//! So the reader keeps its distance: each frame says when it was sent, and who reads what was sent just now rests. Who is behind never does, whatever
//! held it up. Only while rows are old anyway; and only on loopback, where there is one clock and no line that a rest would leave empty.

use std::time::Duration;

use walpost_core::protocol::frame::{Frame, XLogData};
use walpost_core::protocol::pgoutput::Message;
use walpost_core::time::Timestamp;

/// A rest lasts as long as the server takes for so many bytes. Linux gives its socket two to four times as much room, so that it need not wait.
const GATHERED: u32 = 1 << 20;

/// But no longer than this; and one that the runtime's timers could not keep is not taken.
const LONGEST: Duration = Duration::from_millis(20);
const SHORTEST: Duration = Duration::from_millis(3);

/// What a frame takes on the wire beside its data.
const ENVELOPE: usize = 30;

/// A transaction that is sent so long after its commit is part of a backlog.
const OLD: Duration = Duration::from_secs(1);

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// Whether the transaction that began last is old.
    is_behind: bool,
}

impl Rest {
    /// How long to rest after the frames of one read.
    pub(super) fn after(&mut self, frames: &[Frame], now: Timestamp) -> Option<Duration> {
        let mut all = frames.iter().filter_map(data);
        self.is_behind = all.clone().rev().find_map(begins_old).unwrap_or(self.is_behind);
        // A keepalive is what a server says that has no more.
        let last = frames.last().and_then(data).filter(|_| self.is_behind)?;
        let taken = last.server_time.since(all.next()?.server_time)?;
        let bytes = u32::try_from(all.map(|frame| ENVELOPE + frame.data.len()).sum::<usize>()).ok()?;
        let rest = taken.saturating_mul(GATHERED).checked_div(bytes)?.min(LONGEST);
        (rest >= SHORTEST && now.since(last.server_time)? < rest / 3).then_some(rest)
    }
}

fn data(frame: &Frame) -> Option<&XLogData> {
    match frame {
        Frame::XLogData(data) => Some(data),
        Frame::Keepalive(_) => None,
    }
}

/// Of a Begin: whether its transaction is old, by the server's own clock.
fn begins_old(frame: &XLogData) -> Option<bool> {
    let Ok(Message::Begin(begin)) = frame.data.starts_with(b"B").then(|| Message::parse(&frame.data))? else {
        return None;
    };
    Some(frame.server_time.since(begin.commit_time).is_some_and(|age| age >= OLD))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(sent_ms: i64, data: &[u8]) -> Frame {
        Frame::parse([&b"w"[..], &[0; 16], &(sent_ms * 1000).to_be_bytes(), data].concat().into()).unwrap()
    }

    #[test]
    fn only_who_is_at_the_heels_of_the_server_in_a_backlog_rests() {
        let begin = |age_ms: i64| frame(0, &[&b"B"[..], &[0; 8], &(-age_ms * 1000).to_be_bytes(), &[0; 4]].concat());
        let (old, fresh) = (|| begin(1000), || begin(999));
        let row = |sent_ms, kib: usize| frame(sent_ms, &vec![b'I'; kib * 1024 - ENVELOPE]);
        let keepalive = Frame::parse([&b"k"[..], &[0; 17]].concat().into()).unwrap();
        let mut rest = Rest::default();
        for (what, frames, now_ms, expected_ms) in [
            ("fresh rows", vec![fresh(), row(1, 1)], 1, None),
            ("old rows", vec![old(), row(1, 1)], 1, Some(20)),
            ("more of that transaction", vec![row(0, 1), row(1, 1)], 7, Some(20)),
            ("the server is ahead", vec![row(0, 1), row(1, 1)], 8, None),
            ("a tunnel to a clock that is ahead", vec![row(0, 1), row(1, 1)], 0, None),
            ("a quick server", vec![row(0, 1), row(1, 128)], 1, Some(8)),
            ("a quicker one", vec![row(0, 1), row(1, 512)], 1, None),
            ("one long row", vec![row(1, 512)], 1, None),
            ("a part of one", vec![], 1, None),
            ("the end of the log", vec![row(0, 1), row(1, 1), keepalive], 1, None),
            ("caught up", vec![old(), fresh(), row(1, 1)], 1, None),
        ] {
            let now = data(&frame(now_ms, b"I")).unwrap().server_time;
            assert_eq!(rest.after(&frames, now), expected_ms.map(Duration::from_millis), "{what}");
        }
    }
}
