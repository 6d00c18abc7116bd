//! Debezium's configuration options, and the importer that converts them.
//!
//! One table has an entry for each option. Both `docs/debezium.md` and the importer use that table, so they cannot
//! disagree. The router's options and their old names are defined in `walpost-core` instead.

pub(crate) mod import;
pub mod options;
pub mod page;

pub use options::{Entry, Group, Support};

#[doc(hidden)]
pub use crate::compat::in_debezium::*;
