//! Spreads entries over temporary files by their identity, so that each file can be matched in memory on its own.

use std::fs::File;
use std::io::{self, BufWriter, Read as _, Seek as _, Write as _};

use bytes::{Buf as _, BufMut as _, TryGetError};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::rows::Reason;
use walpost_core::wal::inserts::RowKey;

use crate::compare::Fingerprint;
use crate::exit::{CommandError, Exit};

/// With ten million events, each file has about 8 MB.
pub(super) const COUNT: usize = 256;

/// Where an entry comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// A row to compare.
    Row(Row),
    /// A row that the router rejects.
    BadRow(Row),
    /// A record. `needs_row` is false if its row may be older than the comparison, or pruned.
    Record { offset: i64, needs_row: bool },
    /// A row that is not compared, but shows that its records are known.
    OtherRow,
    /// An event that the relay had not confirmed when the comparison started.
    InFlight,
    /// A record of `walpost replay`. It shows that its event is in the topic, and is no difference.
    Replay,
    /// A record from before the period. It is the event of a row with the same content whose time is after its commit.
    Earlier,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Row {
    /// The index of its table.
    pub(super) table: u32,
    pub(super) key: RowKey,
    /// Its time, in Unix milliseconds.
    pub(super) time_ms: i64,
    pub(super) in_table: Reason,
}

impl Row {
    fn encode(self, tag: u8, into: &mut Vec<u8>) {
        into.put_u8(tag);
        into.put_u32(self.table);
        into.put_slice(&self.key.to_bytes());
        into.put_i64(self.time_ms);
        into.put_u8(self.in_table.number());
    }

    fn decode(from: &mut &[u8]) -> Result<Self, TryGetError> {
        Ok(Self {
            table: from.try_get_u32()?,
            key: RowKey::from_bytes(from.try_get_u128()?.to_be_bytes()),
            time_ms: from.try_get_i64()?,
            in_table: Reason::of_number(from.try_get_u8()?.into()).unwrap_or(Reason::Unconfirmed),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) source: Source,
    pub(super) fingerprint: Fingerprint,
    /// The topic's number.
    pub(super) topic: u32,
    /// The event's ID, of at most 100 characters.
    pub(super) label: String,
}

impl Entry {
    pub(super) fn row(&self) -> Option<Row> {
        let (Source::Row(row) | Source::BadRow(row)) = self.source else { return None };
        Some(row)
    }

    /// Creates an entry that has only an identity.
    pub(super) fn mark(source: Source, record: &Record) -> Self {
        let fingerprint = Fingerprint { identity: Fingerprint::expected(record).identity, ..Fingerprint::default() };
        Self { source, fingerprint, topic: 0, label: String::new() }
    }

    fn encode(&self, into: &mut Vec<u8>) {
        let Fingerprint { identity, hashes, timestamp_ms, partition } = self.fingerprint;
        into.put_u128(identity);
        match self.source {
            Source::OtherRow => return into.put_u8(0),
            Source::InFlight => return into.put_u8(1),
            Source::Replay => return into.put_u8(6),
            Source::Earlier => into.put_u8(7),
            Source::BadRow(row) => row.encode(2, into),
            Source::Row(row) => row.encode(3, into),
            Source::Record { offset, needs_row } => {
                into.extend([4 + u8::from(needs_row)].into_iter().chain(offset.to_be_bytes()));
            }
        }
        for hash in hashes {
            into.put_u64(hash);
        }
        into.put_i64(timestamp_ms.unwrap_or(i64::MIN));
        into.put_i32(partition.unwrap_or(i32::MIN));
        into.put_u32(self.topic);
        into.put_u16(u16::try_from(self.label.len()).unwrap_or(u16::MAX));
        into.put_slice(self.label.as_bytes());
    }

    fn decode(from: &mut &[u8]) -> Result<Self, TryGetError> {
        let mut fingerprint = Fingerprint { identity: from.try_get_u128()?, ..Fingerprint::default() };
        let mark = |source| Ok(Self { source, fingerprint, topic: 0, label: String::new() });
        let source = match from.try_get_u8()? {
            0 => return mark(Source::OtherRow),
            1 => return mark(Source::InFlight),
            6 => return mark(Source::Replay),
            7 => Source::Earlier,
            2 => Source::BadRow(Row::decode(from)?),
            3 => Source::Row(Row::decode(from)?),
            tag => Source::Record { offset: from.try_get_i64()?, needs_row: tag == 5 },
        };
        fingerprint.hashes = [from.try_get_u64()?, from.try_get_u64()?, from.try_get_u64()?];
        fingerprint.timestamp_ms = Some(from.try_get_i64()?).filter(|time| *time != i64::MIN);
        fingerprint.partition = Some(from.try_get_i32()?).filter(|partition| *partition != i32::MIN);
        let (topic, mut label) = (from.try_get_u32()?, vec![0; from.try_get_u16()?.into()]);
        from.try_copy_to_slice(&mut label)?;
        Ok(Self { source, fingerprint, topic, label: String::from_utf8(label).unwrap_or_default() })
    }
}

/// The files have no names, so they disappear with the process.
pub(super) struct Buckets {
    files: Vec<BufWriter<File>>,
    buffer: Vec<u8>,
}

impl Buckets {
    pub(super) fn new() -> Result<Self, CommandError> {
        let files = (0..COUNT).map(|_| tempfile::tempfile().map(BufWriter::new)).collect::<io::Result<_>>();
        Ok(Self { files: files.map_err(|error| failed(&error))?, buffer: Vec::new() })
    }

    pub(super) fn push(&mut self, entry: &Entry) -> Result<(), CommandError> {
        self.buffer.clear();
        entry.encode(&mut self.buffer);
        let index = usize::from(entry.fingerprint.identity.to_le_bytes()[0]);
        self.files[index].write_all(&self.buffer).map_err(|error| failed(&error))
    }

    /// Returns the entries of one file, sorted by identity, and otherwise in the order in which they were pushed.
    pub(super) fn load(&mut self, index: usize) -> Result<Vec<Entry>, CommandError> {
        let file = &mut self.files[index];
        self.buffer.clear();
        file.rewind().and_then(|()| file.get_mut().read_to_end(&mut self.buffer)).map_err(|error| failed(&error))?;
        let (mut rest, mut entries) = (self.buffer.as_slice(), Vec::new());
        while !rest.is_empty() {
            entries.push(Entry::decode(&mut rest).map_err(|error| failed(&error.into()))?);
        }
        entries.sort_by_key(|entry| entry.fingerprint.identity);
        Ok(entries)
    }
}

fn failed(error: &io::Error) -> CommandError {
    let what = format!("cannot use a temporary file in {}", std::env::temp_dir().display());
    let hint = format!(
        "set TMPDIR to a writable directory with 250 bytes of free space for each event, and allow {} open files",
        2 * COUNT
    );
    CommandError::new(Exit::Unexpected, Problem::new(codes::TEMPORARY_FILE_FAILED, what).cause(error).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_every_kind_of_entry_and_accepts_more_after_a_load() {
        let full = Fingerprint { identity: 7 << 8, hashes: [1, 2, 3], timestamp_ms: Some(-1), partition: Some(0) };
        let bare = Fingerprint { identity: 9 << 8, ..Fingerprint::default() };
        let entry = |source, fingerprint, topic, label: &str| Entry { source, fingerprint, topic, label: label.into() };
        let key = RowKey::from_bytes(std::array::from_fn(|at| 2 << (at % 7)));
        let row = Row { table: 4, key, time_ms: -9, in_table: Reason::Dropped };
        let entries = [
            entry(Source::Row(row), full, 5, "größe"),
            entry(Source::Earlier, full, 5, "x"),
            entry(Source::Record { offset: 8, needs_row: true }, full, 5, ""),
            entry(Source::Record { offset: 9, needs_row: false }, full, 5, "x"),
            entry(Source::BadRow(row), bare, u32::MAX, "x"),
            entry(Source::OtherRow, bare, 0, ""),
            entry(Source::InFlight, bare, 0, ""),
        ];
        let mut buckets = Buckets::new().unwrap();
        for (index, entry) in entries.iter().enumerate() {
            buckets.push(entry).unwrap();
            assert_eq!(buckets.load(0).unwrap(), entries[..=index]);
        }
    }
}
