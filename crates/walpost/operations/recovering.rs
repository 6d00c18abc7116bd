//! Finds the rows that the stream has missed, and sends them.

pub(crate) mod backfill;
pub(crate) mod continuity;
pub(crate) mod lost_slot;
pub(crate) mod reconcile;
