//! Tracks a quota. The broker announces a pause, and reads nothing from the connection until it ends (KIP-219).

use std::time::{Duration, Instant};

/// The time that a broker has to answer after its pause.
const GRACE: Duration = Duration::from_secs(3);

const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    until: Option<Instant>,
    logged_at: Option<Instant>,
}

impl Throttle {
    pub(super) fn on_pause(&mut self, broker: i32, pause_ms: u64) {
        let now = Instant::now();
        self.until = self.until.max(Some(now + Duration::from_millis(pause_ms) + GRACE));
        if self.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL) {
            self.logged_at = Some(now);
            tracing::warn!(
                code = "kafka_throttled",
                "broker {broker} throttles the relay for {pause_ms} ms; if events are late, raise the relay's quota"
            );
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }
}
