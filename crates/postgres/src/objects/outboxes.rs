//! The outbox tables that `--with-outbox` creates.

use walpost_core::table::TableName;

use crate::client::identifier::quote_table;

/// The table with Debezium's columns.
pub(crate) const DEBEZIUM: &str = include_str!("../../../../migrations/0002_outbox.sql");

/// The same table, with a partition for each day.
pub(crate) const PARTITIONED: &str = include_str!("../../../../migrations/0007_partitioned_outbox.sql");

/// The table for poll mode. Its indexes follow the first blank line.
pub(crate) const POLLED: &str = include_str!("../../../../migrations/0009_polling_outbox.sql");

/// The triggers that walpost's functions and migrations put on an outbox or a partition.
pub(crate) const TRIGGERS: [&str; 4] = ["walpost_order", "walpost_deleted", "walpost_truncated", "walpost_watch"];

/// How the names of poll mode's indexes end. They are recognized by that, so that the table can be renamed.
pub(crate) const ID_INDEX: &str = "_walpost_id";
pub(crate) const READY_INDEX: &str = "_walpost_ready";
pub(crate) const TIMED_INDEX: &str = "_walpost_timed";
pub(crate) const BLOCKING_INDEX: &str = "_walpost_blocking";

/// The columns of the table for poll mode that describe an event.
pub const REFERENCE_COLUMNS: [&str; 11] = [
    "id",
    "message_id",
    "aggregate_type",
    "aggregate_id",
    "event_type",
    "schema_version",
    "payload",
    "headers",
    "correlation_id",
    "causation_id",
    "occurred_at",
];

/// Returns a migration for another table than `public.outbox`.
pub(crate) fn for_table(migration: &str, table: &TableName) -> String {
    migration.replace(r#""public"."outbox""#, &quote_table(table))
}
