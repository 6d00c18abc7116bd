//! Deferred rows wait in the DLQ for their route to open, and then leave without an operator.
//!
//! The released causes cannot grow, so a deferred row has the cause `route` and a reason of the form
//! `[row_deferred] ROUTE is closed: CAUSE`. That form is a stored format. An earlier release takes the row for an
//! ordinary dead letter, and keeps its key parked.
//!
//! Only the first row of a key is deferred. The later ones are parked, and follow it automatically.
//!
//! A row is also deferred if its table is *unlisted*: setup has recorded the table for the relay, but this instance's
//! file lacks it. An instance that has the table *adopts* those rows before it streams. An instance that
//! does not defer rows holds the stream at such a row.

use std::collections::BTreeSet;

use crate::table::TableName;

const PREFIX: &str = "[row_deferred] ";

/// Separates the route from the cause in a reason.
pub const SEPARATOR: &str = " is closed: ";

/// The start of the reason of an unlisted table's row.
pub const UNLISTED_PREFIX: &str = "[row_deferred] the outbox ";

/// What a session must know about the deferred rows in its store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deferral {
    /// Whether new rows of a closed route are deferred.
    pub is_configured: bool,
    /// Whether the store may hold deferred rows. Those leave by themselves even after the setting has changed.
    pub is_active: bool,
    /// The tables whose adopted rows must be sent before any newer row.
    pub adopted: BTreeSet<TableName>,
    /// The tables whose open entries come from this cluster's WAL, and have the keys that the router gives them now. An
    /// older row of such a key was settled before the key's first entry was written.
    pub in_wal_order: BTreeSet<TableName>,
}

/// An unlisted table, and the columns that identify its rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnlistedTable {
    /// Its name, or the pattern of several tables.
    pub table: TableName,
    /// The column with the event ID, unless that is a JSON field.
    pub id_column: Option<String>,
    /// Likewise for the route.
    pub route_column: Option<String>,
    /// Likewise for the key.
    pub key_column: Option<String>,
}

/// Returns the reason of a row that waits for a topic, or for the address of one event type.
#[must_use]
pub fn reason(topic: &str, event_type: Option<&str>, cause: &str) -> String {
    let event_type = event_type.map(|name| format!(" with the type {name:?}")).unwrap_or_default();
    format!("{PREFIX}the topic {topic:?}{event_type}{SEPARATOR}{cause}")
}

pub(crate) fn unlisted_reason(table: &TableName) -> String {
    format!("{UNLISTED_PREFIX}{table}{SEPARATOR}the file of the active instance does not list it")
}

/// Returns whether this is the reason of a deferred row.
#[must_use]
pub fn is_deferred(reason: &str) -> bool {
    reason.starts_with(PREFIX)
}

/// Returns whether this is the reason of an unlisted table's row.
#[must_use]
pub fn is_unlisted(reason: &str) -> bool {
    reason.starts_with(UNLISTED_PREFIX)
}

/// Returns the route and the cause in the reason of a deferred row.
#[must_use]
pub fn split(reason: &str) -> Option<(&str, &str)> {
    reason.strip_prefix(PREFIX)?.split_once(SEPARATOR)
}
