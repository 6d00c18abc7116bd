//! Compares the committed rows with the records that arrived.
//!
//! The expected rows are read from the database at the end, so a commit whose response was lost counts if and only if
//! it happened. Rows are identified by their `id`, which every record carries as a header. Writers number the rows of
//! each key while holding a row lock until commit, so the sequence numbers give the commit order.
//!
//! The checker only compares and never waits. Its own tests drop, duplicate, swap and alter records, and expect it to
//! report each change.

mod census;
mod dead_letters;
mod partition;
mod row_id;
mod truth;
mod windows;

use std::collections::HashMap;
use std::fmt;

pub use census::{Audit, Census};
pub use dead_letters::{Letter, LetterCounts, LetterState, Letters};
pub use partition::partition_of;
pub use truth::{Expected, ReadError, Truth, for_each_row};
pub use windows::{Repeat, SKEW_MS, Window, excuse};

use crate::consumer::{Received, text};

/// How many examples are kept for each kind of problem.
const EXAMPLES: usize = 5;

/// Whether duplicate records are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeats {
    /// Identical duplicates are allowed, as after a crash.
    Allowed,
    /// No duplicates are allowed, as after a clean shutdown.
    Forbidden,
}

/// The occurrences of one kind of problem: a full count and a few examples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cases {
    count: usize,
    examples: Vec<String>,
}

impl Cases {
    /// Returns the number of occurrences.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns whether there are no occurrences.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns descriptions of the first few occurrences.
    #[must_use]
    pub fn examples(&self) -> &[String] {
        &self.examples
    }

    fn append(&mut self, others: &Self) {
        self.count += others.count;
        let room = EXAMPLES.saturating_sub(self.examples.len());
        self.examples.extend(others.examples.iter().take(room).cloned());
    }

    fn add(&mut self, example: impl FnOnce() -> String) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(example());
        }
    }
}

impl FromIterator<String> for Cases {
    fn from_iter<I: IntoIterator<Item = String>>(descriptions: I) -> Self {
        let mut cases = Self::default();
        descriptions.into_iter().for_each(|description| cases.add(|| description));
        cases
    }
}

/// The result of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The number of committed rows.
    pub committed: usize,
    /// The number of records read.
    pub received: usize,
    /// The number of dead letters in each state.
    pub letters: LetterCounts,
    /// Rows that have no record, and no open or dropped dead letter.
    pub lost: Cases,
    /// Duplicate records.
    pub repeated: Cases,
    /// First deliveries that came after a later row of the same topic and key, or overtook an older dead letter of that
    /// key.
    pub out_of_order: Cases,
    /// Keys whose last record is not their newest row. Only a [`Census`] finds them.
    pub stale: Cases,
    /// Rows that were both delivered and dead-lettered.
    pub double: Cases,
    /// Valid rows that were dead-lettered as failed, not merely parked.
    pub blamed: Cases,
    /// Records and dead letters whose row is not in the table, because it was rolled back or never written.
    pub phantom: Cases,
    /// Records that differ from their row or from their first delivery, or that are on the wrong partition for their
    /// key.
    pub altered: Cases,
}

impl Verdict {
    /// Returns whether every committed row arrived intact and in order, with duplicates only if `repeats` allows them.
    #[must_use]
    pub fn is_clean(&self, repeats: Repeats) -> bool {
        let problems =
            [&self.lost, &self.out_of_order, &self.stale, &self.double, &self.blamed, &self.phantom, &self.altered];
        problems.iter().all(|cases| cases.is_empty()) && (repeats == Repeats::Allowed || self.repeated.is_empty())
    }

    /// Asserts that the result is [clean](Self::is_clean).
    ///
    /// # Panics
    ///
    /// Panics with the full report if it is not.
    #[track_caller]
    pub fn assert_clean(&self, repeats: Repeats) {
        assert!(self.is_clean(repeats), "the delivery check failed (duplicates: {repeats:?}):\n{self}");
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows committed, {} records received", self.committed, self.received)?;
        let kinds = [
            ("lost", &self.lost),
            ("duplicates", &self.repeated),
            ("out of order", &self.out_of_order),
            ("keys that end on an old row", &self.stale),
            ("delivered and dead-lettered", &self.double),
            ("valid rows failed", &self.blamed),
            ("phantom", &self.phantom),
            ("altered", &self.altered),
        ];
        for (name, cases) in kinds {
            write!(f, "\n{name}: {}", cases.count)?;
            for example in &cases.examples {
                write!(f, "\n  {example}")?;
            }
        }
        Ok(())
    }
}

/// Compares the committed rows with the records that arrived. The records of each partition must be in offset order.
#[must_use]
pub fn check(truth: &Truth, received: &[Received]) -> Verdict {
    let mut check = Check { truth, first: HashMap::new(), keys: HashMap::new(), verdict: Verdict::default() };
    received.iter().for_each(|record| check.take(record));
    check.finish(received.len())
}

/// A comparison in progress.
struct Check<'a> {
    truth: &'a Truth,
    /// The first delivery of each row, by its id.
    first: HashMap<&'a str, &'a Received>,
    /// The progress of each topic and key.
    keys: HashMap<(&'a str, &'a [u8]), KeyState<'a>>,
    verdict: Verdict,
}

struct KeyState<'a> {
    partition: i32,
    /// The row with the highest sequence so far.
    latest: &'a Expected,
}

impl<'a> Check<'a> {
    fn take(&mut self, record: &'a Received) {
        let expected = record.id().and_then(|id| self.truth.row(id));
        let Some(expected) = expected else {
            return self.verdict.phantom.add(|| record.to_string());
        };
        match self.first.get(expected.id.as_str()) {
            Some(first) => self.on_duplicate(record, first),
            None => self.on_first(record, expected),
        }
    }

    fn on_duplicate(&mut self, record: &Received, first: &Received) {
        self.verdict.repeated.add(|| format!("{record}, first {first}"));
        let differences = differences_of_duplicate(record, first);
        if !differences.is_empty() {
            self.verdict
                .altered
                .add(|| format!("{record} duplicates {first}, but differs in {}", differences.join(", ")));
        }
    }

    fn on_first(&mut self, record: &'a Received, expected: &'a Expected) {
        self.first.insert(&expected.id, record);
        let mut differences = differences_of_row(record, expected);
        if let (Some(key), Some(count)) = (&record.key, self.truth.partitions(&record.topic))
            && record.partition != partition_of(key, count)
        {
            differences.push("partition");
        }
        if let Some(key) = &record.key
            && !self.check_order(record, key, expected)
        {
            differences.push("the partition of its key");
        }
        if !differences.is_empty() {
            self.verdict.altered.add(|| format!("{record} differs from its row in {}", differences.join(", ")));
        }
    }

    /// Checks the record's order within its key. Returns `false` if the key has moved to another partition.
    fn check_order(&mut self, record: &'a Received, key: &'a [u8], expected: &'a Expected) -> bool {
        let start = KeyState { partition: record.partition, latest: expected };
        let state = self.keys.entry((&record.topic, key)).or_insert(start);
        if expected.sequence < state.latest.sequence {
            let (late, latest) = (expected.sequence, state.latest.sequence);
            let sequence = |sequence: Option<i64>| sequence.map_or("none".to_owned(), |number| number.to_string());
            self.verdict
                .out_of_order
                .add(|| format!("{record}: sequence {} came after {}", sequence(late), sequence(latest)));
        } else {
            state.latest = expected;
        }
        state.partition == record.partition
    }

    fn finish(mut self, received: usize) -> Verdict {
        self.verdict.committed = self.truth.len();
        self.verdict.received = received;
        for expected in self.truth.rows().filter(|row| !self.first.contains_key(row.id.as_str())) {
            self.verdict.lost.add(|| expected.to_string());
        }
        self.verdict
    }
}

fn differences_of_row(record: &Received, expected: &Expected) -> Vec<&'static str> {
    let timestamp_differs = expected.timestamp_ms.is_some() && expected.timestamp_ms != record.timestamp_ms;
    names_of([
        (record.topic != expected.topic, "topic"),
        (record.key != expected.key, "key"),
        (record.value != expected.value, "value"),
        (record.headers != expected.headers, "headers"),
        (timestamp_differs, "timestamp"),
    ])
}

fn differences_of_duplicate(record: &Received, first: &Received) -> Vec<&'static str> {
    names_of([
        (record.topic != first.topic, "topic"),
        // A record without a key may go to any partition.
        (record.partition != first.partition && record.key.is_some(), "partition"),
        (record.key != first.key, "key"),
        (record.value != first.value, "value"),
        (record.headers != first.headers, "headers"),
        (record.timestamp_ms != first.timestamp_ms, "timestamp"),
    ])
}

fn names_of<const N: usize>(differences: [(bool, &'static str); N]) -> Vec<&'static str> {
    differences.into_iter().filter(|(differs, _)| *differs).map(|(_, name)| name).collect()
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {} for {} with key {}", self.id, self.topic, text(self.key.as_deref()))?;
        self.sequence.map_or(Ok(()), |sequence| write!(f, ", sequence {sequence}"))
    }
}

#[cfg(test)]
mod tests;
