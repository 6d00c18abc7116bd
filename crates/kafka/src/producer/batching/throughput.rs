//! Measures how much the brokers accept, which a quota or a slow network may limit.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::port::Window;

const PERIOD: Duration = Duration::from_secs(2);
const MIN_BYTES: usize = 256 << 10;

/// The acknowledged bytes of the current period and of the previous one.
#[derive(Debug)]
pub(crate) struct Throughput {
    since: Instant,
    current: usize,
    previous: usize,
}

impl Throughput {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, current: 0, previous: 0 }
    }

    pub(super) fn on_acknowledged(&mut self, bytes: usize, now: Instant) {
        self.current = self.current.saturating_add(bytes);
        let periods = now.saturating_duration_since(self.since).as_secs() / PERIOD.as_secs();
        if periods > 0 {
            self.previous = std::mem::take(&mut self.current) / usize::try_from(periods).unwrap_or(usize::MAX);
            self.since = now;
        }
    }

    /// The window starts small, and grows with each round trip while the brokers keep up.
    pub(crate) fn window(&self) -> Window {
        Window { bytes: MIN_BYTES + self.current.max(self.previous), ..Window::UNLIMITED }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_follows_the_rate_of_the_brokers() {
        let mut now = Instant::now();
        let mut throughput = Throughput::new(now);
        for _ in 0..6 {
            throughput.on_acknowledged(throughput.window().bytes, now);
        }
        assert_eq!(throughput.window().bytes, Window::SMALLEST.bytes);
        for _ in 0..3 {
            let bytes = throughput.window().bytes;
            now += Duration::from_secs(bytes as u64 / 20_000);
            throughput.on_acknowledged(bytes, now);
            assert!(throughput.window().bytes < 20 * 20_000);
        }
    }
}
