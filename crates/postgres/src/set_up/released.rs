//! The released API of the setup, as wrappers around the one planner. walpost itself does not use them.

pub(crate) mod additions;
pub(crate) mod patroni;
pub(crate) mod wal;
