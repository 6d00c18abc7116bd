//! Unstable: only walpost's own crates may use these items.
//!
//! They let a session follow renamed schemas. `wal/catalog/names.rs` explains why it must. They also
//! reassemble streamed transactions.

pub use super::reassembly::{Committed, Fallback, Reassembler};
pub use crate::table::name_lookup::{Location, NameLookup, NameRequest, Rename, Schema, Schemas, Snapshot};
