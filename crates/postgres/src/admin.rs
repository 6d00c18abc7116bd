//! Inspects and prepares the database: preflight checks and repair.

pub(crate) mod blockers;
pub(crate) mod checks;
pub(crate) mod discovery;
pub mod failover;
pub(crate) mod functions;
pub mod inspect;
pub mod patroni;
pub mod preflight;
pub(crate) mod publication_access;
pub(crate) mod publication_change;
pub(crate) mod publication_sql;
pub(crate) mod recorded_sql;
pub(crate) mod removal;
pub mod repair;
pub(crate) mod sessions;
pub(crate) mod standby;
pub mod synchronous;
pub(crate) mod table_costs;
pub(crate) mod timelines;
pub mod usage;
pub(crate) mod writers;

/// Plans and applies the basic setup of WAL mode.
pub mod setup {
    pub use crate::compat::in_admin_setup::*;
}
