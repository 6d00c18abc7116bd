//! What a destination implements for `walpost reconcile`.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;
use walpost_core::problem::Problem;
use walpost_core::record::Record;

use crate::Pending;

/// Reads messages without consuming them.
pub trait Reader: Send + Sync {
    /// Passes on the records of a topic that were stored between a Unix time and the call. A missing topic has none.
    fn read(self: Arc<Self>, topic: String, since_ms: i64, into: mpsc::Sender<Stored>) -> Pending<()>;

    /// Returns what the server may have removed from a topic, or `None` if the topic does not exist.
    fn removals(self: Arc<Self>, topic: String) -> Pending<Option<Removals>>;

    /// Returns why the stored messages cannot be matched with their events, if the configuration prevents that.
    fn obstacle(&self) -> Option<Problem> {
        None
    }

    /// Removes the parts of a record that the configuration leaves out of its message.
    fn remove_unstored_parts(&self, _: &mut Record) {}
}

/// A stored message, turned back into a record.
#[derive(Debug, Default)]
pub struct Stored {
    /// A number that grows among the records of its key.
    pub offset: i64,
    /// The Unix time at which the server stored it.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The record's own headers, in any order.
    pub headers: Vec<(String, Bytes)>,
}

/// The records that a topic may have had and removed. A greater value includes more of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Removals {
    /// None.
    None,
    /// Those up to this Unix time in milliseconds.
    Before(i64),
    /// Any, for this reason.
    Any(&'static str),
}
