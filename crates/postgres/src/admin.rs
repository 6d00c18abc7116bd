//! Inspects and prepares the database: preflight checks, set-up and repair.

pub(crate) mod discovery;
pub mod failover;
pub(crate) mod functions;
pub mod inspect;
pub mod patroni;
pub mod preflight;
mod publication_sql;
pub mod repair;
pub mod setup;
pub(crate) mod support;
pub mod synchronous;
pub mod usage;
