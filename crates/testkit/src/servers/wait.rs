//! Polls a condition until it holds or a timeout expires. The rest of the test kit uses this instead of fixed sleeps.

use std::thread;
use std::time::{Duration, Instant};

use super::{Error, Result};

/// The minimum interval between checks. It is short compared with a typical wait, and long compared with a check.
const POLL_INTERVAL: Duration = Duration::from_millis(15);

/// The maximum backoff that [`wait_until`] adds to that interval.
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// A deadline for a polling loop.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    since: Instant,
    limit: Duration,
}

impl Patience {
    /// Creates a deadline that expires `limit` from now.
    #[must_use]
    pub fn of(limit: Duration) -> Self {
        Self { since: Instant::now(), limit }
    }

    /// Returns the time since the deadline was created.
    #[must_use]
    pub fn spent(&self) -> Duration {
        self.since.elapsed()
    }

    /// Sleeps for one polling interval, or fails if the deadline has expired.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`], naming `waiting_for`, if the deadline has expired.
    pub fn pause(&self, waiting_for: &str) -> Result<()> {
        if self.spent() >= self.limit {
            return Err(Error::TimedOut { waiting_for: waiting_for.to_owned(), limit: self.limit, log: String::new() });
        }
        thread::sleep(POLL_INTERVAL);
        Ok(())
    }
}

/// Polls `condition` until it is true, and returns the elapsed time.
///
/// # Errors
///
/// [`Error::TimedOut`], naming `waiting_for`, if it is still false after `limit`.
pub fn wait_until(waiting_for: &str, limit: Duration, mut condition: impl FnMut() -> bool) -> Result<Duration> {
    let deadline = Patience::of(limit);
    loop {
        let since = Instant::now();
        if condition() {
            return Ok(deadline.spent());
        }
        // Poll less often when a check is expensive or the wait is long, to leave the CPUs to the awaited work.
        thread::sleep((3 * since.elapsed()).max(deadline.spent() / 16).min(MAX_BACKOFF));
        deadline.pause(waiting_for)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_once_condition_is_true() {
        let mut checks = 0;
        wait_until("the third check", Duration::from_secs(10), || {
            checks += 1;
            checks == 3
        })
        .unwrap();
        assert_eq!(checks, 3);
    }

    #[test]
    fn timeout_names_the_condition() {
        let error = wait_until("the moon", Duration::from_millis(1), || false).unwrap_err();
        assert!(matches!(&error, Error::TimedOut { waiting_for, .. } if waiting_for == "the moon"), "{error}");
    }
}
