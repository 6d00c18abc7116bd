//! Runs the relay: the supervisor reconnects, and the driver performs the actions of one session.

pub(crate) mod background;
pub(crate) mod checker;
pub(crate) mod dlq_age;
pub(crate) mod drain;
pub mod driver;
pub(crate) mod fill;
pub(crate) mod guard;
pub(crate) mod partitions;
pub(crate) mod poll;
pub(crate) mod reconcile;
pub(crate) mod retention;
pub mod signals;
mod standbys;
pub mod supervisor;
pub(crate) mod systemd;
pub(crate) mod table_session;
