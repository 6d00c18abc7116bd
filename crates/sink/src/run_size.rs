//! Adapts the size of a run to what the server stores within the timeout.
//!
//! A server usually finishes a request that has timed out, so each such run is sent twice. If the next one were as
//! large, a slow server would get thousands of duplicates for each event that it acknowledges.

use std::time::Duration;

/// The most bytes in a run of several records.
const MAX_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct RunSize {
    bytes: usize,
    /// How long the last run that timed out had waited.
    timeout: Duration,
}

impl Default for RunSize {
    fn default() -> Self {
        Self { bytes: MAX_BYTES, timeout: Duration::ZERO }
    }
}

impl RunSize {
    /// Returns the most bytes of a run. Its first record always fits.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes that a run of several records has timed out.
    pub(crate) fn timed_out(&mut self, bytes: usize, waited: Duration) {
        self.bytes = self.bytes.min(bytes / 2).max(1);
        self.timeout = waited;
    }

    /// Doubles the size if a run has used most of it, and one of twice the size would still be well in time.
    pub(crate) fn succeeded(&mut self, bytes: usize, waited: Duration) {
        if bytes >= self.bytes / 2 && waited < self.timeout / 4 {
            self.bytes = MAX_BYTES.min(2 * self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_settles_below_the_timeout_and_recovers() {
        let timeout = Duration::from_secs(2);
        let mut size = RunSize::default();
        let mut timeouts = 0;
        for _ in 0..100 {
            // The server takes a second for 300 kB.
            let waited = Duration::from_micros(size.bytes() as u64 * 10 / 3);
            if waited > timeout {
                timeouts += 1;
                size.timed_out(size.bytes(), timeout);
            } else {
                size.succeeded(size.bytes(), waited);
            }
        }
        assert_eq!((timeouts, size.bytes()), (1, MAX_BYTES / 2));
        size.succeeded(size.bytes(), Duration::from_millis(10));
        assert_eq!(size.bytes(), MAX_BYTES);
    }
}
