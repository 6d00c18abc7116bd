//! Rows that the relay cannot deliver, permanently or temporarily. There is one kind for each delivery error that the
//! workload's tables can express.
//!
//! Writers treat them like any other row: they appear in the middle of transactions, are rolled back with them, and
//! share keys with good rows. Only the `misfit` column, which is not published in records, identifies them for the
//! checker.

use std::fmt;

use super::random::Random;

/// The reason why a row is undeliverable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// The payload exceeds the topic's limit until `max.message.bytes` is raised.
    TooLargeForTopic,
    /// The payload exceeds the producer's limit, regardless of the topic's.
    TooLargeForProducer,
    /// The row routes to an illegal topic name.
    IllegalTopic,
    /// The routing column is NULL.
    NoTopic,
    /// The row names a partition that its topic does not have.
    NoSuchPartition,
    /// The row names a negative partition.
    NegativePartition,
    /// The timestamp is before 1970.
    BeforeTime,
    /// The amount is NaN, which its header cannot represent. The column is `NOT NULL`, so null cannot replace it.
    NotANumber,
    /// The timestamp is before 1970 and the row has no key, so no later row is parked behind it.
    Keyless,
}

impl Misfit {
    /// Every kind.
    pub const ALL: [Self; 9] = [
        Self::TooLargeForTopic,
        Self::TooLargeForProducer,
        Self::IllegalTopic,
        Self::NoTopic,
        Self::NoSuchPartition,
        Self::NegativePartition,
        Self::BeforeTime,
        Self::NotANumber,
        Self::Keyless,
    ];

    /// Returns the value stored in the `misfit` column.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::TooLargeForTopic => "too large for its topic",
            Self::TooLargeForProducer => "too large for any producer",
            Self::IllegalTopic => "an illegal topic",
            Self::NoTopic => "no topic",
            Self::NoSuchPartition => "no such partition",
            Self::NegativePartition => "a negative partition",
            Self::BeforeTime => "a time before 1970",
            Self::NotANumber => "not a number",
            Self::Keyless => "a time before 1970 and no key",
        }
    }

    /// Picks a random kind. One in three is `TooLargeForTopic`, which an operator can fix.
    pub(super) fn random(random: &mut Random) -> Self {
        let others = Self::ALL.get(1..).unwrap_or_default();
        let index = usize::try_from(random.below(12)).unwrap_or(0);
        others.get(index).copied().unwrap_or(Self::TooLargeForTopic)
    }
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_every_kind_and_favours_the_fixable_one() {
        let mut random = Random::for_writer(1, 1);
        let drawn: Vec<Misfit> = (0..600).map(|_| Misfit::random(&mut random)).collect();
        let count = |kind| drawn.iter().filter(|drawn| **drawn == kind).count();
        assert!(Misfit::ALL.iter().all(|kind| count(*kind) > 20), "{drawn:?}");
        assert!(count(Misfit::TooLargeForTopic) > 150);
    }
}
