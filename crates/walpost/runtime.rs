//! Runs the relay: the supervisor reconnects, and the driver performs the actions of one session.

pub mod driver;
pub mod signals;
pub mod supervisor;
