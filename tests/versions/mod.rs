//! Tests that start another version of PostgreSQL, a standby or an upgrade.

mod newest;
mod standby;
mod timeouts;
mod upgrade;
