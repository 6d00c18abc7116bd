//! The delays between attempts, and the reason that was last logged for them.

use std::time::Duration;

use walpost_core::problem::Problem;
use walpost_core::util::backoff::Backoff;
use walpost_core::wal::session;

/// The longest delay between checks of a slot that another process holds.
pub(super) const STAND_BY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Waits {
    /// The delays between failed attempts.
    retries: Backoff,
    /// The delays between checks of a slot that another process holds.
    slot_checks: Backoff,
    reason: Option<Problem>,
}

impl Waits {
    pub(super) fn new(settings: &session::Settings, seed: u64) -> Self {
        let first_slot_check = settings.retry_initial.min(STAND_BY_INTERVAL);
        Self {
            retries: Backoff::new(settings.retry_initial, settings.retry_ceiling, seed),
            slot_checks: Backoff::new(first_slot_check, STAND_BY_INTERVAL, seed),
            reason: None,
        }
    }

    pub(super) fn next_retry(&mut self) -> Duration {
        self.retries.next_wait()
    }

    /// Returns the number of retries since the relay last made progress.
    pub(super) fn retries(&self) -> u32 {
        self.retries.tries()
    }

    pub(super) fn reset_retries(&mut self) {
        self.retries.reset();
    }

    pub(super) fn next_slot_check(&mut self) -> Duration {
        self.slot_checks.next_wait()
    }

    pub(super) fn reset_slot_checks(&mut self) {
        self.slot_checks.reset();
    }

    /// Records the reason for a wait, and returns whether it has changed, so that each reason is logged once.
    pub(super) fn is_new_reason(&mut self, reason: &Problem) -> bool {
        let is_new = self.reason.as_ref() != Some(reason);
        self.set_reason(reason);
        is_new
    }

    /// Records a reason that is already in the log.
    pub(super) fn set_reason(&mut self, reason: &Problem) {
        self.reason = Some(reason.clone());
    }

    pub(super) fn clear_reason(&mut self) {
        self.reason = None;
    }

    pub(super) fn has_reason(&self) -> bool {
        self.reason.is_some()
    }
}
