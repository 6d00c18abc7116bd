//! Poll mode against real servers.

mod commands;
mod delivery;
mod enqueue;
mod erase;
mod failures;
mod hazards;
mod identity;
mod instances;
mod isolation;
mod json_fields;
mod local_time;
mod locks;
mod monitoring;
mod numbered;
mod replay;
mod scheduled;
mod states;
mod switching;
mod tables;
mod triggers;
