//! The outbox tables that `--with-outbox` creates.

use sha2::{Digest as _, Sha256};
use walpost_core::table::TableName;

use crate::client::identifier::quote_table;

/// The table with Debezium's columns.
pub(crate) const DEBEZIUM: &str = include_str!("../../../../migrations/0002_outbox.sql");

/// The same table, with a partition for each day.
pub(crate) const PARTITIONED: &str = include_str!("../../../../migrations/0007_partitioned_outbox.sql");

/// The table for poll mode. Its indexes follow the first blank line.
pub(crate) const POLLED: &str = include_str!("../../../../migrations/0009_polling_outbox.sql");

/// The triggers that walpost's functions and migrations put on an outbox or a partition.
pub(crate) const TRIGGERS: [&str; 5] =
    ["walpost_order", "walpost_deleted", "walpost_truncated", "walpost_updated", "walpost_watch"];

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

/// Shortens the table's name so that PostgreSQL, which keeps 63 bytes, does not cut the suffix off.
pub(crate) fn name_with(table: &TableName, suffix: &str) -> String {
    let name = &table.table;
    format!("{}{suffix}", &name[..name.floor_char_boundary(63 - suffix.len())])
}

/// Returns the first eight hex digits of a text's SHA-256 hash, which keep the names of objects apart.
pub(crate) fn short_hash(text: &str) -> String {
    let hash = Sha256::digest(text);
    format!("{:08x}", u32::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()))
}

/// Returns the name that PostgreSQL gives the sequence of an identity column with a short name.
pub(crate) fn sequence_of(table: &TableName, column: &str) -> TableName {
    TableName { schema: table.schema.clone(), table: name_with(table, &format!("_{column}_seq")) }
}

/// Returns a migration for another table than `public.outbox`.
pub(crate) fn for_table(migration: &str, table: &TableName) -> String {
    migration.replace(r#""public"."outbox""#, &quote_table(table))
}
