//! Counts the rejections of a row or a topic, to decide when its retries end.
//!
//! Only a record that the broker rejects alone is counted. The time between two such rejections counts too, unless
//! there was an outage in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::position::Identity;
use crate::record::Record;
use crate::time::Moment;

/// Topic names come from rows, so their number needs a bound. A forgotten topic only gets its retries again.
const MAX_TOPICS: usize = 10_000;

/// When the retries of one class of error end. Whichever is reached first applies. With neither, there is no retry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryLimit {
    /// The number of attempts.
    pub attempts: Option<u64>,
    /// The time since the first attempt.
    pub time: Option<Duration>,
}

/// How long a rejected record is retried before the dead-letter policy applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryLimits {
    /// For a record that is invalid itself.
    pub row: RetryLimit,
    /// For a topic that accepts no record. Its rows share the limit, or each would hold the stream for that long.
    pub route: RetryLimit,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Count {
    attempts: u64,
    time: Duration,
    /// When the last attempt failed, and the number of outages until then.
    last: Option<(Moment, u64)>,
}

impl Count {
    /// Adds an attempt, and returns whether another is allowed.
    fn add(&mut self, limit: RetryLimit, outages: u64, now: Moment) -> bool {
        self.attempts += 1;
        if let Some((failed_at, outages_before)) = self.last.replace((now, outages))
            && outages_before == outages
        {
            self.time += now.since(failed_at);
        }
        let has_attempts = limit.attempts.is_none_or(|attempts| self.attempts < attempts);
        let has_time = limit.time.is_none_or(|time| self.time < time);
        has_attempts && has_time
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    rows: BTreeMap<Identity, Count>,
    /// Each closed topic's count, and the first row that it rejected.
    topics: BTreeMap<Arc<str>, (Count, Identity)>,
    outages: u64,
}

impl Attempts {
    /// Counts the rejection of a record, and returns whether to retry it.
    pub(super) fn retries_row(&mut self, record: &Record, limit: RetryLimit, now: Moment) -> bool {
        limit != RetryLimit::default() && self.rows.entry(record.identity).or_default().add(limit, self.outages, now)
    }

    /// Counts a rejection by a record's topic, and returns whether to retry the record.
    pub(super) fn retries_route(&mut self, record: &Record, limit: RetryLimit, now: Moment) -> bool {
        if limit == RetryLimit::default() {
            return false;
        }
        if self.topics.len() >= MAX_TOPICS && !self.topics.contains_key(&record.topic) {
            self.topics.pop_first();
        }
        let (count, _) = self.topics.entry(Arc::clone(&record.topic)).or_insert((Count::default(), record.identity));
        count.add(limit, self.outages, now)
    }

    pub(super) fn has_closed_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    /// Gives a topic its retries back. An earlier row does not, because each aborted transaction delivers it again.
    #[cold]
    pub(super) fn delivered(&mut self, record: &Record) {
        if self.topics.get(&record.topic).is_some_and(|(_, first)| record.identity >= *first) {
            self.topics.remove(&record.topic);
        }
    }

    pub(super) fn note_outage(&mut self) {
        if !self.rows.is_empty() || !self.topics.is_empty() {
            self.outages += 1;
        }
    }

    pub(super) fn retain_rows(&mut self, is_kept: impl Fn(&Identity) -> bool) {
        self.rows.retain(|row, _| is_kept(row));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::Timeline;
    use crate::protocol::lsn::Lsn;
    use crate::record::Headers;

    fn record(topic: &str, ordinal: u64) -> Record {
        Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal },
            topic: topic.into(),
            key: None,
            value: None,
            headers: Headers::new(),
            timestamp_ms: 0,
            is_dated_by_row: false,
            partition: None,
        }
    }

    fn at(seconds: u64) -> Moment {
        Moment::since_origin(Duration::from_secs(seconds))
    }

    #[test]
    fn time_around_an_outage_does_not_count() {
        let limit = RetryLimit { attempts: None, time: Some(Duration::from_secs(10)) };
        let mut attempts = Attempts::default();
        assert!(attempts.retries_row(&record("a", 0), limit, at(100)));
        assert!(attempts.retries_row(&record("a", 0), limit, at(106)));
        attempts.note_outage();
        assert!(attempts.retries_row(&record("a", 0), limit, at(5000)));
        assert!(!attempts.retries_row(&record("a", 0), limit, at(5004)));
        assert!(attempts.retries_row(&record("a", 1), limit, at(5004)));
    }

    #[test]
    fn rows_share_the_limit_of_their_topic_until_it_accepts_a_later_one() {
        let limit = RetryLimit { attempts: Some(2), time: None };
        let mut attempts = Attempts::default();
        assert!(attempts.retries_route(&record("a", 5), limit, at(0)));
        attempts.delivered(&record("a", 4));
        assert!(!attempts.retries_route(&record("a", 5), limit, at(0)));
        assert!(!attempts.retries_route(&record("a", 6), limit, at(0)));
        assert!(attempts.retries_route(&record("b", 7), limit, at(0)));
        attempts.delivered(&record("a", 8));
        assert!(attempts.retries_route(&record("a", 9), limit, at(0)));
    }
}
