//! Keeps a change to a relay's settings from losing events: another outbox, sink, mode, name or DLQ.

pub(crate) mod added_outboxes;
pub(crate) mod change;
pub(crate) mod confirmation;
pub(crate) mod destination;
pub(crate) mod identity;
pub(crate) mod orphaned_dlq;
pub(crate) mod partitions;
pub(crate) mod profile;
pub(crate) mod publisher;
pub(crate) mod routes;
pub(crate) mod switch;
pub(crate) mod triggers;
