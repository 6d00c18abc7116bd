//! A checker for runs whose records do not fit in memory, such as those with millions of rows.
//!
//! The census counts records as they are read. For each row it keeps the position of the first record and a digest of
//! its topic, key, value, headers and timestamp. That takes about 100 bytes, including map overhead. For each duplicate
//! it keeps the row's commit time. At the end, the committed rows are streamed in key and commit order and compared
//! with the census. The digest has 64 bits and is not cryptographic, so two different records compare equal with
//! probability 2^-64.
//!
//! **Order**: for each topic and key, the first records must be on one partition, and their offsets must rise in commit
//! order. A row without a sequence number may arrive at any offset. Dead letters are checked against both the rows and
//! the records (see [`Letters`]).
//!
//! **Duplicates** are not errors in themselves, but the last record of a key must be its newest row. Each one must fall
//! within a [`Window`].

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::dead_letters::{Letter, LetterState, Letters, contradiction};
use super::row_id::parse_uuid;
use super::{Cases, Expected, Repeat, Verdict, Window, partition_of};
use crate::consumer::{Header, Received, text};

/// A compact summary of the records that have arrived.
#[derive(Debug, Default)]
pub struct Census {
    seen: HashMap<[u64; 2], Seen>,
    /// Rows that were dead-lettered and have not arrived.
    dead_lettered: HashSet<[u64; 2]>,
    /// The number of rows that arrived after being dead-lettered.
    replayed: usize,
    /// Every topic and partition seen so far.
    places: Vec<(String, i32)>,
    /// The offset after the last record of each partition.
    ends: Vec<i64>,
    repeats: Vec<Repeat>,
    received: usize,
    latest_ms: i64,
    /// A commit time, and the number of rows committed after it that have arrived.
    since: (i64, usize),
    /// Records without a valid `id` header.
    without_id: Cases,
    altered: Cases,
}

/// The first record of a row.
#[derive(Clone, Copy, Debug)]
struct Seen {
    digest: u64,
    offset: i64,
    /// The offset of the row's last record.
    last_offset: i64,
    read_ms: i64,
    /// The index of the record's topic and partition in the census.
    place: u16,
    is_expected: bool,
}

impl Census {
    /// Counts a record that was read at `now_ms`. The records of each partition must be in offset order.
    pub fn count(&mut self, record: &Received, now_ms: i64) {
        self.received += 1;
        let place = self.advance(record);
        let Some(id) = record.id().and_then(parse_uuid) else {
            return self.without_id.add(|| record.to_string());
        };
        let committed_ms = record.timestamp_ms.unwrap_or(0);
        self.latest_ms = self.latest_ms.max(committed_ms);
        let digest = digest_of(record);
        let Some(first) = self.seen.get_mut(&id) else {
            let seen = Seen {
                digest,
                offset: record.offset,
                last_offset: record.offset,
                read_ms: now_ms,
                place,
                is_expected: false,
            };
            self.seen.insert(id, seen);
            self.since.1 += usize::from(committed_ms > self.since.0);
            self.replayed += usize::from(self.dead_lettered.remove(&id));
            return;
        };
        first.last_offset = record.offset;
        if (first.digest, first.place) != (digest, place) {
            let offset = first.offset;
            self.altered.add(|| format!("{record} differs from its first record at offset {offset}"));
        }
        self.repeats.push(Repeat { id, committed_ms, read_ms: now_ms, first_read_ms: first.read_ms });
    }

    /// Returns the number of records read.
    #[must_use]
    pub fn received(&self) -> usize {
        self.received
    }

    /// Returns the number of distinct rows that have arrived.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.seen.len()
    }

    /// Records that the row with this id was dead-lettered.
    pub fn set_aside(&mut self, event_id: &str) {
        if let Some(id) = parse_uuid(event_id).filter(|id| !self.seen.contains_key(id)) {
            self.dead_lettered.insert(id);
        }
    }

    /// Returns the number of rows that arrived directly from the WAL, which excludes known replays of dead letters.
    #[must_use]
    pub fn streamed(&self) -> usize {
        self.seen.len() - self.replayed
    }

    /// Returns the number of rows that have arrived or were dead-lettered.
    #[must_use]
    pub fn accounted(&self) -> usize {
        self.seen.len() + self.dead_lettered.len()
    }

    /// Returns the commit time of the newest row that has arrived, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn latest_ms(&self) -> i64 {
        self.latest_ms
    }

    /// Starts counting the arriving rows that were committed after `ms`, in milliseconds since the Unix epoch.
    pub fn count_since(&mut self, ms: i64) {
        self.since = (ms, 0);
    }

    /// Returns the count that [`Census::count_since`] started.
    #[must_use]
    pub fn since(&self) -> usize {
        self.since.1
    }

    /// Returns all duplicates, in the order in which they were read.
    #[must_use]
    pub fn repeats(&self) -> &[Repeat] {
        &self.repeats
    }

    /// Returns the offset after the last counted record of a partition.
    #[must_use]
    pub fn position(&self, topic: &str, partition: i32) -> i64 {
        let found = self.places.iter().position(|(name, number)| name == topic && *number == partition);
        found.and_then(|index| self.ends.get(index)).copied().unwrap_or(0)
    }

    /// Starts the comparison with the committed rows.
    #[must_use]
    pub fn audit(self, partitions: i32) -> Audit {
        let (dead_letters, windows) = (Letters::default(), Vec::new());
        Audit {
            census: self,
            partitions,
            verdict: Verdict::default(),
            previous: None,
            dead_letters,
            windows,
            allows_late_duplicates: false,
        }
    }

    fn advance(&mut self, record: &Received) -> u16 {
        let index =
            self.places.iter().position(|(topic, number)| *number == record.partition && *topic == record.topic);
        let index = index.unwrap_or_else(|| {
            self.places.push((record.topic.clone(), record.partition));
            self.ends.push(0);
            self.places.len() - 1
        });
        if let Some(end) = self.ends.get_mut(index) {
            *end = record.offset + 1;
        }
        u16::try_from(index).unwrap_or(u16::MAX)
    }

    fn describe(&self, seen: &Seen) -> String {
        let (topic, partition) = self.places.get(usize::from(seen.place)).cloned().unwrap_or_default();
        format!("{topic}/{partition}@{}", seen.offset)
    }
}

/// A comparison in progress. Pass all rows to [`Audit::take`], ordered by topic, key and sequence, and then call
/// [`Audit::finish`].
#[derive(Debug)]
pub struct Audit {
    census: Census,
    partitions: i32,
    verdict: Verdict,
    previous: Option<Previous>,
    dead_letters: Letters,
    windows: Vec<Window>,
    allows_late_duplicates: bool,
}

/// The progress of the key that the previous row belongs to.
#[derive(Debug)]
struct Previous {
    topic: String,
    key: Option<Vec<u8>>,
    sequence: Option<i64>,
    /// The highest offset among the key's first records so far.
    offset: i64,
    /// The highest offset among all of its records, and whether that record is of an earlier row than the newest.
    last_offset: i64,
    is_stale: bool,
    /// The sequence number of the key's first open dead letter.
    open_sequence: Option<i64>,
}

impl Audit {
    /// Adds the dead letters, and the windows in which a row may be both delivered and dead-lettered.
    #[must_use]
    pub fn with_letters(mut self, dead_letters: Letters, windows: &[Window]) -> Self {
        self.verdict.letters = dead_letters.counts();
        (self.dead_letters, self.windows) = (dead_letters, windows.to_vec());
        self
    }

    /// Allows a key to end on a duplicate of an older row, as a deposed poller can send it.
    #[must_use]
    pub fn with_late_duplicates(self) -> Self {
        Self { allows_late_duplicates: true, ..self }
    }

    /// Checks one committed row.
    pub fn take(&mut self, row: &Expected) {
        self.verdict.committed += 1;
        let id = parse_uuid(&row.id).unwrap_or_default();
        let entry = self.dead_letters.of_row(id);
        if let Some(problem) = self.dead_letters.false_failure(id, row) {
            self.verdict.blamed.add(|| problem);
        }
        let Some(seen) = self.census.seen.get_mut(&id) else { return self.on_missing(row, entry) };
        seen.is_expected = true;
        let seen = *seen;
        if seen.digest != digest(&row.topic, row.key.as_deref(), row.value.as_deref(), &row.headers, row.timestamp_ms) {
            self.verdict.altered.add(|| format!("{} does not match {row}", self.census.describe(&seen)));
        }
        self.check_partition(row, seen);
        if let Some(contradiction) = contradiction(row, entry, &self.windows) {
            self.verdict.double.add(|| format!("{}: {contradiction}", self.census.describe(&seen)));
        }
        // A row that was dropped from the DLQ and still arrived has no ordering guarantee.
        if entry.is_none_or(|entry| entry.state != LetterState::Dropped) {
            self.check_order(row, seen);
        }
    }

    /// Handles a row that has no record.
    fn on_missing(&mut self, row: &Expected, entry: Option<Letter>) {
        match entry.map(|entry| entry.state) {
            None => self.verdict.lost.add(|| row.to_string()),
            Some(LetterState::Sent) => {
                self.verdict.lost.add(|| format!("{row}, although its dead letter is reported as sent"));
            }
            Some(LetterState::Dropped) => {}
            Some(LetterState::Open) => {
                let previous = self.previous_of(row, -1);
                previous.open_sequence = previous.open_sequence.or(row.sequence);
            }
        }
    }

    /// Checks that a keyed record is on the partition that Kafka's own clients would choose.
    fn check_partition(&mut self, row: &Expected, seen: Seen) {
        let Some(key) = &row.key else { return };
        let (expected, place) = (partition_of(key, self.partitions), self.census.places.get(usize::from(seen.place)));
        if place.is_none_or(|(_, partition)| *partition != expected) {
            let place = self.census.describe(&seen);
            self.verdict.altered.add(|| format!("{place} should be on partition {expected}"));
        }
    }

    fn check_order(&mut self, row: &Expected, seen: Seen) {
        if row.key.is_none() || row.sequence.is_none() {
            return;
        }
        let previous = self.previous_of(row, seen.offset);
        let (earlier, is_early) = (previous.sequence.unwrap_or(0), seen.offset < previous.offset);
        let open_sequence = previous.open_sequence;
        previous.is_stale = seen.last_offset < previous.last_offset;
        previous.last_offset = previous.last_offset.max(seen.last_offset);
        if !is_early {
            (previous.offset, previous.sequence) = (seen.offset, row.sequence);
        }
        if is_early {
            let place = self.census.describe(&seen);
            self.verdict.out_of_order.add(|| format!("{place}, {row}, came before the row with sequence {earlier}"));
        }
        if let Some(sequence) = open_sequence {
            let place = self.census.describe(&seen);
            self.verdict
                .out_of_order
                .add(|| format!("{place}, {row}, overtook the dead letter with sequence {sequence}"));
        }
    }

    /// Returns the progress of the row's key. A new key starts at `offset`.
    fn previous_of(&mut self, row: &Expected, offset: i64) -> &mut Previous {
        let is_same = |previous: &Previous| previous.topic == row.topic && previous.key == row.key;
        if !self.previous.as_ref().is_some_and(is_same) {
            self.end_key();
        }
        self.previous.get_or_insert_with(|| Previous {
            topic: row.topic.clone(),
            key: row.key.clone(),
            sequence: row.sequence,
            offset,
            last_offset: -1,
            is_stale: false,
            open_sequence: None,
        })
    }

    fn end_key(&mut self) {
        let Some(previous) = self.previous.take().filter(|previous| previous.is_stale) else { return };
        if !self.allows_late_duplicates {
            let key = text(previous.key.as_deref());
            self.verdict.stale.add(|| format!("key {key} of {}, at offset {}", previous.topic, previous.last_offset));
        }
    }

    /// Finishes the comparison and returns its result. Duplicates are checked separately, with
    /// [`excuse`](super::excuse).
    #[must_use]
    pub fn finish(mut self) -> Verdict {
        self.end_key();
        let Census { without_id, altered, .. } = &self.census;
        self.verdict.phantom.append(without_id);
        self.verdict.phantom.append(&std::mem::take(&mut self.dead_letters).invalid());
        self.verdict.altered.append(altered);
        self.verdict.received = self.census.received;
        for (id, seen) in self.census.seen.iter().filter(|(_, seen)| !seen.is_expected) {
            let [high, low] = id;
            let place = self.census.describe(seen);
            self.verdict.phantom.add(|| format!("{place}, id {high:016x}{low:016x}: rolled back, or never written"));
        }
        self.verdict
    }
}

fn digest_of(record: &Received) -> u64 {
    let Received { topic, key, value, headers, timestamp_ms, .. } = record;
    digest(topic, key.as_deref(), value.as_deref(), headers, *timestamp_ms)
}

fn digest(topic: &str, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[Header], timestamp_ms: Option<i64>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (topic, key, value, headers, timestamp_ms).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests;
