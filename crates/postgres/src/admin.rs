//! Inspects and prepares the database: preflight checks, set-up and repair.

pub(crate) mod discovery;
pub mod failover;
pub(crate) mod functions;
pub(crate) mod grants;
pub(crate) mod handover;
pub mod inspect;
pub mod patroni;
pub mod preflight;
pub(crate) mod publication_sql;
pub(crate) mod removal;
pub mod repair;
pub mod setup;
pub(crate) mod standby;
pub(crate) mod support;
pub mod synchronous;
pub(crate) mod table_costs;
pub mod usage;
