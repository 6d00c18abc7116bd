//! The walpost program: the command line, configuration, telemetry, the `stdout` and `null` sinks, and the runtime that
//! performs I/O for the core state machine.
//!
//! `walpost-core` holds the delivery logic. `walpost-postgres` and `walpost-kafka` talk to the servers. This crate
//! connects the three and runs them.

pub mod allocator;
mod backends;
mod checks;
pub mod cli;
mod commands;
mod compare;
pub mod config;
mod debezium;
mod destinations;
pub mod exit;
mod hint;
mod input;
mod manual;
mod operations;
mod output;
mod progress;
mod registry;
mod report;
mod runtime;
pub mod telemetry;
mod wall_clock;
