//! The index entry for one row, and the state derived from it.

use std::sync::Arc;

use walpost_core::dlq::ParkingKey;
use walpost_core::dlq::admin::{CauseKind, Mark, State, Unreadable};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::super::format::{Document, MarkRecord, StateRecord};
use super::super::parts::Assembler;
use super::part_keys::PartKeys;

/// The combined contents of one row's records.
#[derive(Debug, Default)]
pub(in crate::dlq) struct Entry {
    pub(super) assembler: Assembler,
    pub(super) part_keys: PartKeys,
    pub(in crate::dlq) document: Option<DocumentInfo>,
    pub(super) state_record: Option<StateRecord>,
    pub(super) mark_record: Option<(i64, MarkRecord)>,
    /// Set if a document cannot be decoded and no valid copy exists.
    pub(super) unreadable_document: Option<Box<Unreadable>>,
    /// Set if the latest state record cannot be decoded, so that `state_record` is outdated.
    pub(super) unreadable_state: Option<Box<Unreadable>>,
}

/// The metadata of a complete document.
#[derive(Debug)]
pub(in crate::dlq) struct DocumentInfo {
    /// The offsets of the parts. The first is the dead letter's id.
    pub(in crate::dlq) offsets: Vec<i64>,
    pub(in crate::dlq) queue: Option<Arc<ParkingKey>>,
    cause: CauseKind,
    /// How many times the document was written.
    pub(super) writes: u32,
    pub(super) parked_bytes: u64,
    pub(in crate::dlq) first_at: Timestamp,
    pub(in crate::dlq) details: Option<Box<Details>>,
}

/// The extra fields that operators list and filter on.
#[derive(Debug)]
pub(in crate::dlq) struct Details {
    pub(in crate::dlq) table: TableName,
    pub(in crate::dlq) event_id: Option<String>,
    pub(in crate::dlq) reason: Option<String>,
    pub(in crate::dlq) topic: Option<String>,
    pub(in crate::dlq) bytes: usize,
}

impl DocumentInfo {
    pub(super) fn new(
        document: &Document,
        offsets: Vec<i64>,
        queue: Option<Arc<ParkingKey>>,
        is_detailed: bool,
    ) -> Self {
        let Document { dead_letter, reason, first_at } = document;
        let value = dead_letter.record.as_ref().and_then(|record| record.value.as_ref());
        let details = || Details {
            table: dead_letter.table.clone(),
            event_id: dead_letter.event_id.clone(),
            reason: reason.clone(),
            topic: dead_letter.record.as_ref().map(|record| record.topic.to_string()),
            bytes: dead_letter.row.relation.len() + dead_letter.row.insert.len() + value.map_or(0, bytes::Bytes::len),
        };
        Self {
            offsets,
            queue,
            cause: dead_letter.cause.kind(),
            writes: 1,
            parked_bytes: dead_letter.row.insert.len() as u64,
            first_at: *first_at,
            details: is_detailed.then(|| Box::new(details())),
        }
    }

    pub(super) fn id(&self) -> i64 {
        self.offsets.first().copied().unwrap_or_default()
    }
}

impl Entry {
    /// Returns the state according to this row's records alone. Whether it follows depends on the rest of its queue.
    pub(super) fn state(&self) -> State {
        match &self.state_record {
            Some(StateRecord { state: state @ (State::Sent | State::Dropped), .. }) => *state,
            _ => self.request().map_or(State::Waiting, Mark::state),
        }
    }

    /// Returns the operator's request, unless the relay has already acted on it.
    fn request(&self) -> Option<Mark> {
        let done = self.state_record.as_ref().map_or(0, |state_record| state_record.marks_done);
        self.mark_record.as_ref().filter(|(offset, _)| *offset >= done).map(|(_, mark_record)| mark_record.mark)
    }

    /// Returns whether the dead letter is replayed automatically once unblocked, meaning that it is parked and has no
    /// pending request.
    pub(in crate::dlq) fn may_follow(&self) -> bool {
        self.is_open() && self.cause() == CauseKind::Parked && self.request().is_none()
    }

    /// Returns whether the dead letter ended without a mark, meaning that it followed.
    pub(in crate::dlq) fn has_followed(&self) -> bool {
        !self.is_open() && self.mark_record.is_none()
    }

    /// Returns whether to replay the dead letter even if its row has changed.
    pub(in crate::dlq) fn accepts_changed(&self) -> bool {
        self.request() == Some(Mark::ReplayChanged)
    }

    pub(in crate::dlq) fn is_open(&self) -> bool {
        State::OPEN.contains(&self.state())
    }

    pub(in crate::dlq) fn cause(&self) -> CauseKind {
        let known = self.document.as_ref().map_or(CauseKind::Row, |document| document.cause);
        self.state_record.as_ref().map_or(known, |state_record| state_record.cause)
    }

    /// Returns the current reason, if it differs from the one in the document.
    pub(in crate::dlq) fn new_reason(&self) -> Option<&str> {
        self.state_record.as_ref().and_then(|state_record| state_record.reason.as_deref())
    }

    pub(in crate::dlq) fn attempts(&self) -> u32 {
        let writes = self.document.as_ref().map_or(0, |document| document.writes);
        self.state_record.as_ref().map_or(writes, |state_record| state_record.attempts.max(writes))
    }

    pub(in crate::dlq) fn last_at(&self) -> Option<Timestamp> {
        let first = self.document.as_ref().map(|document| document.first_at);
        self.state_record.as_ref().map(|state_record| state_record.last_at).or(first)
    }

    pub(in crate::dlq) fn ended_at(&self) -> Option<Timestamp> {
        self.state_record.as_ref().and_then(|state_record| state_record.ended_at)
    }

    pub(in crate::dlq) fn mark_record(&self) -> Option<&MarkRecord> {
        self.mark_record.as_ref().map(|(_, mark_record)| mark_record)
    }

    /// Returns the entry's decode error, if the dead letter may be open.
    pub(super) fn unreadable(&self) -> Option<&Unreadable> {
        let has_ended = self.unreadable_state.is_none() && !self.is_open();
        let document = self.unreadable_document.as_deref().filter(|_| !has_ended);
        document.or(self.unreadable_state.as_deref().filter(|_| self.document.is_some()))
    }

    pub(super) fn is_empty(&self) -> bool {
        let is_unreadable = self.unreadable_document.is_some() || self.unreadable_state.is_some();
        let is_known = self.document.is_some() || self.state_record.is_some() || self.mark_record.is_some();
        !is_unreadable && !is_known && self.assembler.is_empty()
    }

    /// Returns the current state as a record for the caller to modify and write.
    pub(super) fn current_state_record(&self, now: Timestamp) -> StateRecord {
        StateRecord {
            state: State::Waiting,
            cause: self.cause(),
            reason: self.new_reason().map(str::to_owned),
            attempts: self.attempts(),
            last_at: now,
            ended_at: None,
            marks_done: self.state_record.as_ref().map_or(0, |state_record| state_record.marks_done),
        }
    }

    /// Returns an open dead letter's contribution to `roots` and `parked_bytes`.
    pub(super) fn weights(&self) -> (u64, u64) {
        let bytes = self.document.as_ref().map_or(0, |document| document.parked_bytes);
        match self.cause() {
            CauseKind::Parked => (0, bytes),
            CauseKind::Row | CauseKind::Route => (1, 0),
        }
    }
}
