//! Selects and opens the configured sink, checkpoint store and DLQ store.

pub(crate) mod backfill;
pub mod checkpoint;
pub(crate) mod coverage;
pub(crate) mod destination;
pub mod dlq;
pub(crate) mod dlq_admin;
pub(crate) mod dlq_listing;
pub mod factory;
pub(crate) mod horizon;
pub(crate) mod long_reads;
pub mod orphaned_dlq;
pub(crate) mod patterns;
pub(crate) mod polled;
pub(crate) mod prune;
pub mod schema_check;
pub mod setup;
pub mod sink;
pub(crate) mod slot_copy;
pub(crate) mod support;
pub(crate) mod tables;
