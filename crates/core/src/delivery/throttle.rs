//! Limits the rate at which records are passed to the sink.
//!
//! Each record takes a share of a second: the larger of its shares of the two limits. A record may start while the
//! earlier ones are paid for, so one above the byte limit passes too, and delays those after it.

use std::num::NonZeroU64;
use std::time::Duration;

use crate::record::Record;
use crate::time::Moment;

/// How much unused time may be saved for a burst. It also makes up for late timers.
const BURST: Duration = Duration::from_millis(100);

/// The shortest wait, so that a high limit does not wake the driver for each record.
const SHORTEST_WAIT: Duration = Duration::from_millis(10);

/// The rate limits. `None` is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RateLimit {
    /// Records per second.
    pub events: Option<NonZeroU64>,
    /// Bytes of keys, values and headers per second.
    pub bytes: Option<NonZeroU64>,
}

#[derive(Debug, Default)]
pub(crate) struct Throttle {
    limit: Option<RateLimit>,
    /// When the records so far are paid for.
    paid_at: Moment,
    /// The end of the last wait.
    wait_end: Moment,
    waited: Duration,
}

impl Throttle {
    pub(crate) fn new(limit: RateLimit) -> Self {
        Self { limit: Some(limit).filter(|limit| *limit != RateLimit::default()), ..Self::default() }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.limit.is_some()
    }

    /// Returns until when a record that is ready must wait, and counts that time.
    pub(crate) fn wait_until(&mut self, now: Moment) -> Option<Moment> {
        if self.paid_at <= now {
            self.paid_at = self.paid_at.max(Moment::since_origin(now.elapsed().saturating_sub(BURST)));
            return None;
        }
        if self.wait_end <= now {
            // Short waits keep the count close to the time that has really passed.
            self.wait_end = self.paid_at.clamp(now.after(SHORTEST_WAIT), now.after(BURST));
            self.waited += self.wait_end.since(now);
        }
        Some(self.wait_end)
    }

    /// Counts a record that [`wait_until`](Self::wait_until) has just let pass.
    #[inline(never)]
    pub(crate) fn charge(&mut self, record: &Record) {
        self.paid_at = self.paid_at.after(self.cost(record));
    }

    /// Takes back the charge for a record that the sink had no room for.
    pub(crate) fn refund(&mut self, record: &Record) {
        self.paid_at = Moment::since_origin(self.paid_at.elapsed().saturating_sub(self.cost(record)));
    }

    /// Returns how long records have waited for the limit.
    pub(crate) fn waited(&self) -> Duration {
        self.waited
    }

    fn cost(&self, record: &Record) -> Duration {
        let Some(RateLimit { events, bytes }) = self.limit else { return Duration::ZERO };
        let nanos = |amount: usize, limit: Option<NonZeroU64>| {
            limit.map_or(0, |limit| (amount as u64).saturating_mul(1_000_000_000).div_ceil(limit.get()))
        };
        Duration::from_nanos(nanos(1, events).max(nanos(record.weight_beside(&[]), bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::{Identity, Timeline};
    use crate::protocol::lsn::Lsn;
    use crate::record::Headers;

    /// Returns how many records of this size pass in ten seconds after a long pause, and the seconds of waiting.
    fn passed(events: u64, bytes: u64, size: usize) -> (u64, u64) {
        let mut throttle = Throttle::new(RateLimit { events: NonZeroU64::new(events), bytes: NonZeroU64::new(bytes) });
        let record = Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            topic: "t".into(),
            key: None,
            value: Some(vec![0; size].into()),
            headers: Headers::new(),
            timestamp_ms: 0,
            is_dated_by_row: false,
            partition: None,
        };
        let (mut now, mut count) = (Moment::since_origin(Duration::from_secs(1000)), 0);
        while now.elapsed() < Duration::from_secs(1010) {
            match throttle.wait_until(now) {
                Some(until) => now = until,
                None => {
                    throttle.charge(&record);
                    throttle.refund(&record);
                    throttle.charge(&record);
                    count += 1;
                }
            }
        }
        (count, throttle.waited().as_secs())
    }

    #[test]
    fn the_stricter_limit_sets_the_rate() {
        assert_eq!(passed(1, 0, 100), (11, 10));
        assert_eq!(passed(1000, 1_000_000, 100), (10_091, 10));
        assert_eq!(passed(1000, 10_000, 100), (1010, 10));
    }

    #[test]
    fn record_above_the_byte_limit_passes_and_delays_the_next() {
        assert_eq!(passed(0, 100, 400), (3, 10));
    }
}
