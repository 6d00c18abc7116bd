//! The rows of one bucket while they are being published.

use std::collections::BTreeSet;

use super::{Failed, Outcomes, Row};
use crate::port::Ticket;
use crate::record::Record;
use crate::time::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Waiting,
    InFlight,
    /// The row has its outcome, or is left for a later read.
    Finished,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) row: Row,
    pub(super) state: State,
    /// For a suspect of a bisection, the number of suspects that may be sent together. Otherwise 0.
    pub(super) part_size: usize,
}

impl Entry {
    pub(super) fn record(&self) -> Option<&Record> {
        self.row.record.as_ref()?.as_ref().ok()
    }
}

/// Identifies the rows that must be published from one batch: all rows of a key, or one row without a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OrderKey {
    Key(i64),
    Row(i64),
}

impl OrderKey {
    pub(super) fn of(row: &Row) -> Self {
        row.key.map_or(Self::Row(row.id), Self::Key)
    }
}

/// A batch whose slow rows no longer keep its bucket from being read.
#[derive(Debug)]
pub(super) struct Detached {
    /// When it last handed over its outcomes.
    pub(super) at: Moment,
    /// The keys that were unfinished then. Reads must leave out their rows.
    pub(super) keys: BTreeSet<OrderKey>,
}

#[derive(Debug)]
pub(super) struct Batch {
    /// The ticket of the first entry. The others follow without gaps.
    pub(super) first: Ticket,
    pub(super) entries: Vec<Entry>,
    /// No entry before this index is waiting.
    pub(super) cursor: usize,
    pub(super) unfinished: usize,
    pub(super) bytes: usize,
    /// The keys whose later rows must not be published. The next read finds those rows blocked, and parks them.
    blocked_keys: BTreeSet<i64>,
    pub(super) is_abandoned: bool,
    /// Whether a row that had failed before was sent, so that parked rows may follow it.
    pub(super) unblocks: bool,
    pub(super) outcomes: Outcomes,
    /// When the sink accepted its first record.
    pub(super) started_at: Option<Moment>,
    pub(super) detached: Option<Detached>,
}

impl Batch {
    pub(super) fn new(first: Ticket, (bucket, token): (u8, i64), rows: Vec<Row>, bytes: usize) -> Self {
        Self {
            first,
            cursor: 0,
            unfinished: rows.len(),
            entries: rows.into_iter().map(|row| Entry { row, state: State::Waiting, part_size: 0 }).collect(),
            bytes,
            blocked_keys: BTreeSet::new(),
            is_abandoned: false,
            unblocks: false,
            started_at: None,
            detached: None,
            outcomes: Outcomes { bucket, token, ..Outcomes::default() },
        }
    }

    pub(super) fn ticket(&self, index: usize) -> Ticket {
        Ticket(self.first.0 + index as u64)
    }

    pub(super) fn index_of(&self, ticket: Ticket) -> Option<usize> {
        let index = usize::try_from(ticket.0.checked_sub(self.first.0)?).ok()?;
        (index < self.entries.len()).then_some(index)
    }

    /// Returns the index of the first waiting row that may be published or fail, and finishes the rows before it.
    pub(super) fn next_waiting(&mut self) -> Option<usize> {
        while let Some(Entry { row, state, .. }) = self.entries.get(self.cursor) {
            if *state == State::Waiting {
                if row.record.is_none() {
                    self.outcomes.parked.push(row.id);
                    self.outcomes.parked_versions.push(row.version);
                } else if !self.is_abandoned && row.key.is_none_or(|key| !self.blocked_keys.contains(&key)) {
                    return Some(self.cursor);
                }
                self.finish(self.cursor);
            }
            self.cursor += 1;
        }
        None
    }

    pub(super) fn send_again(&mut self, index: usize) {
        self.entries[index].state = State::Waiting;
        self.cursor = self.cursor.min(index);
    }

    /// Finishes an acknowledged row, and returns its record.
    pub(super) fn sent(&mut self, index: usize) -> Option<Record> {
        let row = &mut self.entries[index].row;
        let record = row.record.take()?.ok();
        self.outcomes.sent.push(row.id);
        self.outcomes.sent_versions.push(row.version);
        self.unblocks |= row.attempts > 0;
        self.finish(index);
        record
    }

    pub(super) fn failed(&mut self, index: usize, failed: Failed, blocks_key: bool) {
        if blocks_key {
            self.blocked_keys.extend(self.entries[index].row.key);
        }
        self.outcomes.failed.push(failed);
        self.finish(index);
    }

    /// Returns the outcomes so far, and keeps only the unfinished rows.
    pub(super) fn detach(&mut self, now: Moment) -> Outcomes {
        let unfinished = || self.entries.iter().filter(|entry| entry.state != State::Finished);
        let keys = unfinished().map(|entry| OrderKey::of(&entry.row)).collect();
        self.bytes = unfinished().filter_map(Entry::record).map(Record::weight).sum();
        self.detached = Some(Detached { at: now, keys });
        let empty = Outcomes { bucket: self.outcomes.bucket, token: self.outcomes.token, ..Outcomes::default() };
        std::mem::replace(&mut self.outcomes, empty)
    }

    fn finish(&mut self, index: usize) {
        let entry = &mut self.entries[index];
        (entry.state, entry.row.record) = (State::Finished, None);
        self.unfinished -= 1;
    }
}
