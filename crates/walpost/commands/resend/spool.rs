//! Sorts records in a temporary file, so that memory does not depend on their number.
//!
//! The file holds sorted runs, which are merged as they are read. It has no name, and holds only redacted records.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use walpost_core::codes;
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Header, Headers, Record};
use walpost_postgres::snapshot::stored::SortKey;

use crate::exit::CommandError;

/// The size of the records that are sorted in memory.
const RUN_BYTES: usize = if cfg!(test) { 1000 } else { 8 << 20 };

/// The length that stands for NULL.
const NULL: u32 = u32::MAX;

/// A number of records from the start. The digest of their event IDs shows whether a later read starts with them too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::commands) struct Position {
    pub(in crate::commands) events: u64,
    digest: u64,
}

impl Position {
    fn after(self, event_id: &[u8]) -> Self {
        let hash = Sha256::new().chain_update(self.digest.to_be_bytes()).chain_update(event_id).finalize();
        Self { events: self.events + 1, digest: u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()) }
    }
}

pub(in crate::commands) struct Spool {
    file: File,
    runs: Vec<Range<u64>>,
    /// The records of the current run, and the key and place of each.
    buffer: Vec<u8>,
    index: Vec<(SortKey, Range<usize>)>,
    count: u64,
}

/// The records in the order of their keys. Those with equal keys stay in the order in which they were added.
pub(in crate::commands) struct Sorted<'a> {
    runs: Vec<BufReader<Run<'a>>>,
    /// The next key of each run.
    heads: BinaryHeap<Reverse<(SortKey, usize)>>,
    position: Position,
}

/// The unread part of a run.
struct Run<'a> {
    file: &'a File,
    range: Range<u64>,
}

impl Spool {
    pub(in crate::commands) fn new() -> Result<Self, CommandError> {
        let file = tempfile::tempfile().map_err(|error| failed(&error))?;
        Ok(Self { file, runs: Vec::new(), buffer: Vec::new(), index: Vec::new(), count: 0 })
    }

    pub(in crate::commands) fn len(&self) -> u64 {
        self.count
    }

    pub(in crate::commands) fn push(
        &mut self,
        key: SortKey,
        event_id: &str,
        record: &Record,
    ) -> Result<(), CommandError> {
        let start = self.buffer.len();
        put(&mut self.buffer, Some(event_id.as_bytes()));
        encode(&mut self.buffer, record);
        self.index.push((key, start..self.buffer.len()));
        self.count += 1;
        if self.buffer.len() >= RUN_BYTES {
            self.write_run().map_err(|error| failed(&error))?;
        }
        Ok(())
    }

    pub(in crate::commands) fn sorted(&mut self) -> Result<Sorted<'_>, CommandError> {
        self.write_run().map_err(|error| failed(&error))?;
        self.buffer.shrink_to_fit();
        self.index.shrink_to_fit();
        let runs = self.runs.iter().map(|range| BufReader::new(Run { file: &self.file, range: range.clone() }));
        let mut sorted = Sorted { runs: runs.collect(), heads: BinaryHeap::new(), position: Position::default() };
        for run in 0..self.runs.len() {
            sorted.read_head(run).map_err(|error| failed(&error))?;
        }
        Ok(sorted)
    }

    fn write_run(&mut self) -> io::Result<()> {
        self.index.sort_unstable_by_key(|(key, place)| (*key, place.start));
        let mut writer = BufWriter::with_capacity(256 << 10, &self.file);
        for (key, place) in self.index.drain(..) {
            writer.write_all(<[i64; 5]>::from(key).map(i64::to_ne_bytes).as_flattened())?;
            writer.write_all(&place.len().to_ne_bytes())?;
            writer.write_all(&self.buffer[place])?;
        }
        writer.flush()?;
        self.buffer.clear();
        let start = self.runs.last().map_or(0, |run| run.end);
        self.runs.push(start..self.file.metadata()?.len());
        Ok(())
    }
}

impl Sorted<'_> {
    /// Returns the next record, and the position after it.
    pub(in crate::commands) fn next(&mut self) -> Result<Option<(Record, Position)>, CommandError> {
        let Some(Reverse((_, run))) = self.heads.pop() else { return Ok(None) };
        let record = self.read_record(run).map_err(|error| failed(&error))?;
        Ok(Some((record, self.position)))
    }

    /// Skips the records before a position, and returns whether they are the ones that it stands for.
    pub(in crate::commands) fn skip_to(&mut self, position: Position) -> Result<bool, CommandError> {
        while self.position.events < position.events && self.next()?.is_some() {}
        Ok(self.position == position)
    }

    fn read_record(&mut self, run: usize) -> io::Result<Record> {
        let mut length = [0; size_of::<usize>()];
        self.runs[run].read_exact(&mut length)?;
        let mut bytes = vec![0; usize::from_ne_bytes(length)];
        self.runs[run].read_exact(&mut bytes)?;
        self.read_head(run)?;
        let mut bytes = Bytes::from(bytes);
        self.position = self.position.after(&take(&mut bytes)?.unwrap_or_default());
        decode(bytes, self.position.events)
    }

    fn read_head(&mut self, run: usize) -> io::Result<()> {
        if self.runs[run].fill_buf()?.is_empty() {
            return Ok(());
        }
        let mut key = [0_i64.to_ne_bytes(); 5];
        self.runs[run].read_exact(key.as_flattened_mut())?;
        self.heads.push(Reverse((SortKey::from(key.map(i64::from_ne_bytes)), run)));
        Ok(())
    }
}

impl Read for Run<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = usize::try_from(self.range.end - self.range.start).unwrap_or(usize::MAX).min(buffer.len());
        self.file.read_exact_at(&mut buffer[..length], self.range.start)?;
        self.range.start += length as u64;
        Ok(length)
    }
}

fn encode(into: &mut Vec<u8>, record: &Record) {
    into.put_i64(record.timestamp_ms);
    into.put_u8(record.is_dated_by_row.into());
    into.put_i32(record.partition.unwrap_or(-1));
    put(into, Some(record.topic.as_bytes()));
    put(into, record.key.as_deref());
    put(into, record.value.as_deref());
    for header in &record.headers {
        put(into, Some(header.name.as_bytes()));
        put(into, header.value.as_deref());
    }
}

fn decode(mut bytes: Bytes, ordinal: u64) -> io::Result<Record> {
    let mut record = Record {
        identity: Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal },
        timestamp_ms: bytes.try_get_i64()?,
        is_dated_by_row: bytes.try_get_u8()? != 0,
        partition: Some(bytes.try_get_i32()?).filter(|partition| *partition >= 0),
        topic: take_name(&mut bytes)?,
        key: take(&mut bytes)?,
        value: take(&mut bytes)?,
        headers: Headers::new(),
    };
    while !bytes.is_empty() {
        record.headers.push(Header { name: take_name(&mut bytes)?, value: take(&mut bytes)? });
    }
    Ok(record)
}

fn put(into: &mut Vec<u8>, bytes: Option<&[u8]>) {
    // PostgreSQL limits a value to 1 GB.
    into.put_u32(bytes.and_then(|bytes| u32::try_from(bytes.len()).ok()).unwrap_or(NULL));
    into.put_slice(bytes.unwrap_or_default());
}

fn take(from: &mut Bytes) -> io::Result<Option<Bytes>> {
    match from.try_get_u32()? {
        NULL => Ok(None),
        length if length as usize <= from.len() => Ok(Some(from.split_to(length as usize))),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn take_name(from: &mut Bytes) -> io::Result<Arc<str>> {
    str::from_utf8(&take(from)?.unwrap_or_default()).map(Arc::from).map_err(io::Error::other)
}

fn failed(error: &io::Error) -> CommandError {
    let what = format!("cannot use a temporary file in {}", std::env::temp_dir().display());
    let failure = Problem::new(codes::REPLAY_SPOOL_FAILED, what)
        .cause(error.to_string())
        .hint("set TMPDIR to a writable directory with room for all records, or select a shorter period");
    CommandError::usage(failure)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backends::sink::line::tests::record;

    #[test]
    fn sorts_stably_across_runs_and_keeps_every_part() {
        let numbered = |number: i32| Record {
            partition: (number > 0).then_some(number),
            key: (number % 2 == 0).then(Bytes::new),
            is_dated_by_row: number % 3 == 0,
            ..record()
        };
        let mut spool = Spool::new().unwrap();
        let mut numbers: Vec<i32> = (0..200).collect();
        for &number in &numbers {
            let key = SortKey { secondary: i64::from(3 - number % 7), ..SortKey::default() };
            spool.push(key, &number.to_string(), &numbered(number)).unwrap();
        }
        assert!(spool.runs.len() > 5);
        numbers.sort_by_key(|number| 3 - number % 7);
        let mut sorted = spool.sorted().unwrap();
        for number in numbers {
            let (found, _) = sorted.next().unwrap().unwrap();
            assert_eq!(Record { identity: record().identity, ..found }, numbered(number));
        }
        assert!(sorted.next().unwrap().is_none());
        let first = Position::default().after(b"6");
        assert!(spool.sorted().unwrap().skip_to(first.after(b"13")).unwrap());
        assert!(!spool.sorted().unwrap().skip_to(first.after(b"20")).unwrap());
    }
}
