//! The names of tables, and what a configured outbox is.

use std::sync::Arc;

use crate::router::Router;
use crate::table::TableName;

/// One configured outbox: a table and the router of its rows.
#[derive(Debug)]
pub struct Outbox {
    /// The table; of a partitioned one, its root.
    pub table: TableName,
    /// How its rows become records.
    pub router: Router,
}

/// The configured outboxes, in the order of the configuration. They outlive every session.
pub type Outboxes = Arc<[Outbox]>;
