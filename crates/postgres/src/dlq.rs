//! Where rows are set aside that cannot be delivered, and those that wait behind one: the table `walpost.dead_letter` of the source database.
//!
//! Two hands write there. The relay, by [`DlqTable`], sets letters aside and ends them. An operator, by [`operator`], looks at
//! them and marks them for the relay, which alone publishes: nobody else could keep the order of a key. Neither judges whether a row is bad; core does.
//!
//! A letter is known by its row: cluster, timeline, commit and ordinal. A database that is restored to an older state has no letters of a later
//! one, for they lie in it; one that is moved to another cluster brings its letters along, and none of them is mistaken for a row of the new log.

pub mod admin;
mod fetch;
mod headers;
pub mod orphaned;
mod parked;
mod row;
mod store;
mod text;

pub use fetch::{Fetched, RowReader};
pub use store::DlqTable;
use walpost_core::position::Identity;

use crate::client::error::{Class, Error as SqlError, Phase};

/// `undefined_table`; a schema that does not exist is told so as well.
const UNDEFINED_TABLE: &str = "42P01";

/// `query_canceled`: `statement_timeout` expired, or `pg_cancel_backend` was called.
const QUERY_CANCELED: &str = "57014";

/// A connection is closed after it has carried a row of this size, because `tokio-postgres` never shrinks its buffers.
const LARGE_ROW: usize = 4 << 20;

/// Why dead letters could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The source database did not answer or refused.
    #[error("{}", summary(.source))]
    Postgres {
        /// Why.
        #[source]
        source: SqlError,
    },
    /// The rows that letters keep references to could not be read.
    #[error("[dlq_source_row_unreadable] the rows that dead letters keep references to cannot be read")]
    Rows {
        /// Why.
        #[source]
        source: SqlError,
    },
    /// Letters are written, and would be lost in a failover.
    #[error(
        "[standby_lagging] a standby of synchronized_standby_slots does not have them yet; bring it back, or take its name out"
    )]
    StandbyLags,
    /// Nobody has made the table.
    #[error("[dlq_table_missing] the table walpost.dead_letter does not exist")]
    NoTable,
    /// A row is larger than PostgreSQL can store.
    #[error(
        "[dlq_entry_too_large] the insert {} of the transaction that commits at {} makes a dead letter of {bytes} bytes, more than PostgreSQL stores",
        .identity.ordinal,
        .identity.commit_lsn
    )]
    TooLarge {
        /// Which row.
        identity: Identity,
        /// How large its letter is.
        bytes: usize,
    },
    /// A row has a number that no transaction can reach.
    #[error("[dlq_entry_too_large] the insert {ordinal} of a transaction is beyond what can be stored")]
    Ordinal {
        /// The number.
        ordinal: u64,
    },
    /// A letter of which somebody changed what says whose order it keeps.
    #[error(
        "[dlq_key_damaged] nobody knows which key waits behind the dead letter {id}: its column {field} holds what no relay wrote"
    )]
    Keyless {
        /// Which letter.
        id: i64,
        /// Which column.
        field: &'static str,
    },
    /// A stored value is not what it should be. What it is, is not told: it may be a part of the payload.
    #[error("[dlq_entry_damaged] the column {field} of the dead letter {id} holds what no relay wrote")]
    Value {
        /// Which letter.
        id: i64,
        /// Which column.
        field: &'static str,
    },
}

/// Says whether the server was unreachable, too slow, or refused the statement.
fn summary(source: &SqlError) -> &'static str {
    match source.sqlstate() {
        Some(QUERY_CANCELED) => {
            "[dlq_query_timeout] a query on walpost.dead_letter timed out or was canceled (pg_locks shows whether a session locks the table)"
        }
        Some(_) if matches!(source, SqlError::Server { phase: Phase::Query, .. }) => {
            "[dlq_query_failed] a query on walpost.dead_letter failed"
        }
        _ => "[dlq_unreachable] the dead letters in the source database cannot be reached",
    }
}

impl From<SqlError> for Error {
    fn from(source: SqlError) -> Self {
        if source.sqlstate() == Some(UNDEFINED_TABLE) { Self::NoTable } else { Self::Postgres { source } }
    }
}

impl Error {
    /// What follows from it.
    #[must_use]
    pub fn class(&self) -> Class {
        match self {
            Self::Postgres { source } | Self::Rows { source } => source.class(),
            Self::StandbyLags => Class::Transient,
            Self::NoTable => Class::NeedsOperator("run: walpost init"),
            Self::TooLarge { .. } => Class::NeedsOperator(
                "let the broker take the record (max.message.bytes of its topic, message.max.bytes of sink.kafka), or go on without its \
                 transaction: move the slot behind it with pg_replication_slot_advance, then run: walpost checkpoint adopt-slot",
            ),
            Self::Ordinal { .. } => Class::Unforeseen,
            Self::Value { .. } | Self::Keyless { .. } => Class::NeedsOperator(
                "somebody changed it by hand: put it right in walpost.dead_letter, or give the letter up with walpost dlq drop --id",
            ),
        }
    }

    /// Whether it is about what lies in the table, and not about who keeps it.
    #[must_use]
    pub fn is_about_content(&self) -> bool {
        matches!(self, Self::Value { .. } | Self::Keyless { .. })
    }

    /// What an operator has to do, where somebody has to.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        match (self, self.class()) {
            (Self::Value { id, .. } | Self::Keyless { id, .. }, _) => Some(format!(
                "somebody changed it by hand: put it right in walpost.dead_letter, or give the letter up, so that its row is never published, with: \
                 walpost dlq drop --id {id} --yes"
            )),
            (_, Class::NeedsOperator(remedy)) => Some(remedy.to_owned()),
            _ => None,
        }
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
