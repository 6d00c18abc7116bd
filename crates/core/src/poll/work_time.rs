//! Estimates what a recurring statement costs the server.

use std::time::Duration;

/// The duration of the previous run.
#[derive(Debug, Default)]
pub struct WorkTime(Duration);

impl WorkTime {
    /// Returns the shorter one of this run and the previous one, so that a wait for a lock does not count as work.
    pub fn after_run(&mut self, duration: Duration) -> Duration {
        std::mem::replace(&mut self.0, duration).min(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_run_is_not_work_but_two_are() {
        let mut time = WorkTime::default();
        let estimates =
            [5000, 2, 5000, 3, 400, 500].map(|millis| time.after_run(Duration::from_millis(millis)).as_millis());
        assert_eq!(estimates, [0, 2, 2, 3, 3, 400]);
    }
}
