//! Limits the length of a topic's runs after a refusal.
//!
//! One bad message fails its whole request, and the answer does not say which it is. Halving the request finds it. If
//! each run began at full length again, a topic that refuses all messages would get each of them hundreds of times.

use std::collections::HashMap;
use std::sync::Mutex;

use walpost_sink::lock;

use super::encoding::MAX_MESSAGES;

/// Rows choose the topics, so the number of limits needs a bound.
const MAX_TOPICS: usize = 10_000;

/// Only the topics whose limit is lowered.
#[derive(Default)]
pub(super) struct RunLimits(Mutex<HashMap<String, usize>>);

impl RunLimits {
    pub(super) fn of(&self, topic: &str) -> usize {
        lock(&self.0).get(topic).copied().unwrap_or(MAX_MESSAGES)
    }

    /// Notes that a request with this many messages was refused, and returns the length of the next attempt.
    pub(super) fn refused(&self, topic: &str, length: usize) -> usize {
        let mut limits = lock(&self.0);
        if limits.len() >= MAX_TOPICS {
            limits.clear();
        }
        let limit = limits.entry(topic.to_owned()).or_insert(MAX_MESSAGES);
        *limit = (length / 2).clamp(1, *limit);
        *limit
    }

    /// Doubles the limit if a request has used it.
    pub(super) fn accepted(&self, topic: &str, length: usize) {
        let mut limits = lock(&self.0);
        match limits.get_mut(topic) {
            Some(limit) if length < *limit => {}
            Some(limit) if 2 * *limit < MAX_MESSAGES => *limit *= 2,
            _ => {
                limits.remove(topic);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_stays_low_until_requests_succeed() {
        let limits = RunLimits::default();
        assert_eq!([1000, 2, 1000].map(|length| limits.refused("a", length)), [500, 1, 1]);
        assert_eq!([limits.of("a"), limits.of("b")], [1, MAX_MESSAGES]);
        for _ in 0..10 {
            limits.accepted("a", limits.of("a"));
        }
        assert_eq!(limits.of("a"), MAX_MESSAGES);
    }
}
