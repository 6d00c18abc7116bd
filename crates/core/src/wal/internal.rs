//! Unstable: only walpost's own crates may use these items.
//!
//! They let a session follow renamed schemas. `wal/catalog/names.rs` explains why it must. They also
//! reassemble streamed transactions, and defer rows.

pub use super::reassembly::{Committed, Fallback, Reassembler};
use crate::dlq::ParkingKey;
use crate::dlq::deferral::{Deferral, UnlistedTable};
use crate::port::Ticket;
use crate::table::TableName;
pub use crate::table::name_lookup::{Location, NameLookup, NameRequest, Schema, Schemas, Snapshot};

/// The part of a session's interface that looks up the current names of tables.
pub trait FollowRenames {
    /// Turns the lookups on. The driver must then answer each [`NameRequest`]. Call this before the first frame.
    fn follow_renames(&mut self);

    /// Returns the lookup that the stream is paused for. Returns each request only once.
    fn take_name_request(&mut self) -> Option<NameRequest>;

    /// Answers the [`NameRequest`]. The catalog must have been read after the request.
    fn name_looked_up(&mut self, lookup: NameLookup);

    /// Returns the renames to log since the last call.
    fn take_renames(&mut self) -> Vec<Rename>;
}

/// The part of a session's interface that defers rows, and unparks their many keys.
pub trait DeferRows {
    /// Passes on what the store has found with its inventory. Call this before the first frame.
    fn set_deferral(&mut self, deferral: Deferral);

    /// Defers the rows of these tables instead of skipping them. Call this before the first frame.
    fn defer_tables(&mut self, tables: Vec<UnlistedTable>);

    /// Returns whether a record is the replay of a deferred row.
    fn is_probe(&self, ticket: Ticket) -> bool;

    /// Call this when the session requests an inventory. If the store finds the returned keys empty, the driver may
    /// answer with [`unparked`](Self::unparked) instead.
    fn take_emptied_keys(&mut self) -> Option<Vec<ParkingKey>>;

    /// Reports that those keys have no open dead letter.
    fn unparked(&mut self, keys: Vec<ParkingKey>);
}

/// A change of name that an operator should know of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rename {
    /// An outbox has a name that no outbox is configured for. Its rows are still published on this connection.
    Unconfigured {
        /// The previous name.
        before: TableName,
        /// The current name.
        now: TableName,
    },
    /// A skipped table was dropped or its schema was changed, so it may have had an outbox's name for a while.
    Untraceable {
        /// The last known name.
        before: TableName,
    },
    /// A table whose changes were skipped has become an outbox.
    Adopted {
        /// The current name.
        now: TableName,
    },
}
