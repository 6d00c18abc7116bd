//! Debezium's configuration options, and the importer that converts them. The crate `walpost-import` implements both.

pub(crate) mod import;

/// Debezium's options, and what walpost does with each.
pub mod options {
    pub use walpost_import::options::*;

    #[doc(hidden)]
    pub use crate::compat::in_debezium_options::*;
}

#[doc(no_inline)]
pub use options::{Entry, Group, Support};
pub use walpost_import::page;

#[doc(hidden)]
pub use crate::compat::in_debezium::*;
