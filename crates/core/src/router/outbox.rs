//! A configured outbox: a table and its router.

use std::sync::Arc;

use crate::router::Router;
use crate::table::TableName;

/// One configured outbox: a table and the router of its rows.
#[derive(Debug)]
pub struct Outbox {
    /// The table. For a partitioned table, this is the root.
    pub table: TableName,
    /// Turns the table's rows into records.
    pub router: Router,
}

/// The configured outboxes, in configuration order. They outlive every session.
pub type Outboxes = Arc<[Outbox]>;
