//! Delivers records in order, and gives each an outcome: acknowledged or dead-lettered.
//!
//! It takes routed rows from any source, and treats their positions as opaque.

pub(crate) mod bisection;
pub(crate) mod dispatcher;
pub(crate) mod dlq_tracker;
pub mod ledger;
pub(crate) mod transaction;
