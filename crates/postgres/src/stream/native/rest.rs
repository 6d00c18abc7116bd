//! When a backlog is drained faster by not reading it.
//!
//! On one machine each `send()` of the walsender carries its message through both TCP stacks, on the walsender's own processor, which is the limit of
//! a drain. While nobody reads, the kernel soon holds its acknowledgements back; a `send()` then only appends, and all goes in a few large segments later.
//!
//! So a reader that has to wait for the walsender rests. Only while rows are old anyway; and only on loopback: over a
//! network a wait may be a round trip, and a rest would leave the line empty.

use std::time::Duration;

use walpost_core::frame::{Frame, XLogData};
use walpost_core::pgoutput::Message;

/// How long a rest is.
const REST: Duration = Duration::from_millis(20);

/// Who waited so long for a read has emptied the server's buffer; and the server is so slow that a rest does not fill it.
const WAITED: Duration = Duration::from_micros(500);

/// A transaction that is sent so long after its commit is part of a backlog.
const OLD_MICROS: i64 = 1_000_000;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// Whether the transaction that began last is old.
    is_behind: bool,
}

impl Rest {
    /// How long to rest after these frames, which were waited for so long.
    pub(super) fn after(&mut self, frames: &[Frame], waited: Duration) -> Option<Duration> {
        let mut data = frames.iter().rev().filter_map(|frame| match frame {
            Frame::XLogData(data) => Some(data),
            Frame::Keepalive(_) => None,
        });
        self.is_behind = data.find_map(begins_old).unwrap_or(self.is_behind);
        // A keepalive is what a server says that has no more.
        let goes_on = matches!(frames.last(), Some(Frame::XLogData(_)));
        (self.is_behind && goes_on && waited >= WAITED).then_some(REST)
    }
}

/// Of a Begin: whether its transaction is old, by the server's own clock.
fn begins_old(frame: &XLogData) -> Option<bool> {
    let Ok(Message::Begin(begin)) = frame.data.starts_with(b"B").then(|| Message::parse(&frame.data))? else {
        return None;
    };
    Some(frame.server_time.postgres_micros().saturating_sub(begin.commit_time.postgres_micros()) >= OLD_MICROS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(sent_micros: i64, data: &[u8]) -> Frame {
        Frame::parse([&b"w"[..], &[0; 16], &sent_micros.to_be_bytes(), data].concat().into()).unwrap()
    }

    #[test]
    fn only_who_waits_in_the_midst_of_a_backlog_rests() {
        let begin = |age_micros| frame(age_micros, &[&b"B"[..], &[0; 20]].concat());
        let (old, fresh, row) = (|| begin(OLD_MICROS), || begin(OLD_MICROS - 1), || frame(0, b"I"));
        let keepalive = Frame::parse([&b"k"[..], &[0; 17]].concat().into()).unwrap();
        let mut rest = Rest::default();
        for (what, frames, waited, expected) in [
            ("fresh rows", vec![fresh(), row()], WAITED, None),
            ("old rows", vec![old(), row()], WAITED, Some(REST)),
            ("more of that transaction", vec![row()], WAITED, Some(REST)),
            ("the server is ahead", vec![row()], WAITED / 2, None),
            ("a part of a long row", vec![], WAITED, None),
            ("the end of the log", vec![row(), keepalive], WAITED, None),
            ("caught up", vec![old(), fresh(), row()], WAITED, None),
        ] {
            assert_eq!(rest.after(&frames, waited), expected, "{what}");
        }
    }
}
