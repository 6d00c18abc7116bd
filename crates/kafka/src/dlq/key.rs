//! Encodes DLQ record keys. A key identifies the relay, the row and the kind of record.
//!
//! An example is `orders:1:16/B3748000:4:800000000123456:letter:1:9f3a07c2`. No field contains a colon, including the
//! relay's name.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use walpost_core::dlq::DeadLetter;
use walpost_core::position::{Identity, Place, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

/// Identifies the row of a dead letter.
///
/// A topic can outlive a database, and the same WAL position in another cluster belongs to a different row. The commit
/// time, in microseconds, distinguishes the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowId {
    pub(crate) identity: Identity,
    pub(crate) commit_time: Timestamp,
}

impl RowId {
    pub(crate) fn of(dead_letter: &DeadLetter) -> Self {
        Self { identity: dead_letter.identity, commit_time: dead_letter.commit_time }
    }

    /// Returns the row's position in the WAL.
    pub(crate) fn place(&self) -> Place {
        Place::of(self.identity, self.commit_time)
    }
}

impl fmt::Display for RowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Identity { timeline, commit_lsn, ordinal } = self.identity;
        write!(f, "{}:{commit_lsn}:{ordinal}:{}", timeline.0, self.commit_time.postgres_micros())
    }
}

/// Identifies which write of a document a part belongs to.
///
/// Compaction keeps the last record for each key. If two writes shared keys, a late part from a frozen relay would
/// replace a part of the valid copy. That copy would become incomplete, or would move after the dead letters parked
/// behind it. The default value stands for a key without a tag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WriteTag([u8; 4]);

impl WriteTag {
    /// Derives the tag from a write id.
    pub(super) fn of(write_id: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        write_id.hash(&mut hasher);
        let [a, b, c, d, ..] = hasher.finish().to_be_bytes();
        Self([a, b, c, d])
    }

    fn parse(text: &str) -> Option<Self> {
        u32::from_str_radix(text, 16).ok().map(|number| Self(number.to_be_bytes()))
    }
}

/// The kind of a DLQ record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A part of the document, numbered from 1.
    Part(u32, WriteTag),
    /// The state record.
    State,
    /// An operator's request.
    Mark,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Part(number, tag) if *tag == WriteTag::default() => write!(f, "letter:{number}"),
            Self::Part(number, WriteTag(bytes)) => write!(f, "letter:{number}:{:08x}", u32::from_be_bytes(*bytes)),
            Self::State => f.write_str("state"),
            Self::Mark => f.write_str("mark"),
        }
    }
}

/// Encodes a record key.
pub(super) fn write(relay: &str, row: &RowId, kind: Kind) -> String {
    format!("{relay}:{row}:{kind}")
}

/// Decodes a record key. Returns `None` if it belongs to another relay.
pub(super) fn read(relay: &str, key: &[u8]) -> Option<Result<(RowId, Kind), InvalidKey>> {
    let rest = key.strip_prefix(relay.as_bytes())?.strip_prefix(b":")?;
    Some(std::str::from_utf8(rest).ok().and_then(parse).ok_or(InvalidKey))
}

/// The key starts with the relay's name but is malformed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidKey;

fn parse(text: &str) -> Option<(RowId, Kind)> {
    let mut fields = text.split(':');
    let timeline = Timeline(fields.next()?.parse().ok()?);
    let commit_lsn: Lsn = fields.next()?.parse().ok()?;
    let ordinal = fields.next()?.parse().ok()?;
    let commit_time = Timestamp::from_postgres_micros(fields.next()?.parse().ok()?);
    let kind = match (fields.next()?, fields.next()) {
        ("letter", Some(number)) => {
            let tag = fields.next().map_or(Some(WriteTag::default()), WriteTag::parse)?;
            Kind::Part(number.parse().ok().filter(|number| *number > 0)?, tag)
        }
        ("state", None) => Kind::State,
        ("mark", None) => Kind::Mark,
        _ => return None,
    };
    let row = RowId { identity: Identity { timeline, commit_lsn, ordinal }, commit_time };
    fields.next().is_none().then_some((row, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(micros: i64) -> RowId {
        let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x16_B374_8000), ordinal: 4 };
        RowId { identity, commit_time: Timestamp::from_postgres_micros(micros) }
    }

    #[test]
    fn keys_round_trip_and_share_the_row_prefix() {
        for (kind, expected) in [
            (Kind::Part(1, WriteTag([0, 0x3a, 7, 0xc2])), "orders:1:16/B3748000:4:800000000123456:letter:1:003a07c2"),
            (Kind::Part(u32::MAX, WriteTag::default()), "orders:1:16/B3748000:4:800000000123456:letter:4294967295"),
            (Kind::State, "orders:1:16/B3748000:4:800000000123456:state"),
            (Kind::Mark, "orders:1:16/B3748000:4:800000000123456:mark"),
        ] {
            let row = row(800_000_000_123_456);
            let key = write("orders", &row, kind);
            assert_eq!(key, expected);
            assert_eq!(read("orders", key.as_bytes()), Some(Ok((row, kind))));
            for other in ["order", "orders2", "ders", ""] {
                assert_eq!(read(other, key.as_bytes()), None, "{other:?}");
            }
        }
        let early = row(-1);
        assert_eq!(read("r", write("r", &early, Kind::Mark).as_bytes()), Some(Ok((early, Kind::Mark))));
    }

    #[test]
    fn rejects_malformed_keys() {
        for rest in [
            "",
            "1",
            "1:16/B3748000:4:5",
            "1:16/B3748000:4:5:",
            "1:16/B3748000:4:5:letter",
            "1:16/B3748000:4:5:letter:0",
            "1:16/B3748000:4:5:letter:x",
            "1:16/B3748000:4:5:letter:1:x",
            "1:16/B3748000:4:5:state:1",
            "1:16/B3748000:4:5:mark:",
            "x:16/B3748000:4:5:mark",
            "1:16:4:5:mark",
            "1:16/B3748000:-4:5:mark",
            "1:16/B3748000:4:5:mark:6:7",
            "\u{fffd}",
        ] {
            assert_eq!(read("r", format!("r:{rest}").as_bytes()), Some(Err(InvalidKey)), "{rest:?}");
        }
        assert_eq!(read("r", b"r:\xff"), Some(Err(InvalidKey)));
    }
}
