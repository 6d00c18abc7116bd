//! Integration tests that run the walpost binary and its adapters against real servers.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests and their shared helpers fail by panicking")]

mod chaos;
mod code;
mod commands;
mod compat;
mod connections;
mod dead_letters;
mod delivery;
mod destinations;
mod features;
mod memory;
mod outages;
mod packages;
mod polling;
mod records;
mod setup;
mod support;
mod upkeep;
mod versions;
