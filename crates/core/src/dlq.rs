//! Types for the dead-letter queue (DLQ), which stores rows that cannot be published.
//!
//! A row is dead-lettered if it cannot be routed, or if the broker rejects it when it is sent alone. A failed batch is
//! not enough, because Kafka rejects a whole batch for one bad record.
//!
//! By default, a dead letter *parks* its key: later rows with the same key also go to the DLQ, so that a replay
//! publishes them in their original order. A dead letter that failed itself, and was not merely parked, is a *root*.
//!
//! A dead letter is *open* until it is sent or dropped. An operator *marks* it for replay or drop, the relay acts on
//! the mark, and the relay then stores the outcome as a [`Conclusion`].
//!
//! The session decides which rows to dead-letter, and a [`DeadLetters`](crate::port::DeadLetters) store keeps them.

pub mod admin;
pub mod counts;
pub mod deferral;
mod matching;
pub mod probes;
pub(crate) mod reference;
pub mod topic_queue;
mod wal_row;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
pub use matching::DeadLetteredRows;
pub use reference::{Keep, Reference};
pub(crate) use wal_row::KeyTexts;
pub use wal_row::{RowLayout, WalRow};

use self::admin::CauseKind;
use self::deferral::Deferred;
use crate::codes;
use crate::position::{Identity, Place};
use crate::problem::Problem;
use crate::record::Record;
use crate::table::TableName;
use crate::time::Timestamp;

/// How to handle a row that cannot be published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum OnBadRow {
    /// Dead-letter the row, and park later rows of its key until the key's dead letters are sent or dropped.
    #[default]
    Park,
    /// Dead-letter the row, and let later rows of its key overtake it.
    DeadLetter,
    /// Stop the relay before the row.
    Stop,
}

/// How to handle a closed route: a topic that is missing, is not authorized, or rejects records of this age.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum OnClosedRoute {
    /// Hold the whole stream until the route opens.
    #[default]
    Hold,
    /// Dead-letter the route's rows like bad rows.
    DeadLetter,
}

/// The settings for rows that cannot be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// How to handle a bad row.
    pub on_bad_row: OnBadRow,
    /// How to handle a closed route.
    pub on_closed_route: OnClosedRoute,
    /// The maximum number of open root dead letters. At the limit, the stream is held instead of adding another. Parked
    /// dead letters do not count.
    pub flood_limit: u64,
    /// The maximum total size of parked dead letters in bytes. At the limit, the stream is held instead.
    pub parked_bytes: u64,
    /// The maximum disk space of the [topic queues](topic_queue). If it is `None`, their rows count as parked ones.
    pub queue_bytes: Option<u64>,
    /// How much of its row a dead letter stores.
    pub keep: Keep,
}

impl Policy {
    /// Returns whether any row can be dead-lettered, which requires a DLQ store.
    #[must_use]
    pub fn needs_store(&self) -> bool {
        self.on_bad_row != OnBadRow::Stop || self.on_closed_route == OnClosedRoute::DeadLetter
    }

    /// Returns whether an open dead letter parks later rows of its key.
    #[must_use]
    pub fn is_parking(&self) -> bool {
        match self.on_bad_row {
            OnBadRow::Park | OnBadRow::Stop => true,
            OnBadRow::DeadLetter => false,
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            on_bad_row: OnBadRow::default(),
            on_closed_route: OnClosedRoute::default(),
            flood_limit: 100,
            parked_bytes: 256 << 20,
            queue_bytes: Some(topic_queue::DEFAULT_BYTES),
            keep: Keep::default(),
        }
    }
}

/// Identifies the rows whose order is preserved when one of them is dead-lettered.
///
/// It consists of raw column text, so it is also available for a row that cannot be converted. A row with a NULL key
/// has no parking key and is never parked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ParkingKey {
    /// The outbox.
    pub table: TableName,
    /// The text of the column that selects the topic, if any.
    pub route: Option<Bytes>,
    /// The text of the key column.
    pub key: Bytes,
}

/// The reason why a row was dead-lettered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// The row cannot be published. This is a root cause.
    Row(Arc<Problem>),
    /// The row's route is closed, and the row needs an operator. This is a root cause.
    Route(Arc<Problem>),
    /// The row waits for its route to open, and then leaves by itself.
    Deferred(Arc<Deferred>),
    /// Like `Deferred`, but the row waits in its [topic's queue](topic_queue), and parks no key.
    Queued(Arc<Deferred>),
    /// The row is parked behind an open dead letter with the same key. It is replayed automatically once no earlier
    /// dead letter blocks it.
    Parked,
}

impl Cause {
    /// Returns whether the row itself failed. Only such dead letters count toward [`Policy::flood_limit`].
    #[must_use]
    pub fn is_root(&self) -> bool {
        matches!(self, Self::Row(_) | Self::Route(_))
    }

    pub(crate) fn is_deferred(&self) -> bool {
        matches!(self, Self::Deferred(_))
    }

    /// Returns whether the row waits in its topic's queue.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        matches!(self, Self::Queued(_))
    }

    /// Returns the same cause for a row that cannot join its topic's queue.
    pub(crate) fn by_key(self) -> Self {
        match self {
            Self::Queued(deferred) => Self::Deferred(deferred),
            other => other,
        }
    }

    /// Returns the problem, unless the row is only parked.
    #[must_use]
    pub fn problem(&self) -> Option<Problem> {
        match self {
            Self::Row(problem) | Self::Route(problem) => Some(Problem::clone(problem)),
            Self::Deferred(deferred) | Self::Queued(deferred) => Some(deferred.problem()),
            Self::Parked => None,
        }
    }

    /// Returns the kind under which it is stored.
    #[must_use]
    pub fn kind(&self) -> CauseKind {
        match self {
            Self::Row(_) => CauseKind::Row,
            Self::Route(_) | Self::Deferred(_) | Self::Queued(_) => CauseKind::Route,
            Self::Parked => CauseKind::Parked,
        }
    }

    /// Returns the reason to store.
    #[must_use]
    pub fn stored_reason(&self) -> Option<String> {
        self.problem().map(|problem| problem.to_stored())
    }

    /// Reads a stored kind and reason.
    #[must_use]
    pub fn from_stored(kind: CauseKind, reason: &str) -> Self {
        match kind {
            CauseKind::Row => Self::Row(Problem::from_stored(codes::ROW_UNPUBLISHABLE, reason).into()),
            CauseKind::Route => match Deferred::from_stored(reason) {
                Some(deferred) => Self::Deferred(deferred.into()),
                None => Self::Route(Problem::from_stored(codes::DESTINATION_ROUTE_CLOSED, reason).into()),
            },
            CauseKind::Parked => Self::Parked,
        }
    }
}

/// A row in the DLQ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The row's identity. A duplicate of the row maps to the same dead letter.
    pub identity: Identity,
    /// When its transaction committed.
    pub commit_time: Timestamp,
    /// The outbox.
    pub table: TableName,
    /// The key whose order is preserved, or `None` if the row's key is NULL.
    pub parking_key: Option<ParkingKey>,
    /// The text of the column for the `id` header, if any. Long values are truncated.
    pub event_id: Option<String>,
    /// Why the row was dead-lettered.
    pub cause: Cause,
    /// The record, if routing produced one. It is stored for inspection, and is replayed only if the row cannot be
    /// routed again.
    pub record: Option<Record>,
    /// The pgoutput messages of the row, or a reference to the row, so that a replay can route it again.
    pub row: Row,
}

impl DeadLetter {
    /// Returns the bytes that count toward [`Policy::parked_bytes`]: the row's size, or 0 for a root.
    #[must_use]
    pub fn parked_bytes(&self) -> u64 {
        if self.cause.is_root() { 0 } else { self.row.insert.len() as u64 }
    }

    /// Returns the approximate size in bytes.
    #[must_use]
    pub fn weight(&self) -> usize {
        let row = self.row.relation.len() + self.row.insert.len();
        Record::OVERHEAD + row + self.record.as_ref().map_or(0, Record::weight)
    }
}

/// A row in the form of its pgoutput messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Row {
    /// The `Relation` message that describes the row's columns.
    pub relation: Bytes,
    /// The `Insert` message.
    pub insert: Bytes,
    /// Set if only a reference to the row is stored. `insert` then contains only the key columns.
    pub reference: Option<Reference>,
}

impl Row {
    /// Returns the relation's OID.
    #[must_use]
    pub fn relation_id(&self) -> u32 {
        relation_id(&self.relation)
    }
}

/// The ID of a dead letter in its store. IDs increase in the order in which dead letters were written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeadLetterId(pub i64);

/// The action that a dead letter is marked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Request {
    /// Publish it again.
    Replay,
    /// Publish it again. If it stores a reference, use the table's current row even if that has changed.
    ReplayChanged,
    /// Drop it without publishing.
    Drop,
}

/// A dead letter that an operator marked, or a parked one that is due for automatic replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marked {
    /// Its ID in the store.
    pub id: DeadLetterId,
    /// The requested action.
    pub request: Request,
    /// The dead letter.
    pub letter: DeadLetter,
    /// `Ok` holds the `Insert` message of the table's current row, which the store fetches to replay a reference. `Err`
    /// holds the reason why the dead letter cannot be replayed, if the store knows one.
    pub fetched: Option<Result<Bytes, Problem>>,
}

impl Marked {
    /// Replaces the stored row or reference with the fetched row.
    ///
    /// # Errors
    /// Returns the reason why the dead letter cannot be replayed.
    pub(crate) fn with_full_row(mut self) -> Result<Self, Problem> {
        let fetched = self.fetched.take().transpose()?;
        if self.letter.row.reference.is_some() {
            let unfetched = || Problem::new(codes::UNEXPECTED, "the DLQ store did not fetch the referenced row");
            self.letter = self.letter.with_row(fetched.ok_or_else(unfetched)?);
        } else if let Some(current) = fetched.filter(|current| *current != self.letter.row.insert) {
            // The stored record was made from the old row.
            self.letter.row.insert = current;
            self.letter.record = None;
        }
        Ok(self)
    }
}

/// The outcome of acting on a marked dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conclusion {
    /// The broker acknowledged the replay.
    Sent,
    /// The dead letter was dropped.
    Dropped,
    /// The replay failed. The dead letter stays open and loses its mark. If it was parked, it becomes a root, unless
    /// it is now deferred.
    Returned(Cause),
}

impl Conclusion {
    /// Returns whether the dead letter is no longer open.
    #[must_use]
    pub fn is_final(&self) -> bool {
        match self {
            Self::Sent | Self::Dropped => true,
            Self::Returned(_) => false,
        }
    }
}

/// A key with open dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parked {
    /// The key.
    pub key: ParkingKey,
    /// The number of its open dead letters.
    pub entries: u64,
    /// The [earliest](Place::earlier) place of those dead letters. A duplicate row from before it is not parked.
    pub first: Place,
    /// Whether they may need an operator. Otherwise they are deferred or parked, and leave the DLQ by themselves.
    pub has_failed: bool,
}

/// A summary of the open dead letters in a store. A session needs it before its first frame.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The number of open dead letters.
    pub entries: u64,
    /// Every key with open dead letters.
    pub parked: Vec<Parked>,
    /// The number of open root dead letters.
    pub roots: u64,
    /// The total [`DeadLetter::parked_bytes`] of the open dead letters.
    pub parked_bytes: u64,
}

/// Table names by the OID of their relation.
pub type TableNames = BTreeMap<u32, BTreeSet<TableName>>;

/// Returns the OID, which is the first field of a `Relation` message.
fn relation_id(message: &[u8]) -> u32 {
    let bytes = message.get(1..).and_then(|rest| rest.first_chunk());
    bytes.copied().map_or(0, u32::from_be_bytes)
}
