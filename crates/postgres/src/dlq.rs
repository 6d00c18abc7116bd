//! Stores the dead-letter queue (DLQ) in the table `walpost.dead_letter` of the source database.
//!
//! The table holds rows that cannot be delivered, and rows that are parked behind one with the same key. It has two
//! writers. The relay uses [`DlqTable`] to add entries and to record their outcome. An operator uses [`admin`] to
//! inspect entries and mark them for replay or drop. Only the relay publishes, because only it can keep each key in
//! order. `walpost_core` decides which rows to dead-letter.
//!
//! An entry is identified by its row's cluster, timeline, commit LSN and ordinal. Restoring the database to an earlier
//! state also removes later entries. Moving it to another cluster keeps the entries, and none of them can be mistaken
//! for a row in the new cluster's WAL.

pub mod admin;
pub mod columns;
pub mod deferred;
pub mod fetch;
mod headers;
pub mod orphaned;
mod parked;
mod row;
mod statements;
mod store;
pub(crate) mod text;

pub use fetch::{Fetched, RowReader};
pub use store::DlqTable;
use walpost_core::codes;
use walpost_core::position::Identity;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

use crate::client::error::{Class, Error as SqlError, Phase};

/// `undefined_table`, which the server also returns if the schema does not exist.
const UNDEFINED_TABLE: &str = "42P01";

/// `query_canceled`: `statement_timeout` expired, or `pg_cancel_backend` was called.
const QUERY_CANCELED: &str = "57014";

/// A connection is closed after it has carried a row of this size, because `tokio-postgres` never shrinks its buffers.
const LARGE_ROW: usize = 4 << 20;

/// An error from reading or writing the DLQ table.
#[derive(Debug)]
pub enum Error {
    /// The source database did not answer, or rejected a statement.
    Postgres {
        /// The cause.
        source: SqlError,
    },
    /// The outbox rows that dead letters reference cannot be read.
    Rows {
        /// The cause.
        source: SqlError,
    },
    /// The entries are written, but a failover would lose them.
    StandbyLags,
    /// The DLQ table does not exist.
    NoTable,
    /// A row is larger than PostgreSQL can store.
    TooLarge {
        /// The identity of the row.
        identity: Identity,
        /// The size of the DLQ entry in bytes.
        bytes: usize,
    },
    /// A row's ordinal does not fit in `bigint`. No real transaction is that large.
    Ordinal {
        /// The ordinal.
        ordinal: u64,
    },
    /// The key of an entry is damaged, so the relay cannot determine which rows to park behind it.
    Keyless {
        /// The id of the entry.
        id: i64,
        /// The damaged column.
        field: &'static str,
    },
    /// A stored value is invalid. The message omits the value, because it may be part of the payload.
    Value {
        /// The id of the entry.
        id: i64,
        /// The damaged column.
        field: &'static str,
    },
}

walpost_core::error_with_problem!(Error);

/// Returns a problem that says whether the server was unreachable, timed out, or rejected the statement.
fn summary(source: &SqlError) -> Problem {
    match source.sqlstate() {
        Some(QUERY_CANCELED) => Problem::new(
            codes::DLQ_QUERY_TIMEOUT,
            "a query on walpost.dead_letter timed out or was canceled (pg_locks shows whether a session locks the \
             table)",
        ),
        Some(_) if matches!(source, SqlError::Server { phase: Phase::Query, .. }) => {
            Problem::new(codes::DLQ_QUERY_FAILED, "a query on walpost.dead_letter failed")
        }
        _ => Problem::new(codes::DLQ_UNREACHABLE, "cannot reach the DLQ in the source database"),
    }
}

fn damaged_entry_hint(id: i64) -> Hint {
    Hint::new(
        "undo the manual change in walpost.dead_letter; to drop the entry instead, so that its row is never \
               published, run: ",
    )
    .walpost(format!("dlq drop --id {id} --yes"))
}

impl From<SqlError> for Error {
    fn from(source: SqlError) -> Self {
        if source.sqlstate() == Some(UNDEFINED_TABLE) { Self::NoTable } else { Self::Postgres { source } }
    }
}

impl Error {
    /// Returns what failed and why, with the next step if there is one.
    #[must_use]
    pub fn problem(&self) -> Problem {
        match self {
            Self::Postgres { source } => summary(source).because(source),
            Self::Rows { source } => {
                let what = "cannot read the outbox rows that dead letters reference";
                Problem::new(codes::DLQ_SOURCE_ROW_UNREADABLE, what).because(source)
            }
            Self::StandbyLags => {
                let what = "a database replica in synchronized_standby_slots has not received the dead letters yet";
                Problem::new(codes::STANDBY_LAGGING, what)
                    .hint("restore the database replica, or remove its slot from that setting")
            }
            Self::NoTable => Problem::new(codes::DLQ_TABLE_MISSING, "the table walpost.dead_letter does not exist")
                .hint(Hint::run("init")),
            Self::TooLarge { identity: Identity { ordinal, commit_lsn, .. }, bytes } => {
                let what =
                    format!("cannot dead-letter insert {ordinal} of the transaction that commits at {commit_lsn}");
                let cause = format!("the entry has {bytes} bytes, more than PostgreSQL can store");
                let hint = Hint::new(
                    "raise the limits so that the broker accepts the record (the topic's max.message.bytes, and \
                     message.max.bytes in sink.kafka); to skip its transaction instead, advance the slot past it with \
                     pg_replication_slot_advance, then run: ",
                )
                .walpost("repair --adopt-slot --yes");
                Problem::new(codes::DLQ_ENTRY_TOO_LARGE, what).cause(cause).hint(hint)
            }
            Self::Ordinal { ordinal } => {
                let what = format!("cannot dead-letter insert {ordinal} of a transaction");
                Problem::new(codes::DLQ_ENTRY_TOO_LARGE, what).cause("its ordinal is too large")
            }
            Self::Keyless { id, field } => {
                let what = format!("cannot determine which key is parked behind dead letter {id}");
                let cause = format!("its column {field} has an invalid value");
                Problem::new(codes::DLQ_KEY_DAMAGED, what).cause(cause).hint(damaged_entry_hint(*id))
            }
            Self::Value { id, field } => {
                let what = format!("the column {field} of dead letter {id} has an invalid value");
                Problem::new(codes::DLQ_ENTRY_DAMAGED, what).hint(damaged_entry_hint(*id))
            }
        }
    }

    /// Classifies the error, which determines whether it is retried.
    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::Postgres { source } | Self::Rows { source } => source.class(),
            Self::StandbyLags => Class::Transient,
            Self::NoTable | Self::TooLarge { .. } | Self::Value { .. } | Self::Keyless { .. } => Class::NeedsOperator,
            Self::Ordinal { .. } => Class::Unforeseen,
        }
    }

    /// Returns whether the error persists until an operator takes the step in its hint.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        self.class() == Class::NeedsOperator
    }

    /// Returns whether the login to PostgreSQL failed.
    #[must_use]
    pub fn is_login_failure(&self) -> bool {
        matches!(self, Self::Postgres { source } | Self::Rows { source } if source.is_login_failure())
    }

    /// Whether the error is caused by a damaged entry rather than by the database.
    #[must_use]
    pub fn is_about_content(&self) -> bool {
        matches!(self, Self::Value { .. } | Self::Keyless { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::error::ServerError;

    #[test]
    fn timeouts_refusals_and_lost_connections_have_different_messages() {
        let server = |sqlstate: &str| {
            let sqlstate = Some(sqlstate.to_owned());
            let error = ServerError { sqlstate, message: String::new(), detail: None, hint: None };
            Error::from(SqlError::Server { phase: Phase::Query, error }).to_string()
        };
        let (timeout, refusal) = (server(QUERY_CANCELED), server("42501"));
        let lost = Error::from(SqlError::Ended).to_string();
        assert!(timeout != lost && refusal != lost && timeout != refusal);
        assert!(timeout.contains("walpost.dead_letter") && timeout.contains("pg_locks"), "{timeout}");
    }
}
