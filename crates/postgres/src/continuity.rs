//! Reads the inputs of [the plan of periods, ranges and gaps](walpost_core::continuity), and applies its
//! writes. Nothing here decides what a change means.

mod apply;
pub mod backlog;
mod catalog;
mod gap_rows;
mod listing;
mod origin;
mod records;

use std::collections::BTreeMap;
use walpost_core::continuity::Entries;

pub use apply::Applied;
pub use backlog::backlog;
pub use catalog::{
    details, entries_of_patterns, entries_of_table, is_view_of, moment, names_of_tables, table_facts,
    written_unlogged_tables,
};
pub use gap_rows::{GapRows, may_be_truncated};
pub use listing::{Lister, UnprovenRows, await_writers};
pub use origin::{is_slot_read, oldest_row_xid, origin};
pub use records::{RecordStore, Stored, stored_periods};

use crate::admin::recorded_sql;
use crate::own_records::observation::Observation;
pub use crate::retention::stored_ranges::stored_ranges;

/// The format version of a period and of a range. A row of another version proves nothing.
const FORMAT_VERSION: i32 = 1;

/// The publication entries of each outbox.
const ENTRIES: Observation<Entries> = Observation::new(recorded_sql::ENTRIES);

/// See [`Records::deletes`](walpost_core::continuity::Records::deletes).
const DELETES: Observation<BTreeMap<String, i64>> = Observation::new("deletes_1");
