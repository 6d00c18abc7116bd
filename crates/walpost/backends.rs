//! Selects and opens the configured sink, checkpoint store and DLQ store.

pub mod checkpoint;
pub mod dlq;
pub mod factory;
pub mod orphaned_dlq;
pub mod schema_check;
pub mod setup;
pub mod sink;
