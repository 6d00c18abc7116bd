//! Selects and opens the configured sink, checkpoint store and DLQ store.

pub mod checkpoint;
pub(crate) mod database;
pub(crate) mod discards;
pub mod dlq;
pub(crate) mod dlq_admin;
pub mod factory;
pub mod sink;
