//! What a relay remembers in the schema `walpost`, beside its checkpoint, its dead letters and its leases.

pub mod destination;
pub mod dropped;
pub mod earlier;
pub mod erased;
pub mod history;
pub mod horizon;
pub mod observation;
pub mod origin;
pub mod outbox_records;
pub mod pause;
pub mod publisher;
pub mod sequences;
pub mod statistics;
