//! The seeded random number generator that makes every choice in a run.

use std::time::Duration;

use crate::port::Window;

/// A `SplitMix64` generator.
#[derive(Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, which must not be 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns a number from `low` to `high`, inclusive.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// Returns the length of a clock jump, from one second to ten days.
    pub(crate) fn jump(&mut self) -> Duration {
        let limit = self.pick(&[60, 3_600, 86_400, 864_000]);
        Duration::from_secs(self.between(1, limit))
    }

    /// Returns a window that a sink might ask for, or that uncommitted rows leave. It may be above or below the
    /// session's limits.
    pub(crate) fn window(&mut self) -> Window {
        Window { records: self.pick(&[1, 3, 8, usize::MAX]), bytes: self.pick(&[700, 3_000, usize::MAX]) }
    }

    /// Returns an index into a slice of this length.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap()
    }

    /// Returns true once in `times` calls on average, or never if `times` is 0.
    pub(crate) fn one_in(&mut self, times: u64) -> bool {
        times != 0 && self.below(times) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }
}
