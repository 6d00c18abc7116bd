//! The time of day.

use std::time::UNIX_EPOCH;

use walpost_core::time::Timestamp;

/// Returns the current wall-clock time as a PostgreSQL timestamp.
#[must_use]
pub(crate) fn wall_clock() -> Timestamp {
    let micros = i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(i64::MAX);
    Timestamp::from_unix_micros(micros).unwrap_or_default()
}
