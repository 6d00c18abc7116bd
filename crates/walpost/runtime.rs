//! Runs the relay: the supervisor reconnects, and the driver performs the actions of one session.

pub(crate) mod background;
pub(crate) mod dlq_age;
pub mod driver;
pub(crate) mod guard;
pub(crate) mod poll;
pub(crate) mod retention;
pub mod signals;
pub mod supervisor;
pub(crate) mod systemd;
pub(crate) mod table_session;
