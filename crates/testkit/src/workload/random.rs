//! A seeded pseudorandom number generator: SplitMix64, as described by Steele, Lea and Flood.

use std::time::Duration;

/// A deterministic sequence of pseudorandom numbers.
#[derive(Clone, Debug)]
pub(crate) struct Random {
    state: u64,
}

impl Random {
    /// Creates the generator for one writer.
    pub(crate) fn for_writer(seed: u64, writer: u32) -> Self {
        let mut random = Self { state: seed ^ u64::from(writer).wrapping_mul(0x9e6c_63d0_676a_9a99) };
        random.next();
        random
    }

    /// Returns a number below `limit`, or 0 if `limit` is 0.
    pub(crate) fn below(&mut self, limit: u32) -> u32 {
        let number = self.next().checked_rem(u64::from(limit)).unwrap_or(0);
        // The remainder is below a `u32`, so it always fits.
        u32::try_from(number).unwrap_or(0)
    }

    /// Returns true with this probability.
    pub(crate) fn percent(&mut self, percent: u32) -> bool {
        self.below(100) < percent
    }

    /// Returns an index into a list of this length.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        self.below(u32::try_from(length).unwrap_or(u32::MAX)) as usize
    }

    /// Returns one of the items, of which there must be at least one.
    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    /// Returns a duration of at least `least` and less than `limit` milliseconds.
    pub(crate) fn millis(&mut self, least: u32, limit: u32) -> Duration {
        Duration::from_millis((least + self.below(limit - least)).into())
    }

    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_depends_only_on_seed_and_writer() {
        let draw = |writer| {
            let mut random = Random::for_writer(7, writer);
            (0..20).map(|_| random.below(1_000)).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn below_covers_exactly_its_range() {
        let mut random = Random::for_writer(1, 1);
        let mut seen = [false; 5];
        (0..500).for_each(|_| seen[random.below(5) as usize] = true);
        assert_eq!(seen, [true; 5]);
        assert_eq!(random.below(0), 0);
    }
}
