//! Tests the sink against librdkafka's mock cluster, which can inject error responses.
//!
//! The mock does not check sequence numbers, hide aborted records or fence producers, and it has no TLS or ACLs. The
//! integration tests cover those against a real Kafka.

#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers fail by panicking")]

mod batching;
mod bootstrap;
mod cluster;
mod delivery;
mod dlq;
mod first_write;
mod probe;
mod reader;
mod transactions;
mod zero_copy;
