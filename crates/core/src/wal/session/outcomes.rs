//! What decoding a stream reports to the driver: errors, notices and counts.

use std::sync::Arc;
use std::time::Duration;

use super::divergence::Diverged;
use crate::codes;
use crate::diagnostics::row_error::RowError;
use crate::position::Identity;
use crate::problem::Problem;
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::ParseError;
use crate::router::InvalidOperation;
use crate::table::TableName;

/// Why a frame could not be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionError {
    /// The driver passed a frame while [`Session::wants_frames`](super::Session::wants_frames) was false.
    NotReady,
    /// The frame is not a valid pgoutput message.
    Unreadable(ParseError),
    /// The sequence of messages violates the protocol.
    Protocol(ProtocolError),
    /// The server's WAL differs from the WAL that was settled.
    Diverged(Diverged),
    /// An outbox row cannot be routed, and the relay is configured to stop at a bad row.
    Row {
        /// The outbox.
        table: TableName,
        /// The row's identity.
        identity: Identity,
        /// The text of the column for the `id` header, if any.
        event_id: Option<String>,
        /// The routing error.
        error: RowError,
    },
    /// An outbox row was updated, and the configuration forbids that.
    Updated(TableName),
}

impl SessionError {
    /// Returns the problem.
    #[must_use]
    pub fn problem(&self) -> Problem {
        match self {
            Self::NotReady => Problem::new(codes::UNEXPECTED, "the session received a frame while it was paused"),
            Self::Unreadable(error) => {
                Problem::new(codes::POSTGRES_PROTOCOL_ERROR, "cannot parse a pgoutput message from the server")
                    .cause(error)
            }
            Self::Protocol(error) => {
                Problem::new(codes::POSTGRES_PROTOCOL_ERROR, "the server violated the replication protocol")
                    .cause(error)
            }
            Self::Diverged(diverged) => diverged.problem(),
            Self::Row { table, identity, event_id, error } => {
                let id = event_id.as_ref().map(|id| format!("id {id}, ")).unwrap_or_default();
                let place =
                    format!("commit {}, insert {} of its transaction", identity.commit_lsn, identity.ordinal + 1);
                Problem::new(codes::ROW_UNPUBLISHABLE, format!("cannot publish a row of {table} ({id}{place})"))
                    .because(error)
            }
            Self::Updated(table) => Problem::new(codes::OUTBOX_UPDATED, format!("a row of {table} was updated"))
                .cause("outbox rows must not be updated, and table.op.invalid.behavior is fatal")
                .hint("make the publication publish only inserts, or set the option to warn"),
        }
    }
}

crate::error_with_problem!(SessionError);

impl From<ParseError> for SessionError {
    fn from(error: ParseError) -> Self {
        Self::Unreadable(error)
    }
}

impl From<ProtocolError> for SessionError {
    fn from(error: ProtocolError) -> Self {
        Self::Protocol(error)
    }
}

impl From<Diverged> for SessionError {
    fn from(error: Diverged) -> Self {
        Self::Diverged(error)
    }
}

/// A violation of the replication protocol by the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// BEGIN within a transaction.
    #[error("BEGIN of {next} inside transaction {open}")]
    NestedBegin {
        /// The open transaction.
        open: Lsn,
        /// The new transaction.
        next: Lsn,
    },
    /// COMMIT without BEGIN.
    #[error("COMMIT of {0} without a BEGIN")]
    CommitOutside(Lsn),
    /// COMMIT of another transaction.
    #[error("COMMIT of {committed} inside transaction {open}")]
    CommitOfAnother {
        /// The open transaction.
        open: Lsn,
        /// The transaction that the COMMIT names.
        committed: Lsn,
    },
    /// A commit record that ends before it begins, or before the end of the previous transaction.
    #[error("transaction {commit_lsn} ends at {commit_end}, but the stream has already reached {behind}")]
    Backwards {
        /// The commit LSN.
        commit_lsn: Lsn,
        /// The commit's end LSN.
        commit_end: Lsn,
        /// The end of the previous transaction, or the start position.
        behind: Lsn,
    },
    /// A row outside of any transaction.
    #[error("a row arrived outside of a transaction")]
    RowOutside,
    /// A row of a relation for which the server sent no `Relation` message.
    #[error("a row of relation {0} arrived before its Relation message")]
    UnknownRelation(u32),
}

/// An event for the driver to log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// Outbox rows were updated. Reported once for each transaction, at the configured log level.
    Updated(TableName, InvalidOperation),
    /// Outbox rows were deleted or truncated, and the publication includes those operations. Reported once for each
    /// connection.
    Removed(TableName),
    /// This outbox's table was renamed, and its new name is not a configured outbox.
    Renamed(TableName),
    /// The stream is held for the rest of the session, for this reason.
    Held(Arc<Problem>),
    /// The open Kafka transaction has used half of its timeout. The fields are its age and the timeout.
    GroupOld(Duration, Duration),
    /// The server sent a message type that is not in protocol version 1. Reported once for each connection.
    UnknownMessage(u8),
}

/// Counts since the start of the session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Transactions that were received completely.
    pub transactions: u64,
    /// Outbox rows accepted for delivery, including the bad rows that go to the DLQ.
    pub events: u64,
    /// The rows among `events` that could not be routed.
    pub bad_rows: u64,
    /// Rows that failed and went to the DLQ.
    pub failed: u64,
    /// Rows that went to the DLQ because an earlier row with their key is there.
    pub parked: u64,
    /// Replays that succeeded.
    pub replayed: u64,
    /// Replays that failed.
    pub returned: u64,
    /// Dead letters that an operator dropped.
    pub given_up: u64,
    /// Rows that an outbox's filters excluded.
    pub dropped: u64,
    /// Inserts into tables that are not outboxes.
    pub other_inserts: u64,
    /// Updates of outbox rows.
    pub updates: u64,
    /// Deletes of outbox rows.
    pub deletes: u64,
    /// Truncations of outboxes.
    pub truncates: u64,
    /// Updates, deletes and truncations of other tables.
    pub other_changes: u64,
    /// Messages from `pg_logical_emit_message`.
    pub logical_messages: u64,
    /// Messages of an unknown type.
    pub unknown_messages: u64,
    /// Transactions from before the start position.
    pub skipped_transactions: u64,
    /// Rows that an earlier session of this process, or a previous relay, had already settled.
    pub skipped_rows: u64,
    /// Ignored reports about records that were not in flight.
    pub stale_reports: u64,
}
