//! Brings a database into the state that a relay needs, in three steps:
//!
//! 1. [`Facts::read`] reads what exists, and decides nothing.
//! 2. [`plan()`] compares the facts with the [`Wanted`] [objects](crate::objects), without any I/O.
//! 3. [`apply()`] or a [`Batch`] runs the steps. [`script`] prints the same steps for a dry run or a migration.
//!
//! Setup is idempotent and leaves suitable existing objects alone. It changes no existing owner. It never narrows a
//! publication, because other subscribers may use it.
//!
//! The order matters. A slot that is older than its publication would decode WAL from a time when the publication did
//! not exist. So the tables and the publication are committed first, and then the slot is created.

pub mod access;
pub(crate) mod apply;
mod batch;
pub mod enqueue;
mod facts;
mod grants;
pub mod neighbours;
pub mod plan;
mod polled_table;
pub mod removal;
pub(crate) mod review;
pub mod script;
pub mod short_migration;
mod state_columns;
mod step;
pub mod triggers;
pub mod turn;
pub mod update_guard;
mod wanted;

pub use apply::{apply, apply_without_slot};
pub use batch::Batch;
pub use facts::Facts;
pub use plan::{Difference, Plan, plan, plan_repair, plan_without_slot};
pub use polled_table::polled_table_sql;
pub use review::{reference_table, review};
pub use step::{Action, Step};
pub use wanted::{Caller, Need, PollSource, Records, Source, WalSource, Wanted, WantedEnqueue};
