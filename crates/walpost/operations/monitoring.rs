//! Reads how far a relay has come, for `walpost status`, `walpost wait` and the status page.

pub(crate) mod delivery;
pub(crate) mod dlq_listing;
pub(crate) mod endpoint;
pub(crate) mod relay_problems;
pub(crate) mod slot_copy;
