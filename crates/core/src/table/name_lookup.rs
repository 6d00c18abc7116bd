//! The request for a table's current name, and its answer.

use std::collections::BTreeMap;

use super::TableName;
use crate::protocol::lsn::Lsn;

/// A request for the current name of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameRequest {
    /// The table's OID.
    pub relation: u32,
    /// The table's name in the stream, for log messages.
    pub table: TableName,
    /// The [`Schemas::version`] that the session has. It is empty before the first lookup.
    pub schemas_version: String,
    /// Whether the table has been looked up before. Such requests recur under load, so the driver spaces them out.
    pub is_recheck: bool,
}

/// The answer to a [`NameRequest`]. The default answer makes the session rely on the names in the stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NameLookup {
    /// Where the table is now, or `None` if it does not exist.
    pub location: Option<Location>,
    /// All schemas, unless the session already has this version.
    pub schemas: Option<Schemas>,
    /// The snapshot of the query, or `None` if the server reports renamed schemas in the stream.
    pub snapshot: Option<Snapshot>,
}

/// A table's schema and name. Neither changes without a new `Relation` message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// The schema's OID.
    pub schema: u32,
    /// The table's name within the schema.
    pub table: String,
}

/// The schemas of a database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schemas {
    /// A hash of all that `by_oid` holds.
    pub version: String,
    /// The schemas by OID.
    pub by_oid: BTreeMap<u32, Schema>,
}

/// One row of `pg_namespace`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    /// The schema's name.
    pub name: String,
    /// The last transaction that created or renamed the schema, or changed its owner or privileges.
    pub xmin: u32,
}

/// The transactions whose changes a query saw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The server's WAL position at the time of the query.
    pub position: Lsn,
    /// The first transaction ID after all completed transactions.
    pub xmax: u32,
    /// The transactions before `xmax` that were in progress.
    pub in_progress: Vec<u32>,
}

impl Snapshot {
    /// Returns whether the query saw a committed transaction.
    ///
    /// The position alone does not prove that, because the stream can carry a commit before other sessions see it. The
    /// ID alone does not either, because IDs wrap around.
    #[must_use]
    pub fn includes(&self, xid: u32, commit_lsn: Lsn) -> bool {
        let precedes_xmax = xid.wrapping_sub(self.xmax).cast_signed() < 0;
        commit_lsn < self.position && precedes_xmax && !self.in_progress.contains(&xid)
    }

    /// Returns whether `other` was assigned after `xid` and before the query.
    pub(crate) fn is_later(&self, other: u32, xid: u32) -> bool {
        (1..self.xmax.wrapping_sub(xid)).contains(&other.wrapping_sub(xid))
    }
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
