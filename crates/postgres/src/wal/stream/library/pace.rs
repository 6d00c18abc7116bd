//! Coalesces the library engine's reads by pausing briefly while rows arrive at a high rate.
//!
//! The server sends each message separately, so the kernel wakes a waiting reader every few messages. When both run on
//! one machine, those wakeups cost each side more than processing the rows. The pause blocks the whole thread, because
//! the kernel would still wake a thread that waits in the runtime for every message. The thread's other tasks can
//! tolerate the delay. An isolated row is never delayed.
//!
//! A low-water mark on the socket would work better, but the library does not expose its socket.

use std::time::{Duration, Instant};

/// The length of a pause.
const PAUSE: Duration = Duration::from_micros(200);
/// The rate counts as high if batches arrive less than this far apart.
const HIGH_RATE_INTERVAL: Duration = Duration::from_millis(1);

/// Decides whether to pause before the next read.
#[derive(Debug, Default)]
pub(super) struct Pace {
    last_batch_at: Option<Instant>,
    should_pause: bool,
}

impl Pace {
    /// Blocks the thread briefly if the last batch called for it, at most once per batch.
    pub(super) fn pause(&mut self) {
        if std::mem::take(&mut self.should_pause) {
            // The runtime's timers have a resolution of one millisecond, which is too coarse.
            std::thread::sleep(PAUSE);
        }
    }

    /// Records a batch. `is_drained` is false if more rows are already waiting, in which case a pause would not help.
    pub(super) fn record_batch(&mut self, is_drained: bool, now: Instant) {
        let is_high_rate =
            self.last_batch_at.is_some_and(|before| now.saturating_duration_since(before) < HIGH_RATE_INTERVAL);
        self.should_pause = is_high_rate && is_drained;
        self.last_batch_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_only_at_high_rate_with_empty_queue() {
        let mut pace = Pace::default();
        let start = Instant::now();
        let mut record_batch = |is_drained, millis| {
            pace.record_batch(is_drained, start + Duration::from_millis(millis));
            let should_pause = pace.should_pause;
            pace.pause();
            assert!(!pace.should_pause, "at most one pause per batch");
            should_pause
        };
        assert!(!record_batch(true, 0), "the first batch is isolated");
        assert!(record_batch(true, 0));
        assert!(!record_batch(false, 0), "more rows are waiting");
        assert!(!record_batch(true, 1), "this batch is isolated");
        assert!(record_batch(true, 1));
    }
}
