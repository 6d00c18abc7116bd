//! The fixtures and helpers that several suites share.

pub(crate) mod archive;
pub(crate) mod cpus;
pub(crate) mod credentials;
pub(crate) mod dlq;
pub(crate) mod emulator;
pub(crate) mod event_log;
pub(crate) mod events;
pub(crate) mod exactly_once;
pub(crate) mod generated;
pub(crate) mod lost_slot;
pub(crate) mod manual;
pub(crate) mod pages;
pub(crate) mod polled_table;
pub(crate) mod polling;
pub(crate) mod process;
pub(crate) mod registry;
pub(crate) mod rig;
pub(crate) mod roles;
pub(crate) mod shell;
pub(crate) mod shop;
pub(crate) mod sources;
pub(crate) mod standby;
pub(crate) mod telemetry;
pub(crate) mod temp_dir;
pub(crate) mod wording;
