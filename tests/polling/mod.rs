//! Poll mode against real servers.

mod commands;
mod commit_cost;
mod commit_order;
mod enqueue;
mod erase;
mod hazards;
mod identity;
mod idle;
mod isolation;
mod json_fields;
mod local_time;
mod locks;
mod monitoring;
mod numbered;
mod numbering;
mod replay;
mod scheduled;
mod states;
mod switching;
mod tables;
mod triggers;
mod unsent_deletes;
