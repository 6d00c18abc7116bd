//! The index entry for one row, and the state derived from it.

use std::sync::Arc;

use walpost_core::dlq::ParkingKey;
use walpost_core::dlq::admin::{CauseKind, Mark, State, Unreadable};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::super::format;
use super::super::format::{Document, Marking, Standing};
use super::super::parts::Gathering;
use super::written::Written;

/// The combined contents of one row's records.
#[derive(Debug, Default)]
pub(in crate::dlq) struct Entry {
    pub(super) gathering: Gathering,
    pub(super) written: Written,
    pub(in crate::dlq) letter: Option<Known>,
    pub(super) standing: Option<Standing>,
    pub(super) marking: Option<(i64, Marking)>,
    /// Set if a document cannot be decoded and no valid copy exists.
    pub(super) unread_letter: Option<Box<Unreadable>>,
    /// Set if the latest state record cannot be decoded, so that `standing` is outdated.
    pub(super) unread_standing: Option<Box<Unreadable>>,
}

/// The metadata of a complete document.
#[derive(Debug)]
pub(in crate::dlq) struct Known {
    /// The offsets of the parts. The first is the dead letter's id.
    pub(in crate::dlq) offsets: Vec<i64>,
    pub(in crate::dlq) queue: Option<Arc<ParkingKey>>,
    cause: CauseKind,
    /// How many times the document was written.
    pub(super) writings: u32,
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

impl Known {
    pub(super) fn new(
        document: &Document,
        offsets: Vec<i64>,
        queue: Option<Arc<ParkingKey>>,
        is_detailed: bool,
    ) -> Self {
        let Document { letter, first_at } = document;
        let value = letter.record.as_ref().and_then(|record| record.value.as_ref());
        let details = || Details {
            table: letter.table.clone(),
            event_id: letter.event_id.clone(),
            reason: format::reason(&letter.cause).map(str::to_owned),
            topic: letter.record.as_ref().map(|record| record.topic.to_string()),
            bytes: letter.row.relation.len() + letter.row.insert.len() + value.map_or(0, bytes::Bytes::len),
        };
        Self {
            offsets,
            queue,
            cause: format::why(&letter.cause),
            writings: 1,
            parked_bytes: letter.row.insert.len() as u64,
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
        match &self.standing {
            Some(Standing { state: state @ (State::Sent | State::Dropped), .. }) => *state,
            _ => self.request().map_or(State::Waiting, Mark::state),
        }
    }

    /// Returns the operator's request, unless the relay has already acted on it.
    fn request(&self) -> Option<Mark> {
        let done = self.standing.as_ref().map_or(0, |standing| standing.marks_done);
        self.marking.as_ref().filter(|(offset, _)| *offset >= done).map(|(_, marking)| marking.mark)
    }

    /// Returns whether the dead letter is replayed automatically once unblocked, meaning that it is parked and has no
    /// pending request.
    pub(in crate::dlq) fn may_follow(&self) -> bool {
        self.is_open() && self.cause() == CauseKind::Parked && self.request().is_none()
    }

    /// Returns whether the dead letter ended without a mark, meaning that it followed.
    pub(in crate::dlq) fn has_followed(&self) -> bool {
        !self.is_open() && self.marking.is_none()
    }

    /// Returns whether to replay the dead letter even if its row has changed.
    pub(in crate::dlq) fn accepts_changed(&self) -> bool {
        self.request() == Some(Mark::ReplayChanged)
    }

    pub(in crate::dlq) fn is_open(&self) -> bool {
        State::OPEN.contains(&self.state())
    }

    pub(in crate::dlq) fn cause(&self) -> CauseKind {
        let known = self.letter.as_ref().map_or(CauseKind::Row, |letter| letter.cause);
        self.standing.as_ref().map_or(known, |standing| standing.cause)
    }

    /// Returns the current reason, if it differs from the one in the document.
    pub(in crate::dlq) fn new_reason(&self) -> Option<&str> {
        self.standing.as_ref().and_then(|standing| standing.reason.as_deref())
    }

    pub(in crate::dlq) fn attempts(&self) -> u32 {
        let writings = self.letter.as_ref().map_or(0, |letter| letter.writings);
        self.standing.as_ref().map_or(writings, |standing| standing.attempts.max(writings))
    }

    pub(in crate::dlq) fn last_at(&self) -> Option<Timestamp> {
        let first = self.letter.as_ref().map(|letter| letter.first_at);
        self.standing.as_ref().map(|standing| standing.last_at).or(first)
    }

    pub(in crate::dlq) fn ended_at(&self) -> Option<Timestamp> {
        self.standing.as_ref().and_then(|standing| standing.ended_at)
    }

    pub(in crate::dlq) fn marking(&self) -> Option<&Marking> {
        self.marking.as_ref().map(|(_, marking)| marking)
    }

    /// Returns the entry's decode error, if the dead letter may be open.
    pub(super) fn unreadable(&self) -> Option<&Unreadable> {
        let has_ended = self.unread_standing.is_none() && !self.is_open();
        let letter = self.unread_letter.as_deref().filter(|_| !has_ended);
        letter.or(self.unread_standing.as_deref().filter(|_| self.letter.is_some()))
    }

    pub(super) fn is_nothing(&self) -> bool {
        let is_unread = self.unread_letter.is_some() || self.unread_standing.is_some();
        let is_known = self.letter.is_some() || self.standing.is_some() || self.marking.is_some();
        !is_unread && !is_known && self.gathering.is_empty()
    }

    /// Returns the current state as a record for the caller to modify and write.
    pub(super) fn standing_now(&self, now: Timestamp) -> Standing {
        Standing {
            state: State::Waiting,
            cause: self.cause(),
            reason: self.new_reason().map(str::to_owned),
            attempts: self.attempts(),
            last_at: now,
            ended_at: None,
            marks_done: self.standing.as_ref().map_or(0, |standing| standing.marks_done),
        }
    }

    /// Returns an open dead letter's contribution to `roots` and `parked_bytes`.
    pub(super) fn weights(&self) -> (u64, u64) {
        let bytes = self.letter.as_ref().map_or(0, |letter| letter.parked_bytes);
        match self.cause() {
            CauseKind::Parked => (0, bytes),
            CauseKind::Row | CauseKind::Route => (1, 0),
        }
    }
}
