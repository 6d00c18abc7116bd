//! Inspects and prepares the database: preflight checks and repair.

#[doc(hidden)]
pub mod blockers;
#[doc(hidden)]
pub mod checks;
#[doc(hidden)]
pub mod discovery;
pub mod failover;
#[doc(hidden)]
pub mod functions;
pub mod inspect;
#[doc(hidden)]
pub mod objects;
#[doc(hidden)]
pub mod old_rows;
pub mod patroni;
pub mod preflight;
#[doc(hidden)]
pub mod publication_access;
#[doc(hidden)]
pub mod publication_change;
pub(crate) mod publication_sql;
pub(crate) mod recorded_sql;
#[doc(hidden)]
pub mod removal;
pub mod repair;
#[doc(hidden)]
pub mod sessions;
#[doc(hidden)]
pub mod standby;
pub mod synchronous;
#[doc(hidden)]
pub mod table_costs;
#[doc(hidden)]
pub mod timelines;
pub mod usage;
#[doc(hidden)]
pub mod writers;

/// Plans and applies the basic setup of WAL mode.
pub mod setup {
    pub use crate::compat::in_admin_setup::*;
}
