//! Finds what is wrong with an outbox or a destination, for `walpost check` and for a starting relay.

pub(crate) mod marker_indexes;
pub(crate) mod questions;
pub(crate) mod redactions;
pub(crate) mod reused_ids;
pub(crate) mod schema_check;
pub(crate) mod sink_check;
pub(crate) mod status_words;
pub(crate) mod trial;
pub(crate) mod updates;
