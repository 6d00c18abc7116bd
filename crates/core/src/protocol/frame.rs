//! The frames of a replication stream, which CopyData messages carry in both directions.
//!
//! A frame gives the session the server's WAL position, whether the server wants a reply, and the output plugin's
//! bytes. Those bytes are a slice of the received buffer and not a copy, because record payloads are sliced from them.
//!
//! The parser rejects truncated frames, unknown tags, and keepalives with trailing bytes.
//!
//! The layouts are in "Streaming Replication Protocol" in the PostgreSQL manual, under `START_REPLICATION`. All
//! integers are big-endian. The recordings of PostgreSQL 14 to 18 in `tests/golden` confirm them.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::protocol::lsn::Lsn;
use crate::time::Timestamp;

/// What the server sends inside one CopyData.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// A message of the output plugin.
    XLogData(XLogData),
    /// A heartbeat that reports how far the server has read the WAL.
    Keepalive(Keepalive),
}

/// `XLogData` (`w`).
#[derive(Clone, PartialEq, Eq)]
pub struct XLogData {
    /// The start of the WAL data. It is not unique: the rows of one COPY share it. It is `0/0` for Relation and Type
    /// messages, and for any message sent together with a following one, such as a Begin before its Origin.
    pub wal_start: Lsn,
    /// The end of WAL that the server reports. For a logical slot, `walsender.c` sets it equal to `wal_start`.
    pub wal_end: Lsn,
    /// When the server sent it.
    pub server_time: Timestamp,
    /// One pgoutput message.
    pub data: Bytes,
}

/// `Primary keepalive message` (`k`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keepalive {
    /// The server has decoded all WAL before this LSN, and has sent every transaction committed in it.
    pub wal_end: Lsn,
    /// When the server sent it.
    pub server_time: Timestamp,
    /// The server wants an immediate reply, and will disconnect without one.
    pub reply_requested: bool,
}

/// `Standby status update` (`r`). The relay reports one LSN as written, flushed and applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusUpdate {
    /// The server may discard the WAL before this LSN.
    pub confirmed: Lsn,
    /// Asks the server to send a keepalive immediately.
    pub reply_requested: bool,
}

/// An invalid frame. The error includes tags and lengths, never content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The CopyData message is empty.
    #[error("the server sent an empty CopyData message instead of a replication frame")]
    Empty,
    /// The tag is neither `w` nor `k`.
    #[error(
        "the server sent a replication frame with the tag {:?}: expected 'w' or 'k'",
        char::from(*.0)
    )]
    UnknownTag(u8),
    /// The frame is shorter than its header.
    #[error("replication frame '{}' has {length} bytes, but its header needs {header}", char::from(*.tag))]
    Truncated {
        /// `w` or `k`.
        tag: u8,
        /// The length of the frame, including the tag.
        length: usize,
        /// The length of its header, including the tag.
        header: usize,
    },
    /// A keepalive has this many trailing bytes.
    #[error("the server sent a keepalive with {0} trailing bytes")]
    Trailing(usize),
}

const XLOG_DATA: u8 = b'w';
const KEEPALIVE: u8 = b'k';
const STATUS_UPDATE: u8 = b'r';

/// Tag, two LSNs and a time.
const XLOG_DATA_HEADER: usize = 25;
/// Tag, an LSN, a time and a flag.
const KEEPALIVE_LENGTH: usize = 18;

impl Frame {
    /// Parses the body of a CopyData message. The data of [`XLogData`] is a slice of `payload`.
    ///
    /// # Errors
    /// Returns [`FrameError`] if the payload is not a complete frame of a known kind.
    #[inline]
    pub fn parse(mut payload: Bytes) -> Result<Self, FrameError> {
        let length = payload.len();
        let tag = payload.try_get_u8().map_err(|_| FrameError::Empty)?;
        let truncated = |header| FrameError::Truncated { tag, length, header };
        match tag {
            XLOG_DATA => XLogData::parse(payload).ok_or_else(|| truncated(XLOG_DATA_HEADER)).map(Self::XLogData),
            KEEPALIVE => {
                let keepalive = Keepalive::parse(&mut payload).ok_or_else(|| truncated(KEEPALIVE_LENGTH))?;
                if payload.is_empty() {
                    Ok(Self::Keepalive(keepalive))
                } else {
                    Err(FrameError::Trailing(payload.len()))
                }
            }
            other => Err(FrameError::UnknownTag(other)),
        }
    }

    /// Appends the frame as a CopyData body. This is the inverse of [`parse`](Self::parse), for tests and the
    /// simulation.
    pub fn encode(&self, into: &mut BytesMut) {
        match self {
            Self::XLogData(frame) => {
                into.put_u8(XLOG_DATA);
                into.put_u64(frame.wal_start.get());
                into.put_u64(frame.wal_end.get());
                into.put_i64(frame.server_time.postgres_micros());
                into.put_slice(&frame.data);
            }
            Self::Keepalive(frame) => {
                into.put_u8(KEEPALIVE);
                into.put_u64(frame.wal_end.get());
                into.put_i64(frame.server_time.postgres_micros());
                into.put_u8(u8::from(frame.reply_requested));
            }
        }
    }
}

impl XLogData {
    #[inline]
    fn parse(mut rest: Bytes) -> Option<Self> {
        Some(Self {
            wal_start: lsn(&mut rest)?,
            wal_end: lsn(&mut rest)?,
            server_time: timestamp(&mut rest)?,
            data: rest,
        })
    }
}

impl std::fmt::Debug for XLogData {
    /// Shows only the length of the data, because it contains payloads.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("XLogData")
            .field("wal_start", &self.wal_start)
            .field("wal_end", &self.wal_end)
            .field("server_time", &self.server_time)
            .field("data", &format_args!("{} bytes", self.data.len()))
            .finish()
    }
}

impl Keepalive {
    /// Treats any non-zero flag as a reply request, as PostgreSQL's own receiver does.
    #[inline]
    fn parse(rest: &mut Bytes) -> Option<Self> {
        Some(Self { wal_end: lsn(rest)?, server_time: timestamp(rest)?, reply_requested: rest.try_get_u8().ok()? != 0 })
    }
}

impl StatusUpdate {
    /// The length of the encoded message.
    pub const LENGTH: usize = 34;

    /// Appends the message as a CopyData body. The server uses `client_time` only for statistics.
    ///
    /// The written, flushed and applied positions are all `confirmed`. The relay confirms a position only once all rows
    /// before it are settled, so it has no position that is written but could still be lost.
    pub fn encode(&self, client_time: Timestamp, into: &mut BytesMut) {
        into.reserve(Self::LENGTH);
        into.put_u8(STATUS_UPDATE);
        for _ in ["written", "flushed", "applied"] {
            into.put_u64(self.confirmed.get());
        }
        into.put_i64(client_time.postgres_micros());
        into.put_u8(u8::from(self.reply_requested));
    }
}

#[inline]
fn lsn(rest: &mut Bytes) -> Option<Lsn> {
    rest.try_get_u64().ok().map(Lsn::new)
}

#[inline]
fn timestamp(rest: &mut Bytes) -> Option<Timestamp> {
    rest.try_get_i64().ok().map(Timestamp::from_postgres_micros)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frames() -> impl Strategy<Value = Frame> {
        let data = proptest::collection::vec(any::<u8>(), 0..64);
        prop_oneof![
            (any::<u64>(), any::<u64>(), any::<i64>(), data).prop_map(|(start, end, time, data)| {
                Frame::XLogData(XLogData {
                    wal_start: Lsn::new(start),
                    wal_end: Lsn::new(end),
                    server_time: Timestamp::from_postgres_micros(time),
                    data: data.into(),
                })
            }),
            (any::<u64>(), any::<i64>(), any::<bool>()).prop_map(|(end, time, reply_requested)| {
                Frame::Keepalive(Keepalive {
                    wal_end: Lsn::new(end),
                    server_time: Timestamp::from_postgres_micros(time),
                    reply_requested,
                })
            }),
        ]
    }

    fn encoded(frame: &Frame) -> Bytes {
        let mut bytes = BytesMut::new();
        frame.encode(&mut bytes);
        bytes.freeze()
    }

    proptest! {
        #[test]
        fn frame_round_trips(frame in frames()) {
            prop_assert_eq!(Frame::parse(encoded(&frame)), Ok(frame));
        }

        #[test]
        fn parsing_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = Frame::parse(bytes.into());
        }

        #[test]
        fn truncated_header_error_has_tag_and_length(frame in frames()) {
            let whole = encoded(&frame);
            let header = if matches!(frame, Frame::XLogData(_)) { XLOG_DATA_HEADER } else { KEEPALIVE_LENGTH };
            for length in 1..header {
                let expected = FrameError::Truncated { tag: whole[0], length, header };
                prop_assert_eq!(Frame::parse(whole.slice(..length)), Err(expected));
            }
        }
    }

    #[test]
    fn frame_data_is_a_slice_of_the_received_buffer() {
        let received = encoded(&Frame::XLogData(XLogData {
            wal_start: Lsn::new(1),
            wal_end: Lsn::new(2),
            server_time: Timestamp::default(),
            data: Bytes::from_static(b"payload"),
        }));
        let Ok(Frame::XLogData(frame)) = Frame::parse(received.clone()) else {
            panic!("not the frame that was encoded")
        };
        assert_eq!(frame.data.as_ptr(), received[XLOG_DATA_HEADER..].as_ptr());
    }

    #[test]
    fn rejects_invalid_frames() {
        let cases: [(&[u8], FrameError, &str); 4] = [
            (b"", FrameError::Empty, "empty CopyData"),
            (b"r123", FrameError::UnknownTag(b'r'), "the tag 'r'"),
            (b"\0", FrameError::UnknownTag(0), "the tag '\\0'"),
            (b"k0123456701234567\x01xy", FrameError::Trailing(2), "2 trailing bytes"),
        ];
        for (bytes, expected, message) in cases {
            let error = Frame::parse(Bytes::from_static(bytes)).unwrap_err();
            assert_eq!(error, expected);
            assert!(error.to_string().contains(message), "{error}");
        }
    }

    #[test]
    fn any_nonzero_flag_requests_a_reply() {
        for (flag, expected) in [(0, false), (1, true), (0xFF, true)] {
            let bytes = [b"k0123456701234567".as_slice(), &[flag]].concat();
            let Ok(Frame::Keepalive(frame)) = Frame::parse(bytes.into()) else { panic!("not a keepalive") };
            assert_eq!(frame.reply_requested, expected);
        }
    }

    #[test]
    fn status_update_repeats_one_lsn_three_times() {
        let mut bytes = BytesMut::new();
        let status = StatusUpdate { confirmed: Lsn::new(0x16_B374_D848), reply_requested: true };
        status.encode(Timestamp::from_postgres_micros(-2), &mut bytes);
        let position = b"\0\0\0\x16\xB3\x74\xD8\x48";
        let expected =
            [b"r".as_slice(), position, position, position, b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFE", b"\x01"].concat();
        assert_eq!(bytes, expected);
        assert_eq!(bytes.len(), StatusUpdate::LENGTH);
    }

    #[test]
    fn debug_output_omits_data() {
        let frame = XLogData {
            wal_start: Lsn::new(1),
            wal_end: Lsn::new(2),
            server_time: Timestamp::default(),
            data: Bytes::from_static(b"secret"),
        };
        let description = format!("{frame:?}");
        assert!(description.contains("6 bytes") && !description.contains("secret"), "{description}");
    }
}
