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
pub(crate) mod events;
pub(crate) mod findings;
pub(crate) mod guard;
pub(crate) mod health;
mod horizon;
pub(crate) mod lag;
pub(crate) mod lock_wait;
pub(crate) mod log;
pub(crate) mod measurements;
pub(crate) mod metrics;
pub(crate) mod page;
mod pauses;
pub(crate) mod probe;
mod process;
pub(crate) mod recorder;
pub mod reference;
pub(crate) mod server;
pub(crate) mod stall;
pub(crate) mod status;
pub(crate) mod summary;
pub(crate) mod takeover;
pub(crate) mod traces;
pub(crate) mod upkeep;
