//! Lets the stream read past the rows that wait to be appended to a [topic's queue](crate::delivery::topic_queues).
//!
//! The store appends more slowly than the stream delivers. If those rows filled the sink's window, a burst for a
//! waiting topic would delay the other topics until nearly all of it was stored. So the window grows by those rows.
//!
//! A stop must still store them all. The window therefore grows by no more than the store has appended in one period.

use std::time::Duration;

use crate::delivery::ledger::Load;
use crate::port::Window;
use crate::time::Moment;

/// Counts the rows that wait to be appended, and measures how fast the store appends them.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    period: Duration,
    waiting: Load,
    period_start: Moment,
    stored_in_period: Load,
    stored_in_last_period: Load,
}

impl ReadAhead {
    /// Reads as far ahead as the store appends in `period`.
    pub(crate) fn new(period: Duration) -> Self {
        Self { period, ..Self::default() }
    }

    pub(super) fn begin_append(&mut self, weight: usize) {
        self.waiting.records += 1;
        self.waiting.bytes += weight;
    }

    pub(super) fn appended(&mut self, weight: usize) {
        self.waiting.records -= 1;
        self.waiting.bytes -= weight;
        self.stored_in_period.records += 1;
        self.stored_in_period.bytes += weight;
    }

    pub(super) fn tick(&mut self, now: Moment) {
        let elapsed = now.since(self.period_start);
        if self.stored_in_period.records == 0 && self.stored_in_last_period.records == 0 {
            // The first period begins with the first stored row.
            self.period_start = now;
        } else if elapsed >= self.period {
            let stored = std::mem::take(&mut self.stored_in_period);
            let is_recent = elapsed < self.period.saturating_mul(2);
            self.stored_in_last_period = if is_recent { stored } else { Load::default() };
            self.period_start = now;
        }
    }

    /// Returns the sink's window with room for the rows that the stream may pass.
    pub(super) fn widen(&self, window: Window) -> Window {
        let stored_records = self.stored_in_period.records.max(self.stored_in_last_period.records);
        let stored_bytes = self.stored_in_period.bytes.max(self.stored_in_last_period.bytes);
        Window {
            records: window.records.saturating_add(self.waiting.records.min(stored_records)),
            bytes: window.bytes.saturating_add(self.waiting.bytes.min(stored_bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { records: 10, bytes: 1000 };

    fn at(seconds: u64) -> Moment {
        Moment::since_origin(Duration::from_secs(seconds))
    }

    /// Returns a burst of 100 rows that began at the second 100, of which `stored` are appended.
    fn burst(stored: usize) -> ReadAhead {
        let mut read_ahead = ReadAhead::new(Duration::from_secs(4));
        read_ahead.tick(at(100));
        for _ in 0..100 {
            read_ahead.begin_append(7);
        }
        for _ in 0..stored {
            read_ahead.appended(7);
        }
        read_ahead
    }

    #[test]
    fn window_grows_by_the_waiting_rows_up_to_what_the_store_has_appended() {
        assert_eq!(burst(0).widen(WINDOW), WINDOW);
        assert_eq!(burst(30).widen(WINDOW), Window { records: 40, bytes: 1210 });
        assert_eq!(burst(95).widen(WINDOW), Window { records: 15, bytes: 1035 });
        assert_eq!(burst(100).widen(WINDOW), WINDOW);
    }

    #[test]
    fn window_shrinks_again_if_the_store_stalls() {
        let mut read_ahead = burst(30);
        for (second, records) in [(103, 40), (104, 40), (107, 40), (108, 10)] {
            read_ahead.tick(at(second));
            assert_eq!(read_ahead.widen(WINDOW).records, records, "at {second}");
        }
        let mut idle = burst(30);
        idle.tick(at(200));
        assert_eq!(idle.widen(WINDOW), WINDOW);
    }
}
