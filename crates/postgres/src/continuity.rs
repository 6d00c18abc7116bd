//! Reads the inputs of [the plan of periods, ranges and gaps](walpost_core::internal::continuity), and applies its
//! writes. Nothing here decides what a change means.

mod apply;
mod catalog;
mod gap_rows;
mod listing;
pub(crate) mod recorded_sql;
mod records;

pub use apply::Applied;
pub(crate) use apply::forget_pruned_leaf;
pub use catalog::{
    details, entries_of_patterns, entries_of_table, moment, names_of_tables, table_facts, written_unlogged_tables,
};
pub use gap_rows::{GapRows, may_be_truncated};
pub use listing::{Lister, UnprovenRows, await_writers};
pub use records::{RecordStore, Stored, stored_periods, stored_ranges};

/// The format version of a period and of a range. A row of another version proves nothing.
const FORMAT_VERSION: i32 = 1;

/// Members of `observed` in `walpost.publisher`. Their names are part of a stored format.
const ENTRIES: &str = "publications";
const DELETES: &str = "deletes_1";
