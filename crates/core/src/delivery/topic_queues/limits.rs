//! The rate limits of single topics. A topic may use up to one second of its rate at once.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use crate::time::Moment;

const BURST: Duration = Duration::from_secs(1);

/// A queue reads this many pages a second, so that its rate is even.
const PAGES_PER_SECOND: u64 = 10;

/// Rows choose the topics, so those that have their whole burst are forgotten from this number on.
const REMEMBERED_TOPICS: usize = 10_000;

/// The most events a second, by topic. A final `*` in a name stands for any rest, and gives each such topic that limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicLimits(pub BTreeMap<String, NonZeroU64>);

impl TopicLimits {
    /// Returns the limit of a topic. Its own name wins over a pattern, and a longer pattern over a shorter one.
    #[must_use]
    pub fn of(&self, topic: &str) -> Option<NonZeroU64> {
        if let Some(limit) = self.0.get(topic) {
            return Some(*limit);
        }
        let matches = |name: &str| name.strip_suffix('*').is_some_and(|prefix| topic.starts_with(prefix));
        let (_, limit) = self.0.iter().filter(|(name, _)| matches(name)).max_by_key(|(name, _)| name.len())?;
        Some(*limit)
    }
}

/// How much of its limit each topic has used.
#[derive(Debug, Default)]
pub(crate) struct Allowances {
    limits: TopicLimits,
    /// For each topic, when it has its whole burst again.
    rested_at: BTreeMap<Arc<str>, Moment>,
}

impl Allowances {
    pub(super) fn new(limits: TopicLimits) -> Self {
        Self { limits, rested_at: BTreeMap::new() }
    }

    pub(crate) fn is_on(&self) -> bool {
        !self.limits.0.is_empty()
    }

    pub(super) fn is_limited(&self, topic: &str) -> bool {
        self.limits.of(topic).is_some()
    }

    /// Returns how many events the topic may send now.
    pub(crate) fn available(&self, topic: &str, now: Moment) -> u64 {
        let Some(limit) = self.limits.of(topic) else { return u64::MAX };
        let used = self.rested_at.get(topic).map_or(Duration::ZERO, |rested_at| rested_at.since(now));
        let events = BURST.saturating_sub(used).as_nanos() / time_of(1, limit).as_nanos();
        u64::try_from(events).unwrap_or(u64::MAX)
    }

    /// Returns when the topic may send its next page. It has `rows` left.
    pub(crate) fn next_page_at(&self, topic: &str, rows: u64) -> Moment {
        let Some((limit, rested_at)) = self.limits.of(topic).zip(self.rested_at.get(topic)) else {
            return Moment::default();
        };
        let events = (limit.get() / PAGES_PER_SECOND).min(rows).max(1);
        Moment::since_origin(rested_at.after(time_of(events, limit)).elapsed().saturating_sub(BURST))
    }

    /// Counts an event of the topic.
    pub(crate) fn take(&mut self, topic: &Arc<str>, now: Moment) {
        let Some(limit) = self.limits.of(topic) else { return };
        if !self.rested_at.contains_key(topic) && self.rested_at.len().is_multiple_of(REMEMBERED_TOPICS) {
            self.rested_at.retain(|_, rested_at| *rested_at > now);
        }
        let rested_at = self.rested_at.entry(Arc::clone(topic)).or_default();
        *rested_at = now.max(*rested_at).after(time_of(1, limit));
    }
}

/// Returns how long this many events take at a rate.
fn time_of(events: u64, limit: NonZeroU64) -> Duration {
    Duration::from_nanos((1_000_000_000 / limit).max(1).saturating_mul(events))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(pairs: &[(&str, u64)]) -> TopicLimits {
        TopicLimits(pairs.iter().map(|(name, limit)| ((*name).to_owned(), NonZeroU64::new(*limit).unwrap())).collect())
    }

    #[test]
    fn most_specific_name_wins() {
        let limits = limits(&[("*", 1), ("tenant_*", 2), ("tenant_a", 3)]);
        assert_eq!(["other", "tenant_b", "tenant_a"].map(|topic| limits.of(topic).unwrap().get()), [1, 2, 3]);
    }

    #[test]
    fn topic_gets_its_rate_and_one_burst() {
        for rate in [1, 3, 500] {
            let mut allowances = Allowances::new(limits(&[("bulk", rate)]));
            let topic = Arc::from("bulk");
            let start = Moment::since_origin(Duration::from_secs(100));
            let mut now = start;
            let mut sent = 0;
            while now.since(start) <= Duration::from_secs(10) {
                let available = allowances.available(&topic, now);
                assert!(available > 0, "the queue would read an empty page");
                (0..available).for_each(|_| allowances.take(&topic, now));
                sent += available;
                now = allowances.next_page_at(&topic, u64::MAX);
            }
            assert_eq!(sent, 11 * rate);
            assert_eq!(allowances.available("other", now), u64::MAX);
        }
    }
}
