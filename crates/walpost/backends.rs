//! Selects and opens the configured sink, checkpoint store and DLQ store.

pub(crate) mod checkpoint;
pub(crate) mod database;
pub(crate) mod discards;
pub(crate) mod dlq;
pub(crate) mod dlq_admin;
pub(crate) mod factory;
pub(crate) mod sink;
