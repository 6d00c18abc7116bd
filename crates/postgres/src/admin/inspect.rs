//! Reads the facts about a server that startup and the preflight checks need.
//!
//! Columns that exist only in newer versions are read through `to_jsonb`, so the same queries work on PostgreSQL 13 to
//! 18. The role needs only to connect, because every catalog used here is public.
//!
//! A table's schema is looked up in a subquery. With a join, the planner may visit the table of that name in each of
//! thousands of tenants' schemas.

mod insert_path;
mod locks;
mod publication;
mod server;
pub mod table;
pub mod unique_indexes;

pub use crate::client::sql::OwnTable;
pub use crate::wal::slot::slot_state;
use futures_util::future::try_join_all;
pub use insert_path::{InsertPath, insert_paths};
pub(crate) use insert_path::{Link, Target};
pub use locks::{LockWait, Writer, describe_processes, lock_wait, writers};
pub use publication::{Entry, LateMember, Publication, PublishedTable, publications};
pub use publication::{publications_around, publications_limited_to};
pub(crate) use server::read_server;
pub use server::{Role, Server, encoding, is_walsender_busy, role, server_state, verified_role, version};
pub use table::{
    InspectedTable, Table, TableColumn, all_tables, count_rows, has_rows, inspect_table, may_add_own_table,
    missing_tables,
};
use walpost_core::table::TableName;
use walpost_core::wal::startup::SlotState;

use crate::client::connection::ConnectionSettings;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::replication;
use crate::client::sql::{Session, field};

/// The objects to inspect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelaySubject {
    /// The slot.
    pub slot: SlotName,
    /// The publications, unquoted.
    pub publications: Vec<String>,
    /// The outboxes.
    pub outboxes: Vec<OutboxSubject>,
    /// Whether the checkpoint is stored in the source database.
    pub with_checkpoint_table: bool,
    /// Whether the DLQ table is used.
    pub with_dead_letter_table: bool,
    /// Whether dead letters store references to their rows instead of copies.
    pub with_references: bool,
}

/// An outbox and the columns that its router needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxSubject {
    /// The table. For a partitioned outbox, this is the root table.
    pub table: TableName,
    /// The required columns.
    pub columns: Vec<String>,
}

/// The input of the preflight checks.
#[derive(Debug)]
pub struct Inspection {
    /// The server.
    pub server: Server,
    /// The role that connects.
    pub role: Role,
    /// The slot, if it exists.
    pub slot: Option<SlotState>,
    /// The `pgoutput` slots of this database, for suggesting a similar name.
    pub slot_names: Vec<String>,
    /// Every publication of this database.
    pub publication_names: Vec<String>,
    /// The checkpoint table, if it exists.
    pub checkpoint_table: Option<OwnTable>,
    /// The DLQ table, if it exists.
    pub dead_letter_table: Option<OwnTable>,
    /// The configured publications that exist.
    pub publications: Vec<Publication>,
    /// The outboxes, in the order of the subject.
    pub tables: Vec<InspectedTable>,
    /// The error from opening a replication connection, if that failed.
    pub replication_refused: Option<Error>,
}

/// Inspects the server, the role, and every object of the subject.
///
/// # Errors
/// The session has ended, or a catalog cannot be read. A failed replication connection is not an error, and is returned
/// in [`Inspection::replication_refused`].
pub async fn inspect(
    session: &Session,
    settings: &ConnectionSettings,
    subject: &RelaySubject,
) -> Result<Inspection, Error> {
    let replication = async {
        if session.is_observer() {
            return Ok(None);
        }
        Ok(Some(replication::identify_system(settings, session.endpoint()).await))
    };
    // The server's walsenders are counted before this function's own one starts.
    let ((mut server, pid), mut role, slot, slot_names, publication_names, checkpoint_table, dead_letter_table) = tokio::try_join!(
        read_server(session),
        role(session),
        slot_state(session, &subject.slot),
        slot_names(session),
        publication::publication_names(session),
        table::checkpoint_table(session),
        table::dead_letter_table(session),
    )?;
    let outboxes: Vec<&str> = subject.outboxes.iter().map(|outbox| outbox.table.table.as_str()).collect();
    let (publications, tables, pid_afterwards, replication) = tokio::try_join!(
        publications_around(session, &subject.publications, &outboxes),
        inspect_tables(session, &subject.outboxes),
        session.query_value::<i32>("SELECT pg_backend_pid()", &[]),
        replication,
    )?;
    server.is_direct &= pid == pid_afterwards;
    if let Some(Ok(identity)) = &replication {
        (server.system, server.timeline) = *identity;
        role.may_replicate = true;
    }
    let replication_refused = replication.and_then(Result::err);
    Ok(Inspection {
        server,
        role,
        slot,
        slot_names,
        publication_names,
        checkpoint_table,
        dead_letter_table,
        publications,
        tables,
        replication_refused,
    })
}

/// Reads the outboxes, several in each round trip.
pub(crate) async fn inspect_tables(
    session: &Session,
    outboxes: &[OutboxSubject],
) -> Result<Vec<InspectedTable>, Error> {
    const TOGETHER: usize = 25;
    let mut tables = Vec::new();
    // The first one prepares the statements for the others.
    let (first, others) = outboxes.split_at(outboxes.len().min(1));
    for chunk in std::iter::once(first).chain(others.chunks(TOGETHER)) {
        tables.extend(try_join_all(chunk.iter().map(|outbox| inspect_table(session, outbox))).await?);
    }
    Ok(tables)
}

/// Runs a query and returns its `name` column.
async fn names(session: &Session, query: &str) -> Result<Vec<String>, Error> {
    let rows = session.query(query, &[]).await?;
    rows.iter().map(|row| field(row, "name")).collect()
}

const SLOT_NAMES: &str = "
SELECT slot_name::text AS name FROM pg_replication_slots
WHERE plugin = 'pgoutput' AND database = current_database() AND NOT temporary ORDER BY 1 LIMIT 10000";

/// Returns the names of this database's `pgoutput` slots.
async fn slot_names(session: &Session) -> Result<Vec<String>, Error> {
    names(session, SLOT_NAMES).await
}
