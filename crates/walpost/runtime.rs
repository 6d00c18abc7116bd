//! Runs the relay: the supervisor reconnects, and the driver performs the actions of one session.

pub mod driver;
pub(crate) mod guard;
pub(crate) mod poll;
pub(crate) mod retention;
pub mod signals;
pub mod supervisor;
pub(crate) mod systemd;
pub(crate) mod table_session;
