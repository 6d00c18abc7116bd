//! The relay's log, metrics, traces and health endpoints.
//!
//! The event loop publishes its [`status`] and never waits for a reader. The HTTP [`server`] and the slot [`probe`] run
//! on a separate thread, so they keep working when the loop is stuck or the stream is down.
//!
//! [`health`] derives liveness and readiness from the status, and [`lag`] derives the replication lag. [`metrics`]
//! defines every metric and is the source of the metrics reference. [`stall`] logs the stalls that no other log event
//! reports.

pub(crate) mod clock;
pub(crate) mod closed_route;
pub(crate) mod event_log;
pub mod events;
pub(crate) mod findings;
pub(crate) mod guard;
pub mod health;
mod horizon;
pub mod lag;
pub(crate) mod lock_wait;
pub mod log;
pub(crate) mod measurements;
pub mod metrics;
pub(crate) mod page;
pub mod probe;
mod process;
pub mod recorder;
pub mod reference;
pub mod server;
pub mod stall;
pub mod status;
pub(crate) mod summary;
pub(crate) mod takeover;
pub(crate) mod traces;
pub(crate) mod upkeep;
