//! Unstable: only walpost's own crates may use these items.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

pub use super::topic::uses_schema;

pub use super::filter::Filter;
pub use super::json_field::{JsonField, Source};
use crate::record::Header;
use crate::time::Timestamp;

/// The header with an event's type, which a record has if the destination's address needs it.
pub const TYPE_HEADER: &str = "walpost-type";

/// Starts the name of the header that [`unique_id`] reads.
pub(super) const UNIQUE_ID: &str = "walpost-unique-id ";

/// Returns the table and the event ID from the header that marks a record whose ID is unique.
///
/// A record has no field for them. The header has them in its name and a null value, because no destination with
/// deduplication IDs sends such a header.
#[must_use]
pub fn unique_id(header: &Header) -> Option<&str> {
    header.name.strip_prefix(UNIQUE_ID).filter(|_| header.value.is_none())
}

/// How far a row's time may be ahead of its commit or read, because the clocks of two hosts differ.
const CLOCK_SKEW_MICROS: i64 = 60_000_000;

/// The rules of a time zone. The caller supplies them, because loading them reads files.
pub trait ZoneRules: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Returns the first and the last Unix time at which the zone's clocks show `local_micros`. They differ only while
    /// the clocks repeat an hour. A time that the clocks skip has the offset from before the change, as in PostgreSQL.
    fn unix_micros(&self, local_micros: i64) -> [i64; 2];
}

/// The time zone of an outbox's `timestamp` columns.
#[derive(Debug, Clone)]
pub struct TimeZone {
    name: String,
    rules: Arc<dyn ZoneRules>,
}

impl TimeZone {
    /// Creates a zone with its IANA name.
    #[must_use]
    pub fn new(name: String, rules: Arc<dyn ZoneRules>) -> Self {
        Self { name, rules }
    }

    /// Returns the IANA name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Converts a local time to Unix time. A time that occurs twice is the later one, unless that had not come yet
    /// when the row was committed or read.
    #[must_use]
    pub fn unix_micros(&self, local_micros: i64, seen_at: Timestamp) -> i64 {
        let [first, last] = self.rules.unix_micros(local_micros);
        if last <= seen_at.unix_micros().saturating_add(CLOCK_SKEW_MICROS) { last } else { first }
    }
}

impl PartialEq for TimeZone {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for TimeZone {}
