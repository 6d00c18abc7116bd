//! Real servers, fault injection, consumers and the delivery checker for walpost's tests.
//!
//! By default only [`servers`] is built. It needs only the standard library, so `cargo xtask` compiles in seconds on a
//! fresh machine. The `clients` feature adds the modules that connect to the servers.

#[cfg(feature = "clients")]
pub mod chaos;
#[cfg(feature = "clients")]
pub mod checker;
#[cfg(feature = "clients")]
mod clock;
#[cfg(feature = "clients")]
pub mod cluster;
#[cfg(feature = "clients")]
pub mod conformance;
#[cfg(feature = "clients")]
pub mod consumer;
#[cfg(feature = "clients")]
pub mod cost;
#[cfg(feature = "clients")]
pub mod delay;
#[cfg(feature = "clients")]
pub mod destinations;
#[cfg(feature = "clients")]
pub mod distant;
#[cfg(feature = "clients")]
pub mod exposition;
#[cfg(feature = "clients")]
pub mod failure;
#[cfg(feature = "clients")]
pub mod handover;
#[cfg(feature = "clients")]
pub mod neighbour;
#[cfg(feature = "clients")]
pub mod ordinary;
#[cfg(feature = "clients")]
pub mod producer;
#[cfg(feature = "clients")]
pub mod proxy;
#[cfg(feature = "clients")]
pub mod relay;
pub mod servers;
#[cfg(feature = "clients")]
pub mod token_endpoint;
#[cfg(feature = "clients")]
pub mod walsender;
#[cfg(feature = "clients")]
pub mod workload;
