//! walpost, the program: the command line, the configuration, the log, the sinks that need no broker, and the driver that does what
//! the core decides.
//!
//! What must be true is decided in `walpost-core`, what is said to PostgreSQL and Kafka in the crates of their names. Here these are
//! put together and run.

pub mod allocator;
pub mod backends;
pub mod cli;
pub mod commands;
mod compat;
pub mod config;
pub mod debezium;
pub mod exit;
mod input;
pub mod output;
pub mod runtime;
pub mod telemetry;

#[doc(hidden)]
pub use compat::*;
