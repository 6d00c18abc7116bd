//! What protocol 2 adds to the messages. See "Logical Replication Message Formats" in the PostgreSQL manual.

use std::ffi::CStr;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::protocol::frame::{Frame, XLogData};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Commit, Kind, Message, Relation};
use crate::time::Timestamp;

/// Stream Start, Stream Stop, Stream Commit or Stream Abort.
pub(super) enum Control {
    Start { xid: u32, is_first: bool },
    Stop,
    Commit { xid: u32, commit: Commit },
    Abort { xid: u32, subtransaction: u32 },
}

impl Control {
    #[inline]
    pub(super) fn has_tag(data: &[u8]) -> bool {
        matches!(data.first(), Some(b'S' | b'E' | b'c' | b'A'))
    }

    pub(super) fn parse(mut data: &[u8]) -> Option<Self> {
        let control = match data.try_get_u8().ok()? {
            b'S' => Self::Start { xid: data.try_get_u32().ok()?, is_first: data.try_get_u8().ok()? == 1 },
            b'E' => Self::Stop,
            b'c' => Self::Commit {
                xid: data.try_get_u32().ok()?,
                commit: Commit {
                    flags: data.try_get_u8().ok()?,
                    commit_lsn: Lsn::new(data.try_get_u64().ok()?),
                    end_lsn: Lsn::new(data.try_get_u64().ok()?),
                    commit_time: Timestamp::from_postgres_micros(data.try_get_i64().ok()?),
                },
            },
            b'A' => Self::Abort { xid: data.try_get_u32().ok()?, subtransaction: data.try_get_u32().ok()? },
            _ => return None,
        };
        data.is_empty().then_some(control)
    }
}

/// A message inside a block. It is the message of protocol 1, with a transaction ID after its tag.
pub(super) struct Change<'a> {
    pub(super) kind: Kind,
    /// The transaction or subtransaction. Meaningless for an Origin, which has no ID.
    pub(super) xid: u32,
    pub(super) body: &'a [u8],
    frame: &'a XLogData,
}

impl<'a> Change<'a> {
    pub(super) fn parse(frame: &'a XLogData) -> Option<Self> {
        let (xid, body) = frame.data.get(1..)?.split_first_chunk()?;
        Some(Self { kind: kind(frame)?, xid: u32::from_be_bytes(*xid), body, frame })
    }

    /// Returns the table of an Insert, Update or Delete.
    pub(super) fn relation(&self) -> Option<u32> {
        self.body.first_chunk().copied().map(u32::from_be_bytes)
    }

    /// Returns the prefix of a logical message, which follows its flags and its LSN.
    pub(super) fn prefix(&self) -> Option<&[u8]> {
        CStr::from_bytes_until_nul(self.body.get(9..)?).ok().map(CStr::to_bytes)
    }

    /// Returns a copy in the form of protocol 1.
    pub(super) fn unstreamed(&self) -> XLogData {
        XLogData { data: [&[self.kind.tag()], self.body].concat().into(), ..*self.frame }
    }
}

/// walpost's own message, which stands for changes that concern no outbox. Each insert among them takes an ordinal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::wal) struct Skipped {
    pub(in crate::wal) inserts: u64,
    pub(in crate::wal) other_changes: u64,
    pub(in crate::wal) logical_messages: u64,
}

impl Skipped {
    /// pgoutput uses only printable tags.
    const TAG: u8 = 0;

    pub(in crate::wal) fn parse(data: &[u8]) -> Option<Self> {
        let mut rest = data.strip_prefix(&[Self::TAG])?;
        Some(Self {
            inserts: rest.try_get_u64().ok()?,
            other_changes: rest.try_get_u64().ok()?,
            logical_messages: rest.try_get_u64().ok()?,
        })
    }

    pub(super) fn encode(self) -> Bytes {
        let mut data = vec![Self::TAG];
        data.put_u64(self.inserts);
        data.put_u64(self.other_changes);
        data.put_u64(self.logical_messages);
        data.into()
    }

    pub(super) fn count(&mut self, kind: Kind) {
        match kind {
            Kind::Insert => self.inserts += 1,
            Kind::Logical => self.logical_messages += 1,
            _ => self.other_changes += 1,
        }
    }
}

pub(super) fn kind(frame: &XLogData) -> Option<Kind> {
    Kind::of_tag(*frame.data.first()?)
}

pub(super) fn relation(frame: &XLogData) -> Option<Relation<'_>> {
    match Message::parse(&frame.data) {
        Ok(Message::Relation(relation)) => Some(relation),
        _ => None,
    }
}

/// Returns a frame with this message, and the position and time of `header`.
pub(super) fn encode(message: &Message<'_>, header: &XLogData) -> Frame {
    let mut data = BytesMut::new();
    message.encode(&mut data);
    Frame::XLogData(XLogData { data: data.freeze(), ..*header })
}
