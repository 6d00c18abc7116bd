//! Limits how many rows become dead, and how often failed rows are retried.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Settings;
use crate::util::backoff::Backoff;

/// Each retry writes its row, so the delay grows until all waiting rows together stay below this rate.
const RETRIES_PER_SECOND: u64 = 1000;

/// The counts are cleared at this size, because rows choose the topics.
const MAX_TOPICS: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The rows that this instance has made dead, by topic.
    dead_by_topic: BTreeMap<Arc<str>, u64>,
    /// The table's numbers of dead and of retrying rows at the last sweep.
    dead: u64,
    retrying: u64,
}

impl Failures {
    /// Counts a dead row, unless its topic has reached the limit.
    pub(super) fn admit_dead(&mut self, topic: Arc<str>, limit: u64) -> bool {
        if self.dead_by_topic.len() >= MAX_TOPICS {
            self.dead_by_topic.clear();
        }
        let count = self.dead_by_topic.entry(topic).or_default();
        let is_admitted = *count < limit;
        if is_admitted {
            *count += 1;
        }
        is_admitted
    }

    /// Takes the counts of a sweep. Fewer dead rows mean that an operator has replayed or dropped some.
    pub(super) fn counted(&mut self, dead: u64, retrying: u64) {
        if dead < self.dead {
            self.dead_by_topic.clear();
        }
        self.dead = dead;
        self.retrying = retrying;
    }

    /// Lowers each topic's count to the number of dead rows in all topics, because a sweep does not count by topic.
    /// Rows that die and are replayed between two sweeps never show as a decrease, and would otherwise keep their topic
    /// at its limit.
    pub(super) fn forget_dead_beyond(&mut self, all_dead: u64) {
        for count in self.dead_by_topic.values_mut() {
            *count = all_dead.min(*count);
        }
    }

    /// Returns the delay before the next attempt of a row that has failed `attempts` times before.
    pub(super) fn delay(&self, settings: &Settings, attempts: u32, seed: u64) -> Duration {
        let mut backoff = Backoff::new(settings.retry_initial, settings.retry_ceiling, seed);
        let delay = (0..=attempts.min(32)).map(|_| backoff.next_wait()).last().unwrap_or_default();
        delay.max(Duration::from_secs(self.retrying / RETRIES_PER_SECOND))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_applies_to_each_topic_and_to_new_failures_only() {
        let mut failures = Failures::default();
        failures.counted(500, 0);
        let admitted = |failures: &mut Failures, topic: &str| failures.admit_dead(topic.into(), 2);
        assert_eq!([(); 3].map(|()| admitted(&mut failures, "a")), [true, true, false]);
        assert!(admitted(&mut failures, "b"));
        failures.counted(503, 1);
        assert!(!admitted(&mut failures, "a"));
        failures.counted(501, 1);
        assert!(admitted(&mut failures, "a"));
    }

    #[test]
    fn delay_grows_with_the_number_of_waiting_rows() {
        let mut failures = Failures::default();
        let settings = Settings::default();
        assert!(failures.delay(&settings, 40, 1) <= settings.retry_ceiling);
        failures.counted(0, 600_000);
        assert_eq!(failures.delay(&settings, 40, 1), Duration::from_secs(600));
    }
}
