//! The size of a window of records.

/// Limits on a number of records and on their total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// The number of records.
    pub records: usize,
    /// Their size in bytes.
    pub bytes: usize,
}

impl Window {
    /// No limit.
    pub const UNLIMITED: Self = Self { records: usize::MAX, bytes: usize::MAX };

    /// Enough to keep a nearby sink with few partitions busy.
    pub const SMALLEST: Self = Self { records: 5_000, bytes: 16 << 20 };

    /// Returns [`SMALLEST`](Self::SMALLEST), scaled up to hold `records` records.
    #[must_use]
    pub fn for_records(records: usize) -> Self {
        let bytes = records.saturating_mul(Self::SMALLEST.bytes / Self::SMALLEST.records);
        Self { records: records.max(Self::SMALLEST.records), bytes: bytes.max(Self::SMALLEST.bytes) }
    }

    /// Returns the lower value of each limit.
    #[must_use]
    pub fn within(self, other: Self) -> Self {
        Self { records: self.records.min(other.records), bytes: self.bytes.min(other.bytes) }
    }
}
