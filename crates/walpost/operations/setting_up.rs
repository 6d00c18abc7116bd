//! Creates what a relay needs, and finds its tables.

pub(crate) mod neighbours;
pub(crate) mod older_rows;
pub(crate) mod patterns;
pub(crate) mod polled;
pub(crate) mod schema;
pub(crate) mod setup;
pub(crate) mod support;
pub(crate) mod wanted;
