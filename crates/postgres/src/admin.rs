//! Inspects and prepares the database: preflight checks and repair.

pub mod blockers;
pub mod checks;
pub mod discovery;
pub mod failover;
pub mod functions;
pub mod inspect;
pub mod objects;
pub mod old_rows;
pub mod patroni;
pub mod publication_access;
pub mod publication_change;
pub mod publication_sql;
pub(crate) mod recorded_sql;
pub mod removal;
pub mod repair;
pub mod sessions;
pub mod standby;
pub mod synchronous;
pub mod table_costs;
pub mod timelines;
pub mod usage;
pub mod writers;
