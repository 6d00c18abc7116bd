//! Integration tests that run the walpost binary and its adapters against real servers.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests and their shared helpers fail by panicking")]

mod adoption;
mod bench;
mod bounds;
mod chaos;
mod checkpoint_file;
mod checkpoint_row;
mod cli;
mod codes;
mod commands;
mod compat;
mod config;
mod crash;
mod dead_letters;
mod delivery;
mod describing;
mod diagnosis;
mod documentation;
mod engine;
mod exactly_once;
mod faults;
mod import;
mod input;
mod kafka_client;
mod limits;
mod neighbours;
mod outages;
mod parity;
mod parking;
mod polling;
mod postgres_faults;
mod protection;
mod repair;
mod rig;
mod security;
mod server_settings;
mod setup;
mod shards;
mod slot;
mod takeover;
mod telemetry;
mod traces;
mod tutorial;
mod values;
mod wording;
