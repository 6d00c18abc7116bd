//! The network axis: a delayed path to the broker, and many partitions.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::report::number;

/// The default round trips, in milliseconds.
pub(crate) const ROUND_TRIPS: [u32; 4] = [0, 2, 5, 20];
/// The default partition counts for a drain.
pub(crate) const PARTITIONS: [u32; 3] = [3, 240, 1_000];
/// The default partition count for latency.
pub(crate) const LATENCY_PARTITIONS: [u32; 1] = [240];

/// One cell of the grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Network {
    pub(crate) round_trip_ms: u32,
    /// The total over all topics.
    pub(crate) partitions: u32,
}

impl Network {
    pub(crate) fn round_trip(self) -> Duration {
        Duration::from_millis(self.round_trip_ms.into())
    }

    /// Returns the largest divisor of the partitions that is at most 12. From 60 partitions on, it leaves ten topics.
    pub(crate) fn partitions_per_topic(self) -> u32 {
        let most = if self.partitions >= 60 { (self.partitions / 10).min(12) } else { 12 };
        (1..=most).rfind(|count| self.partitions.is_multiple_of(*count)).unwrap_or(1)
    }

    pub(crate) fn topics(self) -> u32 {
        self.partitions / self.partitions_per_topic()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} partitions at a round trip of {} ms", number(self.partitions, 0), self.round_trip_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_partitions_into_equal_topics() {
        let topics = |partitions| Network { round_trip_ms: 0, partitions }.topics();
        assert_eq!([3, 60, 240, 1_000, 13].map(topics), [1, 10, 20, 100, 13]);
    }
}
