//! Converts the local times of `timestamp` columns to Unix time.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use crate::time::Timestamp;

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

    /// Converts a local time as PostgreSQL does: one that occurs twice is always the later one. So the result does not
    /// depend on when the row is read.
    pub(super) fn latest_unix_micros(&self, local_micros: i64) -> i64 {
        let [_, last] = self.rules.unix_micros(local_micros);
        last
    }
}

impl PartialEq for TimeZone {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for TimeZone {}
