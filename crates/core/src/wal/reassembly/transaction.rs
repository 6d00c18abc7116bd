//! What is kept of one streamed transaction until it ends.

use std::collections::{BTreeMap, BTreeSet};

use super::Fallback;
use super::message::{Change, Skipped};
use crate::protocol::frame::XLogData;

/// The limit on separate counts of skipped changes. A bulk load may use a savepoint for each of its rows.
pub(super) const MAX_COUNTS: usize = 10_000;

/// The memory of an entry apart from its message. A growing vector may have twice the capacity that it needs.
const ENTRY_BYTES: usize = 2 * size_of::<Entry>();

#[derive(Debug, Default)]
pub(super) struct Transaction {
    pub(super) xid: u32,
    entries: Vec<Entry>,
    bytes: usize,
    /// Whether each relation may be an outbox. The server describes a relation again for each streamed transaction.
    may_be_outbox: BTreeMap<u32, bool>,
    has_outbox_rows: bool,
    /// How often a new subtransaction has needed a count of its own.
    counts: usize,
}

#[derive(Debug)]
struct Entry {
    /// The transaction or subtransaction.
    xid: u32,
    content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Change(XLogData),
    Skipped(Skipped),
    Relation(Shape),
    Type(XLogData),
}

/// A Relation message, numbered in order of arrival.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) relation: u32,
    pub(super) sequence: u64,
    pub(super) frame: XLogData,
}

impl Content {
    fn is_change(&self) -> bool {
        matches!(self, Self::Change(_) | Self::Skipped(_))
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Change(frame) | Self::Type(frame) | Self::Relation(Shape { frame, .. }) => {
                ENTRY_BYTES + frame.data.len()
            }
            Self::Skipped(_) => ENTRY_BYTES,
        }
    }
}

impl Transaction {
    pub(super) fn new(xid: u32) -> Self {
        Self { xid, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, xid: u32, content: Content) {
        self.bytes += content.bytes();
        self.entries.push(Entry { xid, content });
    }

    pub(super) fn add_shape(&mut self, xid: u32, shape: Shape, may_be_outbox: bool) {
        self.may_be_outbox.insert(shape.relation, may_be_outbox);
        self.add(xid, Content::Relation(shape));
    }

    /// Keeps or counts an Insert, Update or Delete. The whole transaction may use `room` bytes.
    pub(super) fn add_row(&mut self, change: &Change<'_>, room: usize) -> Result<(), Fallback> {
        let may_be_outbox = change.relation().and_then(|relation| self.may_be_outbox.get(&relation));
        if !may_be_outbox.copied().ok_or(Fallback::Unexpected)? {
            self.skip(change);
            return Ok(());
        }
        if self.counts >= MAX_COUNTS {
            return Err(Fallback::Savepoints);
        }
        if self.bytes + change.body.len() > room {
            return Err(Fallback::Memory);
        }
        self.has_outbox_rows = true;
        self.add(change.xid, Content::Change(change.unstreamed()));
        Ok(())
    }

    /// Counts a change. Past the limit, subtransactions share a count, which then is good only for metrics.
    pub(super) fn skip(&mut self, change: &Change<'_>) {
        if let Some(Entry { xid, content: Content::Skipped(skipped) }) = self.entries.last_mut() {
            if *xid == change.xid || self.counts >= MAX_COUNTS {
                return skipped.count(change.kind);
            }
            self.counts += 1;
        }
        let mut skipped = Skipped::default();
        skipped.count(change.kind);
        self.add(change.xid, Content::Skipped(skipped));
    }

    /// Handles a Stream Abort. Subtransactions with higher IDs began later, so they were rolled back too. The server
    /// then repeats this transaction's Relation messages (`cleanup_rel_sync_cache` in pgoutput.c).
    pub(super) fn roll_back(&mut self, subtransaction: u32) {
        let is_rolled_back = |entry: &mut Entry| entry.xid.wrapping_sub(subtransaction).cast_signed() >= 0;
        while let Some(entry) = self.entries.pop_if(is_rolled_back) {
            self.bytes -= entry.content.bytes();
        }
    }

    pub(super) fn subtransactions(&self) -> BTreeSet<u32> {
        if !self.has_outbox_rows {
            return BTreeSet::new();
        }
        self.entries.iter().map(|entry| entry.xid).filter(|xid| *xid != self.xid).collect()
    }

    /// Handles aborts that the server did not report. It does not repeat Relation messages then, so they stay.
    pub(super) fn discard_changes_of(&mut self, aborted: &BTreeSet<u32>) {
        self.entries.retain(|entry| !(entry.content.is_change() && aborted.contains(&entry.xid)));
    }

    pub(super) fn has_changes(&self) -> bool {
        self.entries.iter().any(|entry| entry.content.is_change())
    }

    pub(super) fn into_contents(self) -> impl Iterator<Item = Content> {
        self.entries.into_iter().map(|entry| entry.content)
    }
}
