//! The latency report.

use std::time::Duration;

/// The time from the occurrence of events to their consumption, for one consumer and period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Latency {
    /// The number of messages with a recorded latency.
    pub count: u64,
    /// The median.
    pub p50: Duration,
    /// The 95th percentile.
    pub p95: Duration,
    /// The 99th percentile.
    pub p99: Duration,
    /// The highest latency.
    pub max: Duration,
}
