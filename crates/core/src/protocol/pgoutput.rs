//! The messages of PostgreSQL's `pgoutput` plugin, protocol version 1.
//!
//! This module is the only place that validates the plugin's bytes, and it is on the hot path. It makes one pass over a
//! message, copies nothing, and does not allocate for rows of up to sixteen columns.
//!
//! Input that is not exactly one message is a [`ParseError`]. Lengths and counts are checked against the remaining
//! bytes, so a short message that claims thirty thousand columns allocates nothing.
//!
//! Other modules interpret values ([`postgres_text`](crate::connect::postgres_text)), cache relations (the catalog) and
//! count [`Message::Unknown`] (the session).
//!
//! # Sources
//!
//! - "Logical Replication Message Formats" in the PostgreSQL manual gives the layout of every message. Protocol 1 lacks
//!   the transaction IDs and tags of streamed transactions (`S`, `E`, `c`, `A`) and the tags of two-phase commit (`b`,
//!   `P`, `K`, `r`, `p`). Those tags parse as [`Message::Unknown`].
//! - `src/backend/replication/logical/proto.c` covers what the manual omits. The schema `pg_catalog` is sent as an
//!   empty name (`logicalrep_write_namespace`). A domain is sent with its own OID but the name of its *base* type
//!   (`logicalrep_write_typ`).
//! - `src/backend/replication/pgoutput/pgoutput.c` determines the order. A Relation message precedes the first row that
//!   needs it, and is sent again after an invalidation. Type messages for types that are not built in precede the
//!   Relation. With `publish_via_partition_root`, the server sends the root and then the leaf, but rows refer to the
//!   root. `M` is sent only with the `messages` option, and `O` only at the start of a transaction that has an origin.
//!   PostgreSQL 15 and later skip a transaction without published changes; PostgreSQL 14 sends its `B` and `C`.
//! - `src/backend/access/heap/heapam.c` (`ExtractReplicaIdentity`): in an old key, the non-key columns are null.
//!
//! The frames in `tests/golden`, recorded from every major version since 14, confirm all of this.

mod cursor;
mod encode;
mod error;
mod parse;

use std::fmt;

use bytes::Bytes;
pub use error::{Kind, ParseError};
use smallvec::SmallVec;

use crate::protocol::lsn::Lsn;
use crate::time::Timestamp;

/// One message, borrowing from the bytes that it was parsed from.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "it lives on the stack for one match; boxing it would allocate for every row"
)]
pub enum Message<'a> {
    /// The start of a transaction that has already committed.
    Begin(Begin),
    /// The end of the transaction.
    Commit(Commit),
    /// Where a replicated transaction came from.
    Origin(Origin<'a>),
    /// A table's definition, sent before its first row and again after it changes.
    Relation(Relation<'a>),
    /// The name of a type that is not built in.
    Type(Type<'a>),
    /// A row was inserted.
    Insert(Insert<'a>),
    /// A row was updated.
    Update(Update<'a>),
    /// A row was deleted.
    Delete(Delete<'a>),
    /// Tables were truncated.
    Truncate(Truncate),
    /// A message from `pg_logical_emit_message`.
    Logical(LogicalMessage<'a>),
    /// A tag that protocol 1 does not define. The body is discarded, and the session counts and skips the message.
    Unknown(u8),
}

/// The Begin message (`B`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Begin {
    /// The LSN of the commit record, which identifies the transaction.
    pub final_lsn: Lsn,
    /// The commit time by the server's clock, or by the origin's clock for a replicated transaction.
    pub commit_time: Timestamp,
    /// The transaction id, without its epoch.
    pub xid: u32,
}

/// The Commit message (`C`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// Unused by the server, always 0.
    pub flags: u8,
    /// Equals the `final_lsn` of its [`Begin`].
    pub commit_lsn: Lsn,
    /// The end of the commit record.
    pub end_lsn: Lsn,
    /// The commit time.
    pub commit_time: Timestamp,
}

/// The Origin message (`O`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The commit's LSN on the origin.
    pub commit_lsn: Lsn,
    /// The origin's name, without its NUL.
    pub name: &'a [u8],
}

/// The Relation message (`R`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relation<'a> {
    /// The table's OID.
    pub id: u32,
    /// The table's schema. The server sends an empty name for `pg_catalog`.
    pub namespace: &'a str,
    /// The table's name.
    pub name: &'a str,
    /// The table's `relreplident`: `d`, `n`, `f` or `i`.
    pub replica_identity: u8,
    /// The published columns, in the order of a tuple's cells.
    pub columns: SmallVec<Column<'a>, 16>,
}

/// A column of a [`Relation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column<'a> {
    /// Bit 0: part of the replica identity.
    pub flags: u8,
    /// The column's name.
    pub name: &'a str,
    /// The OID of its type.
    pub type_id: u32,
    /// The column's `atttypmod`, or -1 if it has none.
    pub type_modifier: i32,
}

/// The Type message (`Y`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Type<'a> {
    /// The type's OID.
    pub id: u32,
    /// Its schema.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
}

/// The Insert message (`I`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Insert<'a> {
    /// The table's OID.
    pub relation: u32,
    /// The row.
    pub new: Tuple<'a>,
}

/// The Update message (`U`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update<'a> {
    /// The table's OID.
    pub relation: u32,
    /// The old key (`K`) or row (`O`), if the replica identity requires it.
    pub old: Option<OldTuple<'a>>,
    /// The new row.
    pub new: Tuple<'a>,
}

/// The Delete message (`D`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete<'a> {
    /// The table's OID.
    pub relation: u32,
    /// The old key or row.
    pub old: OldTuple<'a>,
}

/// The previous values of an updated or deleted row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OldTuple<'a> {
    /// `K`: the columns of the replica identity; the others are null.
    Key(Tuple<'a>),
    /// `O`: the whole row.
    Row(Tuple<'a>),
}

/// The Truncate message (`T`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Truncate {
    /// Bit 0: CASCADE, bit 1: RESTART IDENTITY.
    pub options: u8,
    /// The tables' OIDs.
    pub relations: SmallVec<u32, 4>,
}

/// A logical decoding message (`M`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LogicalMessage<'a> {
    /// Bit 0: transactional.
    pub flags: u8,
    /// The message's position in the WAL.
    pub lsn: Lsn,
    /// The prefix that its sender chose, without its NUL.
    pub prefix: &'a [u8],
    /// The content.
    pub content: &'a [u8],
}

impl LogicalMessage<'_> {
    /// Returns whether the message is part of a transaction, and is therefore sent only if that commits.
    #[must_use]
    pub const fn is_transactional(&self) -> bool {
        self.flags & 1 != 0
    }
}

/// The values of a row, in the order of the relation's columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tuple<'a> {
    /// One cell for each column.
    pub cells: SmallVec<Cell<'a>, 16>,
}

/// One value of a [`Tuple`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cell<'a> {
    /// `n`: SQL NULL.
    Null,
    /// `u`: a TOASTed value that an update did not touch.
    Unchanged,
    /// `t`: the type's text form.
    Text(&'a [u8]),
    /// `b`: the type's binary form.
    Binary(&'a [u8]),
}

impl<'a> Cell<'a> {
    /// Returns the value's bytes, or `None` for [`Cell::Null`] and [`Cell::Unchanged`].
    #[must_use]
    #[inline]
    pub const fn bytes(self) -> Option<&'a [u8]> {
        match self {
            Self::Null | Self::Unchanged => None,
            Self::Text(value) | Self::Binary(value) => Some(value),
        }
    }

    /// Returns the value's bytes as a slice of the frame that it was parsed from. The slice keeps the frame alive.
    ///
    /// Bytes outside `frame` are copied, so passing the wrong frame is slower but still correct.
    #[must_use]
    #[inline]
    pub fn slice_of(self, frame: &Bytes) -> Option<Bytes> {
        let value = self.bytes()?;
        let start = value.as_ptr().addr().checked_sub(frame.as_ptr().addr());
        let within = start.and_then(|start| {
            let end = start.checked_add(value.len())?;
            (end <= frame.len()).then(|| frame.slice(start..end))
        });
        Some(within.unwrap_or_else(|| Bytes::copy_from_slice(value)))
    }
}

impl fmt::Debug for Cell<'_> {
    /// Shows only the length of a value, never its content.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("Null"),
            Self::Unchanged => f.write_str("Unchanged"),
            Self::Text(value) => write!(f, "Text({} bytes)", value.len()),
            Self::Binary(value) => write!(f, "Binary({} bytes)", value.len()),
        }
    }
}

impl fmt::Debug for LogicalMessage<'_> {
    /// Shows only the length of the content.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogicalMessage")
            .field("flags", &self.flags)
            .field("lsn", &self.lsn)
            .field("prefix", &format_args!("\"{}\"", self.prefix.escape_ascii()))
            .field("content", &format_args!("{} bytes", self.content.len()))
            .finish()
    }
}

#[cfg(test)]
mod tests;
