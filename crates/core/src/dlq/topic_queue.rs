//! Types for *topic queues*. While a topic is paused, closed or above its rate limit, its rows wait in the DLQ table as
//! one queue, in WAL order.
//!
//! A queued row parks no key, so a queue takes no memory however many keys it has. The relay reads it in pages, and
//! deletes the rows that it has sent. A row that cannot be sent is *separated*: it becomes an ordinary dead letter with
//! the same ID.

use std::sync::Arc;

use bytes::Bytes;

use super::deferral::Deferred;
use super::{DeadLetterId, Marked};
use crate::position::Place;
use crate::table::TableName;
use crate::util::window::Window;

/// The default limit on the disk space of all queues of a relay.
pub const DEFAULT_BYTES: u64 = 4 << 30;

/// What an entry and its indexes take on disk besides the row.
pub const ENTRY_BYTES: u64 = 1000;

/// A queue that a session finds in its store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredQueue {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its size. Only reports and the limit depend on that, so it may be inexact.
    pub size: QueueSize,
    /// The ID of its first row.
    pub first: DeadLetterId,
    /// Why it was last waiting.
    pub reason: Arc<Deferred>,
    /// The place of its last row, if that proves that all earlier rows of the topic are settled. It does not if the row
    /// comes from another cluster or from a fill, or if the routing has changed.
    pub settled_until: Option<Place>,
    /// The outbox and the stored route of its last row.
    pub route: (TableName, Option<Bytes>),
}

/// The size of one or more queues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueSize {
    /// The number of rows.
    pub rows: u64,
    /// The bytes of their `Insert` messages.
    pub bytes: u64,
}

impl QueueSize {
    /// Returns the approximate disk space.
    #[must_use]
    pub fn on_disk(self) -> u64 {
        self.bytes.saturating_add(self.rows.saturating_mul(ENTRY_BYTES))
    }

    pub(crate) fn add_row(&mut self, bytes: u64) {
        self.rows += 1;
        self.bytes += bytes;
    }

    pub(crate) fn remove_row(&mut self, bytes: u64) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// One call to the store about one queue. The store does its parts in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueStep {
    /// The queue's topic.
    pub topic: Arc<str>,
    /// The rows to delete, because the sink has acknowledged them.
    pub sent: Vec<DeadLetterId>,
    /// A new reason to store.
    pub reason: Option<Arc<Deferred>>,
    /// The page to read.
    pub read: Option<PageRequest>,
}

/// Selects the next rows of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageRequest {
    /// The page starts after this ID.
    pub after: DeadLetterId,
    /// The most rows and bytes. The first row is returned even if it is larger.
    pub size: Window,
    /// Whether the stored records are needed. Otherwise an entry only needs its identity, its table and its row.
    pub with_records: bool,
}

/// Consecutive rows of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows in ID order. One without an operator's mark has the request [`Replay`](super::Request::Replay).
    pub entries: Vec<Marked>,
    /// Whether the queue has no later row.
    pub is_last: bool,
}
